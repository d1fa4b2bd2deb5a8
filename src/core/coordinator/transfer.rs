//! Carries the bytes of a new copy over the connection of two members, beside the engine's frames.
//!
//! The sender stays within a window of what the receiver has passed on. So the copy takes little
//! memory, and delays the engine's frames only by that window. A frame that is lost with its
//! connection ends the transfer.
//!
//! A frame is [`FIRST_BYTE`], its kind u8, the transfer u64, a number u64, and bytes; little
//! endian.

use crate::gcs::TICK_MS;
use crate::gcs::side::Side;
use crate::ids::Gid;
use bytes::{Buf, BufMut, Bytes};
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};

const FIRST_BYTE: u8 = Side::Transfer as u8;
/// Precedes each frame of a guest. A request to join has the id of its group there, which is not 0.
pub const GUEST_PREFIX: [u8; 8] = [0; 8];
/// Most bytes in a frame.
pub const CHUNK_BYTES: usize = 64 << 10;
const WINDOW_BYTES: u64 = 512 << 10;
/// Both ends send a frame at each tick. They give up after so many ticks without one.
const SILENCE_TICKS: u32 = (30_000 / TICK_MS) as u32;

/// A message of a transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// The receiver asks for a copy that has this GID.
    Request(Gid),
    /// A guest asks for the state of a member that could give a copy. The answer is one `Data`.
    Describe,
    /// The bytes from this offset on.
    Data(u64, Bytes),
    /// The copy has about so many bytes. Release 0.4.0 neither sends this nor decodes it.
    Size(u64),
    /// No more bytes come after this offset.
    End(u64),
    /// The receiver has passed on so many bytes.
    Ack(u64),
    /// The other end has closed the transfer, for this reason.
    Close(String),
}

impl Frame {
    /// Encodes the frame for a transfer.
    #[must_use]
    pub fn encode(&self, transfer: u64) -> Bytes {
        let (kind, number, bytes): (u8, u64, &[u8]) = match self {
            Frame::Request(gid) => (1, gid.0, &[]),
            Frame::Data(offset, bytes) => (2, *offset, bytes),
            Frame::End(offset) => (3, *offset, &[]),
            Frame::Ack(offset) => (4, *offset, &[]),
            Frame::Describe => (6, 0, &[]),
            Frame::Size(bytes) => (7, *bytes, &[]),
            Frame::Close(reason) => (5, 0, reason.as_bytes()),
        };
        let mut out = vec![FIRST_BYTE, kind];
        out.put_u64_le(transfer);
        out.put_u64_le(number);
        out.put_slice(bytes);
        out.into()
    }

    /// Decodes a frame, and the number of its transfer.
    #[must_use]
    pub fn decode(mut bytes: Bytes) -> Option<(u64, Frame)> {
        let [FIRST_BYTE, kind] = bytes.try_get_u16().ok()?.to_be_bytes() else {
            return None;
        };
        let (transfer, number) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?);
        let frame = match kind {
            1 => Frame::Request(Gid(number)),
            2 => Frame::Data(number, bytes),
            3 => Frame::End(number),
            4 => Frame::Ack(number),
            5 => Frame::Close(String::from_utf8_lossy(&bytes).into_owned()),
            6 => Frame::Describe,
            7 => Frame::Size(number),
            _ => return None,
        };
        Some((transfer, frame))
    }
}

fn count_silence(ticks: &mut u32) -> Result<(), String> {
    *ticks += 1;
    if *ticks > SILENCE_TICKS {
        return Err("the other member was silent for too long".into());
    }
    Ok(())
}

/// The provider's end. An error ends the transfer.
#[derive(Debug, Default)]
pub struct Sending {
    sent: u64,
    acknowledged: u64,
    has_ended: bool,
    silence: u32,
}

impl Sending {
    /// Handles a frame of the receiver.
    pub fn take(&mut self, frame: Frame) -> Result<(), String> {
        self.silence = 0;
        match frame {
            Frame::Ack(offset) if offset <= self.sent => self.acknowledged = offset,
            Frame::Close(reason) => return Err(reason),
            _ => return Err("the other member sent an unexpected frame".into()),
        }
        Ok(())
    }

    /// Turns what `source` has into frames, as far as the window allows. `source` must not block.
    pub fn pump(&mut self, source: &mut impl Read, out: &mut Vec<Frame>) -> Result<(), String> {
        while !self.has_ended && self.sent - self.acknowledged < WINDOW_BYTES {
            let mut chunk = Vec::new();
            let read = source.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            if !chunk.is_empty() {
                let offset = self.sent;
                self.sent += chunk.len() as u64;
                out.push(Frame::Data(offset, chunk.into()));
            }
            match read {
                Ok(bytes) => self.has_ended = bytes == 0,
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) => return Err(e.to_string()),
            }
        }
        Ok(())
    }

    /// Counts a tick, and returns its frame.
    pub fn tick(&mut self) -> Result<Frame, String> {
        count_silence(&mut self.silence)?;
        Ok(match self.has_ended {
            true => Frame::End(self.sent),
            false => Frame::Data(self.sent, Bytes::new()),
        })
    }
}

/// The failed member's end. An error ends the transfer.
#[derive(Debug, Default)]
pub struct Receiving {
    received: u64,
    passed_on: u64,
    size: Option<u64>,
    waiting: VecDeque<Bytes>,
    has_ended: bool,
    silence: u32,
}

impl Receiving {
    /// Handles a frame of the sender.
    pub fn take(&mut self, frame: Frame) -> Result<(), String> {
        self.silence = 0;
        match frame {
            Frame::Data(offset, _) | Frame::End(offset) if offset != self.received => {
                return Err("a part was lost with the connection".into());
            }
            Frame::Data(_, bytes) if bytes.is_empty() => {}
            Frame::Data(offset, bytes) if offset - self.passed_on < WINDOW_BYTES => {
                self.received += bytes.len() as u64;
                self.waiting.push_back(bytes);
            }
            Frame::Size(bytes) => self.size = Some(bytes),
            Frame::End(_) => self.has_ended = true,
            Frame::Close(reason) => return Err(reason),
            _ => return Err("the other member sent an unexpected frame".into()),
        }
        Ok(())
    }

    /// Passes on as much as `sink` takes without blocking. Returns the frame that says so.
    pub fn pump(&mut self, sink: &mut impl Write) -> Result<Option<Frame>, String> {
        let before = self.passed_on;
        while let Some(next) = self.waiting.front_mut() {
            let written = match sink.write(next) {
                Ok(0) => break,
                Ok(written) => written,
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) => return Err(e.to_string()),
            };
            next.advance(written);
            self.passed_on += written as u64;
            self.waiting.pop_front_if(|rest| rest.is_empty());
        }
        Ok((self.passed_on > before).then_some(Frame::Ack(self.passed_on)))
    }

    /// Counts a tick, and returns its frame.
    pub fn tick(&mut self) -> Result<Frame, String> {
        count_silence(&mut self.silence).map(|()| Frame::Ack(self.passed_on))
    }

    /// How far the copy is, for a user. Its size lacks WAL and later growth, so it may be passed.
    #[must_use]
    pub fn progress(&self) -> String {
        let here = self.passed_on >> 20;
        match self.size.map(|size| (size >> 20).max(here)) {
            Some(all) => format!("{here} of about {all} MB of a new copy are here"),
            None => format!("{here} MB of a new copy are here"),
        }
    }

    /// Whether the last byte was passed on.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.has_ended && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn over_the_wire(frame: &Frame) -> Frame {
        let bytes = frame.encode(9);
        assert!(
            Side::of(&bytes) == Some(Side::Transfer) && Frame::decode(bytes.slice(..17)).is_none()
        );
        let (transfer, frame) = Frame::decode(bytes).unwrap();
        assert_eq!(transfer, 9);
        frame
    }

    #[test]
    fn a_slow_receiver_gets_all_bytes_and_holds_the_sender_back() {
        let data: Vec<u8> = (0..3_000_000_u32).map(|i| (i % 251) as u8).collect();
        let (mut source, mut sink) = (&data[..], vec![0; data.len()]);
        let (mut sending, mut receiving) = (Sending::default(), Receiving::default());
        for mut room in sink.chunks_mut(50_000) {
            assert!(!receiving.is_done());
            let mut frames = vec![sending.tick().unwrap()];
            sending.pump(&mut source, &mut frames).unwrap();
            assert!(sending.sent - receiving.passed_on <= WINDOW_BYTES + CHUNK_BYTES as u64);
            for frame in &frames {
                receiving.take(over_the_wire(frame)).unwrap();
            }
            let ack = receiving.pump(&mut room).unwrap().unwrap();
            sending.take(over_the_wire(&ack)).unwrap();
        }
        assert!(receiving.is_done() && sink == data);
    }

    #[test]
    fn progress_has_a_total_if_the_sender_tells_it_and_never_passes_it() {
        let mut receiving = Receiving {
            passed_on: 3 << 20,
            ..Receiving::default()
        };
        assert!(receiving.progress().starts_with("3 MB of"));
        for (size, text) in [(40, "3 of about 40 MB"), (2, "3 of about 3 MB")] {
            let frame = over_the_wire(&Frame::Size(size << 20));
            receiving.take(frame).unwrap();
            assert!(receiving.progress().starts_with(text));
        }
    }

    #[test]
    fn a_lost_frame_or_silence_ends_the_transfer() {
        let (mut sending, mut receiving) = (Sending::default(), Receiving::default());
        sending.pump(&mut &b"lost"[..], &mut Vec::new()).unwrap();
        let next = sending.tick().unwrap();
        assert!(receiving.take(next).unwrap_err().contains("lost"));
        assert!((0..SILENCE_TICKS).all(|_| receiving.tick().is_ok()));
        assert!(receiving.tick().is_err());
        assert!(sending.take(Frame::Ack(5)).is_err());
        let close = over_the_wire(&Frame::Close("why".into()));
        assert_eq!(sending.take(close), Err("why".into()));
    }
}
