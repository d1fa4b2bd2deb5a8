//! A buffered connection with a daemon.
//!
//! No write waits: Ensemble's daemon reads nothing from a client that has not read its messages.

use super::deadline::Deadline;
use crate::gcs::options::Address;
use crate::transport::net;
use bytes::{Buf, BytesMut};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::linux::net::TcpStreamExt;

const READ_BYTES: usize = 256 << 10;

pub struct Socket {
    stream: TcpStream,
    /// Ready when the stream has bytes, or has room for `unsent`.
    epoll: Epoll,
    interest: EpollFlags,
    buf: Vec<u8>,
    pub received: BytesMut,
    pub unsent: BytesMut,
}

impl Socket {
    pub fn connect(daemon: &Address, deadline: Deadline) -> io::Result<Socket> {
        let mut last = io::Error::from(ErrorKind::NotFound);
        for address in (daemon.host.as_str(), daemon.port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, deadline.left()?) {
                Ok(stream) => return Socket::new(stream),
                Err(e) => last = e,
            }
        }
        Err(last)
    }

    fn new(stream: TcpStream) -> io::Result<Socket> {
        net::prepare(&stream, true)?;
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let interest = EpollFlags::EPOLLIN;
        epoll.add(&stream, EpollEvent::new(interest, 0))?;
        Ok(Socket {
            stream,
            epoll,
            interest,
            buf: vec![0; READ_BYTES],
            received: BytesMut::new(),
            unsent: BytesMut::new(),
        })
    }

    /// Readable while [`Socket::read`] or [`Socket::flush`] has work.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.epoll.0.as_fd()
    }

    /// Reads once, so that a busy daemon does not keep the thread from sending.
    pub fn read(&mut self) -> io::Result<()> {
        match self.stream.read(&mut self.buf) {
            Ok(0) => {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "it has closed the connection",
                ));
            }
            Ok(n) => {
                self.received.extend_from_slice(&self.buf[..n]);
                // Ensemble's daemon lacks TCP_NODELAY, so its next message would wait for a delayed
                // ACK. The option does not last.
                self.stream.set_quickack(true)?;
            }
            Err(e) if is_transient(&e) => {}
            Err(e) => return Err(e),
        }
        Ok(())
    }

    /// Writes as much of `unsent` as the stream takes.
    pub fn flush(&mut self) -> io::Result<()> {
        if !self.unsent.is_empty() {
            match self.stream.write(&self.unsent) {
                Ok(n) => self.unsent.advance(n),
                Err(e) if is_transient(&e) => {}
                Err(e) => return Err(e),
            }
        }
        let mut interest = EpollFlags::EPOLLIN;
        interest.set(EpollFlags::EPOLLOUT, !self.unsent.is_empty());
        if interest != self.interest {
            self.epoll
                .modify(&self.stream, &mut EpollEvent::new(interest, 0))?;
            self.interest = interest;
        }
        Ok(())
    }
}

fn is_transient(e: &io::Error) -> bool {
    matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
