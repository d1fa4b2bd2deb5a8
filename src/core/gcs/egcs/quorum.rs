//! Followers learn that an entry is committed without waiting for the leader to learn it.
//!
//! Members tell each other how much of the leader's log they have stored. Raft commits an entry of
//! the current term when a majority has stored it in that term. That is a fact about disks, and any
//! member may notice it. A follower counts as the leader would with the same answers:
//!
//! - It counts only what was said in its own term, for an entry of that term. So each later leader
//!   needs the vote of a member that had the entry.
//! - It counts only while it has applied every change of membership in its log. So its voters are
//!   those that the leader has for this entry. It leaves the changes themselves to the leader.
//! - It never goes beyond what the leader has told it. So the leader knows a bound for all that any
//!   member has delivered, which read barriers need.

use super::node::{CatchUp, Node};
use super::wire::{self, Frame};
use crate::ids::MemberId;
use raft::eraftpb::{Entry, EntryType, Message};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};

/// What a member knows and has said of the stored entries.
#[derive(Debug, Default)]
pub(super) struct Quorum {
    /// The term to which `stored` and `told` belong.
    term: u64,
    /// The last entry that each other member has stored.
    stored: BTreeMap<MemberId, u64>,
    /// The last entry of which this member has told those who need it.
    told: u64,
    /// Entries of which it has not told yet, with the members whose messages they have.
    origins: VecDeque<(u64, MemberId)>,
    /// No later entry of the log changes the membership.
    last_change: u64,
    /// A member may have delivered up to this entry, whatever the leader's commit index is.
    reach: u64,
}

impl Quorum {
    /// Begins with a log that ends at this entry.
    pub fn new(last_index: u64) -> Quorum {
        Quorum {
            last_change: last_index,
            ..Quorum::default()
        }
    }

    /// Notes that the log begins again at a checkpoint, which has a membership of its own.
    pub fn restored(&mut self, index: u64) {
        self.last_change = index;
    }

    /// The entry up to which a reader must wait, if the leader's commit index was this one.
    pub fn covering(&self, committed: u64) -> u64 {
        committed.max(self.reach)
    }
}

/// The frame by which a member says that it knows of all this. No term is 0.
pub(super) const GREETING: Frame = Frame::Stored { term: 0, index: 0 };

impl Node {
    fn votes(&self, id: MemberId) -> bool {
        self.order.members().get(&id).is_some_and(|m| m.voter)
    }

    fn majority(&self) -> usize {
        raft::majority(self.order.members().values().filter(|m| m.voter).count())
    }

    /// Whether a member and the leader together are a majority.
    fn needs_only_leader(&self, id: MemberId) -> bool {
        self.majority() <= 1 + usize::from(self.votes(id))
    }

    /// Forgets what was said in an earlier term.
    pub(super) fn follow_term(&mut self) {
        let (raft, quorum) = (&mut self.raft.raft, &mut self.quorum);
        if quorum.term == raft.term {
            return;
        }
        (quorum.term, quorum.told) = (raft.term, 0);
        quorum.stored.clear();
        quorum.origins.clear();
        // The next leader may not have these entries. Then a reader would wait for later ones.
        if quorum.reach > raft.raft_log.committed {
            quorum.reach = 0;
            raft.read_states.clear();
            self.ask_for_barrier_again();
            if let CatchUp::Until(_) = self.catching_up {
                self.catching_up = CatchUp::Asking(None);
            }
        }
    }

    /// Looks at the entries that are about to be written.
    pub(super) fn note_entries(&mut self, entries: &[Entry]) {
        let needs_origins = !(self.order.members().keys()).all(|id| self.needs_only_leader(*id));
        for entry in entries {
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.quorum.last_change = self.quorum.last_change.max(entry.index);
            } else if needs_origins && entry.index > self.raft.raft.raft_log.committed {
                let messages = wire::decode_batch(entry.data.clone()).unwrap_or_default();
                let origins = messages.chunk_by(|a, b| a.0.member == b.0.member);
                (self.quorum.origins).extend(origins.map(|same| (entry.index, same[0].0.member)));
            }
        }
    }

    /// Tells what this member has stored. The leader tells all who need no more. Otherwise only the
    /// origins of the messages are told, because their clients wait.
    pub(super) fn tell_stored(&mut self) {
        let (term, log) = (self.raft.raft.term, &self.raft.raft.raft_log);
        let index = log.persisted;
        let stored = self.quorum.origins.partition_point(|(at, _)| *at <= index);
        let origins = self.quorum.origins.drain(..stored).map(|(_, id)| id);
        let origins: SmallVec<MemberId, 8> = origins.collect();
        if index <= self.quorum.told.max(log.committed) || !log.match_term(index, term) {
            return;
        }
        let (me, leads) = (self.config.me, self.is_leader());
        let others = self.order.members().keys().filter(|id| **id != me);
        let peers = others.filter_map(|id| Some((*id, self.peers.get(id).filter(|p| p.up)?)));
        if !self.votes(me) || leads && peers.clone().any(|(_, peer)| !peer.counts_stored) {
            return;
        }
        let needs_it = |id: &MemberId| match self.needs_only_leader(*id) {
            true => leads,
            false => origins.contains(id) && self.other_leader() != Some(*id),
        };
        let receivers: SmallVec<MemberId, 8> = peers.map(|(id, _)| id).filter(needs_it).collect();
        self.quorum.told = index;
        if leads && !receivers.is_empty() {
            self.quorum.reach = index;
        }
        for id in receivers {
            self.send(id, &Frame::Stored { term, index });
        }
    }

    /// Handles [`Frame::Stored`].
    pub(super) fn heard_stored(&mut self, from: MemberId, term: u64, index: u64) {
        self.peers.entry(from).or_default().counts_stored = true;
        self.follow_term();
        if term == self.quorum.term && self.order.members().contains_key(&from) {
            let stored = self.quorum.stored.entry(from).or_default();
            *stored = index.max(*stored);
        }
    }

    /// On a follower, commits what a majority has stored.
    pub(super) fn commit_stored(&mut self) {
        let (quorum, log) = (&self.quorum, &self.raft.raft.raft_log);
        let of_leader = self.other_leader().and_then(|id| quorum.stored.get(&id));
        let bound = of_leader.map_or(0, |index| log.persisted.min(*index));
        if bound <= log.committed || quorum.last_change > self.order.index() {
            return;
        }
        let stored_by = |id: MemberId| match quorum.stored.get(&id) {
            _ if id == self.config.me => bound,
            index => index.map_or(0, |index| bound.min(*index)),
        };
        let voters = self.order.members().values().filter(|m| m.voter);
        let mut stored: SmallVec<u64, 8> = voters.map(|m| stored_by(m.id)).collect();
        stored.sort_unstable_by(|a, b| b.cmp(a));
        if let Some(index) = stored.get(self.majority() - 1) {
            self.raft.raft.raft_log.maybe_commit(*index, quorum.term);
        }
    }

    /// On the leader, whether a member finds out by itself that the entries after `announced` are
    /// committed.
    pub(super) fn finds_out(&self, id: MemberId, announced: u64) -> bool {
        self.raft.raft.raft_log.committed <= self.quorum.told
            && self.quorum.last_change <= announced
            && self.needs_only_leader(id)
            && self.peers.get(&id).is_some_and(|peer| peer.counts_stored)
    }

    /// Adds the bound for deliveries to the answer to a reader. Raft doesn't use that field here.
    /// Returns false if the answer must not be sent; the reader then asks again.
    pub(super) fn bound_answer(&self, to: MemberId, answer: &mut Message) -> bool {
        answer.commit = self.quorum.reach;
        let is_understood = self.peers.get(&to).is_some_and(|peer| peer.counts_stored);
        answer.term == self.raft.raft.term && (is_understood || answer.commit <= answer.index)
    }

    /// Takes the bound from such an answer, which Raft has handled.
    pub(super) fn heard_bound(&mut self, term: u64, bound: u64) {
        self.follow_term();
        if term == self.quorum.term && !self.is_leader() {
            self.quorum.reach = self.quorum.reach.max(bound);
        }
    }
}
