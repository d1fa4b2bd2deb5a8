//! The Spread toolkit, by the protocol between its daemon and clients.
//!
//! A client's name is unique at its daemon, over all groups. That of a server is `p`, its number
//! and a random part, as in `#p1-3fa#machine`. So a server can be in two groups, and is not taken
//! for its earlier process.

use super::protocol::{ClientView, Event, Protocol, frame, malformed};
use crate::gcs::options::{Endpoint, SPREAD_GROUP_BYTES_MAX};
use crate::gcs::streams::Node;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};

/// Version of the protocol.
const VERSION: [u8; 3] = [4, 4, 0];
const WANTS_VIEWS: u8 = 1;
/// `MAX_AUTH_NAME * MAX_AUTH_METHODS`
const METHODS_BYTES: usize = 90;
/// `MAX_PRIVATE_NAME`
const PRIVATE_NAME_BYTES: usize = 10;
/// `MAX_GROUP_NAME`
const NAME_BYTES: usize = SPREAD_GROUP_BYTES_MAX + 1;
/// Type, sender, number of groups, hint and size of the data.
const HEADER_BYTES: usize = 4 + NAME_BYTES + 4 + 4 + 4;

// sp.h
const ACCEPT_SESSION: u8 = 1;
const AGREED: u32 = 0x10;
const ANY_DATA: u32 = 0x3f;
const SELF_DISCARD: u32 = 0x40;
const MEMBERSHIP: u32 = 0x1000;
const JOIN: u32 = 0x1_0000;
const REJECTED: u32 = 0x40_0000;
/// Says that numbers are little endian.
const LITTLE_ENDIAN: u32 = 0x8000_0080;

/// What the daemon sends next.
#[derive(PartialEq, Eq)]
enum Next {
    Methods,
    Name,
    Message,
}

pub struct Spread {
    next: Next,
    /// Its name among all clients.
    name: Vec<u8>,
    group: Vec<u8>,
}

impl Protocol for Spread {
    const DAEMON: &str = "Spread's daemon";

    fn begin(there: &Endpoint, out: &mut BytesMut) -> Spread {
        let name = format!("p{}-{:016x}", there.node, RandomState::new().hash_one(()));
        out.put_slice(&VERSION);
        out.put_slice(&[WANTS_VIEWS, PRIVATE_NAME_BYTES as u8]);
        out.put_slice(&name.as_bytes()[..PRIVATE_NAME_BYTES]);
        Spread {
            next: Next::Methods,
            name: Vec::new(),
            group: there.group.clone().into_bytes(),
        }
    }

    fn is_logged_in(&self) -> bool {
        self.next == Next::Message
    }

    fn decode(&mut self, received: &mut BytesMut, out: &mut BytesMut) -> io::Result<Option<Event>> {
        let Some(&first) = received.first() else {
            return Ok(None);
        };
        match self.next {
            Next::Message => return self.message(received),
            _ if first.cast_signed() < 0 => return Err(refusal(first.cast_signed())),
            Next::Methods => {
                let Some(methods) = text(received, 0)? else {
                    return Ok(None);
                };
                if !methods.split(|b| *b == b' ').any(|m| m == b"NULL") {
                    return Err(denied("it does not allow the authentication method NULL"));
                }
                put_padded(out, b"NULL", METHODS_BYTES);
                self.next = Next::Name;
            }
            Next::Name if first != ACCEPT_SESSION => return Err(malformed()),
            Next::Name => {
                let Some(name) = text(received, 1 + VERSION.len())? else {
                    return Ok(None);
                };
                self.name = unpadded(&name);
                self.put_header(JOIN, 0, out);
                self.next = Next::Message;
            }
        }
        Ok(Some(Event::Handled))
    }

    fn header(&self, bytes: u32, out: &mut BytesMut) {
        self.put_header(AGREED | SELF_DISCARD, bytes, out);
    }
}

impl Spread {
    fn put_header(&self, kind: u32, bytes: u32, out: &mut BytesMut) {
        out.put_u32_le(kind | LITTLE_ENDIAN);
        put_padded(out, &self.name, NAME_BYTES);
        out.put_u32_le(1);
        out.put_u32_le(LITTLE_ENDIAN);
        out.put_u32_le(bytes);
        put_padded(out, &self.group, NAME_BYTES);
    }

    fn message(&self, received: &mut BytesMut) -> io::Result<Option<Event>> {
        let Some(mut header) = received.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let is_little = u32::from(header[0]) & LITTLE_ENDIAN != 0;
        let number = if is_little {
            Buf::get_u32_le
        } else {
            Buf::get_u32
        };
        let kind = number(&mut header);
        let sender = unpadded(&header[..NAME_BYTES]);
        header.advance(NAME_BYTES);
        let [groups, _hint, data] = [(); 3].map(|()| u64::from(number(&mut header)));
        let before_data = HEADER_BYTES as u64 + groups * NAME_BYTES as u64;
        let Some(mut frame) = frame(received, before_data + data)? else {
            return Ok(None);
        };
        let data = frame.split_off(before_data as usize);
        Ok(Some(if kind & REJECTED != 0 {
            return Err(denied("its access control policy forbids it"));
        } else if kind & ANY_DATA != 0 {
            Event::Message(sender, data)
        } else if kind & MEMBERSHIP != 0 && sender == self.group {
            let names = frame[HEADER_BYTES..].chunks(NAME_BYTES).map(unpadded);
            Event::View(ClientView {
                me: self.name.clone(),
                clients: names.map(|name| (name.clone(), node(&name))).collect(),
            })
        } else {
            Event::Handled
        }))
    }
}

/// Number of a server by the name of its client.
fn node(name: &[u8]) -> Option<Node> {
    let (number, _) = str::from_utf8(name)
        .ok()?
        .strip_prefix("#p")?
        .split_once('-')?;
    number.parse().ok()
}

/// Takes a text whose length is the byte at this offset.
fn text(received: &mut BytesMut, at: usize) -> io::Result<Option<Bytes>> {
    let Some(&length) = received.get(at) else {
        return Ok(None);
    };
    let frame = frame(received, at as u64 + 1 + u64::from(length))?;
    Ok(frame.map(|frame| frame.slice(at + 1..)))
}

fn put_padded(out: &mut BytesMut, text: &[u8], bytes: usize) {
    let text = &text[..text.len().min(bytes - 1)];
    out.put_slice(text);
    out.put_bytes(0, bytes - text.len());
}

/// A name is a C string: anything can follow its end.
fn unpadded(name: &[u8]) -> Vec<u8> {
    name.iter().copied().take_while(|b| *b != 0).collect()
}

fn denied(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, reason)
}

/// An error of sp.h.
fn refusal(code: i8) -> io::Error {
    let (kind, reason) = match code {
        -3 => (ErrorKind::QuotaExceeded, "it has too many clients"),
        -6 => (ErrorKind::AlreadyExists, "another client has this name"),
        -7 => (ErrorKind::Unsupported, "it has another version"),
        -9 => (ErrorKind::PermissionDenied, "authentication has failed"),
        _ => (ErrorKind::Other, "see the errors of SP_connect"),
    };
    io::Error::new(kind, format!("{reason} (error {code})"))
}

#[cfg(test)]
mod tests {
    use super::super::protocol::tests::fuzz;
    use super::*;

    #[test]
    fn whatever_the_daemon_sends_is_read_or_refused() {
        let mut session = BytesMut::from("\x05NULL \x01\x04\x04\x00\x07#p1-0#m");
        for (kind, sender, group) in [(MEMBERSHIP, "app", "#p1-0#m"), (AGREED, "#p2-0#m", "app")] {
            session.put_u32(kind);
            put_padded(&mut session, sender.as_bytes(), NAME_BYTES);
            session.put_slice([1, 0, 2].map(u32::to_be_bytes).as_flattened());
            put_padded(&mut session, group.as_bytes(), NAME_BYTES);
            session.put_slice(b"hi");
        }
        fuzz::<Spread>(&session);
    }
}
