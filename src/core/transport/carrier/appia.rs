//! Appia, by a gateway. `src/bin/appia-gateway/README.md` has the protocol.

use super::protocol::{ClientId, ClientView, Event, Protocol, frame, malformed, truncated};
use crate::gcs::options::Endpoint;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::io::{self, ErrorKind};

const MAGIC: &[u8] = b"PGRA";
const VERSION: u32 = 1;
const GREETING_BYTES: u64 = 8;
const SIZE_BYTES: usize = 4;

// Types of frames.
const JOIN: u8 = 1;
const VIEW: u8 = 2;
const MESSAGE: u8 = 3;

pub struct Appia {
    there: Endpoint,
    is_greeted: bool,
}

impl Protocol for Appia {
    const DAEMON: &str = "Appia's gateway";

    fn begin(there: &Endpoint, out: &mut BytesMut) -> Appia {
        out.put_slice(MAGIC);
        out.put_u32(VERSION);
        Appia {
            there: there.clone(),
            is_greeted: false,
        }
    }

    fn is_logged_in(&self) -> bool {
        self.is_greeted
    }

    fn decode(&mut self, received: &mut BytesMut, out: &mut BytesMut) -> io::Result<Option<Event>> {
        if !self.is_greeted {
            let greeting = frame(received, GREETING_BYTES)?;
            return greeting.map(|g| self.greeted(&g, out)).transpose();
        }
        let Ok(bytes) = received.as_ref().try_get_u32() else {
            return Ok(None);
        };
        let frame = frame(received, SIZE_BYTES as u64 + u64::from(bytes))?;
        frame.map(|f| event(f.slice(SIZE_BYTES..))).transpose()
    }

    fn header(&self, bytes: u32, out: &mut BytesMut) {
        put_header(MESSAGE, bytes, out);
    }
}

impl Appia {
    fn greeted(&mut self, greeting: &[u8], out: &mut BytesMut) -> io::Result<Event> {
        let version = greeting
            .strip_prefix(MAGIC)
            .ok_or_else(malformed)?
            .get_u32();
        if version != VERSION {
            let message = format!("it has another version: {version}, and not {VERSION}");
            return Err(io::Error::new(ErrorKind::Unsupported, message));
        }
        self.is_greeted = true;
        put_header(JOIN, 4 + self.there.group.len() as u32, out);
        out.put_u32(self.there.node.into());
        out.put_slice(self.there.group.as_bytes());
        Ok(Event::Handled)
    }
}

fn put_header(kind: u8, bytes: u32, out: &mut BytesMut) {
    out.put_u32(1 + bytes);
    out.put_u8(kind);
}

fn event(mut frame: Bytes) -> io::Result<Event> {
    match frame.try_get_u8().map_err(truncated)? {
        MESSAGE => Ok(Event::Message(client(&mut frame)?, frame)),
        VIEW => {
            let (me, mut clients) = (client(&mut frame)?, Vec::new());
            while !frame.is_empty() {
                let id = client(&mut frame)?;
                clients.push((id, Some(frame.try_get_u32().map_err(truncated)?)));
            }
            Ok(Event::View(ClientView { me, clients }))
        }
        _ => Err(malformed()),
    }
}

fn client(frame: &mut Bytes) -> io::Result<ClientId> {
    let id = frame.try_get_u64().map_err(truncated)?;
    Ok(id.to_be_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::super::protocol::tests::fuzz;
    use super::*;

    #[test]
    fn whatever_the_gateway_sends_is_read_or_refused() {
        let session = [
            "PGRA\0\0\0\x01",
            "\0\0\0\x15\x02client-1client-1\0\0\0\x01",
            "\0\0\0\x0b\x03client-2hi",
        ];
        fuzz::<Appia>(session.concat().as_bytes());
    }
}
