//! Sessions that need more than a prefix of the history. Readers may wait for everything that the
//! group acknowledged before they began. Writers may wait until their commit is visible on all
//! members.
//!
//! The engine tells when everything is delivered that was acknowledged at the time of a question.
//! One question serves all readers that came before it.
//!
//! Other sessions wait until earlier messages of this member are ordered. Any later message of this
//! member tells that.

use super::event::{Effect, GcsCommand, Outcome};
use super::in_flight::WorkerTicket;
use super::message;
use super::step::Coordinator;
use crate::group_state::GroupState;
use crate::ids::Gid;
use std::collections::{BTreeMap, VecDeque};

/// The waiting sessions.
#[derive(Debug, Default)]
pub struct Waiting {
    /// Readers that came after the last question.
    readers: Vec<WorkerTicket>,
    /// Number of the last question.
    question: u64,
    /// Readers that wait for its answer.
    asked: Vec<WorkerTicket>,
    /// Sessions that wait for the order, each with the lowest number of an own message that serves
    /// it; ascending.
    ordered: VecDeque<(u64, WorkerTicket)>,
    /// Writers by the GID that must be visible on all other members.
    writers: BTreeMap<Gid, Vec<WorkerTicket>>,
    /// GIDs that sessions of other members wait for, and that this member has not reported as
    /// committed yet; ascending.
    to_report: VecDeque<Gid>,
    /// Whether the engine refused the last message. The next attempt follows after a tick or an
    /// event of the engine.
    refused: bool,
}

impl Waiting {
    /// Remembers to report the commit of another member's transaction.
    pub fn report_when_committed(&mut self, gid: Gid) {
        self.to_report.push_back(gid);
    }

    /// Returns the sessions that are served by the delivery of own message `number`.
    pub fn delivered(&mut self, number: u64) -> Vec<WorkerTicket> {
        let served = self.ordered.partition_point(|(need, _)| *need <= number);
        self.ordered.drain(..served).map(|(_, who)| who).collect()
    }

    /// Records whether the engine refused the last message.
    pub fn engine_refuses(&mut self, refuses: bool) {
        self.refused = refuses;
    }

    /// Handles a restored checkpoint. It may cover the messages that were sent, so only a later one
    /// can serve the sessions.
    pub fn restored(&mut self, last_sent: u64) {
        for (need, _) in &mut self.ordered {
            *need = last_sent + 1;
        }
    }

    /// Returns the writers whose commits are visible on all other members, which show all GIDs up
    /// to `gid`.
    fn shown(&mut self, gid: Gid) -> Vec<WorkerTicket> {
        let later = self.writers.split_off(&gid.next());
        let served = std::mem::replace(&mut self.writers, later);
        served.into_values().flatten().collect()
    }
}

impl Coordinator {
    /// Lets a reader wait for everything that is acknowledged now.
    pub(super) fn read_barrier(&mut self, who: WorkerTicket, out: &mut Vec<Effect>) {
        if self.state != GroupState::Online || self.stopping {
            return self.verdict(Some(who), Outcome::NotPrimary, out);
        }
        self.waiting.readers.push(who);
    }

    /// Answers the readers of a question, if it is the last one.
    pub(super) fn barrier_reached(&mut self, number: u64, out: &mut Vec<Effect>) {
        if number == self.waiting.question {
            let gid = self.replicated.last_gid();
            for who in std::mem::take(&mut self.waiting.asked) {
                self.verdict(Some(who), Outcome::BarrierReached { gid }, out);
            }
        }
    }

    /// Lets a session wait until all messages that this member has sent are ordered. The delivery
    /// of a message that it sends from now on tells that.
    pub(super) fn order_barrier(&mut self, who: WorkerTicket, out: &mut Vec<Effect>) {
        if self.state != GroupState::Online || self.stopping {
            return self.verdict(Some(who), Outcome::NotPrimary, out);
        }
        let need = self.in_flight.last_sent() + 1;
        self.waiting.ordered.push_back((need, who));
    }

    /// Lets a writer wait until its commit `gid` is visible on all members.
    pub(super) fn await_visible_everywhere(&mut self, who: WorkerTicket, gid: Gid) {
        self.waiting.writers.entry(gid).or_default().push(who);
    }

    /// Answers the sessions that are served by the delivery of own message `number`.
    pub(super) fn serve_ordered(&mut self, number: u64, out: &mut Vec<Effect>) {
        let gid = self.replicated.last_gid();
        for who in self.waiting.delivered(number) {
            self.verdict(Some(who), Outcome::BarrierReached { gid }, out);
        }
    }

    /// Asks for readers, answers writers, and sends a status message if sessions here or writers of
    /// other members need one.
    pub(super) fn serve_waiting(&mut self, out: &mut Vec<Effect>) {
        if self.waiting.asked.is_empty() && !self.waiting.readers.is_empty() {
            self.waiting.asked = std::mem::take(&mut self.waiting.readers);
            self.waiting.question += 1;
            out.push(Effect::Gcs(GcsCommand::ReadBarrier(self.waiting.question)));
        }
        if !self.waiting.writers.is_empty() {
            let gid = self.replicated.shown_beside(self.config.me);
            let gid = gid.unwrap_or(self.progress.committed);
            for who in self.waiting.shown(gid) {
                self.verdict(Some(who), Outcome::BarrierReached { gid }, out);
            }
        }
        let barrier = match self.waiting.ordered.back() {
            Some((need, _)) => self.in_flight.last_sent() < *need,
            None => false,
        };
        let reported = self.reported.0.committed;
        let due = &mut self.waiting.to_report;
        due.drain(..due.partition_point(|gid| *gid <= reported));
        let report = (due.front()).is_some_and(|gid| *gid <= self.progress.committed);
        if (barrier || report) && self.may_send_status() {
            self.send_status(out);
        }
    }

    /// Whether the engine takes messages, and no status message is on its way.
    pub(super) fn may_send_status(&self) -> bool {
        !self.waiting.refused && self.availability.may_send() && !self.in_flight.status_out()
    }

    /// Sends the positions of this member in a message of their own.
    pub(super) fn send_status(&mut self, out: &mut Vec<Effect>) {
        let point = self.replicated.point();
        self.reported.1 = point;
        self.heard.take_new();
        self.offer_status(message::status(self.sender(), point), out);
    }

    /// Whether another member waits for a transaction that is not committed here yet.
    pub(super) fn commits_awaited(&self) -> bool {
        let last = self.waiting.to_report.back();
        last.is_some_and(|gid| *gid > self.progress.committed)
    }

    /// Refuses all readers, because this member can no longer order messages.
    pub(super) fn refuse_readers(&mut self, out: &mut Vec<Effect>) {
        let waiting = &mut self.waiting;
        let ordered = std::mem::take(&mut waiting.ordered);
        let mut refused = std::mem::take(&mut waiting.asked);
        refused.append(&mut waiting.readers);
        refused.extend(ordered.into_iter().map(|(_, who)| who));
        for who in refused {
            self.verdict(Some(who), Outcome::NotPrimary, out);
        }
    }

    /// Refuses all writers, because this member no longer gets reports of the others.
    pub(super) fn refuse_writers(&mut self, out: &mut Vec<Effect>) {
        for who in std::mem::take(&mut self.waiting.writers)
            .into_values()
            .flatten()
        {
            self.verdict(Some(who), Outcome::NotPrimary, out);
        }
    }
}
