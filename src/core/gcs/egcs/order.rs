//! The state of the total order: the accepted messages and the members. Only committed entries
//! change it, so it is the same on every member at the same position.

use super::log::{Checkpoint, Member, Seen};
use super::wire::Change;
use crate::gcs::{Delivery, MemberInfo, View};
use crate::ids::{Gid, Incarnation, MemberId, MessageId};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The state at one position.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct State {
    index: u64,
    term: u64,
    /// Messages of entry `index + 1` that are included.
    skip: u32,
    seq: u64,
    next_member: u16,
    members: BTreeMap<MemberId, Member>,
    /// See [`Checkpoint::guest`]. It is not part of the order, so it is neither compared nor shown.
    guest: Option<Member>,
    seen: BTreeMap<MemberId, (Incarnation, u64)>,
}

/// A large transaction can put checkpoints off for hours. One is asked for right after its last
/// delivery, so older changes than these are not kept.
const CHANGES_MAX: usize = 1 << 18;

/// Changes since the last checkpoint.
#[derive(Clone, Debug)]
enum Event {
    /// The message at this place in its entry was accepted.
    Accepted(u32, MessageId),
    Change(Change),
    /// The end of an entry, with its index and term.
    End(u64, u64),
}

/// The state after the last delivery, and the changes since the last checkpoint.
#[derive(Debug, Default)]
pub struct Order {
    now: State,
    base: State,
    since: VecDeque<Event>,
}

impl Order {
    /// The state of a checkpoint.
    pub fn new(c: &Checkpoint) -> Self {
        let now = State {
            index: c.index,
            term: c.term,
            skip: c.skip,
            seq: c.seq,
            next_member: c.next_member,
            members: c.members.iter().map(|m| (m.id, m.clone())).collect(),
            guest: c.guest.clone(),
            seen: c
                .seen
                .iter()
                .map(|s| (s.member, (s.incarnation, s.number)))
                .collect(),
        };
        Self {
            base: now.clone(),
            now,
            since: VecDeque::new(),
        }
    }

    /// Index of the last entry.
    pub fn index(&self) -> u64 {
        self.now.index
    }

    /// Number of messages accepted so far.
    pub fn seq(&self) -> u64 {
        self.now.seq
    }

    /// The members, sorted by number.
    pub fn members(&self) -> &BTreeMap<MemberId, Member> {
        &self.now.members
    }

    /// Number that the next member will get.
    pub fn next_member(&self) -> u16 {
        self.now.next_member
    }

    /// Whether this number belonged to a member that was removed. Numbers are never used again.
    pub fn is_gone(&self, id: MemberId) -> bool {
        id.0 < self.now.next_member && !self.now.members.contains_key(&id)
    }

    /// Last accepted message of each member.
    pub fn seen(&self) -> &BTreeMap<MemberId, (Incarnation, u64)> {
        &self.now.seen
    }

    /// The membership for the coordinator.
    pub fn view(&self) -> View {
        View {
            seq: self.now.seq,
            members: self
                .now
                .members
                .values()
                .map(|m| MemberInfo {
                    id: m.id,
                    address: m.address.clone(),
                    voter: m.voter,
                })
                .collect(),
        }
    }

    /// Processes the next entry, which contains messages. Returns the accepted ones, in the order
    /// of delivery.
    pub fn batch(
        &mut self,
        index: u64,
        term: u64,
        messages: Vec<(MessageId, Bytes)>,
    ) -> Vec<Delivery> {
        let skip = self.begin(index);
        let mut out = Vec::with_capacity(messages.len());
        for (at, (id, payload)) in (0u32..).zip(messages) {
            if at < skip || !self.now.accept(id) {
                continue;
            }
            self.since.push_back(Event::Accepted(at, id));
            out.push(Delivery {
                seq: self.now.seq,
                index,
                id,
                payload,
            });
        }
        self.end(index, term);
        out
    }

    /// Processes the next entry, which contains a membership change. `None` if the change had no
    /// effect.
    pub fn change(&mut self, index: u64, term: u64, change: Option<Change>) {
        self.begin(index);
        if let Some(change) = change {
            self.now.change(&change);
            self.since.push_back(Event::Change(change));
        }
        self.end(index, term);
    }

    fn begin(&mut self, index: u64) -> u32 {
        assert_eq!(index, self.now.index + 1, "entries come in order");
        std::mem::take(&mut self.now.skip)
    }

    fn end(&mut self, index: u64, term: u64) {
        (self.now.index, self.now.term) = (index, term);
        self.since.push_back(Event::End(index, term));
        let old = self.since.len().saturating_sub(CHANGES_MAX);
        self.since
            .drain(..old)
            .for_each(|event| self.base.replay(event));
    }

    /// The state after exactly the first `seq` messages, for a checkpoint. Returns `None` if `seq`
    /// is before the last checkpoint. The caller must not ask for messages that are not delivered
    /// yet.
    pub fn checkpoint(&mut self, seq: u64, gid: Gid, state: Bytes) -> Option<Checkpoint> {
        assert!(seq <= self.now.seq, "a checkpoint of what was delivered");
        if seq < self.base.seq {
            return None;
        }
        while self.base.seq < seq {
            let event = self.since.pop_front().expect("up to the last delivery");
            self.base.replay(event);
        }
        if let Some(Event::End(..)) = self.since.front() {
            let event = self.since.pop_front().expect("just seen");
            self.base.replay(event);
        }
        let s = &self.base;
        Some(Checkpoint {
            index: s.index,
            term: s.term,
            skip: s.skip,
            seq,
            gid,
            next_member: s.next_member,
            members: s.members.values().cloned().collect(),
            guest: s.guest.clone(),
            seen: s
                .seen
                .iter()
                .map(|(&member, &(incarnation, number))| Seen {
                    member,
                    incarnation,
                    number,
                })
                .collect(),
            state,
            refers_to: None,
        })
    }
}

impl State {
    /// Decides whether a message is accepted, by the same rule on every member. The message must
    /// have the next number of the member's current incarnation, or number 1 of a later one.
    fn accept(&mut self, id: MessageId) -> bool {
        if !self.members.contains_key(&id.member) {
            return false;
        }
        let next = match self.seen.get(&id.member) {
            Some(&(life, number)) if life == id.incarnation => number + 1,
            Some(&(life, _)) if life > id.incarnation => return false,
            _ => 1,
        };
        if id.number != next {
            return false;
        }
        self.seen.insert(id.member, (id.incarnation, id.number));
        self.seq += 1;
        true
    }

    fn change(&mut self, change: &Change) {
        match change {
            Change::Add(m) => {
                self.next_member = self.next_member.max(m.id.0 + 1);
                self.members.entry(m.id).or_insert_with(|| m.clone());
                self.guest.take_if(|g| g.id == m.id);
            }
            Change::Promote(id) => {
                if let Some(m) = self.members.get_mut(id) {
                    m.voter = true;
                }
            }
            Change::Demote(id) => {
                if let Some(m) = self.members.get_mut(id) {
                    m.voter = false;
                }
            }
            Change::Move(id, address) => {
                if let Some(m) = self.members.get_mut(id) {
                    m.address.clone_from(address);
                }
            }
            Change::Remove(id) => {
                self.members.remove(id);
                self.seen.remove(id);
            }
        }
    }

    fn replay(&mut self, event: Event) {
        match event {
            Event::Accepted(at, id) => {
                let accepted = self.accept(id);
                assert!(accepted, "accepted once, accepted again");
                self.skip = at + 1;
            }
            Event::Change(change) => self.change(&change),
            Event::End(index, term) => {
                (self.index, self.term, self.skip) = (index, term, 0);
            }
        }
    }
}
