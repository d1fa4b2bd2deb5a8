//! The Spread toolkit, by the protocol between its daemon and clients.
//!
//! Each client has a name of its own at its daemon. That of a member is `r` and its number, as in `#r1#machine`.

use super::{Arrival, Carrier};
use crate::gcs::options::{Address, Endpoint, SPREAD_GROUP_BYTES_MAX};
use crate::gcs::streams::Node;
use bytes::{Buf, Bytes, BytesMut};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd};
use std::thread;
use std::time::{Duration, Instant};

/// How long the daemon may take for an answer, or to read.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);
/// Version of the protocol.
const VERSION: [u8; 3] = [4, 4, 0];
/// `MAX_AUTH_NAME * MAX_AUTH_METHODS`
const METHODS_BYTES: usize = 90;
/// `MAX_GROUP_NAME`
const NAME_BYTES: usize = SPREAD_GROUP_BYTES_MAX + 1;
/// Type, sender, number of groups, hint and size of the data.
const HEADER_BYTES: usize = 4 + NAME_BYTES + 4 + 4 + 4;
/// Above what a daemon sends.
const DATA_BYTES_MAX: usize = 1 << 20;
const GROUPS_MAX: usize = 1 << 12;

// sp.h
const AGREED: u32 = 0x10;
const ANY_DATA: u32 = 0x3f;
const MEMBERSHIP: u32 = 0x1000;
const JOIN: u32 = 0x1_0000;
/// Says that numbers are little endian.
const LITTLE_ENDIAN: u32 = 0x8000_0080;

type Name = [u8; NAME_BYTES];

fn name(text: &[u8]) -> Name {
    let mut name = [0; NAME_BYTES];
    let bytes = text.len().min(NAME_BYTES - 1);
    name[..bytes].copy_from_slice(&text[..bytes]);
    name
}

/// Number of a member by the name of its client.
fn node(name: &Name) -> Option<Node> {
    let text = std::str::from_utf8(name).ok()?;
    let (number, _machine) = text.strip_prefix("#r")?.split_once('#')?;
    number.parse().ok()
}

struct Message {
    kind: u32,
    sender: Name,
    groups: Vec<Name>,
    data: Bytes,
}

impl Message {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES + NAME_BYTES + self.data.len());
        out.extend_from_slice(&(self.kind | LITTLE_ENDIAN).to_le_bytes());
        out.extend_from_slice(&self.sender);
        out.extend_from_slice(&(self.groups.len() as u32).to_le_bytes());
        out.extend_from_slice(&LITTLE_ENDIAN.to_le_bytes());
        out.extend_from_slice(&(self.data.len() as u32).to_le_bytes());
        out.extend_from_slice(self.groups.as_flattened());
        out.extend_from_slice(&self.data);
        out
    }

    /// Takes a message out of what was received, if it is there as a whole.
    fn decode(received: &mut BytesMut) -> io::Result<Option<Message>> {
        let Some(mut header) = received.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let kind = header.get_u32_le();
        let mut sender = [0; NAME_BYTES];
        header.copy_to_slice(&mut sender);
        let (groups, _hint) = (header.get_u32_le() as usize, header.get_u32_le());
        let data = header.get_u32_le() as usize;
        if kind & LITTLE_ENDIAN != LITTLE_ENDIAN || groups > GROUPS_MAX || data > DATA_BYTES_MAX {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "Spread's daemon sends something that is no message",
            ));
        }
        let names = groups * NAME_BYTES;
        if received.len() < HEADER_BYTES + names + data {
            return Ok(None);
        }
        received.advance(HEADER_BYTES);
        let names = received.split_to(names);
        let (groups, _) = names.as_chunks::<NAME_BYTES>();
        Ok(Some(Message {
            kind: kind & !LITTLE_ENDIAN,
            sender,
            groups: groups.to_vec(),
            data: received.split_to(data).freeze(),
        }))
    }
}

/// A client of the daemon, in one group.
struct Client {
    socket: TcpStream,
    me: Node,
    /// Its name among all clients.
    name: Name,
    group: Name,
    members: BTreeSet<Name>,
    received: BytesMut,
    buf: Vec<u8>,
    /// What arrived while the group was joined.
    first: Vec<Arrival>,
}

/// Joins a group.
///
/// # Errors
/// If the daemon can't be used.
pub fn join(there: &Endpoint) -> io::Result<Box<dyn Carrier + Send>> {
    Ok(Box::new(Client::join(there, PATIENCE)?))
}

fn failed(what: &str, daemon: &Address) -> impl Fn(io::Error) -> io::Error {
    let what = format!("could not {what} Spread's daemon at {daemon}");
    move |e| io::Error::new(e.kind(), format!("{what}: {e}"))
}

impl Client {
    /// An earlier client of this server may still have its name for a while, up to `patience`.
    fn join(there: &Endpoint, patience: Duration) -> io::Result<Client> {
        let (daemon, begun) = (&there.daemon, Instant::now());
        let (socket, own) = loop {
            let mut socket = connect(daemon).map_err(failed("connect with", daemon))?;
            match introduce(&mut socket, there.node) {
                Ok(own) => break (socket, own),
                Err(e) if e.kind() == ErrorKind::AddrInUse && begun.elapsed() < patience => {
                    // Nothing tells when it is free.
                    thread::sleep(PAUSE);
                }
                Err(e) => return Err(failed("log in at", daemon)(e)),
            }
        };
        let mut client = Client {
            socket,
            me: there.node.into(),
            name: own,
            group: name(there.group.as_bytes()),
            members: BTreeSet::new(),
            received: BytesMut::new(),
            buf: vec![0; 1 << 16],
            first: Vec::new(),
        };
        client.await_place(there)?;
        Ok(client)
    }

    /// Joins the group and waits until the daemon says who is in it.
    fn await_place(&mut self, there: &Endpoint) -> io::Result<()> {
        let join = Message {
            kind: JOIN,
            sender: self.name,
            groups: vec![self.group],
            data: Bytes::new(),
        };
        let failed = failed("join a group at", &there.daemon);
        self.socket.write_all(&join.encode()).map_err(&failed)?;
        let mut first = Vec::new();
        while !self.members.contains(&self.name) {
            let n = self.socket.read(&mut self.buf).map_err(&failed)?;
            self.take(n, &mut first).map_err(&failed)?;
        }
        let same = |name: &&Name| **name != self.name && node(name) == Some(self.me);
        if let Some(other) = self.members.iter().find(same) {
            let other = String::from_utf8_lossy(other);
            let message = format!(
                "another server has number {} in group \"{}\" of Spread: {}",
                self.me,
                there.group,
                other.trim_end_matches('\0')
            );
            return Err(io::Error::other(message));
        }
        self.first = first;
        self.socket.set_nonblocking(true)
    }

    /// Handles bytes that were read.
    fn take(&mut self, bytes: usize, out: &mut Vec<Arrival>) -> io::Result<()> {
        if bytes == 0 {
            return Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "Spread's daemon has closed the connection",
            ));
        }
        self.received.extend_from_slice(&self.buf[..bytes]);
        while let Some(message) = Message::decode(&mut self.received)? {
            if message.kind & ANY_DATA != 0 {
                let from = node(&message.sender);
                out.extend(from.map(|from| Arrival::Message(from, message.data)));
            } else if message.kind & MEMBERSHIP != 0 && message.sender == self.group {
                let members: BTreeSet<Name> = message.groups.into_iter().collect();
                let gone = self.members.difference(&members).filter_map(node).collect();
                out.push(Arrival::Servers(
                    members.iter().filter_map(node).collect(),
                    gone,
                ));
                self.members = members;
            }
        }
        Ok(())
    }
}

fn connect(daemon: &Address) -> io::Result<TcpStream> {
    let mut last = io::Error::from(ErrorKind::NotFound);
    for address in (daemon.host.as_str(), daemon.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, PATIENCE) {
            Ok(socket) => {
                socket.set_nodelay(true)?;
                socket.set_read_timeout(Some(PATIENCE))?;
                socket.set_write_timeout(Some(PATIENCE))?;
                return Ok(socket);
            }
            Err(e) => last = e,
        }
    }
    Err(last)
}

/// Logs in. Returns the name that the daemon gives to the client.
fn introduce(socket: &mut TcpStream, node: u16) -> io::Result<Name> {
    let client = format!("r{node}");
    let mut hello = VERSION.to_vec();
    // It wants to know who is in its group.
    hello.extend([1, client.len() as u8]);
    hello.extend_from_slice(client.as_bytes());
    socket.write_all(&hello)?;
    let methods = read_text(socket)?;
    if !methods
        .split(|b| *b == b' ')
        .any(|method| method == b"NULL")
    {
        return Err(io::Error::other("it wants a password"));
    }
    let mut method = [0; METHODS_BYTES];
    method[..4].copy_from_slice(b"NULL");
    socket.write_all(&method)?;
    let mut answer = [0];
    socket.read_exact(&mut answer)?;
    accepted(answer[0])?;
    socket.read_exact(&mut [0; VERSION.len()])?;
    Ok(name(&read_text(socket)?))
}

/// Reads a text behind its length. In place of that, the daemon may send an error.
fn read_text(socket: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0];
    socket.read_exact(&mut length)?;
    if length[0] > 127 {
        accepted(length[0])?;
    }
    let mut text = vec![0; length[0].into()];
    socket.read_exact(&mut text)?;
    Ok(text)
}

/// Whether an answer is `ACCEPT_SESSION`. Others are errors of sp.h.
fn accepted(answer: u8) -> io::Result<()> {
    let code = answer.cast_signed();
    let reason = match code {
        1 => return Ok(()),
        -6 => "another client of this daemon has this number",
        -7 => "it has another version",
        -9 => "it refuses clients without a password",
        _ => "see the errors of SP_connect",
    };
    let kind = if code == -6 {
        ErrorKind::AddrInUse
    } else {
        ErrorKind::Other
    };
    Err(io::Error::new(kind, format!("{reason} (error {code})")))
}

impl Carrier for Client {
    fn me(&self) -> Node {
        self.me
    }

    fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    fn multicast(&mut self, message: &[u8]) -> io::Result<bool> {
        let message = Message {
            kind: AGREED,
            sender: self.name,
            groups: vec![self.group],
            data: Bytes::copy_from_slice(message),
        };
        let message = message.encode();
        let mut left = &message[..];
        while !left.is_empty() {
            match self.socket.write(left) {
                Ok(n) => left = &left[n..],
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                // Nothing has been sent.
                Err(e) if e.kind() == ErrorKind::WouldBlock && left.len() == message.len() => {
                    return Ok(false);
                }
                // The daemon reads what its clients send, whether they read or not.
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    let timeout = PollTimeout::try_from(PATIENCE).map_err(io::Error::other)?;
                    let mut fds = [PollFd::new(self.socket.as_fd(), PollFlags::POLLOUT)];
                    if poll(&mut fds, timeout)? == 0 {
                        return Err(io::Error::new(
                            ErrorKind::TimedOut,
                            "Spread's daemon does not read",
                        ));
                    }
                }
                Err(e) => return Err(e),
            }
        }
        Ok(true)
    }

    fn receive(&mut self, out: &mut Vec<Arrival>) -> io::Result<()> {
        out.append(&mut self.first);
        loop {
            match self.socket.read(&mut self.buf) {
                Ok(n) => self.take(n, out)?,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(e) => return Err(e),
            }
        }
    }
}

#[cfg(test)]
#[path = "spread_tests.rs"]
mod tests;
