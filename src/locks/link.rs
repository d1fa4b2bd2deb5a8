//! Messages between two tenures arrive once each and in order, whatever happens to connections.

use super::frame::{Frame, Message};
use std::collections::VecDeque;

/// Ticks without an acknowledgement after which messages are sent again. They double each time.
const RESEND_TICKS: u32 = 3;
const RESEND_TICKS_MAX: u32 = 24;
/// A frame takes no further message once it has so many locks.
const FRAME_LOCKS: usize = 16 << 10;

/// One end of the link.
#[derive(Debug)]
pub(super) struct Link {
    /// Tenures of this member and the other.
    pub tenures: (u64, u64),
    /// Ticks since the other end was heard.
    pub silence: u32,
    /// Messages that are not acknowledged. So many came before them, and so many of them were sent.
    unacknowledged: VecDeque<(u64, Message)>,
    acknowledged: u64,
    sent: usize,
    stalled: u32,
    patience: u32,
    received: u64,
    /// Messages that were made for a later directory than this member has, and those behind them.
    inbox: VecDeque<(u64, Message)>,
}

impl Link {
    pub fn new(tenures: (u64, u64)) -> Link {
        Link {
            tenures,
            silence: 0,
            unacknowledged: VecDeque::new(),
            acknowledged: 0,
            sent: 0,
            stalled: 0,
            patience: RESEND_TICKS,
            received: 0,
            inbox: VecDeque::new(),
        }
    }

    pub fn send(&mut self, version: u64, message: Message) {
        self.unacknowledged.push_back((version, message));
    }

    pub fn has_unsent(&self) -> bool {
        self.sent < self.unacknowledged.len()
    }

    /// Adds this link's part to a frame.
    pub fn fill(&mut self, frame: &mut Frame) {
        (frame.tenures, frame.received) = (self.tenures, self.received);
        frame.sent = self.acknowledged + self.sent as u64;
        let mut locks = 0;
        while let Some(next) = self
            .unacknowledged
            .get(self.sent)
            .filter(|_| locks < FRAME_LOCKS)
        {
            locks += match &next.1 {
                Message::Release { locks, .. } => locks.len(),
                Message::Report { held, .. } => held.len(),
                _ => 1,
            };
            frame.messages.push(next.clone());
            self.sent += 1;
        }
    }

    /// Takes a frame of the other end.
    pub fn receive(&mut self, frame: Frame) {
        self.silence = 0;
        let count = frame.received.saturating_sub(self.acknowledged);
        if let count @ 1.. = (count as usize).min(self.unacknowledged.len()) {
            self.unacknowledged.drain(..count);
            self.acknowledged += count as u64;
            self.sent = self.sent.saturating_sub(count);
            (self.stalled, self.patience) = (0, RESEND_TICKS);
        }
        if let Some(known) = self.received.checked_sub(frame.sent) {
            let before = self.inbox.len();
            self.inbox
                .extend(frame.messages.into_iter().skip(known as usize));
            self.received += (self.inbox.len() - before) as u64;
        }
    }

    /// The next message, unless it was made for a later directory than this version.
    pub fn next(&mut self, version: u64) -> Option<(u64, Message)> {
        self.inbox.pop_front_if(|(of, _)| *of <= version)
    }

    pub fn tick(&mut self) {
        self.silence = self.silence.saturating_add(1);
        // Copies for a member that doesn't read would pile up in its connection.
        if self.sent > 0 && self.silence <= RESEND_TICKS {
            self.stalled += 1;
        }
        if self.stalled >= self.patience {
            (self.sent, self.stalled) = (0, 0);
            self.patience = (self.patience * 2).min(RESEND_TICKS_MAX);
        }
    }
}
