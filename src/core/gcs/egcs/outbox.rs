//! Messages on their way into the total order. Each member keeps its own until they are delivered.
//! The leader keeps those of all members until they are proposed.

use crate::bounds;
use crate::gcs::{Backlog, Chunks};
use crate::ids::{Incarnation, MemberId, MessageId};
use std::collections::{BTreeMap, VecDeque};

/// This member's messages that are not delivered yet, by number.
#[derive(Debug)]
pub struct Outbox {
    /// Number of the oldest message.
    first: u64,
    items: VecDeque<Chunks>,
    bytes: usize,
    /// Number of the next message to send. Earlier ones were sent to the current leader.
    next: u64,
}

impl Default for Outbox {
    /// An empty outbox. The first message will have number 1.
    fn default() -> Self {
        Self {
            first: 1,
            items: VecDeque::new(),
            bytes: 0,
            next: 1,
        }
    }
}

/// Whether a batch of so many messages must leave out the next, with which it would have `bytes`.
fn is_full(messages: usize, bytes: usize) -> bool {
    bounds::BATCH_MESSAGES_MAX.is_reached_by(messages)
        || messages > 0 && bounds::BATCH_BYTES_MAX.is_exceeded_by(bytes)
}

impl Outbox {
    /// Whether one more message of this size fits.
    pub fn has_room(&self, bytes: usize) -> bool {
        !bounds::IN_FLIGHT_MAX.is_reached_by(self.items.len())
            && (self.items.is_empty()
                || !bounds::OUTBOX_BYTES_MAX.is_exceeded_by(self.bytes + bytes))
    }

    /// Adds a message and returns its number.
    pub fn push(&mut self, payload: Chunks) -> u64 {
        self.bytes += payload.len();
        self.items.push_back(payload);
        self.first + self.items.len() as u64 - 1
    }

    /// Removes all messages up to this number, which were delivered.
    pub fn delivered(&mut self, number: u64) {
        while self.first <= number {
            let gone = self.items.pop_front().map_or(0, |p| p.len());
            self.bytes -= gone;
            self.first += 1;
        }
        self.next = self.next.max(self.first);
    }

    /// Whether no message waits for delivery.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The messages that are not delivered.
    pub fn backlog(&self) -> Backlog {
        let under_way = (self.next - self.first) as usize;
        Backlog {
            waiting: self.items.len() - under_way,
            under_way,
            bytes: self.bytes,
            is_forwarded: true,
        }
    }

    /// Sends again from this number on, or from the oldest message if that is later.
    pub fn rewind(&mut self, number: u64) {
        self.next = number.clamp(self.first, self.next);
    }

    /// The next batch of messages to send, and the number of the first.
    pub fn take(&mut self) -> Option<(u64, Vec<Chunks>)> {
        let first = self.next;
        let skip = usize::try_from(first - self.first).expect("fits memory");
        let mut batch = Vec::new();
        let mut bytes = 0;
        for p in self.items.iter().skip(skip) {
            bytes += p.len();
            if is_full(batch.len(), bytes) {
                break;
            }
            batch.push(p.clone());
        }
        self.next += batch.len() as u64;
        (!batch.is_empty()).then_some((first, batch))
    }
}

/// Messages that a leader has to propose.
#[derive(Debug, Default)]
pub struct Proposals {
    queue: VecDeque<(MessageId, Chunks)>,
    bytes: usize,
    /// So many at the end of the queue have not been revised.
    unrevised: usize,
    /// Messages that were proposed and are not delivered.
    under_way: usize,
    /// Last message accepted from each member.
    last: BTreeMap<MemberId, (Incarnation, u64)>,
}

/// Result of [`Proposals::offer`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Offered {
    /// The message was queued.
    Taken,
    /// The message was accepted before.
    Known,
    /// Messages before it are missing. The number of the first missing one.
    Gap(u64),
    /// No room. The message is handled as if it had been lost.
    Full,
}

impl Proposals {
    /// A new leader begins with the messages that it has delivered. The origins send the missing
    /// ones again.
    pub fn begin(&mut self, seen: &BTreeMap<MemberId, (Incarnation, u64)>) {
        *self = Self {
            last: seen.clone(),
            ..Self::default()
        };
    }

    /// Offers a message for the order.
    pub fn offer(&mut self, id: MessageId, payload: Chunks) -> Offered {
        let expected = match self.last.get(&id.member) {
            Some(&(life, number)) if life == id.incarnation => number + 1,
            Some(&(life, _)) if life > id.incarnation => return Offered::Known,
            _ => 1,
        };
        if id.number < expected {
            return Offered::Known;
        }
        if id.number > expected {
            return Offered::Gap(expected);
        }
        if !self.queue.is_empty()
            && bounds::PROPOSALS_BYTES_MAX.is_exceeded_by(self.bytes + payload.len())
        {
            return Offered::Full;
        }
        self.last.insert(id.member, (id.incarnation, id.number));
        self.bytes += payload.len();
        self.queue.push_back((id, payload));
        self.unrevised += 1;
        Offered::Taken
    }

    /// See [`crate::gcs::Gcs::revise`].
    pub fn revise(&mut self, mut revise: impl FnMut(MessageId, &Chunks) -> Option<Chunks>) {
        let first = (self.queue.len()).saturating_sub(std::mem::take(&mut self.unrevised));
        for (id, payload) in self.queue.range_mut(first..) {
            if let Some(revised) = revise(*id, payload) {
                self.bytes = self.bytes + revised.len() - payload.len();
                *payload = revised;
            }
        }
    }

    /// Records a delivered message, which an earlier leader may have proposed.
    pub fn delivered(&mut self, id: MessageId) {
        let seen = (id.incarnation, id.number);
        let last = self.last.entry(id.member).or_insert(seen);
        *last = seen.max(*last);
        self.under_way = self.under_way.saturating_sub(1);
    }

    /// Notes that no entry is under way. The order may have dropped some of their messages.
    pub fn all_delivered(&mut self) {
        self.under_way = 0;
    }

    /// The messages that are not delivered.
    pub fn backlog(&self) -> Backlog {
        Backlog {
            waiting: self.queue.len(),
            under_way: self.under_way,
            bytes: self.bytes,
            is_forwarded: false,
        }
    }

    /// Whether there is nothing to propose.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Takes the messages for the next log entry.
    pub fn take(&mut self) -> Vec<(MessageId, Chunks)> {
        let mut batch: Vec<(MessageId, Chunks)> = Vec::new();
        let mut bytes = 0;
        while let Some((_, payload)) = self.queue.front() {
            bytes += payload.len();
            if is_full(batch.len(), bytes) {
                break;
            }
            self.bytes -= payload.len();
            batch.extend(self.queue.pop_front());
        }
        self.under_way += batch.len();
        // The others apply and commit consecutive changesets of a member together. Members keep the
        // order in which they came, because the first one wins a conflict.
        let mut members = Vec::new();
        for (id, _) in &batch {
            if !members.contains(&id.member) {
                members.push(id.member);
            }
        }
        batch.sort_by_key(|(id, _)| members.iter().position(|member| *member == id.member));
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_the_messages_of_each_member_together() {
        let mut proposals = Proposals::default();
        for (member, number) in [(3, 1), (1, 1), (3, 2), (2, 1), (1, 2)] {
            let id = MessageId {
                member: MemberId(member),
                incarnation: Incarnation(1),
                number,
            };
            assert_eq!(proposals.offer(id, Chunks::default()), Offered::Taken);
        }
        let entry: Vec<_> = proposals
            .take()
            .iter()
            .map(|(id, _)| (id.member.0, id.number))
            .collect();
        assert_eq!(entry, [(3, 1), (3, 2), (1, 1), (1, 2), (2, 1)]);
        assert_eq!(
            proposals.backlog(),
            Backlog {
                under_way: 5,
                ..Backlog::default()
            }
        );
    }
}
