//! A channel between the lock managers of two members. Its messages arrive once each and in order,
//! whatever happens to connections. It ends when either member loses its fencing token.

use super::frame::{Frame, Message, Ticket};
use crate::bounds;
use std::collections::VecDeque;

/// Ticks without an acknowledgement after which messages are sent again. They double each time.
const RESEND_TICKS: u32 = 3;
const RESEND_TICKS_MAX: u32 = 24;
/// No further message is sent while the locks of so many full frames are not acknowledged. So the
/// release of a large transaction neither fills the connection nor makes one turn long.
const WINDOW_FRAMES: usize = 4;
/// Copying so many words of a filter is as much work as one lock.
const WORDS_PER_LOCK: usize = 16;

/// A message, or a part of its locks.
pub(super) struct Slice {
    /// Version of the directory for which it was made.
    pub version: u64,
    pub message: Message,
    /// Whether it completes the message.
    pub is_last: bool,
}

/// The work that a message makes, in locks.
fn weight(message: &Message) -> usize {
    match message {
        Message::Release { locks, .. } => locks.len().max(1),
        Message::Report { held, .. } | Message::ReportPart { held, .. } => held.len().max(1),
        Message::Ahead { request, .. } => request.locks.len().max(1),
        Message::Grant { grant, .. } => grant.locks.len().max(1),
        Message::Loan { loan } => (loan.listed.len() + loan.filter_words() / WORDS_PER_LOCK).max(1),
        Message::Return { loan } => loan.held.len().max(1),
        _ => 1,
    }
}

/// Whether the sender of a frame may wait for its acknowledgement before it sends more.
pub(super) fn is_full(frame: &Frame) -> bool {
    let weights = frame.messages.iter().map(|(_, message)| weight(message));
    bounds::LOCKS_IN_FRAME.is_reached_by(weights.sum())
}

/// Takes so many locks out of a message, if it has more.
fn split(message: &mut Message, count: usize) -> Option<Message> {
    let left = weight(message)
        .checked_sub(count)
        .filter(|left| *left > 0)?;
    match message {
        Message::Release { ticket, locks, gid } => Some(Message::Release {
            ticket: *ticket,
            locks: locks.split_off(left),
            gid: *gid,
        }),
        Message::Report {
            shard, gid, held, ..
        } => Some(Message::Report {
            shard: *shard,
            gid: *gid,
            held: held.split_off(left),
            cursors: Vec::new(),
        }),
        _ => None,
    }
}

/// One end of the link.
#[derive(Debug)]
pub(super) struct Link {
    /// Fencing tokens of this member and the other.
    pub fencing_tokens: (u64, u64),
    /// Ticks since the other end was heard.
    pub silence: u32,
    /// Ticks since it has last shown that messages get through in both directions.
    pub standstill: u32,
    /// Messages that are not acknowledged. So many came before them, and so many of them were sent.
    unacknowledged: VecDeque<(u64, Message)>,
    acknowledged: u64,
    sent: usize,
    /// The weight of those that were sent.
    in_flight: usize,
    stalled: u32,
    timeout: u32,
    received: u64,
    /// Messages that wait for a later directory or another turn, and those behind them.
    inbox: VecDeque<(u64, Message)>,
    /// Locks that may still be handled in this turn.
    budget: usize,
}

impl Link {
    pub fn new(fencing_tokens: (u64, u64)) -> Link {
        Link {
            fencing_tokens,
            silence: 0,
            standstill: 0,
            unacknowledged: VecDeque::new(),
            acknowledged: 0,
            sent: 0,
            in_flight: 0,
            stalled: 0,
            timeout: RESEND_TICKS,
            received: 0,
            inbox: VecDeque::new(),
            budget: bounds::LOCKS_IN_SLICE.get(),
        }
    }

    /// Queues a message. A large release or report goes in parts.
    pub fn send(&mut self, version: u64, mut message: Message) {
        while let Some(part) = split(&mut message, bounds::LOCKS_IN_SLICE.get()) {
            let part = match part {
                // Only the last part is answered.
                Message::Release { ticket, locks, gid } => {
                    let ticket = Ticket {
                        number: 0,
                        ..ticket
                    };
                    Message::Release { ticket, locks, gid }
                }
                Message::Report {
                    shard, gid, held, ..
                } => Message::ReportPart { shard, gid, held },
                _ => unreachable!("no other message is split"),
            };
            self.unacknowledged.push_back((version, part));
        }
        self.unacknowledged.push_back((version, message));
    }

    /// Whether a message can be sent now.
    pub fn has_unsent(&self) -> bool {
        self.sent < self.unacknowledged.len()
            && self.in_flight < WINDOW_FRAMES * bounds::LOCKS_IN_FRAME.get()
    }

    /// Adds this link's part to a frame.
    pub fn fill(&mut self, frame: &mut Frame) {
        (frame.fencing_tokens, frame.received) = (self.fencing_tokens, self.received);
        frame.sent = self.acknowledged + self.sent as u64;
        let mut locks = 0;
        while locks < bounds::LOCKS_IN_FRAME.get() && self.has_unsent() {
            let next = &self.unacknowledged[self.sent];
            locks += weight(&next.1);
            self.in_flight += weight(&next.1);
            frame.messages.push(next.clone());
            self.sent += 1;
        }
    }

    /// Takes a frame of the other end.
    pub fn receive(&mut self, frame: Frame) {
        self.silence = 0;
        let count = frame.received.saturating_sub(self.acknowledged);
        if (count > 0 || self.unacknowledged.is_empty()) && frame.sent <= self.received {
            self.standstill = 0;
        }
        if let count @ 1.. = (count as usize).min(self.unacknowledged.len()) {
            let arrived = self.unacknowledged.drain(..count).take(self.sent);
            self.in_flight -= arrived.map(|(_, message)| weight(&message)).sum::<usize>();
            self.acknowledged += count as u64;
            self.sent = self.sent.saturating_sub(count);
            (self.stalled, self.timeout) = (0, RESEND_TICKS);
        }
        if let Some(known) = self.received.checked_sub(frame.sent) {
            let before = self.inbox.len();
            self.inbox
                .extend(frame.messages.into_iter().skip(known as usize));
            self.received += (self.inbox.len() - before) as u64;
        }
    }

    /// Whether a message waits that was made for no later directory than this version.
    pub fn has_next(&self, version: u64) -> bool {
        self.inbox.front().is_some_and(|(of, _)| *of <= version)
    }

    /// As much of that message as this turn has room for.
    pub fn next(&mut self, version: u64) -> Option<Slice> {
        if self.budget == 0 || !self.has_next(version) {
            return None;
        }
        let (version, first) = self.inbox.front_mut()?;
        let (version, part) = (*version, split(first, self.budget));
        let is_whole = part.is_none();
        let (message, is_last) = match part.or_else(|| Some(self.inbox.pop_front()?.1))? {
            Message::ReportPart { shard, gid, held } => {
                let cursors = Vec::new();
                (
                    Message::Report {
                        shard,
                        gid,
                        held,
                        cursors,
                    },
                    false,
                )
            }
            message => (message, is_whole),
        };
        debug_assert!(
            !matches!(message, Message::Release { .. }) || weight(&message) <= self.budget,
            "a release takes more than its turn"
        );
        self.budget = self.budget.saturating_sub(weight(&message));
        Some(Slice {
            version,
            message,
            is_last,
        })
    }

    /// Has all sent again that is not acknowledged.
    pub fn rewind(&mut self) {
        (self.sent, self.in_flight, self.stalled) = (0, 0, 0);
    }

    /// Asserts that the window counts what is under way, and that only the last message exceeds it.
    pub fn audit(&self) {
        let sent = self.unacknowledged.range(..self.sent);
        let weights = sent.map(|(_, message)| weight(message));
        assert_eq!(weights.clone().sum::<usize>(), self.in_flight);
        assert!(
            weights.rev().skip(1).sum::<usize>() < WINDOW_FRAMES * bounds::LOCKS_IN_FRAME.get(),
            "the window is overfull"
        );
    }

    pub fn begin_turn(&mut self) {
        self.budget = bounds::LOCKS_IN_SLICE.get();
    }

    pub fn tick(&mut self) {
        self.silence = self.silence.saturating_add(1);
        self.standstill = self.standstill.saturating_add(1);
        // Copies for a member that doesn't read would pile up in its connection.
        if self.sent > 0 && self.silence <= RESEND_TICKS {
            self.stalled += 1;
        }
        if self.stalled >= self.timeout {
            self.rewind();
            self.timeout = (self.timeout * 2).min(RESEND_TICKS_MAX);
        }
    }
}
