//! Read barriers: where in the order everything lies that was acknowledged until now.
//!
//! The leader knows the answer, because no member commits an entry without its word (`quorum.rs`).
//! But it may have been replaced without knowing. Usually Raft finds out by a round of heartbeats.
//! In a group of three the question itself is enough. Both the leader and the member that asks are
//! in the same term. So when the question was sent, neither had voted in a later one, and no later
//! leader could have a majority.

use super::node::{Node, RETRY_TICKS};
use crate::gcs::Event;
use crate::limits::ELECTION_TICKS;
use raft::eraftpb::{Message, MessageType};

/// Length of the context of a question, which Raft passes on: this incarnation, the number of the
/// barrier, the term, and the tick.
const CONTEXT_BYTES: usize = 30;
const NUMBER_AT: usize = 6;
const TERM_AT: usize = 14;

/// Most voters of a group in which any two are a majority.
const VOTERS_MAX: usize = 3;

/// A member whose question has had no answer for so many ticks is not heard by the leader, even if
/// it gets heartbeats.
const UNHEARD_TICKS: usize = 2 * ELECTION_TICKS;

/// The latest barrier of this member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Barrier {
    number: u64,
    /// Term and tick of the last question.
    asked: Option<(u64, usize)>,
    /// The barrier is reached when this index is delivered.
    index: Option<u64>,
    /// Ticks in which it has heard a leader, and got no answer.
    unanswered: usize,
}

impl Barrier {
    pub(super) fn new(number: u64) -> Barrier {
        Barrier {
            number,
            asked: None,
            index: None,
            unanswered: 0,
        }
    }
}

fn field(context: &[u8], at: usize) -> Option<u64> {
    let bytes = context.get(at..at + 8)?;
    (context.len() == CONTEXT_BYTES).then(|| u64::from_le_bytes(bytes.try_into().expect("8 bytes")))
}

impl Node {
    /// Asks the leader. The question or its answer may be lost.
    pub(super) fn ask_for_barrier(&mut self) {
        let (term, now) = (self.raft.raft.term, self.ticks);
        let is_old = |(asked, at): (u64, usize)| asked != term || now >= at + RETRY_TICKS;
        let is_due = |b: &Barrier| b.index.is_none() && b.asked.is_none_or(is_old);
        let Some(barrier) = self.barrier.filter(is_due) else {
            return;
        };
        if !self.is_primary() {
            return;
        }
        let mut context = self.this_life();
        for value in [barrier.number, term, now as u64] {
            context.extend_from_slice(&value.to_le_bytes());
        }
        debug_assert_eq!(context.len(), CONTEXT_BYTES);
        self.barrier = Some(Barrier {
            asked: Some((term, now)),
            ..barrier
        });
        self.raft.read_index(context);
    }

    pub(super) fn tick_barrier(&mut self) {
        let hears_leader = self.is_primary() && !self.is_leader();
        if let Some(barrier) = &mut self.barrier {
            barrier.unanswered += usize::from(hears_leader);
        }
    }

    /// Whether this member's questions don't reach the leader.
    pub(super) fn is_unheard(&self) -> bool {
        (self.barrier).is_some_and(|b| b.index.is_none() && b.unanswered >= UNHEARD_TICKS)
    }

    /// Drops the answer, which belongs to an earlier term.
    pub(super) fn ask_for_barrier_again(&mut self) {
        self.barrier = self.barrier.map(|barrier| Barrier::new(barrier.number));
    }

    /// Answers another member's question if that needs no heartbeats.
    pub(super) fn answers_barrier(&mut self, question: &Message) -> bool {
        let context = question.entries.first().map(|e| &e.data);
        let term = context.and_then(|c| field(c, TERM_AT));
        let raft = &self.raft.raft;
        let voters = raft.prs().conf().voters().ids();
        if term != Some(raft.term)
            || !(self.is_leader() && self.is_primary())
            || voters.len() > VOTERS_MAX
            || !voters.contains(question.from)
        {
            return false;
        }
        let mut answer = Message {
            to: question.from,
            from: raft.id,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: question.entries.clone(),
            ..Message::default()
        };
        answer.set_msg_type(MessageType::MsgReadIndexResp);
        self.send_raft(answer);
        true
    }

    /// Handles the answer to a question of this incarnation.
    pub(super) fn barrier_known(&mut self, context: &[u8], index: u64) {
        if let Some(barrier) = &mut self.barrier
            && field(context, NUMBER_AT) == Some(barrier.number)
        {
            barrier.index = Some(index);
        }
    }

    /// Reports the barrier when everything before it is delivered.
    pub(super) fn reach_barrier(&mut self) {
        let delivered = self.order.index();
        let is_reached = |b: &mut Barrier| b.index.is_some_and(|index| index <= delivered);
        if let Some(barrier) = self.barrier.take_if(is_reached) {
            self.emit(Event::ReadBarrier(barrier.number));
        }
    }
}
