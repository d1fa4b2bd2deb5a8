//! Asks all members about their sessions: for a view, or to look for deadlocks.
//!
//! The default home runs the searches of the whole group, one at a time. So a cycle has one victim.

use super::{Manager, Output};
use crate::codec::Codec;
use crate::ids::MemberId;
use crate::limits::{MINORITY_SURVEY_TICKS, SURVEY_TICKS};
use crate::locks::deadlock::{self, Remedy};
use crate::locks::frame::{Message, Ticket};
use crate::locks::key::{Lock, Owner, Space};
use crate::locks::request::{self, Answer, WaitPolicy};
use crate::locks::server::Server;
use crate::locks::survey::{Activity, Edge, Findings, LockWait, PREPARED_SLOT, Scope};
use std::collections::{BTreeMap, BTreeSet};

/// How often a cycle is surveyed again while some member lags.
const CONFIRMATIONS_MAX: u32 = 8;
/// A search follows the waits of so many sessions near a cycle, and leaves others to the next one.
const SUSPECTS_MAX: usize = 16;
/// A view tries so many locks of a session to find the one for which it waits on its own member.
const STRONG_LOCKS_MAX: usize = 64;
/// No process has a slot with this bit.
const FIRST_STAND_IN: u32 = 1 << 31;

/// A question for a lock: its session, and its number.
type Question = (Owner, u64);

#[derive(Debug)]
enum Purpose {
    /// The question of a session, and whether that needs all answers.
    Session(Ticket, bool),
    /// These questions may be in a deadlock.
    Search(Vec<Question>),
    /// An earlier survey has shown a cycle through one of them.
    Confirm(Vec<Question>, Findings, u32),
}

#[derive(Debug)]
struct Survey {
    purpose: Purpose,
    scope: Scope,
    awaited: BTreeSet<MemberId>,
    findings: Findings,
    ticks: u32,
}

#[derive(Debug, Default)]
pub(super) struct State {
    last: u64,
    open: BTreeMap<u64, Survey>,
    /// Questions for the next search.
    suspects: BTreeSet<Question>,
    /// Questions that were told to end, and were still open in the last search.
    ended: BTreeSet<Question>,
    /// The surveys that this member is still to answer, with their members and their ticks.
    unanswered: Vec<(MemberId, u64, Scope, u32)>,
}

impl State {
    pub fn awaits_apply(&self) -> bool {
        !self.unanswered.is_empty()
    }

    fn is_searching(&self) -> bool {
        (self.open.values()).any(|survey| !matches!(survey.purpose, Purpose::Session(..)))
    }

    pub fn clear(&mut self) {
        *self = State {
            last: self.last,
            ..State::default()
        };
    }
}

impl<S: Server> Manager<S> {
    pub(super) fn survey_for(&mut self, ticket: Ticket, scope: Scope, needs_all: bool) {
        self.survey(Purpose::Session(ticket, needs_all), scope);
    }

    fn survey(&mut self, purpose: Purpose, scope: Scope) {
        debug_assert!(
            matches!(purpose, Purpose::Session(..)) || !self.surveys.is_searching(),
            "two searches could choose two victims of one cycle"
        );
        self.surveys.last += 1;
        let id = self.surveys.last;
        let awaited: BTreeSet<MemberId> = self.links.keys().copied().chain([self.me]).collect();
        for member in &awaited {
            self.send(*member, Message::Survey { id, scope });
        }
        let (findings, ticks) = (Findings::default(), 0);
        self.surveys.open.insert(
            id,
            Survey {
                purpose,
                scope,
                awaited,
                findings,
                ticks,
            },
        );
    }

    pub(super) fn surveyed(&mut self, from: MemberId, id: u64, scope: Scope) {
        self.answer_survey((from, id, scope, 0));
    }

    /// Answers the surveys that have waited for this member to show a GID.
    pub(super) fn answer_surveys(&mut self) {
        for survey in std::mem::take(&mut self.surveys.unanswered) {
            self.answer_survey(survey);
        }
    }

    fn answer_survey(&mut self, survey @ (from, id, scope, _): (MemberId, u64, Scope, u32)) {
        if matches!(scope, Scope::LateWriters { after, .. } if self.server.visible() < after) {
            return self.surveys.unanswered.push(survey);
        }
        let findings = self.findings(scope);
        self.send(from, Message::Findings { id, findings });
    }

    /// This member's answer to a survey.
    fn findings(&mut self, scope: Scope) -> Findings {
        if matches!(scope, Scope::Waits {}) {
            self.revoke_idle_prefetched();
        }
        if let Scope::LateWriters { database, .. } = scope {
            let late = (self.server.has_late_writer(database)).then(|| (self.owner(0), Vec::new()));
            return Findings {
                details: Vec::from_iter(late),
                ..Findings::default()
            };
        }
        // Nobody may seem to wait for a lock that is released.
        self.home.recheck();
        self.remote_locks.recheck();
        self.grant();
        let processes = self.server.processes().into_iter();
        let wait = |(slot, pending): (&u32, &super::questions::Pending)| {
            let lock = *pending.locks().first()?;
            Some(LockWait {
                owner: self.owner(*slot),
                number: pending.number,
                lock,
                weak: self.weak_mode(*slot, lock),
            })
        };
        let mut findings = Findings {
            gids: vec![self.last_gid],
            waits: self.pending.iter().filter_map(wait).collect(),
            pids: processes
                .map(|(slot, pid)| (self.owner(slot), pid))
                .collect(),
            ..Findings::default()
        };
        if matches!(scope, Scope::Waits {} | Scope::Locks {}) {
            let local = self.server.local_waits().into_iter();
            findings.edges.extend(local.map(|(slot, wait, blocker)| {
                Edge::local(self.owner(slot), wait, self.owner(blocker))
            }));
        }
        match scope {
            Scope::Waits {} => {
                (self.server).with_table(|table| self.home.edges(table, &mut findings.edges));
                self.remote_locks.edges(&self.server, &mut findings.edges);
                findings.edges.extend(self.edges_to_maintenance_workers());
                findings.edges.extend(self.edges_to_exporters());
                self.edges_behind_remote_locks(&mut findings.edges);
            }
            Scope::Job { owner } => findings.details.extend(
                self.maintenance_workers
                    .result(owner)
                    .map(|result| (self.owner(0), result)),
            ),
            Scope::Locks {} => {
                let mut of_home = Vec::new();
                self.server.with_table(|table| {
                    let held = table
                        .all(false)
                        .filter(|(_, l)| !l.key.space.is(Space::REMOTE_LOCKS));
                    findings
                        .held
                        .extend(held.map(|(slot, lock)| (self.owner(slot), lock)));
                    self.home.edges(table, &mut of_home);
                });
                let weak = self.weak_blockers(&findings);
                findings.held.extend(weak);
                let on_tables = self.server.weak_locks().into_iter();
                (findings.held).extend(on_tables.map(|(slot, lock)| (self.owner(slot), lock)));
                of_home.retain(|edge| edge.wanted.key.space.is_relation());
                findings.edges.extend(of_home);
            }
            Scope::Session { pid } => {
                let owners = findings.pids.iter().filter(|(_, of)| *of == pid);
                findings.details = owners
                    .map(|(o, _)| (*o, self.server.role(o.slot)))
                    .collect();
            }
            Scope::Lsn { role, lsn } => {
                let reading = self.server.reading(role, lsn);
                (findings.details).extend(reading.map(|reading| (self.owner(0), reading)));
            }
            Scope::LateWriters { .. } => {}
            Scope::Consumers {} => {
                let consumers = self.server.consumers().into_iter();
                findings.details = consumers
                    .map(|(slot, name)| (self.owner(slot), name))
                    .collect();
            }
            Scope::Activity {} => {
                let sessions = self.server.activity().into_iter();
                let detail =
                    |(slot, activity): (u32, Activity)| (self.owner(slot), activity.encoded());
                findings.details = sessions.map(detail).collect();
            }
        }
        findings
    }

    /// A keeper waits for the end of its exporter, whose slot it does not know. So its edge leads
    /// to a stand-in for the export, and the exporter's member adds the edge from there.
    fn edges_to_exporters(&self) -> impl Iterator<Item = Edge> {
        self.server.exports().into_iter().map(|export| {
            let (member, slot) = (export.member, FIRST_STAND_IN | export.number);
            let (stand_in, process) = (Owner { member, slot }, self.owner(export.slot));
            match member == self.me {
                true => Edge::local(stand_in, 0, process),
                false => Edge::local(process, 0, stand_in),
            }
        })
    }

    /// The weak locks of this member's sessions for which strong ones wait. `own` has this member's
    /// strong locks, and the waits in its lock manager.
    fn weak_blockers(&self, own: &Findings) -> Vec<(Owner, Lock)> {
        let mut edges = Vec::new();
        self.remote_locks.edges(&self.server, &mut edges);
        edges.retain(|edge| edge.held == Lock::default());
        self.edges_behind_remote_locks(&mut edges);
        let mut wanted: BTreeSet<_> = edges.iter().map(|e| (e.blocker, e.wanted)).collect();
        for edge in own.edges.iter().filter(|e| e.blocker.slot != PREPARED_SLOT) {
            let held = own.held.iter().filter(|(owner, _)| *owner == edge.waiter);
            let tried = held.take(STRONG_LOCKS_MAX);
            wanted.extend(tried.map(|(_, lock)| (edge.blocker, *lock)));
        }
        let weak = |(blocker, strong): (Owner, Lock)| {
            let mode = self.weak_mode(blocker.slot, strong);
            let is_in_way = mode.is_weak() && mode.conflicts(strong.mode);
            is_in_way.then(|| (blocker, Lock { mode, ..strong }.as_object()))
        };
        wanted.into_iter().filter_map(weak).collect()
    }

    /// A session that waits for its remote strong locks has not entered PostgreSQL's lock manager
    /// yet. It will wait for the weak locks of its own member there, so a cycle through them is a
    /// deadlock already.
    fn edges_behind_remote_locks(&self, out: &mut Vec<Edge>) {
        for (slot, pending) in &self.pending {
            if let request::Question::RemoteLock {
                lock,
                wait_policy: WaitPolicy::Wait {},
            } = pending.question
            {
                let holders = self.server.weak_holders(lock).into_iter();
                let others = holders.filter(|holder| self.server.leader(holder.slot) != *slot);
                out.extend(others.map(|holder| Edge {
                    wanted: lock,
                    ..Edge::local(self.owner(*slot), pending.number, self.owner(holder.slot))
                }));
            }
        }
    }

    pub(super) fn found(&mut self, from: MemberId, id: u64, findings: Findings) {
        let Some(survey) = self.surveys.open.get_mut(&id) else {
            return;
        };
        if survey.awaited.remove(&from) {
            survey.findings.add(findings);
        }
        if survey.awaited.is_empty() {
            self.end_survey(id);
        }
    }

    /// Stops to wait for a member whose fencing token has expired.
    pub(super) fn forget_surveyed(&mut self, member: MemberId) {
        for id in self.surveys.open.keys().copied().collect::<Vec<_>>() {
            self.found(member, id, Findings::default());
        }
    }

    pub(super) fn tick_surveys(&mut self) {
        self.surveys.unanswered.retain_mut(|(.., ticks)| {
            *ticks += 1;
            *ticks <= SURVEY_TICKS
        });
        // Without a majority, no fencing token expires.
        let has_majority = self.around.is_open;
        let open = self.surveys.open.iter_mut();
        let late = open.filter_map(|(id, survey)| {
            survey.ticks += 1;
            let is_late = match survey.purpose {
                Purpose::Session(_, true) if has_majority => false,
                Purpose::Session(..) if !has_majority => survey.ticks >= MINORITY_SURVEY_TICKS,
                _ => survey.ticks >= SURVEY_TICKS,
            };
            is_late.then_some(*id)
        });
        late.collect::<Vec<_>>()
            .into_iter()
            .for_each(|id| self.end_survey(id));
    }

    /// Handles a session that has waited for long.
    pub(super) fn search(&mut self, from: MemberId, Ticket { slot, number }: Ticket) {
        if self.directory.default.member == self.me {
            self.surveys
                .suspects
                .insert((Owner { member: from, slot }, number));
            self.begin_search();
        }
    }

    fn begin_search(&mut self) {
        if !self.surveys.suspects.is_empty() && !self.surveys.is_searching() {
            let suspects = std::mem::take(&mut self.surveys.suspects);
            self.survey(
                Purpose::Search(suspects.into_iter().collect()),
                Scope::Waits {},
            );
        }
    }

    fn end_survey(&mut self, id: u64) {
        let Some(Survey {
            purpose,
            scope,
            awaited,
            mut findings,
            ..
        }) = self.surveys.open.remove(&id)
        else {
            return;
        };
        if matches!(scope, Scope::LateWriters { .. }) {
            let silent = |member| (Owner { member, slot: 0 }, Vec::new());
            findings.details.extend(awaited.into_iter().map(silent));
        }
        findings.complete();
        match purpose {
            Purpose::Session(ticket, _) => {
                findings.skip_maintenance_workers();
                // An expelled member's last commits may follow the answers of the others.
                findings.gids.push(self.last_gid);
                return self.out.push(Output::Findings(ticket, findings));
            }
            Purpose::Search(mut suspects) => {
                let ended = &mut self.surveys.ended;
                ended.retain(|(owner, number)| findings.is_in_wait(*owner, *number));
                findings
                    .edges
                    .retain(|edge| !ended.contains(&(edge.waiter, edge.wait)));
                deadlock::trim(&mut findings.edges);
                let waits = |owner: &Owner| {
                    findings
                        .edges
                        .binary_search_by_key(owner, |e| e.waiter)
                        .is_ok()
                };
                suspects.retain(|(owner, _)| waits(owner));
                let later = suspects.split_off(suspects.len().min(SUSPECTS_MAX));
                self.surveys.suspects.extend(later);
                suspects.retain(|(owner, number)| {
                    deadlock::remedy(&findings, *owner, *number).is_some()
                });
                if !suspects.is_empty() {
                    self.survey(Purpose::Confirm(suspects, findings, 1), Scope::Waits {});
                }
            }
            // A home that lags still has the locks of transactions that have committed.
            Purpose::Confirm(suspects, first, count)
                if findings.gids.iter().min() < first.gids.iter().max() =>
            {
                if count < CONFIRMATIONS_MAX {
                    self.survey(
                        Purpose::Confirm(suspects, first, count + 1),
                        Scope::Waits {},
                    );
                }
            }
            Purpose::Confirm(suspects, first, _) => {
                findings
                    .edges
                    .retain(|edge| first.edges.binary_search(edge).is_ok());
                self.break_cycles(&suspects, findings);
            }
        }
        self.begin_search();
    }

    fn break_cycles(&mut self, suspects: &[Question], mut findings: Findings) {
        for (suspect, number) in suspects.iter().copied() {
            let (owner, number, answer) = match deadlock::remedy(&findings, suspect, number) {
                None => continue,
                Some(Remedy::Requeue(owner, number)) => (owner, number, Answer::Again {}),
                Some(Remedy::Abort(blocker)) => {
                    let (member, pid) = (blocker.member, findings.pid(blocker).unwrap_or(0));
                    (suspect, number, Answer::Deadlock { member, pid })
                }
            };
            findings.edges.retain(|edge| edge.waiter != owner);
            self.surveys.ended.insert((owner, number));
            let ticket = Ticket {
                slot: owner.slot,
                number,
            };
            self.send(owner.member, Message::Answer { ticket, answer });
        }
    }
}
