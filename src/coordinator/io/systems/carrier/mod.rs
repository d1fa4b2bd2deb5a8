//! Clients of group communication systems, behind one interface.

#[expect(unsafe_code, reason = "calls of a C library")]
mod corosync;
mod spread;

use crate::gcs::options::Network;
use crate::gcs::streams::Node;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::BorrowedFd;

/// What a system delivers.
#[derive(Clone, Debug)]
pub enum Arrival {
    /// A message that a server has sent to all.
    Message(Node, Bytes),
    /// The servers that are there now, and those that have gone since the last time. A server can be in both.
    Servers(BTreeSet<Node>, Vec<Node>),
}

/// A group communication system, joined by this server.
pub trait Carrier {
    /// Number of this server.
    fn me(&self) -> Node;
    /// Becomes readable when something has arrived.
    fn fd(&self) -> BorrowedFd<'_>;
    /// Sends a message to all servers. Returns false if the system takes none now.
    ///
    /// # Errors
    /// If the system is lost.
    fn multicast(&mut self, message: &[u8]) -> io::Result<bool>;
    /// Appends what has arrived, without waiting.
    ///
    /// # Errors
    /// If the system is lost.
    fn receive(&mut self, out: &mut Vec<Arrival>) -> io::Result<()>;
}

/// Joins a system. The first call of [`Carrier::receive`] says which servers are there.
///
/// # Errors
/// If it can't be joined. The text names the phase and the cause.
pub fn join(network: &Network) -> io::Result<Box<dyn Carrier + Send>> {
    match network {
        Network::Corosync { group } => corosync::join(group),
        Network::Spread(there) => spread::join(there),
        Network::Ensemble(_) | Network::Appia(_) => Err(io::ErrorKind::Unsupported.into()),
        Network::Tcp { .. } => Err(io::Error::other("TCP needs no system")),
    }
}
