//! Turns Raft's `Ready` into outputs: records to write, messages to send now or when the records
//! are durable, and entries to deliver.

use super::log::{Checkpoint, EntryKind, HardState, Record};
use super::node::{AfterAppend, CatchUp, Life, Node, RETRY_TICKS, Waiting};
use super::outbox::Offered;
use super::recover::CheckpointMark;
use super::store;
use super::wire::{self, Change, Frame};
use crate::bounds;
use crate::gcs::{Event, Output};
use crate::ids::{MemberId, MessageId};
use bytes::Bytes;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType, Snapshot};
use smallvec::SmallVec;

/// Length of the context of [`Node::ask_position`].
const POSITION_CONTEXT_BYTES: usize = 14;
/// With so many bytes to deliver, further outputs wait until these are handled. The bytes may all
/// be keys to certify.
const OUTPUT_BYTES_MAX: usize = 4 << 20;

impl Node {
    /// Lets Raft and the queues produce the outputs that follow from all inputs so far.
    pub(super) fn pump(&mut self) {
        if self.abandons {
            let log = &mut self.raft.raft.raft_log;
            log.commit_to(log.last_index());
        }
        self.follow_term();
        while self.life == Life::Running && self.has_room_for_outputs() {
            self.tell_stored();
            self.commit_stored();
            self.send_own();
            self.propose();
            self.announce();
            self.ask_position();
            self.ask_for_barrier();
            let (is_paused, outputs) = (self.is_paused(), self.out.len());
            if !self.raft.has_ready() || !is_paused && !self.preload() {
                break;
            }
            self.ready(is_paused);
            // Raft stays ready as long as it has entries to deliver.
            if is_paused && self.out.len() == outputs {
                break;
            }
        }
        self.reach_barrier();
        let last = self.raft.raft.raft_log.last_index();
        if self.abandons && self.life == Life::Running && self.order.index() == last {
            self.life = Life::Removed;
            self.emit(Event::Abandoned);
        }
        self.trim_cache();
    }

    fn is_paused(&self) -> bool {
        (self.pauses || self.checkpoints_pile_up())
            && self.is_primary()
            && !self.is_leader()
            && !self.abandons
    }

    /// A member that catches up can make checkpoints faster than its disk takes them.
    fn checkpoints_pile_up(&self) -> bool {
        let unwritten = self.waiting.iter().map(|waiting| match waiting.then {
            AfterAppend::Mark(_, bytes) => bytes,
            _ => 0,
        });
        bounds::UNWRITTEN_CHECKPOINT_BYTES_MAX.is_exceeded_by(unwritten.sum())
    }

    fn has_room_for_outputs(&self) -> bool {
        let bytes = |output: &Output| match output {
            Output::Event(Event::Deliver(delivery)) => delivery.payload.len(),
            _ => 0,
        };
        !bounds::ENGINE_OUTPUTS_MAX.is_reached_by(self.out.len())
            && self.out.iter().map(bytes).sum::<usize>() < OUTPUT_BYTES_MAX
    }

    /// Keeps entries in memory only for followers that lack them, and for their own delivery. A
    /// member that catches up gets them faster than it delivers them, and reads most of them again.
    fn trim_cache(&mut self) {
        let log = &self.raft.raft.raft_log;
        let stored = log.committed.min(log.persisted);
        let done = match self.is_paused() {
            true => stored,
            false => log.applied.min(log.persisted),
        };
        let followers = self.raft.raft.prs().iter().filter(|_| self.is_leader());
        let everywhere = followers.map(|(_, p)| p.matched).fold(done, u64::min);
        // After a pause, deliveries go on in the segment that was read last.
        let read = everywhere.min(log.applied);
        let store = self.raft.mut_store();
        for (index, bound) in [
            (everywhere, bounds::LOG_CACHE_BYTES_MIN),
            (stored, bounds::LOG_CACHE_BYTES_MAX),
        ] {
            bound.note(store.trim(index, bound.get()));
        }
        store.release_read(read);
    }

    /// Sends own messages to the leader. A new leader gets all of them again.
    fn send_own(&mut self) {
        let to = (self.raft.raft.term, self.raft.raft.leader_id);
        if to.1 == 0 {
            return;
        }
        if self.sent_to != to {
            self.sent_to = to;
            self.outbox.rewind(0);
            // A former leader lets go of what it has not proposed.
            self.proposals.begin(self.order.seen());
            // At once, or it may hand the leadership back to a member that stepped down to leave.
            self.request_removals();
        }
        if self.holds && !self.is_leader() {
            return;
        }
        let incarnation = self.config.incarnation;
        while let Some((first, payloads)) = self.outbox.take() {
            if let Some(leader) = self.other_leader() {
                let frame = Frame::Forward {
                    incarnation,
                    first,
                    payloads,
                };
                self.send(leader, &frame);
                continue;
            }
            for (number, payload) in (first..).zip(payloads) {
                let id = MessageId {
                    member: self.config.me,
                    incarnation,
                    number,
                };
                if self.proposals.offer(id, payload) == Offered::Full {
                    // There is room after the next delivery. The timer then sends the message
                    // again.
                    return;
                }
            }
        }
    }

    /// Whether the leader may propose another entry. An entry does not wait for the answers to
    /// earlier ones. It waits for their write, because it could not be written sooner. So the disk
    /// decides how many messages share an entry, and not the distance.
    fn has_room_for_entry(&self) -> bool {
        let (raft, log) = (&self.raft.raft, &self.raft.raft.raft_log);
        let under_way = log.last_index() - log.committed;
        let follows = log.persisted == log.last_index()
            && !bounds::PIPELINE_ENTRIES_MAX.is_reached_by(under_way as usize)
            && !bounds::PIPELINE_BYTES_MAX.is_reached_by(raft.uncommitted_size());
        (under_way == 0 || follows) && raft.lead_transferee.is_none()
    }

    /// Proposes queued messages.
    fn propose(&mut self) {
        while self.is_leader()
            && !self.holds
            && !self.proposals.is_empty()
            && self.has_room_for_entry()
        {
            if self.order.index() == self.raft.raft.raft_log.last_index() {
                self.proposals.all_delivered();
            }
            let data = wire::encode_batch(&self.proposals.take());
            if self.raft.propose(Vec::new(), data).is_err() {
                // Raft did not accept the entry, so it is lost. Begin again after the last
                // delivery.
                self.sent_to = (0, 0);
                return;
            }
            self.announced = self.raft.raft.raft_log.committed;
        }
    }

    /// Tells the new commit index to the followers that can't find it out. Usually the next entry
    /// carries it; without one, it is sent separately.
    fn announce(&mut self) {
        let committed = self.raft.raft.raft_log.committed;
        if !self.is_leader() || committed <= self.announced {
            return;
        }
        let announced = std::mem::replace(&mut self.announced, committed);
        let others = self
            .order
            .members()
            .keys()
            .filter(|id| **id != self.config.me);
        let unaware = others.filter(|id| !self.finds_out(**id, announced));
        for id in unaware.copied().collect::<SmallVec<MemberId, 8>>() {
            self.raft.raft.send_append(id.0.into());
        }
    }

    /// Asks for the commit index that the group had when this member started.
    fn ask_position(&mut self) {
        let CatchUp::Asking(asked) = self.catching_up else {
            return;
        };
        let now = self.ticks;
        if asked.is_some_and(|t| now < t + RETRY_TICKS) || !self.is_primary() {
            return;
        }
        self.catching_up = CatchUp::Asking(Some(now));
        let mut context = self.this_life();
        context.extend_from_slice(&(now as u64).to_le_bytes());
        self.raft.read_index(context);
    }

    /// First bytes of the requests for the commit index, which identify this incarnation.
    pub(super) fn this_life(&self) -> Vec<u8> {
        let mut name = Vec::with_capacity(14);
        name.extend_from_slice(&self.config.me.0.to_le_bytes());
        name.extend_from_slice(&self.config.incarnation.0.to_le_bytes());
        name
    }

    /// Reads the entries that Raft is about to deliver into memory.
    fn preload(&mut self) -> bool {
        if self
            .waiting
            .iter()
            .any(|w| matches!(w.then, AfterAppend::Restore(..)))
        {
            return true;
        }
        let log = &self.raft.raft.raft_log;
        let next = self.order.index() + 1;
        if next > log.committed.min(log.persisted) || next < log.first_index() {
            return true;
        }
        match self.raft.store().preload(next) {
            Ok(()) => true,
            Err(e) => {
                self.fail(format!("cannot read the group log: {e}"));
                false
            }
        }
    }

    fn ready(&mut self, is_paused: bool) {
        self.raft.mut_store().withholds = is_paused;
        let mut rd = self.raft.ready();
        self.raft.mut_store().withholds = false;
        let at_once = rd.take_messages();
        if let Some(hs) = rd.hs() {
            self.hard_state = HardState {
                term: hs.term,
                vote: hs.vote,
                commit: hs.commit,
            };
        }
        let (now, logged) = (self.hard_state, self.hard_state_logged);
        let new_term = (now.term, now.vote) != (logged.term, logged.vote);
        // A leader may send entries before they are on its own disk, but not before its own vote
        // is. Otherwise it could lead the same term again and propose other entries. A lone voter
        // leads before its vote is durable.
        if new_term || self.durable < self.term_ticket {
            // An old heartbeat is useless. Raft limits the number of other messages in flight.
            let lasting = |m: &Message| m.get_msg_type() != MessageType::MsgHeartbeat;
            self.held.extend(at_once.into_iter().filter(lasting));
        } else {
            for m in at_once {
                self.send_raft(m);
            }
        }
        let mut records = Vec::new();
        let mut then = AfterAppend::Nothing;
        if !rd.snapshot().is_empty() {
            match self.install(rd.snapshot()) {
                Some((checkpoint, mark)) => {
                    self.hard_state_logged = self.hard_state_at(checkpoint.index);
                    records.push(Record::Restore(checkpoint.clone(), self.hard_state_logged));
                    then = AfterAppend::Restore(Box::new(checkpoint), mark);
                }
                None => return,
            }
        }
        let entries = rd.take_entries();
        if entries.is_empty() && rd.must_sync() {
            self.log_hard_state(self.hard_state.commit, &mut records);
        }
        self.raft.mut_store().append(&entries);
        self.note_entries(&entries);
        // A new commit index is not worth a write of its own, but entries always carry it. A member
        // with a membership change must know that all entries before it are committed. The index
        // never covers entries after the record: if the log is torn there, it still has the entries
        // that should have been superseded.
        for (i, e) in entries.iter().enumerate() {
            if i == 0 || e.get_entry_type() != EntryType::EntryNormal {
                self.log_hard_state(e.index - 1, &mut records);
            }
            records.push(Record::Entry(store::from_raft(e)));
        }

        let number = rd.number();
        let messages = rd.take_persisted_messages();
        let committed = rd.take_committed_entries();
        for state in rd.take_read_states() {
            // An answer for an earlier incarnation may be older than what that incarnation
            // delivered.
            if !state.request_ctx.starts_with(&self.this_life()) {
                continue;
            }
            let index = self.quorum.covering(state.index);
            if state.request_ctx.len() == POSITION_CONTEXT_BYTES {
                self.position_known(index);
            } else {
                self.barrier_known(&state.request_ctx, index);
            }
        }
        if records.is_empty() && self.durable == self.ticket {
            self.raft.advance_append_async(rd);
            self.raft.on_persist_ready(number);
            for m in messages {
                self.send_raft(m);
            }
        } else {
            // Nothing to write, but the messages depend on records that are being written.
            let ticket = if records.is_empty() {
                self.ticket
            } else {
                self.append(records)
            };
            if new_term {
                self.term_ticket = ticket;
            }
            self.raft.advance_append_async(rd);
            self.waiting.push_back(Waiting {
                ticket,
                ready: number,
                messages,
                then,
            });
        }
        for entry in committed {
            self.deliver(&entry);
            if self.life != Life::Running {
                return;
            }
        }
        if self.order.index() > self.raft.raft.raft_log.applied {
            self.raft.advance_apply_to(self.order.index());
        }
        if self
            .catching_up_to()
            .is_some_and(|i| i <= self.order.index())
        {
            self.catching_up = CatchUp::Done;
            self.emit(Event::CaughtUp);
        }
    }

    /// The hard state for a log that ends with this entry.
    fn hard_state_at(&self, index: u64) -> HardState {
        HardState {
            commit: self.hard_state.commit.min(index),
            ..self.hard_state
        }
    }

    fn log_hard_state(&mut self, index: u64, records: &mut Vec<Record>) {
        let state = self.hard_state_at(index);
        if state != self.hard_state_logged {
            records.push(Record::HardState(state));
            self.hard_state_logged = state;
        }
    }

    fn catching_up_to(&self) -> Option<u64> {
        match self.catching_up {
            CatchUp::Until(index) => Some(index),
            CatchUp::Asking(_) | CatchUp::Done => None,
        }
    }

    fn position_known(&mut self, index: u64) {
        if let CatchUp::Asking(_) = self.catching_up {
            self.catching_up = CatchUp::Until(index);
        }
    }

    /// Installs another member's checkpoint. One record has both the checkpoint and the hard state,
    /// so that the log never has one without the other.
    fn install(&mut self, snapshot: &Snapshot) -> Option<(Checkpoint, CheckpointMark)> {
        let mut fields = super::codec::Fields::new(snapshot.data.clone());
        let checkpoint = match Checkpoint::decode(&mut fields) {
            Ok(c) if c.index == snapshot.get_metadata().index => c,
            _ => {
                self.fail("a checkpoint of another member cannot be read");
                return None;
            }
        };
        let mark = CheckpointMark::of(&checkpoint, self.log_bytes);
        self.raft.mut_store().restore(&checkpoint);
        self.quorum.restored(checkpoint.index);
        Some((checkpoint, mark))
    }

    /// Delivers an entry that is committed, and durable on this member.
    fn deliver(&mut self, entry: &Entry) {
        let ours = store::from_raft(entry);
        match ours.kind {
            EntryKind::Batch => match wire::decode_batch(ours.data) {
                Ok(messages) => self.deliver_batch(entry.index, entry.term, messages),
                Err(e) => self.fail(format!("entry {} of the group log {e}", entry.index)),
            },
            EntryKind::Change => match Change::decode(ours.data) {
                Ok(change) => self.deliver_change(entry.index, entry.term, change),
                Err(e) => self.fail(format!("entry {} of the group log {e}", entry.index)),
            },
        }
    }

    fn deliver_batch(&mut self, index: u64, term: u64, messages: Vec<(MessageId, Bytes)>) {
        let me = (self.config.me, self.config.incarnation);
        for delivery in self.order.batch(index, term, messages) {
            let id = delivery.id;
            if (id.member, id.incarnation) == me {
                self.outbox.delivered(id.number);
                self.stalled = 0;
            }
            self.proposals.delivered(id);
            self.emit(Event::Deliver(delivery));
        }
    }

    fn deliver_change(&mut self, index: u64, term: u64, change: Change) {
        let (id, in_raft) = change.in_raft();
        // A change that is impossible in the current membership has no effect, on any member.
        let members = self.order.members();
        let known = members.contains_key(&id);
        let sensible = match &change {
            Change::Add(m) => !known && m.id.0 >= self.order.next_member(),
            Change::Promote(_) | Change::Remove(_) | Change::Demote(_) => known,
            Change::Move(_, address) => known && members.values().all(|m| m.address != *address),
        };
        let applied = sensible
            && in_raft
                .is_none_or(|kind| self.raft.apply_conf_change(&conf_change(kind, id)).is_ok());
        self.order
            .change(index, term, applied.then(|| change.clone()));
        if !applied {
            return;
        }
        self.membership_changed();
        match change {
            Change::Add(_) => self.answer_joins(),
            Change::Promote(_) | Change::Move(..) => {}
            Change::Demote(_) => self.retry_removals(),
            Change::Remove(id) => {
                self.removals.remove(&id);
                if id == self.config.me {
                    self.removed();
                }
            }
        }
    }
}

/// A membership change in Raft's form.
pub(super) fn conf_change(kind: ConfChangeType, id: MemberId) -> ConfChange {
    let mut cc = ConfChange::default();
    cc.set_change_type(kind);
    cc.node_id = u64::from(id.0);
    cc
}
