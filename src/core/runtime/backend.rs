//! The interface between the event loop and the operating system. The loop submits operations
//! together with their buffers. A completion returns the result, and the buffer if it is still
//! useful.
//!
//! There are two backends: io_uring ([`super::uring`]) and poll(2) ([`super::poll`]). Both run the
//! same tests. `choice.rs` selects one.

use crate::transport::gather::Gather;
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Duration;

/// Number of a connection. A process never uses a number twice, so a late completion can't reach
/// another connection.
pub type ConnId = u64;

/// Identifies an operation in its completion. Only one operation with the same token may be
/// pending.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Token {
    /// Waiting for the eventfd, to which other processes of this server write.
    Wake,
    /// Accepting a connection on the socket with this number.
    Listener(u64),
    /// Connecting to a member.
    Dial(ConnId),
    /// Receiving data.
    Recv(ConnId),
    /// Sending data.
    Send(ConnId),
    /// Writing (and syncing) the group log.
    Log,
    /// Preparing the next segment of the group log.
    Segment,
    /// Removing the oldest segment of the group log.
    Sweep,
}

/// An operation. Until its completion it owns or shares its buffers and descriptors, so that they
/// exist as long as the kernel uses them.
#[derive(Debug)]
pub enum Op {
    /// Accepts one connection.
    Accept {
        /// A listening socket.
        listener: Rc<TcpListener>,
    },
    /// Connects a new socket.
    Connect {
        /// The socket, which is not connected yet.
        socket: Rc<TcpStream>,
        /// The address of the other end.
        address: SocketAddr,
    },
    /// Receives the available data, up to the buffer's length.
    Recv {
        /// The connection.
        socket: Rc<TcpStream>,
        /// The buffer, which is filled from its start. The completion returns it.
        buf: Vec<u8>,
    },
    /// Sends all data in order, when the socket's buffer has room.
    Send {
        /// The connection.
        socket: Rc<TcpStream>,
        /// The data.
        data: Gather,
    },
    /// Writes all data at a position of a file, then makes it durable if `flush` says so.
    Write {
        /// The file.
        file: Rc<File>,
        /// The position in bytes.
        offset: u64,
        /// The data, which may be empty.
        data: Vec<Bytes>,
        /// What becomes durable after the write.
        flush: Flush,
    },
    /// Waits until a descriptor is readable, and reads nothing.
    Readable {
        /// The descriptor, usually an eventfd.
        fd: Rc<OwnedFd>,
    },
}

/// What a write makes durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flush {
    /// Nothing.
    No,
    /// The file's content (fdatasync).
    Content,
    /// The file's content and metadata (fsync). A directory needs it, because a file system may
    /// treat the names in it as metadata.
    Whole,
}

/// The result of an operation.
#[derive(Debug)]
pub enum Outcome {
    /// Result of [`Op::Accept`].
    Accepted(io::Result<TcpStream>),
    /// Result of [`Op::Connect`].
    Connected(io::Result<()>),
    /// Result of [`Op::Recv`].
    Received {
        /// The buffer of the operation.
        buf: Vec<u8>,
        /// Number of received bytes; 0 at the end of the stream.
        result: io::Result<usize>,
    },
    /// Result of [`Op::Send`]. On success the kernel has accepted all data.
    Sent(io::Result<()>),
    /// Result of [`Op::Write`]. On success all data is written, and durable if that was requested.
    /// After an error the content of the disk is unknown, and a failed sync must not be tried
    /// again.
    Written(io::Result<()>),
    /// Result of [`Op::Readable`].
    Readable(io::Result<()>),
}

/// The completion of an operation.
#[derive(Debug)]
pub struct Completion {
    /// Token of the operation.
    pub token: Token,
    /// Result of the operation.
    pub outcome: Outcome,
}

/// The operating system, as the event loop uses it.
pub trait Backend {
    /// Name of the backend: `io_uring` or `poll`.
    fn name(&self) -> &'static str;
    /// Whether its sockets must be in non-blocking mode.
    fn nonblocking_sockets(&self) -> bool;
    /// Submits an operation. The kernel may see it only at the next [`Backend::wait`].
    fn submit(&mut self, token: Token, op: Op);
    /// Requests an early end of an operation. The operation still completes, perhaps successfully.
    fn cancel(&mut self, token: Token);
    /// Says that fewer completions than this are probably no reason to wake up. The next
    /// [`Backend::wait`] may then hold back the first ones for a fraction of a millisecond.
    fn expect(&mut self, _completions: usize) {}
    /// Passes all submitted operations to the kernel. Then waits for a completion, the timeout or a
    /// signal, and appends the completions.
    ///
    /// # Errors
    /// Only errors after which the backend is unusable.
    fn wait(&mut self, timeout: Duration, out: &mut Vec<Completion>) -> io::Result<()>;
}

#[cfg(test)]
#[path = "backend_tests.rs"]
mod tests;
