//! A carrier over any daemon that is reached by TCP.

use super::deadline::Deadline;
use super::protocol::{ClientId, Event, Protocol};
use super::roster::{Announcement, Roster};
use super::socket::Socket;
use super::{Arrival, Carrier, MESSAGE_BYTES_MAX, failed};
use crate::gcs::options::Endpoint;
use crate::gcs::streams::Node;
use bytes::{Buf, BufMut, Bytes};
use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::time::UNIX_EPOCH;

// First byte of a multicast. Other values are ignored.
const DATA: u8 = 1;
const CLAIM: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Waits for a view without another client of its number. An earlier one of this server may
    /// still be leaving.
    Joining,
    Open,
    Blocked,
}

struct Client<P> {
    there: Endpoint,
    socket: Socket,
    protocol: P,
    roster: Roster,
    state: State,
    arrived: Vec<Arrival>,
}

/// Joins a group.
pub fn join<P: Protocol + Send + 'static>(
    there: &Endpoint,
    deadline: Deadline,
) -> io::Result<Box<dyn Carrier + Send>> {
    loop {
        let mut client = Client::<P>::connect(there, deadline)
            .map_err(|e| failed_at::<P>("connect with", there, &e))?;
        match client.await_place(deadline) {
            Ok(()) => return Ok(Box::new(client)),
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
            Err(e) if client.protocol.is_logged_in() => return Err(client.not_joined(&e)),
            Err(e) => return Err(failed_at::<P>("log in at", there, &e)),
        }
    }
}

fn failed_at<P: Protocol>(phase: &str, there: &Endpoint, cause: &io::Error) -> io::Error {
    failed(&format!("{phase} {} at {}", P::DAEMON, there.daemon), cause)
}

impl<P: Protocol> Client<P> {
    fn connect(there: &Endpoint, deadline: Deadline) -> io::Result<Self> {
        let mut socket = Socket::connect(&there.daemon, deadline)?;
        let own = Announcement {
            node: there.node.into(),
            since: UNIX_EPOCH.elapsed().map_or(0, |now| now.as_micros() as u64),
        };
        Ok(Client {
            there: there.clone(),
            protocol: P::begin(there, &mut socket.unsent),
            socket,
            roster: Roster::new(own),
            state: State::Joining,
            arrived: Vec::new(),
        })
    }

    fn await_place(&mut self, deadline: Deadline) -> io::Result<()> {
        self.socket.flush()?;
        while self.state == State::Joining {
            match deadline.wait(self.fd()) {
                Ok(()) => self.exchange()?,
                Err(_) if self.roster.has_rival() => return Err(self.number_taken()),
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn number_taken(&self) -> io::Error {
        let message = format!("another server has number {}", self.there.node);
        io::Error::new(ErrorKind::AddrInUse, message)
    }

    fn not_joined(&self, cause: &io::Error) -> io::Error {
        let phase = format!("join group \"{}\" by", self.there.group);
        failed_at::<P>(&phase, &self.there, cause)
    }

    /// Reads, handles and answers what has arrived.
    fn exchange(&mut self) -> io::Result<()> {
        self.socket.read()?;
        while let Some(event) = self
            .protocol
            .decode(&mut self.socket.received, &mut self.socket.unsent)?
        {
            match event {
                Event::View(view) => {
                    self.arrived.extend(self.roster.install(view));
                    if self.state != State::Joining || !self.roster.has_rival() {
                        self.open();
                    }
                }
                Event::Message(from, message) => self.deliver(&from, message),
                Event::Blocked if self.state == State::Open => self.state = State::Blocked,
                Event::Blocked | Event::Handled => {}
            }
        }
        self.socket.flush()
    }

    /// The claim is sent before any data for the new servers of a view, so they know whose data it
    /// is.
    fn open(&mut self) {
        let Announcement { node, since } = self.roster.own;
        self.queue(
            CLAIM,
            &[&node.to_be_bytes()[..], &since.to_be_bytes()].concat(),
        );
        self.state = State::Open;
    }

    fn deliver(&mut self, from: &ClientId, mut message: Bytes) {
        match message.try_get_u8() {
            // Earlier data is meant for the client that had the number then.
            Ok(DATA) if self.state != State::Joining => {
                let node = self.roster.node(from);
                self.arrived
                    .extend(node.map(|node| Arrival::Message(node, message)));
            }
            Ok(CLAIM) => {
                if let (Ok(node), Ok(since)) = (message.try_get_u32(), message.try_get_u64()) {
                    self.arrived
                        .extend(self.roster.claim(from, Announcement { node, since }));
                }
            }
            _ => {}
        }
    }

    fn queue(&mut self, kind: u8, message: &[u8]) {
        let out = &mut self.socket.unsent;
        self.protocol.header(1 + message.len() as u32, out);
        out.put_u8(kind);
        out.put_slice(message);
    }

    fn send(&mut self, message: &[u8]) -> io::Result<bool> {
        if message.len() > MESSAGE_BYTES_MAX {
            let message = format!("a message of {} bytes is too large", message.len());
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        self.socket.flush()?;
        if self.state != State::Open || !self.socket.unsent.is_empty() {
            return Ok(false);
        }
        self.queue(DATA, message);
        self.socket.flush().map(|()| true)
    }
}

impl<P: Protocol> Carrier for Client<P> {
    fn me(&self) -> Node {
        self.roster.own.node
    }

    fn fd(&self) -> BorrowedFd<'_> {
        self.socket.fd()
    }

    fn multicast(&mut self, message: &[u8]) -> io::Result<bool> {
        self.send(message)
            .map_err(|e| failed_at::<P>("send to", &self.there, &e))
    }

    fn receive(&mut self, out: &mut Vec<Arrival>) -> io::Result<()> {
        self.exchange()
            .map_err(|e| failed_at::<P>("receive from", &self.there, &e))?;
        if !self.roster.holds_own() {
            return Err(self.not_joined(&self.number_taken()));
        }
        out.append(&mut self.arrived);
        Ok(())
    }
}
