//! Resolves the addresses of peers (`host:port`).
//!
//! A numeric address needs no lookup. For a name, the system's resolver can block for seconds if a
//! name server is unreachable. In this time the member could lose its leadership. So a separate
//! thread looks up each name. Members that use a system such as Corosync have an address of their
//! own kind there.

use crate::transport::Server;
use crate::transport::quiet_thread::Task;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::task::Poll;

/// A lookup.
#[derive(Debug)]
pub enum Lookup {
    /// The result was available at once.
    Known(io::Result<SocketAddr>),
    /// The lookup is running. [`Lookup::poll`] returns its result.
    Running(Task<SocketAddr>),
}

impl Lookup {
    /// Begins to look up an address.
    pub fn start(address: &str) -> Lookup {
        if let Ok(known) = address.parse() {
            return Lookup::Known(Ok(known));
        }
        if Server::at(address).is_some() {
            return Lookup::Known(first(address));
        }
        let address = address.to_owned();
        let look = move || first(&address).map_err(|e| e.to_string());
        Lookup::Running(Task::spawn("pgr resolver", look))
    }

    /// Returns the result, or the lookup itself if it is still running.
    pub fn poll(self) -> Result<io::Result<SocketAddr>, Lookup> {
        match self {
            Lookup::Known(answer) => Ok(answer),
            Lookup::Running(task) => match task.poll() {
                Poll::Ready(answer) => Ok(answer.map_err(io::Error::other)),
                Poll::Pending => Err(Lookup::Running(task)),
            },
        }
    }
}

/// Looks up an address and waits for the result. This is only for the start, when the server has no
/// other work.
///
/// # Errors
/// If the name doesn't exist, or the port is missing.
pub fn first(address: &str) -> io::Result<SocketAddr> {
    if let Some(server) = Server::at(address) {
        return server.reach(None);
    }
    let none = || io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    address.to_socket_addrs()?.next().ok_or_else(none)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::SigSet;
    use std::thread;
    use std::time::{Duration, Instant};

    #[test]
    fn numbers_are_known_and_names_are_looked_up_aside() {
        let known = Lookup::start("127.0.0.1:7001").poll().unwrap().unwrap();
        assert_eq!(known, "127.0.0.1:7001".parse().unwrap());
        for (address, good) in [("localhost:7001", true), ("no port here", false)] {
            let mut lookup = Lookup::start(address);
            let deadline = Instant::now() + Duration::from_secs(20);
            let answer = loop {
                match lookup.poll() {
                    Ok(answer) => break answer,
                    Err(again) => lookup = again,
                }
                assert!(Instant::now() < deadline);
                thread::yield_now();
            };
            assert_eq!(answer.is_ok(), good, "{address}");
        }
        assert_eq!(SigSet::thread_get_mask().unwrap(), SigSet::empty());
    }
}
