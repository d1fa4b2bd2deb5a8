//! Flow control for large transactions of this member. A worker must not run far ahead of the
//! members that apply its fragments as a stream. So they have little left to do when the changeset
//! comes.
//!
//! Members report in the total order how many fragments they have applied. The worker gets the
//! verdict on a fragment only after the slowest of these members has applied those before it. This
//! affects only the speed: a member that has been silent for a while is ignored, and a lost report
//! does no harm.

use super::event::{Effect, GcsCommand, Outcome};
use super::in_flight::WorkerTicket;
use super::message;
use super::step::Coordinator;
use crate::certifier::reports::Role;
use crate::ids::MemberId;
use crate::limits::PACE_TICKS;
use std::collections::BTreeMap;

/// Number in a report which says that the member does not apply the transaction as a stream, or no
/// longer does.
const NOT_STREAMED: u32 = u32::MAX;

#[derive(Debug)]
struct Paced {
    ticket: WorkerTicket,
    /// Number of fragments that were ordered, and number of those whose verdict the worker has.
    ordered: u32,
    told: u32,
    /// Members that stream the transaction, and those that have not said whether they do: number of
    /// applied fragments, and ticks since the last report.
    members: BTreeMap<MemberId, (u32, u32)>,
}

impl Paced {
    /// Counts the verdicts that the worker can get now.
    fn due(&mut self) -> u32 {
        let slowest = self.members.values().map(|(applied, _)| *applied).min();
        let due = slowest.map_or(self.ordered, |s| self.ordered.min(s));
        let more = due.saturating_sub(self.told);
        self.told += more;
        more
    }
}

/// This member's large transactions, by the position of their first fragment.
#[derive(Debug, Default)]
pub struct FlowControl {
    paced: BTreeMap<u64, Paced>,
    /// Whether this member is so far behind that no origin is to wait for it.
    pub lags: bool,
}

impl FlowControl {
    /// Stops waiting for a member, from the next tick on.
    pub fn forget(&mut self, member: MemberId) {
        for paced in self.paced.values_mut() {
            paced.members.remove(&member);
        }
    }
}

impl Coordinator {
    /// Records that `ordered` fragments of a worker's transaction are in the total order.
    pub(super) fn pace(
        &mut self,
        first: u64,
        ticket: WorkerTicket,
        ordered: u32,
        out: &mut Vec<Effect>,
    ) {
        let others = (self.view.members.iter())
            .filter(|m| m.voter && self.replicated.role(m.id) == Role::Applies)
            .map(|m| m.id)
            .filter(|id| *id != self.config.me);
        let paced = self
            .flow_control
            .paced
            .entry(first)
            .or_insert_with(|| Paced {
                ticket,
                ordered,
                told: 0,
                members: others.map(|id| (id, (0, 0))).collect(),
            });
        paced.ordered = ordered;
        self.go_on(first, out);
    }

    /// Records a member's report that it has applied this many fragments of a transaction.
    pub(super) fn stream_applied(
        &mut self,
        member: MemberId,
        first: u64,
        applied: u32,
        out: &mut Vec<Effect>,
    ) {
        if let Some(paced) = self.flow_control.paced.get_mut(&first) {
            let votes = self.view.members.iter().any(|m| m.id == member && m.voter);
            if applied == NOT_STREAMED || !votes {
                paced.members.remove(&member);
            } else {
                paced.members.insert(member, (applied, 0));
            }
            self.go_on(first, out);
        }
    }

    fn go_on(&mut self, first: u64, out: &mut Vec<Effect>) {
        let Some(paced) = self.flow_control.paced.get_mut(&first) else {
            return;
        };
        let (ticket, due) = (paced.ticket, paced.due());
        for _ in 0..due {
            self.verdict(Some(ticket), Outcome::Fragment { kept: true }, out);
        }
    }

    /// Counts a tick, and drops members that have been silent for too long.
    pub(super) fn pace_tick(&mut self, out: &mut Vec<Effect>) {
        let firsts: Vec<u64> = self.flow_control.paced.keys().copied().collect();
        for first in firsts {
            let Some(paced) = self.flow_control.paced.get_mut(&first) else {
                continue;
            };
            if paced.told < paced.ordered {
                let directory = &self.replicated.directory;
                paced.members.retain(|member, (_, ticks)| {
                    *ticks += 1;
                    *ticks <= PACE_TICKS && directory.fencing_token(*member) != 0
                });
            }
            self.go_on(first, out);
        }
    }

    /// Releases the workers of transactions that have ended.
    pub(super) fn pace_settle(&mut self, out: &mut Vec<Effect>) {
        let replicated = &self.replicated;
        let over = |first: &u64| replicated.by_first_fragment(*first).is_none();
        let over: Vec<u64> = self
            .flow_control
            .paced
            .keys()
            .copied()
            .filter(over)
            .collect();
        for first in over {
            if let Some(paced) = self.flow_control.paced.get_mut(&first) {
                paced.members.clear();
            }
            self.go_on(first, out);
            self.flow_control.paced.remove(&first);
        }
    }

    /// Reports to the group how many fragments of a transaction this member has applied. `None`
    /// means that the origin need not wait for this member.
    pub(super) fn say_applied(&mut self, first: u64, applied: Option<u32>, out: &mut Vec<Effect>) {
        if self.availability.may_send() {
            let applied = applied
                .filter(|_| !self.flow_control.lags)
                .unwrap_or(NOT_STREAMED);
            let payload = message::applied(self.sender(), first, applied);
            let (token, payload) = self.in_flight.offer_status(payload);
            out.push(Effect::Gcs(GcsCommand::Multicast { token, payload }));
        }
    }
}
