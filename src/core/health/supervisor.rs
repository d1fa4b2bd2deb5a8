//! What a member decides beside the total order: what it tells of its health, who should lead,
//! whether it wants a read lease, how fast it may commit, and what its other processes see of the
//! group. It does no I/O.

use super::retention::{Growth, Space, held_twice};
use super::vitals::{LeaseWish, Monitor, Time, Vitals};
use crate::certifier::reports::Role;
use crate::changeset::fragment::FragmentsOf;
use crate::coordinator::{MemberStats, Stats};
use crate::gcs::{Leadership, LogSize, MemberInfo, Retention, View};
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MemberId};
use crate::locks::directory::Directory;
use crate::locks::manager::Surroundings;
use crate::shmem::control::Reports;
use crate::shmem::health::HealthRow;
use crate::shmem::leases::NoLease;
use crate::shmem::members::{MemberRow, OpenRow};
use bytes::Bytes;
use std::sync::atomic::Ordering::{self, Relaxed};
use std::time::Duration;

/// A new member that nobody has reached after this time says so.
const UNREACHED_TIME: Duration = Duration::from_secs(5);

/// After its start, a member waits so long for the others to tell which copies need its log.
const HOLDS_TIME: Duration = Duration::from_secs(10);

/// A member whose log has taken no write for so long gives up its locks.
const STUCK_TIME: Duration = Duration::from_millis(2500);
/// For so long after its election, a leader looks whether the one before it has vanished.
const SUCCESSION_TIME: Duration = Duration::from_secs(2);

/// What a member knows at a tick.
pub struct Situation<'a> {
    /// The time.
    pub now: Time,
    /// The state of its core.
    pub stats: &'a Stats,
    /// Whether another member is connected.
    pub connected: &'a dyn Fn(MemberId) -> bool,
    /// The members whose hosts don't answer.
    pub unreachable: &'a [MemberId],
    /// Whether its connections have lost packets since the last tick.
    pub has_lost_packets: bool,
    /// What its server knows of its vitals.
    pub vitals: Vitals,
    /// The last GID that is on its disk.
    pub flushed: Gid,
    /// For how long its log has waited for the disk.
    pub log_waits: Option<Duration>,
    /// The lag below which it keeps other voters.
    pub lag_bound: Option<Duration>,
    /// `replication_join_timeout`.
    pub join_timeout: Option<Duration>,
    /// `replication_idle_transaction_log_size`.
    pub idle_log_bytes: Option<u64>,
    /// The room for its log, once that is known.
    pub space: Option<Space>,
    /// How long its log is.
    pub log_size: LogSize,
    /// The group's mode, and who has a read lease.
    pub directory: &'a Directory,
    /// `replication_read_lease`; `None` for `auto`.
    pub wants_lease: Option<bool>,
    /// With `replication_drain`: whether it has given up its homes and its lease.
    pub drain: Option<bool>,
}

/// What the server must do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Duty {
    /// Sends a frame to a member.
    Send(MemberId, Bytes),
    /// Logs a problem.
    Warn(String),
    /// Logs that this member has become stalled, or no longer is.
    Stalled(bool),
    /// This member can't keep up with the others, or can again.
    Lagging(bool),
    /// Logs that this member gives its read lease back for being late, or wants it again.
    Late(bool),
    /// Stores where the others are, in case this member loses its log.
    Remember(Vec<MemberInfo>),
    /// Aborts this transaction if it is idle, because it keeps too much of the log.
    AbortIdle(FragmentsOf),
    /// Keeps so much of the log for others.
    Retain(Retention),
    /// Has the group end the transaction whose first fragment has this position, for lack of room.
    EndForRoom(u64),
    /// Ends the incarnation.
    Fail(String),
}

/// The supervisor of one incarnation.
#[derive(Debug)]
pub struct Supervisor {
    /// The health of all members. It takes their frames.
    pub monitor: Monitor,
    me: MemberId,
    role: MemberRole,
    leader: Option<MemberId>,
    growth: Growth,
    started: Time,
    /// See [`Vitals::is_log_full`].
    is_log_full: bool,
    was_stalled: bool,
    lags: bool,
    lease: LeaseWish,
    /// Whether it had a read lease at the last tick, and the group's last revocation then.
    lease_seen: (bool, u64),
    /// The last leader that was another member, and when it was that.
    predecessor: Option<(MemberId, Time)>,
    /// The part of [`Supervisor::surroundings`] that depends on health.
    health: Surroundings,
    members: Vec<MemberRow>,
    open_transactions: Vec<OpenRow>,
    /// The other members as they were stored last.
    remembered: Option<Vec<MemberInfo>>,
    /// This member's address and its start, until another member has connected.
    unreached: Option<(String, Time)>,
    /// See [`Stats::upgrade_step`].
    upgrade_step: Option<&'static str>,
}

impl Supervisor {
    /// Begins an incarnation.
    #[must_use]
    pub fn new(me: MemberId, role: MemberRole, address: String, now: Time) -> Supervisor {
        Supervisor {
            monitor: Monitor::new(me),
            me,
            role,
            leader: None,
            growth: Growth::default(),
            started: now,
            is_log_full: false,
            was_stalled: false,
            lags: false,
            lease: LeaseWish::Wanted,
            lease_seen: (false, 0),
            predecessor: None,
            health: Surroundings::default(),
            members: Vec::new(),
            open_transactions: Vec::new(),
            remembered: None,
            unreached: Some((address, now)),
            upgrade_step: None,
        }
    }

    /// Takes back what holds only while a member runs.
    pub fn close(reports: &Reports) {
        reports.health.set(&[]);
        reports.leases.set(&[]);
        reports.pacer.set(None);
        reports.upgrade_step.set("");
        reports.online_as.store(GroupState::Off as u32, Relaxed);
        reports.disks.work_since.store(0, Relaxed);
        reports.lacking_gid.store(0, Relaxed);
        reports.full_witness.store(0, Relaxed);
    }

    /// Records who leads. Returns the leader if it is a new one.
    pub fn led_by(&mut self, leadership: Leadership, now: Time) -> Option<MemberId> {
        self.leader = leadership.leader;
        self.monitor.led_by(leadership, now)
    }

    /// Records that another member has connected.
    pub fn reached(&mut self, reports: &Reports) {
        if self.unreached.take().is_some() {
            reports.join_problem.set("");
        }
    }

    /// The other members that are connected.
    pub fn peers(&self) -> impl Iterator<Item = &MemberRow> + Clone {
        self.members
            .iter()
            .filter(|m| m.connected && m.id != self.me)
    }

    fn voters(&self) -> Vec<MemberId> {
        self.peers().filter(|m| m.voter).map(|m| m.id).collect()
    }

    /// The round trip to the nearest voter.
    #[must_use]
    pub fn round_trip(&self, now: Time) -> Duration {
        let of = |id| self.monitor.health(id, Gid::ZERO, true, now).round_trip;
        self.voters()
            .into_iter()
            .filter_map(of)
            .min()
            .unwrap_or_default()
    }

    /// The members that should lead in place of this one; none if it should go on.
    #[must_use]
    pub fn successors(&self, is_stopping: bool, now: Time) -> Vec<MemberId> {
        self.monitor.successors(&self.voters(), is_stopping, now)
    }

    /// What the lock manager is told after a tick.
    #[must_use]
    pub fn surroundings(&self, state: GroupState) -> Surroundings {
        Surroundings {
            is_open: state == GroupState::Online,
            is_voter: self.members.iter().any(|m| m.id == self.me && m.voter),
            connected: self.peers().map(|m| m.id).collect(),
            leader: self.leader,
            ..self.health.clone()
        }
    }

    /// Shows new members at once. What is known of the others stays until the next tick.
    pub fn view(&mut self, view: &View, reports: &Reports) {
        let row = |info: &MemberInfo| {
            let new = self.row(info);
            match self.members.iter().find(|m| m.id == info.id) {
                Some(known) => MemberRow {
                    voter: new.voter,
                    role: new.role,
                    address: new.address,
                    ..*known
                },
                None => new,
            }
        };
        self.show_members(view.members.iter().map(row).collect(), reports);
    }

    fn row(&self, info: &MemberInfo) -> MemberRow {
        let is_me = info.id == self.me;
        MemberRow {
            id: info.id,
            voter: info.voter,
            connected: is_me,
            is_passive: false,
            is_adrift: false,
            role: if is_me {
                self.role
            } else {
                self.monitor.role(info.id)
            },
            minor: 0,
            last_committed: Gid::ZERO,
            flushed: Gid::ZERO,
            address: info.address.clone(),
        }
    }

    fn show_members(&mut self, rows: Vec<MemberRow>, reports: &Reports) {
        if rows != self.members {
            reports.members.set(&rows);
            self.members = rows;
        }
    }

    /// Counts a tick: writes the reports, and returns what is to be done.
    pub fn tick(&mut self, at: &Situation, reports: &Reports) -> Vec<Duty> {
        self.report(at, reports);
        let mut duties = Vec::from_iter(self.choose_lease(at));
        duties.extend(self.exchange_vitals(at, reports));
        self.report_leases(at, reports);
        duties.extend(self.watch_disks(at, reports));
        self.watch_log(at, reports, &mut duties);
        duties.extend(self.watch_fitness(at, reports));
        self.advise_locks(at);
        duties.extend(self.watch_joining(at, reports));
        duties.extend(self.watch_upgrade(at, reports));
        duties.extend(self.remember_members(at.stats));
        let own = at
            .stats
            .open_transactions
            .iter()
            .filter(|t| t.member == self.me);
        duties.extend(
            own.filter(|t| at.idle_log_bytes.is_some_and(|most| t.kept > most))
                .map(|t| Duty::AbortIdle(t.of)),
        );
        duties
    }

    fn report(&mut self, at: &Situation, reports: &Reports) {
        let (stats, count) = (at.stats, |n| u32::try_from(n).unwrap_or(u32::MAX));
        reports.ordered_gid.store(stats.last_ordered.0, Relaxed);
        let last_time = stats.last_commit_time.try_into().unwrap_or(0);
        reports.last_commit_time.store(last_time, Relaxed);
        reports.flushed_gid.store(at.flushed.0, Relaxed);
        reports
            .changeset_kb
            .store(stats.common.changeset_kb, Relaxed);
        reports.apply_queue.store(count(stats.apply_queue), Relaxed);
        reports.in_flight.store(count(stats.in_flight), Relaxed);
        let open = stats.open_transactions.iter().map(|t| OpenRow {
            member: t.member,
            fragments: t.fragments,
            bytes: t.bytes,
        });
        let open: Vec<OpenRow> = open.collect();
        if open != self.open_transactions {
            reports.open_transactions.set(&open);
            self.open_transactions = open;
        }
        let row = |m: &MemberStats| {
            // For this member the current position is newer than its last report.
            let (connected, last_committed, flushed) = match m.info.id {
                id if id == self.me => (true, at.vitals.committed, at.flushed),
                id => ((at.connected)(id), m.last_committed, m.flushed),
            };
            MemberRow {
                connected,
                is_passive: m.role != Role::Applies,
                is_adrift: self.monitor.is_adrift(m.info.id, at.now),
                minor: m.minor,
                last_committed,
                flushed,
                ..self.row(&m.info)
            }
        };
        self.show_members(stats.members.iter().map(row).collect(), reports);
    }

    /// Decides whether this member wants a read lease.
    fn choose_lease(&mut self, at: &Situation) -> Option<Duty> {
        let voters = Vec::from_iter(self.members.iter().filter(|m| m.voter).map(|m| m.id));
        let seen = (at.directory.has_lease(self.me), at.directory.revoked);
        let (had_lease, revoked) = std::mem::replace(&mut self.lease_seen, seen);
        if had_lease && !seen.0 && revoked != seen.1 {
            self.monitor.lease_revoked(at.now);
        }
        if at.has_lost_packets {
            self.monitor.lost_packets(at.now);
        }
        self.monitor.measure(&voters, at.now);
        let wish = match at.wants_lease {
            None if self.monitor.is_late() => LeaseWish::Late,
            Some(false) => LeaseWish::Off,
            None | Some(true) => LeaseWish::Wanted,
        };
        match (std::mem::replace(&mut self.lease, wish), wish) {
            (LeaseWish::Wanted, LeaseWish::Late) => Some(Duty::Late(true)),
            (LeaseWish::Late, LeaseWish::Wanted) => Some(Duty::Late(false)),
            _ => None,
        }
    }

    /// What a member has lately said of itself.
    fn vitals_of(&self, member: &MemberRow, now: Time) -> Option<Vitals> {
        let health = (self.monitor).health(member.id, Gid::ZERO, member.connected, now);
        health.vitals
    }

    fn report_leases(&self, at: &Situation, reports: &Reports) {
        // Without a majority, its directory may be outdated.
        let knows = matches!(at.stats.state, GroupState::Online | GroupState::Witness);
        let lacks = |m: &MemberRow| {
            Some(match self.vitals_of(m, at.now).filter(|_| !m.is_adrift) {
                _ if !knows => NoLease::State,
                _ if at.directory.has_lease(m.id) => return None,
                None => NoLease::Away,
                Some(vitals) if vitals.role == MemberRole::Witness => NoLease::Witness,
                Some(_) if !m.voter => NoLease::NoVote,
                Some(vitals) if vitals.state != GroupState::Online => NoLease::State,
                Some(vitals) => match vitals.lease {
                    LeaseWish::Off => NoLease::Setting,
                    LeaseWish::Late => NoLease::Late,
                    LeaseWish::Wanted => NoLease::Pending,
                },
            })
        };
        let row = |m: &MemberRow| self.monitor.lease_row(m.id, lacks(m), at.now);
        let known = self.members.iter().filter(|m| knows || m.id == self.me);
        reports.leases.set(&Vec::from_iter(known.map(row)));
    }

    fn exchange_vitals(&mut self, at: &Situation, reports: &Reports) -> Vec<Duty> {
        let own = Vitals {
            role: self.role,
            ordered: at.stats.last_ordered,
            delivered: at.stats.delivered,
            lease: self.lease,
            is_log_full: self.is_log_full,
            ..at.vitals
        };
        let (peers, voters): (Vec<_>, _) = (self.peers().map(|m| m.id).collect(), self.voters());
        let monitor = &mut self.monitor;
        let frames = monitor.tick(own, &peers, at.now);
        monitor.retain(|id| (at.connected)(id) || self.members.iter().any(|m| m.id == id));
        reports
            .pacer
            .set(monitor.pace(at.lag_bound, at.stats.passed, &voters, at.now));
        let bounds = monitor.time_bounds(self.members.len(), at.now);
        reports.time_bounds.set(bounds);
        (reports.seconded_time).set(monitor.seconded_time(self.members.len(), at.now));
        let is_compared = |id: &MemberId| monitor.has_compared_clocks(*id);
        if self.members.len() == 1
            || bounds.high != i64::MAX
            || !peers.is_empty() && peers.iter().all(is_compared)
        {
            reports.has_compared_clocks.store(1, Ordering::Release);
        }
        let lowest = monitor
            .max_prepared()
            .map_or(0, |max| max.saturating_add(1));
        reports.others_max_prepared.store(lowest, Relaxed);
        let full = monitor.full_witness(&peers).unwrap_or_default();
        reports.full_witness.store(full.0.into(), Relaxed);
        let row = |m: &MemberRow| {
            let health = monitor.health(m.id, m.last_committed, m.connected, at.now);
            HealthRow {
                id: m.id.0,
                is_leader: self.leader == Some(m.id),
                state: health.vitals.map(|v| v.state),
                priority: health.vitals.map(|v| v.priority.into()),
                term: health.vitals.map(|v| v.term),
                elections: health.vitals.map(|v| v.elections),
                lag: health.lag,
                round_trip: health.round_trip,
                flush: health.vitals.and_then(|v| v.flush),
                clock_ahead: monitor.clock_ahead(m.id, at.now),
                secrets: health.vitals.and_then(|v| v.secrets),
            }
        };
        reports
            .health
            .set(&Vec::from_iter(self.members.iter().map(row)));
        Vec::from_iter(frames.into_iter().map(|(to, frame)| Duty::Send(to, frame)))
    }

    /// Reports since when the group log has waited for its disk.
    fn watch_disks(&mut self, at: &Situation, reports: &Reports) -> Option<Duty> {
        let since = at.log_waits.map(|time| at.now.saturating_sub(time));
        let since = since.unwrap_or_default();
        reports
            .disks
            .work_since
            .store(since.as_micros() as u64, Relaxed);
        let is_stalled = at.vitals.state == GroupState::Stalled;
        (std::mem::replace(&mut self.was_stalled, is_stalled) != is_stalled)
            .then_some(Duty::Stalled(is_stalled))
    }

    /// Decides how much of the log is kept, and reports that.
    fn watch_log(&mut self, at: &Situation, reports: &Reports, duties: &mut Vec<Duty>) {
        let Some(space) = at.space else { return };
        let members = &at.stats.members;
        let has_failed = |m: &MemberStats| m.info.id == self.me && m.role != Role::Applies;
        let lacks_data = self.role == MemberRole::Witness || members.iter().any(has_failed);
        let keep = Retention {
            irreplaceable: held_twice(members).filter(|_| lacks_data),
            ..space.retention(at.log_size.kept, self.monitor.copy(at.now))
        };
        let is_there = |m: &&MemberStats| m.role == Role::Applies && (at.connected)(m.info.id);
        let servers = members.iter().filter(is_there).count();
        self.is_log_full = keep.irreplaceable.is_some() && servers < 2 && space.is_used_up();
        let rate = self.growth.rate(at.log_size, at.now);
        reports.log.set(at.log_size.kept, keep, rate);
        let is_known = |id| id == self.me || self.monitor.has_heard(id);
        let knows_holds = !members.is_empty() && members.iter().all(|m| is_known(m.info.id));
        if knows_holds || at.now.saturating_sub(self.started) >= HOLDS_TIME {
            duties.push(Duty::Retain(keep));
        }
        let open = &at.stats.open_transactions;
        if let Some(first) = self.growth.victim((space, keep), open, at.now) {
            let problem =
                "the disk of the group log is nearly full: ending the oldest large transaction";
            duties.extend([Duty::Warn(problem.into()), Duty::EndForRoom(first)]);
        }
    }

    /// Reports whether this member lags or is drained.
    fn watch_fitness(&mut self, at: &Situation, reports: &Reports) -> Option<Duty> {
        // The mean of an idle log stays as it is. Only the probe tells that its disk is well again.
        let probe = reports.disks.probe_time(at.now);
        let flush = at
            .vitals
            .flush
            .map(|mean| mean.min(probe))
            .max(at.log_waits);
        let lags = self.monitor.lags(flush, &self.voters(), at.now)
            && at.stats.state == GroupState::Online;
        let state = match at.drain {
            Some(true) if self.leader != Some(self.me) => GroupState::Drained,
            Some(_) => GroupState::Draining,
            None if lags => GroupState::Lagging,
            None => GroupState::Online,
        };
        reports.online_as.store(state as u32, Relaxed);
        (std::mem::replace(&mut self.lags, lags) != lags).then_some(Duty::Lagging(lags))
    }

    fn advise_locks(&mut self, at: &Situation) {
        if let Some(other) = self.leader.filter(|leader| *leader != self.me) {
            self.predecessor = Some((other, at.now));
        }
        let has_vanished = |(id, last): &(MemberId, Time)| {
            self.leader == Some(self.me)
                && at.now - *last < SUCCESSION_TIME
                && (at.unreachable.contains(id) || !(at.connected)(*id))
        };
        let those = |holds: &dyn Fn(Vitals) -> bool| {
            let members = self.members.iter();
            let those = members.filter(|m| self.vitals_of(m, at.now).is_some_and(holds));
            those.map(|m| m.id).collect()
        };
        let all = self.members.iter().map(|m| m.id);
        let voters = self.voters();
        let heirs = self.monitor.fit(&voters, at.now).map(|(id, _)| id);
        let gives_up = at.vitals.state.yields();
        self.health = Surroundings {
            vanished_leader: self.predecessor.filter(has_vanished).map(|(id, _)| id),
            unfit: those(&|vitals| vitals.state.yields()),
            declining: those(&|vitals| vitals.lease != LeaseWish::Wanted),
            is_timed: self.lease != LeaseWish::Off && self.role == MemberRole::Voter,
            promises_early: self.monitor.promises_early(at.now),
            behind: all
                .filter(|id| self.monitor.stands_behind(*id, at.now))
                .collect(),
            round_trips: self.monitor.round_trips().clone(),
            heir: heirs
                .min_by_key(|id| self.leader != Some(*id))
                .filter(|_| gives_up),
            is_sick: self.lags || self.was_stalled,
            is_stuck: at.log_waits.is_some_and(|time| time >= STUCK_TIME),
            ..Surroundings::default()
        };
    }

    /// Tells if the group has accepted this server, and can't connect to it.
    fn watch_joining(&self, at: &Situation, reports: &Reports) -> Option<Duty> {
        let (address, since) = self
            .unreached
            .as_ref()
            .filter(|_| self.members.is_empty())?;
        let problem = format!(
            "no member has reached this server at {address}: open that port, or name another address by \"advertise\" in \"replication_gcs\""
        );
        if at.join_timeout.is_some_and(|most| at.now > *since + most) {
            return Some(Duty::Fail(problem));
        }
        (at.now > *since + UNREACHED_TIME && reports.join_problem.get().is_empty()).then(|| {
            reports.join_problem.set(&problem);
            Duty::Warn(problem)
        })
    }

    /// Tells what keeps this member closed after an upgrade.
    fn watch_upgrade(&mut self, at: &Situation, reports: &Reports) -> Option<Duty> {
        let step = at.stats.upgrade_step;
        if std::mem::replace(&mut self.upgrade_step, step) == step {
            return None;
        }
        reports.upgrade_step.set(step.unwrap_or_default());
        step.map(|step| Duty::Warn(step.into()))
    }

    /// A member that is not caught up may have an old view.
    fn remember_members(&mut self, stats: &Stats) -> Option<Duty> {
        let others = stats
            .members
            .iter()
            .map(|m| &m.info)
            .filter(|m| m.id != self.me);
        let is_known = self
            .remembered
            .as_ref()
            .is_some_and(|known| others.clone().eq(known));
        (matches!(stats.state, GroupState::Online | GroupState::Witness) && !is_known)
            .then(|| Duty::Remember(self.remembered.insert(others.cloned().collect()).clone()))
    }
}
