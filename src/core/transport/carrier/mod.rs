//! Clients of group communication systems, behind one interface.

mod appia;
mod client;
#[expect(unsafe_code, reason = "calls of a C library")]
mod corosync;
mod deadline;
mod ensemble;
mod protocol;
mod roster;
mod socket;
mod spread;
pub mod systems;

use crate::gcs::streams::{CHUNK_BYTES, HEADER_BYTES, Node};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::BorrowedFd;

/// Largest message that every system takes. Ensemble's limit is 32 KiB with all headers.
pub const MESSAGE_BYTES_MAX: usize = 31 << 10;
const _: () = assert!(HEADER_BYTES + CHUNK_BYTES <= MESSAGE_BYTES_MAX);

/// What a system delivers.
#[derive(Clone, Debug)]
pub enum Arrival {
    /// A message that a server has sent to all.
    Message(Node, Bytes),
    /// The servers that are there now, and those that have gone since the last time. A server can
    /// be in both.
    Servers(BTreeSet<Node>, Vec<Node>),
}

/// A group communication system, joined by this server.
pub trait Carrier {
    /// Number of this server.
    fn me(&self) -> Node;
    /// Becomes readable when [`Carrier::receive`] must be called. That also sends the rest of a
    /// message.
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

fn failed(phase: &str, cause: &io::Error) -> io::Error {
    io::Error::new(cause.kind(), format!("could not {phase}: {cause}"))
}
