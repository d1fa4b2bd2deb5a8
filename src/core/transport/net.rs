//! Creates sockets with the options that the backends need, and sends without waiting.

use super::gather::Gather;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, SockaddrStorage, bind, sendmsg, socket,
};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;

/// Listens on an address. SO_REUSEADDR lets a restarted member use its address again at once.
///
/// # Errors
/// If the address is in use or doesn't belong to this machine.
pub fn listen(address: SocketAddr, nonblocking: bool) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(nonblocking)?;
    Ok(listener)
}

/// Creates a socket for a connection to `address`. Its local address is `own`, the address on which
/// this member listens, if that is a single address of the same family and network. So a firewall
/// can identify the member.
///
/// # Errors
/// If descriptors or memory are exhausted, or `own` no longer exists.
pub fn unconnected(
    address: SocketAddr,
    own: SocketAddr,
    nonblocking: bool,
) -> io::Result<TcpStream> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let fd = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    let in_reach = own.ip().is_loopback() == address.ip().is_loopback();
    if own.is_ipv4() == address.is_ipv4() && in_reach && !own.ip().is_unspecified() {
        bind(
            fd.as_raw_fd(),
            &SockaddrStorage::from(SocketAddr::new(own.ip(), 0)),
        )?;
    }
    let stream = TcpStream::from(fd);
    prepare(&stream, nonblocking)?;
    Ok(stream)
}

/// Sets the options of a connection. Frames are sent without delay.
///
/// # Errors
/// If the socket no longer works.
pub fn prepare(stream: &TcpStream, nonblocking: bool) -> io::Result<()> {
    stream.set_nonblocking(nonblocking)?;
    stream.set_nodelay(true)
}

/// Writes to a socket without waiting, even if the socket blocks.
pub struct NoWait<'a>(pub &'a TcpStream);

impl Write for NoWait<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let flags = MsgFlags::MSG_NOSIGNAL | MsgFlags::MSG_DONTWAIT;
        Ok(sendmsg::<()>(self.0.as_raw_fd(), pieces, &[], flags, None)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends until the socket's buffer has no more room.
///
/// # Errors
/// If the connection is broken.
pub fn send_some(socket: &TcpStream, data: &mut Gather) -> io::Result<()> {
    while data.left() > 0 {
        let pieces: Vec<IoSlice> = data.pieces().map(IoSlice::new).collect();
        match NoWait(socket).write_vectored(&pieces) {
            Ok(n) => data.advance(n),
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) if e.kind() == ErrorKind::WouldBlock => break,
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Whether the other host has not acknowledged data within the timeout for retransmission (tcp(7)).
/// The kernel of a host that is merely busy still does.
#[must_use]
pub fn is_unanswered(socket: &TcpStream) -> bool {
    tcp_info(socket).is_some_and(|info| info.tcpi_retransmits > 0)
}

/// How many segments the kernel has sent again on this connection.
#[must_use]
pub fn retransmissions(socket: &TcpStream) -> u32 {
    tcp_info(socket).map_or(0, |info| info.tcpi_total_retrans)
}

#[expect(unsafe_code, reason = "nix has no TCP_INFO")]
fn tcp_info(socket: &TcpStream) -> Option<libc::tcp_info> {
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the struct has only integers, and the kernel writes at most `length` bytes.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let status = libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        );
        (status == 0).then_some(info)
    }
}
