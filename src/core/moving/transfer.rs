//! Carries the bytes of a new copy over the connection of two members, beside the engine's frames.
//!
//! The sender stays within a window of what the receiver has passed on. That is twice what the link
//! holds, so the copy fills the link, and hardly delays the engine's frames. The sender keeps the
//! bytes of the window, and sends them again if they were lost with a connection.
//!
//! A frame is [`FIRST_BYTE`], its kind u8, the transfer u64, a number u64, and bytes; little
//! endian.

use crate::gcs::TICK_MS;
use crate::gcs::side::Side;
use crate::ids::Gid;
use bytes::{Buf, BufMut, Bytes};
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

const FIRST_BYTE: u8 = Side::Transfer as u8;
/// Precedes each frame of a guest. A request to join has the id of its group there, which is not 0.
pub const GUEST_PREFIX: [u8; 8] = [0; 8];
/// Most bytes in a frame.
pub const CHUNK_BYTES: usize = 64 << 10;
/// The least window.
const WINDOW_BYTES_MIN: u64 = 512 << 10;
/// It fills 10 Gbit/s at a round trip of 25 ms.
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The frame by which a receiver says that it takes a larger window, and asks for lost bytes.
pub const OFFER: Frame = Frame::Window(WINDOW_BYTES_MAX);
const TICKS_PER_SECOND: u64 = 1000 / TICK_MS;
/// Both ends send a frame at each tick. They give up after a silence of a tenth of the time so far,
/// within these bounds.
const SILENCE_TICKS: (u64, u64) = (30 * TICKS_PER_SECOND, 600 * TICKS_PER_SECOND);

/// A message of a transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Frame {
    /// The receiver asks for a copy that has this GID.
    Request(Gid),
    /// A guest asks for the state of a member that could give a copy. The answer is one `Data`.
    Describe,
    /// The bytes from this offset on.
    Data(u64, Bytes),
    /// The copy has about so many bytes.
    Size(u64),
    /// No more bytes come after this offset.
    End(u64),
    /// The receiver has passed on so many bytes.
    Ack(u64),
    /// The receiver takes a window of so many bytes.
    Window(u64),
    /// The receiver lacks the bytes from this offset on.
    Resend(u64),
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
            Frame::Window(bytes) => (8, *bytes, &[]),
            Frame::Resend(offset) => (9, *offset, &[]),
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
            8 => Frame::Window(number),
            9 => Frame::Resend(number),
            _ => return None,
        };
        Some((transfer, frame))
    }
}

/// The time of one end.
#[derive(Debug, Default)]
struct Ticks {
    all: u64,
    silent: u64,
    /// Bytes that it may still move before the next tick; `None` for no limit.
    allowance: Option<u64>,
}

impl Ticks {
    /// `rate` is the limit in bytes a second.
    fn count(&mut self, rate: Option<u64>) -> Result<(), String> {
        (self.all, self.silent) = (self.all + 1, self.silent + 1);
        self.allowance = rate.map(|rate| rate.div_ceil(TICKS_PER_SECOND));
        if self.silent > self.patience() {
            return Err("the other member was silent for too long".into());
        }
        Ok(())
    }

    fn patience(&self) -> u64 {
        (self.all / 10).clamp(SILENCE_TICKS.0, SILENCE_TICKS.1)
    }

    fn allowed(&self, bytes: usize) -> usize {
        self.allowance
            .map_or(bytes, |left| bytes.min(left as usize))
    }

    fn spend(&mut self, bytes: usize) {
        self.allowance = self.allowance.map(|left| left - bytes as u64);
    }
}

/// Bytes that are not acknowledged.
#[derive(Debug)]
struct Chunk {
    offset: u64,
    bytes: Bytes,
    sent: Duration,
}

/// The provider's end. An error ends the transfer. All times are of one monotonic clock.
#[derive(Debug, Default)]
pub struct Sending {
    sent: u64,
    acknowledged: u64,
    under_way: VecDeque<Chunk>,
    /// The offset from which they are to be sent again.
    lost: Option<u64>,
    /// The largest window that the receiver has said that it takes.
    offered: Option<u64>,
    /// The shortest time from sending to acknowledgement.
    round_trip: Option<Duration>,
    /// The most bytes that a recent tick has seen acknowledged, and the offset at the last tick.
    delivered: (u64, u64),
    has_ended: bool,
    /// While the source has nothing although there is room: the ticks since then.
    starved: Option<u64>,
    ticks: Ticks,
}

impl Sending {
    /// Handles a frame of the receiver.
    pub fn take(&mut self, frame: Frame, now: Duration) -> Result<(), String> {
        self.ticks.silent = 0;
        match frame {
            Frame::Ack(offset) if offset <= self.sent => {
                self.acknowledged = self.acknowledged.max(offset);
                let has_arrived = |c: &mut Chunk| c.offset + c.bytes.len() as u64 <= offset;
                while let Some(chunk) = self.under_way.pop_front_if(has_arrived) {
                    let took = now - chunk.sent;
                    self.round_trip = Some(self.round_trip.map_or(took, |least| least.min(took)));
                }
            }
            Frame::Window(bytes) => self.offered = Some(bytes),
            Frame::Resend(offset) => self.lost = Some(offset),
            Frame::Close(reason) => return Err(reason),
            _ => return Err("the other member sent an unexpected frame".into()),
        }
        Ok(())
    }

    fn window(&self) -> u64 {
        let round_trip = self.round_trip.unwrap_or_default().as_micros() as u64;
        let in_link = self.delivered.0.saturating_mul(round_trip) / (TICK_MS * 1000);
        let most = self.offered.unwrap_or_default().min(WINDOW_BYTES_MAX);
        in_link.saturating_mul(2).min(most).max(WINDOW_BYTES_MIN)
    }

    /// Turns what `source` has into frames, as far as the window allows. `source` must not block.
    pub fn pump(
        &mut self,
        source: &mut impl Read,
        now: Duration,
        out: &mut Vec<Frame>,
    ) -> Result<(), String> {
        if let Some(offset) = self.lost.take() {
            let lost = self.under_way.iter().filter(|c| c.offset >= offset);
            out.extend(lost.map(|c| Frame::Data(c.offset, c.bytes.clone())));
        }
        while !self.has_ended && self.sent - self.acknowledged < self.window() {
            let (mut chunk, most) = (Vec::new(), self.ticks.allowed(CHUNK_BYTES));
            if most == 0 {
                break;
            }
            let read = source.take(most as u64).read_to_end(&mut chunk);
            if !chunk.is_empty() {
                let (offset, bytes) = (self.sent, Bytes::from(chunk));
                self.sent += bytes.len() as u64;
                self.starved = None;
                self.ticks.spend(bytes.len());
                out.push(Frame::Data(offset, bytes.clone()));
                self.under_way.push_back(Chunk {
                    offset,
                    bytes,
                    sent: now,
                });
            }
            match read {
                Ok(bytes) => self.has_ended = bytes == 0,
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    let has_room = self.sent - self.acknowledged < self.window();
                    self.starved = self.starved.or(has_room.then_some(0));
                    break;
                }
                Err(e) => return Err(e.to_string()),
            }
        }
        Ok(())
    }

    /// Counts a tick, and returns its frame. `rate` is the limit in bytes a second.
    pub fn tick(&mut self, rate: Option<u64>) -> Result<Frame, String> {
        self.ticks.count(rate)?;
        self.starved = (self.starved)
            .filter(|_| !self.has_ended)
            .map(|ticks| ticks + 1);
        // The first byte follows a checkpoint.
        let patience = match self.sent {
            0 => SILENCE_TICKS.1,
            _ => self.ticks.patience(),
        };
        if self.starved.is_some_and(|ticks| ticks > patience) {
            return Err("the provider has read nothing for too long".into());
        }
        let (most, before) = self.delivered;
        let now = self.acknowledged - before;
        self.delivered = (now.max(most - most / 8), self.acknowledged);
        Ok(match self.has_ended {
            true => Frame::End(self.sent),
            false => Frame::Data(self.sent, Bytes::new()),
        })
    }

    /// Whether the receiver has been heard, so that it can go on after a lost connection.
    #[must_use]
    pub fn can_resume(&self) -> bool {
        self.offered.is_some()
    }

    /// Whether the last byte was sent.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }
}

/// The end of the server that takes the copy. An error ends the transfer.
#[derive(Debug, Default)]
pub struct Receiving {
    received: u64,
    passed_on: u64,
    size: Option<u64>,
    waiting: VecDeque<Bytes>,
    /// While bytes are missing: the ticks since that has shown.
    gap: Option<u64>,
    has_ended: bool,
    ticks: Ticks,
}

impl Receiving {
    /// Handles a frame of the sender.
    pub fn take(&mut self, frame: Frame) -> Result<(), String> {
        match frame {
            // This is no sign of life: the copy does not get on.
            Frame::Data(offset, _) | Frame::End(offset) if offset > self.received => {
                self.gap.get_or_insert(0);
                return Ok(());
            }
            Frame::Size(bytes) => {
                self.size = Some(bytes);
                return Ok(());
            }
            Frame::Data(offset, bytes) if bytes.is_empty() || offset < self.received => {}
            Frame::Data(offset, bytes) if offset - self.passed_on < WINDOW_BYTES_MAX => {
                self.received += bytes.len() as u64;
                self.waiting.push_back(bytes);
                self.gap = None;
            }
            Frame::End(offset) if offset == self.received => self.has_ended = true,
            Frame::Close(reason) => return Err(reason),
            _ => return Err("the other member sent an unexpected frame".into()),
        }
        self.ticks.silent = 0;
        Ok(())
    }

    /// Passes on as much as `sink` takes without blocking. Returns the frame that says so.
    pub fn pump(&mut self, sink: &mut impl Write) -> Result<Option<Frame>, String> {
        let before = self.passed_on;
        while let Some(next) = self.waiting.front_mut() {
            let written = match sink.write(&next[..self.ticks.allowed(next.len())]) {
                Ok(0) => break,
                Ok(written) => written,
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) => return Err(e.to_string()),
            };
            next.advance(written);
            self.ticks.spend(written);
            self.passed_on += written as u64;
            self.waiting.pop_front_if(|rest| rest.is_empty());
        }
        Ok((self.passed_on > before).then_some(Frame::Ack(self.passed_on)))
    }

    /// Counts a tick, and returns its frames. `rate` is the limit in bytes a second.
    pub fn tick(&mut self, rate: Option<u64>) -> Result<Vec<Frame>, String> {
        self.ticks.count(rate)?;
        let is_due = self.gap.is_some_and(|ticks| ticks % TICKS_PER_SECOND == 0);
        self.gap = self.gap.map(|ticks| ticks + 1);
        let resend = is_due.then_some(Frame::Resend(self.received));
        Ok([Frame::Ack(self.passed_on)]
            .into_iter()
            .chain(resend)
            .collect())
    }

    /// How far the copy is, for a user. Its size lacks WAL and later growth, so it may be passed.
    #[must_use]
    pub fn progress(&self) -> String {
        let here = self.passed_on >> 20;
        let Some(size) = self.size else {
            return format!("{here} MB of a new copy are here");
        };
        let all = (size >> 20).max(here);
        let progress = format!("{here} of about {all} MB of a new copy are here");
        if here == 0 || here == all {
            return progress;
        }
        let left = match (all - here) * self.ticks.all / here / TICKS_PER_SECOND {
            seconds @ ..120 => format!("{seconds} s"),
            seconds @ ..7200 => format!("{} min", seconds / 60),
            seconds => format!("{:.1} h", seconds as f64 / 3600.0),
        };
        format!("{progress}, and the rest takes about {left}")
    }

    /// Whether the last byte was passed on.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.has_ended && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests;
