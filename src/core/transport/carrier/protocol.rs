//! The interface of the daemons' client protocols. They do no I/O.

use crate::gcs::options::Endpoint;
use crate::gcs::streams::Node;
use bytes::{Bytes, BytesMut, TryGetError};
use std::io::{self, ErrorKind};

/// Above what any daemon sends.
const FRAME_BYTES_MAX: u64 = 1 << 20;

/// Name of a client in its system. A server gets a new one whenever it joins.
pub type ClientId = Vec<u8>;

/// What a frame from the daemon means.
#[derive(PartialEq, Eq, Debug)]
pub enum Event {
    /// Nothing outside the protocol.
    Handled,
    View(ClientView),
    Message(ClientId, Bytes),
    /// Nothing may be sent until the next view.
    Blocked,
}

/// Who is in the group.
#[derive(PartialEq, Eq, Debug)]
pub struct ClientView {
    pub me: ClientId,
    /// With the numbers of their servers, if the system knows them.
    pub clients: Vec<(ClientId, Option<Node>)>,
}

/// A client in one group. What it has for the daemon is appended to `out`.
pub trait Protocol {
    /// What errors call the daemon.
    const DAEMON: &str;
    /// Begins to log in and to join.
    fn begin(there: &Endpoint, out: &mut BytesMut) -> Self;
    fn is_logged_in(&self) -> bool;
    /// Takes a frame out of what was received, if it is there as a whole. After
    /// `ErrorKind::AlreadyExists` a new connection may succeed.
    fn decode(&mut self, received: &mut BytesMut, out: &mut BytesMut) -> io::Result<Option<Event>>;
    /// Appends what goes before a multicast of this size.
    fn header(&self, bytes: u32, out: &mut BytesMut);
}

/// Takes a frame of this size, if it is there.
pub fn frame(received: &mut BytesMut, bytes: u64) -> io::Result<Option<Bytes>> {
    if bytes > FRAME_BYTES_MAX {
        return Err(malformed());
    }
    let bytes = bytes as usize;
    Ok((received.len() >= bytes).then(|| received.split_to(bytes).freeze()))
}

pub fn malformed() -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        "it speaks another protocol or another version",
    )
}

pub fn truncated(_: TryGetError) -> io::Error {
    malformed()
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::gcs::options::Address;
    use proptest::prelude::*;
    use proptest::sample::Index;

    /// Decodes bytes that arrive in pieces of this size. Returns the events, and the error that
    /// ended them.
    pub fn decode<P: Protocol>(bytes: &[u8], piece: usize) -> (Vec<Event>, Option<String>) {
        let daemon = Address {
            host: "127.0.0.1".into(),
            port: 1,
        };
        let there = Endpoint {
            daemon,
            group: "app".into(),
            node: 1,
        };
        let (mut received, mut out, mut events) = (BytesMut::new(), BytesMut::new(), Vec::new());
        let mut protocol = P::begin(&there, &mut out);
        for piece in bytes.chunks(piece) {
            received.extend_from_slice(piece);
            loop {
                match protocol.decode(&mut received, &mut out) {
                    Ok(Some(event)) => events.push(event),
                    Ok(None) => break,
                    Err(e) => return (events, Some(e.to_string())),
                }
            }
        }
        (events, None)
    }

    /// Damages a valid session that ends with the message "hi". Random bytes alone would fail at
    /// the first length.
    pub fn fuzz<P: Protocol>(session: &[u8]) {
        let valid = decode::<P>(session, 1);
        assert!(
            matches!(valid.0.last(), Some(Event::Message(_, data)) if data == "hi"),
            "{valid:?}"
        );
        let byte = prop_oneof![0..8u8, any::<u8>()];
        let changes = prop::collection::vec((any::<Index>(), byte), 0..5);
        proptest!(|(changes in changes, tail in any::<Vec<u8>>(), piece in 1..60usize)| {
            let mut bytes = [session, &tail].concat();
            for (at, byte) in changes {
                bytes[at.index(session.len())] = byte;
            }
            prop_assert_eq!(decode::<P>(&bytes, piece), decode::<P>(&bytes, bytes.len()));
        });
    }
}
