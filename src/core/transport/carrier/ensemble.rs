//! Ensemble 2, by the protocol between its daemon and clients.
//!
//! A frame has the sizes of header and data, then both. A header begins with the client's number
//! for the group and a type. Numbers have 32 bits and are big endian. A client begins in a view of
//! its own, which merges with the others.

use super::protocol::{ClientId, ClientView, Event, Protocol, frame, malformed, truncated};
use crate::gcs::options::Endpoint;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::io;

/// Number of the only group of a connection.
const GROUP: u32 = 1;
/// Views, reliable FIFO multicast and flow control.
const PROPERTIES: &str = "Vsync";
/// The daemon keeps 1 MiB for messages that are not known to be stable, and by default finds that
/// out once a second. Flow control stops all senders until a dead daemon is suspected, by default
/// for 15 s. Views look for each other at each `top_sweep`, by default every 5 s. The layer that
/// suspects is Suspect or Fz_suspect, each with its own limit.
const PARAMETERS: &str =
    "stable_sweep=0.05:time;suspect_max_idle=5:int;fz_suspect_th=5:int;top_sweep=1:time";
const SIZES_BYTES: usize = 8;

// Types of frames to the daemon.
const JOIN: u32 = 1;
const CAST: u32 = 2;
const BLOCK_OK: u32 = 7;
// Types of frames from it, besides `CAST`.
const VIEW: u32 = 1;
const SEND: u32 = 3;
const BLOCK: u32 = 4;
const EXIT: u32 = 5;

pub struct Ensemble {
    /// Clients of the view, by rank.
    ranks: Vec<ClientId>,
}

impl Protocol for Ensemble {
    const DAEMON: &str = "Ensemble's daemon";

    fn begin(there: &Endpoint, out: &mut BytesMut) -> Ensemble {
        let (principal, is_secure) = ("", false);
        let mut arguments = Vec::new();
        for text in [&there.group, PROPERTIES, PARAMETERS, principal] {
            arguments.put_u32(text.len() as u32);
            arguments.put_slice(text.as_bytes());
        }
        arguments.put_u32(is_secure.into());
        put_header(JOIN, &arguments, 0, out);
        Ensemble { ranks: Vec::new() }
    }

    fn is_logged_in(&self) -> bool {
        true
    }

    fn decode(&mut self, received: &mut BytesMut, out: &mut BytesMut) -> io::Result<Option<Event>> {
        let Some(mut sizes) = received.get(..SIZES_BYTES) else {
            return Ok(None);
        };
        let before_data = SIZES_BYTES as u64 + u64::from(sizes.get_u32());
        let bytes = before_data + u64::from(sizes.get_u32());
        let Some(mut data) = frame(received, bytes)? else {
            return Ok(None);
        };
        let mut header = Header(data.split_to(before_data as usize).slice(SIZES_BYTES..));
        Ok(Some(match (header.number()?, header.number()?) {
            (GROUP, VIEW) => Event::View(self.install(header)?),
            (GROUP, CAST) => {
                let from = self.ranks.get(header.number()? as usize);
                Event::Message(from.ok_or_else(malformed)?.clone(), data)
            }
            (GROUP, SEND) => Event::Handled,
            // A multicast between this answer and the next view would crash the daemon.
            (GROUP, BLOCK) => {
                put_header(BLOCK_OK, &[], 0, out);
                Event::Blocked
            }
            (GROUP, EXIT) => {
                return Err(io::Error::other("it has put this server out of the group"));
            }
            _ => return Err(malformed()),
        }))
    }

    fn header(&self, bytes: u32, out: &mut BytesMut) {
        put_header(CAST, &[], bytes, out);
    }
}

impl Ensemble {
    fn install(&mut self, mut header: Header) -> io::Result<ClientView> {
        let _count = header.number()?;
        let (_version, _group, _layers) = (header.text()?, header.text()?, header.text()?);
        let (_time, _is_primary) = (header.number()?, header.number()?);
        let (_parameters, _addresses) = (header.text()?, header.texts()?);
        self.ranks = header.texts()?;
        Ok(ClientView {
            me: header.text()?,
            clients: self.ranks.iter().map(|id| (id.clone(), None)).collect(),
        })
    }
}

fn put_header(kind: u32, arguments: &[u8], data_bytes: u32, out: &mut BytesMut) {
    for number in [4 + 4 + arguments.len() as u32, data_bytes, GROUP, kind] {
        out.put_u32(number);
    }
    out.put_slice(arguments);
}

/// The unread part of a header.
struct Header(Bytes);

impl Header {
    fn number(&mut self) -> io::Result<u32> {
        self.0.try_get_u32().map_err(truncated)
    }

    fn text(&mut self) -> io::Result<Vec<u8>> {
        let bytes = self.number()? as usize;
        let text = self.0.get(..bytes).ok_or_else(malformed)?.to_vec();
        self.0.advance(bytes);
        Ok(text)
    }

    fn texts(&mut self) -> io::Result<Vec<Vec<u8>>> {
        (0..self.number()?).map(|_| self.text()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::protocol::tests::fuzz;
    use super::*;

    #[test]
    fn whatever_the_daemon_sends_is_read_or_refused() {
        let name = u32::from_be_bytes(*b"name");
        let view = [1, 0, 0, 0, 0, 0, 0, 1, 0, 1, 4, name, 4, name].map(u32::to_be_bytes);
        let mut session = BytesMut::new();
        put_header(VIEW, view.as_flattened(), 0, &mut session);
        put_header(BLOCK, &[], 0, &mut session);
        put_header(CAST, &[0; 4], 2, &mut session);
        session.put_slice(b"hi");
        fuzz::<Ensemble>(&session);
    }
}
