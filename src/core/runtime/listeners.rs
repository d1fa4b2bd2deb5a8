//! The listening sockets of a member: one, and more while members move.

use super::backend::{Backend, Op, Token};
use crate::transport::net;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Accepting,
    /// The last accept operation failed. The next one begins after a tick.
    Pausing,
}

struct Listener {
    number: u64,
    at: SocketAddr,
    socket: Rc<TcpListener>,
    state: State,
}

/// The listening sockets.
pub struct Listeners {
    all: Vec<Listener>,
    main: SocketAddr,
    /// Sockets that were given up while an operation was pending.
    closed: Vec<u64>,
    last_number: u64,
    nonblocking: bool,
}

impl Listeners {
    pub(super) fn new(address: SocketAddr, nonblocking: bool) -> io::Result<Listeners> {
        let mut listeners = Listeners {
            all: Vec::new(),
            main: address,
            closed: Vec::new(),
            last_number: 0,
            nonblocking,
        };
        listeners.main = listeners.add(address)?;
        Ok(listeners)
    }

    /// Address of the main socket. Connections that this member dials come from its host.
    #[must_use]
    pub fn main(&self) -> SocketAddr {
        self.main
    }

    /// Listens on an address, too. Returns it, with the port that the system has chosen in place
    /// of 0.
    ///
    /// # Errors
    /// If the address can't be used.
    pub fn add(&mut self, address: SocketAddr) -> io::Result<SocketAddr> {
        if self.all.iter().any(|listener| listener.at == address) {
            return Ok(address);
        }
        let socket = Rc::new(net::listen(address, self.nonblocking)?);
        let at = socket.local_addr()?;
        self.last_number += 1;
        self.all.push(Listener {
            number: self.last_number,
            at,
            socket,
            state: State::Idle,
        });
        Ok(at)
    }

    /// Closes all sockets but these. The first one becomes the main one.
    pub fn keep(&mut self, addresses: &[SocketAddr]) {
        self.main = *addresses.first().unwrap_or(&self.main);
        let gone = self.all.extract_if(.., |l| !addresses.contains(&l.at));
        self.closed.extend(
            gone.filter(|l| l.state == State::Accepting)
                .map(|l| l.number),
        );
    }

    pub(super) fn drive(&mut self, backend: &mut dyn Backend) {
        for number in self.closed.drain(..) {
            backend.cancel(Token::Listener(number));
        }
        for idle in self.all.iter_mut().filter(|l| l.state == State::Idle) {
            idle.state = State::Accepting;
            let listener = idle.socket.clone();
            backend.submit(Token::Listener(idle.number), Op::Accept { listener });
        }
    }

    /// Notes the end of an accept operation. A failure is temporary: the other end has already
    /// gone, or no descriptor is left.
    pub(super) fn completed(&mut self, number: u64, has_failed: bool) {
        if let Some(listener) = self.all.iter_mut().find(|l| l.number == number) {
            listener.state = if has_failed {
                State::Pausing
            } else {
                State::Idle
            };
        }
    }

    pub(super) fn tick(&mut self) {
        for listener in self.all.iter_mut().filter(|l| l.state == State::Pausing) {
            listener.state = State::Idle;
        }
    }
}
