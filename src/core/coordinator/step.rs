//! The core of the coordinator. It turns each event into effects, does no I/O and reads no clock.

use super::asking::Asking;
use super::availability::Availability;
use super::capabilities::PeerCapabilities;
use super::dispatch::{Applied, Dispatch};
use super::event::{
    Config, Effect, Event, GcsCommand, MemberStats, Outcome, RecoveryAction, Stats,
};
use super::fragment_window::FlowControl;
use super::in_flight::{InFlight, WorkerTicket};
use super::message::{self, Message, Sender};
use super::passive::{PassiveState, concerns_passive};
use super::pin_expiry::PinExpiry;
use super::upgrade::Upgrade;
use super::waiting::Waiting;
use crate::bounds;
use crate::certifier::replicated::Replicated;
use crate::certifier::reports::{DigestPoint, Report, Role};
use crate::gcs::{MemberInfo, ReadError, View};
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, Incarnation, MemberId};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The core of the coordinator. A server has one for each group.
#[derive(Debug)]
pub struct Coordinator {
    pub(super) config: Config,
    pub(super) state: GroupState,
    pub(super) member_role: MemberRole,
    pub(super) failure: Option<String>,
    /// State that depends on the total order alone.
    pub(super) replicated: Replicated,
    /// Log index of the last delivery; 0 before the first.
    pub(super) last_index: u64,
    /// Position of the checkpoint from which the state has begun.
    pub(super) restored_seq: u64,
    /// GID of the last schema change.
    pub(super) schema_gid: Gid,
    /// Multicasts of this member.
    pub(super) in_flight: InFlight,
    /// Changesets for helpers.
    pub(super) dispatch: Dispatch,
    /// Sessions that wait for a stronger consistency than a prefix of the history.
    pub(super) waiting: Waiting,
    /// The way of the group to this release.
    pub(super) upgrade: Upgrade,
    /// Pins of foreign commits that must end.
    pub(super) pin_expiry: PinExpiry,
    /// Own changesets that are late, and questions that must end.
    pub(super) asking: Asking,
    /// Own transactions that other members stream.
    pub(super) flow_control: FlowControl,
    /// Decides when the group accepts writes on this server.
    pub(super) availability: Availability,
    /// Whether this member only votes.
    pub(super) passive: PassiveState,
    /// Positions of this member.
    pub(super) progress: Report,
    /// Content of this member's last report, and the number of ticks since.
    pub(super) reported: (Report, DigestPoint),
    pub(super) quiet_ticks: u32,
    /// Values of the last [`GcsCommand::Stable`].
    pub(super) stable: (Gid, Gid),
    pub(super) view: View,
    /// Capabilities that the members have announced.
    pub(super) heard: PeerCapabilities,
    pub(super) stopping: bool,
    pub(super) remove_sent: bool,
    /// Whether the log is delivered to its end, and this server leaves when it has committed all.
    pub(super) abandoned: bool,
    pub(super) counts: Stats,
}

impl Coordinator {
    /// Creates a core at the start of an incarnation. The engine's first event may be a
    /// [`crate::gcs::Event::Restore`]. Without it, the log is read from its beginning.
    #[must_use]
    pub fn new(config: Config) -> Coordinator {
        let state = if config.joining {
            GroupState::Joining
        } else {
            GroupState::Recovering
        };
        Coordinator {
            state: GroupState::Off.to(state),
            member_role: MemberRole::Voter,
            failure: None,
            replicated: Replicated::genesis(&config.parameters),
            last_index: 0,
            restored_seq: 0,
            schema_gid: Gid::ZERO,
            in_flight: InFlight::default(),
            waiting: Waiting::default(),
            upgrade: Upgrade::default(),
            pin_expiry: PinExpiry::default(),
            asking: Asking::default(),
            flow_control: FlowControl::default(),
            dispatch: Dispatch::new(
                (config.helpers, config.pool),
                config.parameters.queue_bytes,
                config.parameters.small_max,
            ),
            availability: Availability::new(config.parameters.quorum_ticks),
            progress: Report {
                horizon: config.recovered,
                committed: config.recovered,
                flushed: Gid::ZERO,
            },
            passive: PassiveState::default(),
            reported: Default::default(),
            quiet_ticks: 0,
            stable: Default::default(),
            view: View::default(),
            heard: PeerCapabilities::new(config.me),
            stopping: false,
            remove_sent: false,
            abandoned: false,
            counts: Stats::default(),
            config,
        }
    }

    /// Adopts the transactions that passed under an earlier coordinator and whose workers still
    /// wait for their turn. Must be called before the first event.
    pub fn adopt(&mut self, passed: BTreeMap<Gid, WorkerTicket>) {
        self.in_flight.adopt(passed);
    }

    /// The number of this member, and its incarnation.
    #[must_use]
    pub fn identity(&self) -> (MemberId, Incarnation) {
        (self.config.me, self.config.incarnation)
    }

    /// The role in which this member was started.
    #[must_use]
    pub fn member_role(&self) -> MemberRole {
        self.member_role
    }

    /// State of the group on this server.
    #[must_use]
    pub fn state(&self) -> GroupState {
        self.state
    }

    /// Last GID that was assigned, and the running digest of all verdicts.
    #[must_use]
    pub fn digest(&self) -> (Gid, u64) {
        (self.replicated.last_gid(), self.replicated.digest())
    }

    /// The last GID that is visible here, as far as the core knows.
    #[must_use]
    pub fn committed(&self) -> Gid {
        self.progress.committed
    }

    /// See [`Replicated::exact_after`].
    #[must_use]
    pub fn exact_after(&self) -> Option<Gid> {
        self.replicated.exact_after()
    }

    /// Whether all that commits from here on has the keys that this release gives to index entries.
    /// A transaction that was prepared before an upgrade may lack them.
    #[must_use]
    pub fn has_only_current_writers(&self) -> bool {
        self.upgrade.is_current && self.replicated.pins.are_all_placed()
    }

    /// Whether the core has work as soon as a helper finishes: changesets wait for a helper, or
    /// another member waits for the report of a commit.
    #[must_use]
    pub fn work_waits(&self) -> bool {
        self.dispatch.work_waits() || self.commits_awaited()
    }

    /// Whether further deliveries should wait in the log, so that catching up takes bounded memory.
    /// A member that is open needs them for its sessions.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        matches!(self.state, GroupState::Recovering | GroupState::Joining)
            && bounds::BACKLOG_MAX
                .note(self.dispatch.queued() >= self.config.parameters.backlog_max)
    }

    /// Returns values for the statistics views.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let unreported = Default::default();
        let entry = |m: &MemberInfo| *self.replicated.members().get(&m.id).unwrap_or(&unreported);
        Stats {
            state: self.state,
            failure: self.failure.clone(),
            passive: self.passive_stats(),
            last_ordered: self.replicated.last_gid(),
            last_commit_time: self.replicated.last_time(),
            delivered: self.replicated.seq,
            apply_queue: self.dispatch.len(),
            apply_queue_bytes: self.dispatch.bytes(),
            in_flight: self.in_flight.changesets(),
            open_transactions: self.replicated.open(),
            level: self.level(),
            upgrade_step: self.upgrade_step(),
            common: self.heard.common(&self.view),
            members: (self.view.members.iter())
                .map(|m| {
                    let Report {
                        horizon,
                        committed,
                        flushed,
                    } = entry(m).report;
                    MemberStats {
                        info: m.clone(),
                        role: entry(m).role,
                        minor: entry(m).minor,
                        last_committed: committed,
                        flushed,
                        horizon,
                    }
                })
                .collect(),
            ..self.counts.clone()
        }
    }

    /// Handles one event and appends its effects, which must be carried out in order.
    ///
    /// # Panics
    /// If the caller breaks the contract: a helper reports a changeset that it didn't get, or a
    /// ticket is used twice.
    pub fn step(&mut self, event: Event, out: &mut Vec<Effect>) {
        if self.has_ended() || self.is_passive() && !concerns_passive(&event) {
            self.refuse_after_the_end(event, out);
            return;
        }
        match event {
            Event::Gcs(event) => self.gcs(event, out),
            Event::Sent { token, result } => self.sent(token, result, out),
            Event::Multicast {
                worker,
                ticket,
                changeset,
                claim,
                encloses,
            } => self.multicast((worker, ticket), changeset, claim, encloses, out),
            Event::Fragment {
                worker,
                ticket,
                database,
                fragment,
            } => self.fragment((worker, ticket), database, fragment, out),
            Event::DropFragments { worker, ticket } => self.drop_fragments((worker, ticket), out),
            Event::FragmentWanted { helper, gid, nth } => {
                self.dispatch.fragment_wanted(helper, gid, nth, out);
            }
            Event::StreamFragmentRequest { helper, first, nth } => {
                let fragments = self.replicated.by_first_fragment(first);
                let applied = self
                    .dispatch
                    .stream_fragment_requested(helper, first, nth, fragments, out);
                if applied.is_some() {
                    self.say_applied(first, applied, out);
                }
            }
            Event::StreamBlocked { helper, first } => {
                if self.dispatch.stream_blocked(helper, first) {
                    self.say_applied(first, None, out);
                }
            }
            Event::StreamEnded { helper, first } => {
                let is_open = self.replicated.by_first_fragment(first).is_some();
                if self.dispatch.stream_ended(helper, first, is_open, out) {
                    self.say_applied(first, None, out);
                }
            }
            Event::Abandon { worker, ticket } => self.abandon((worker, ticket), out),
            Event::ReadBarrier { worker, ticket } => self.read_barrier((worker, ticket), out),
            Event::OrderBarrier { worker, ticket } => self.order_barrier((worker, ticket), out),
            Event::ColumnVersions {
                worker,
                ticket,
                highest,
            } => self.ask_for_column_versions((worker, ticket), highest, out),
            Event::AwaitVisibleEverywhere {
                worker,
                ticket,
                gid,
            } => self.await_visible_everywhere((worker, ticket), gid),
            Event::NextHolder {
                worker,
                ticket,
                key,
                after,
            } => self.tell_holder((worker, ticket), key, after, out),
            Event::Answer {
                question,
                objection,
            } => self.answer(question, objection, out),
            Event::HelperReady { helper } => self.dispatch.ready(helper),
            Event::HelperApplied { helper, gid } => {
                let applied = self.dispatch.applied(helper, gid);
                self.all_applied(applied, out);
            }
            Event::HelperBlocked {
                helper,
                gid,
                dropped,
            } => self.dispatch.blocked(helper, gid, dropped),
            Event::HelperFailed {
                helper,
                gid,
                failure,
                reason,
            } => {
                self.counts.helper_errors += 1;
                if let Err(attempts) = self.dispatch.failed(helper, gid, failure) {
                    let tried = match attempts {
                        1 => String::new(),
                        _ => format!(" after {attempts} attempts"),
                    };
                    self.give_up(gid, format!("GID {gid} can't be applied{tried}: {reason}"));
                }
            }
            Event::HelperGone { helper } => {
                match self.dispatch.gone(helper, self.progress.committed) {
                    Ok(applied) => self.all_applied(applied, out),
                    Err((gid, attempts)) => {
                        self.counts.helper_errors += 1;
                        self.give_up(
                            gid,
                            format!("helpers ended {attempts} times while they applied GID {gid}"),
                        );
                    }
                }
            }
            Event::Progress {
                last_committed,
                flushed,
                horizon,
            } => {
                self.progress(Report {
                    horizon,
                    committed: last_committed,
                    flushed,
                });
            }
            Event::LogRead { seq, payload } => self.log_read(seq, payload, out),
            Event::Tick => self.tick(out),
            Event::LeadsOwnRelease(is_alone) => self.upgrade_if_due(is_alone, out),
            Event::Lagging(lags) => self.flow_control.lags = lags,
            Event::NoRoomFor(first) => {
                if self.upgrade.is_current && self.may_send_status() {
                    self.offer_status(message::no_room(self.sender(), first), out);
                }
            }
            Event::ClaimResync(claims) => self.claim(claims),
            Event::AbandonGroup => out.push(Effect::Gcs(GcsCommand::Abandon)),
            Event::RemoveMember(member) => out.push(Effect::Gcs(GcsCommand::Remove(member))),
            Event::Swap(content) => self.swap(&content, out),
            Event::Locks(order) => self.order(order, out),
            Event::StopGroup => self.stopping = true,
        }
        if !self.has_ended() {
            self.follow_mode(out);
        }
        if !self.has_ended() {
            self.settle(out);
        }
    }

    /// Does what any event can make possible: opens the group, assigns work to helpers, and
    /// continues a stop.
    fn settle(&mut self, out: &mut Vec<Effect>) {
        self.settle_given_up(out);
        let replicated = &self.replicated;
        self.dispatch
            .settle_streams(|first| replicated.by_first_fragment(first).is_some(), out);
        self.pace_settle(out);
        self.dispatch.run(self.progress.committed, out);
        self.open_if_ready(out);
        self.offer_due(out);
        self.serve_waiting(out);
        if self.abandoned && self.has_applied_all() {
            return self.left(out);
        }
        if self.stopping {
            self.refuse_held(out);
            self.refuse_readers(out);
            if self.is_passive() && self.availability.is_lost() {
                // No majority can remove this member, and its database must not stay closed for
                // that.
                return self.left(out);
            }
            let is_idle = self.in_flight.is_idle() && self.state == GroupState::Online;
            if (is_idle || self.is_passive()) && !self.remove_sent {
                self.leave(out);
            }
        }
    }

    fn has_joined(&self) -> bool {
        let own = self.view.members.iter().find(|m| m.id == self.config.me);
        own.is_some_and(|m| m.voter || self.member_role == MemberRole::NonVoter)
    }

    fn open_if_ready(&mut self, out: &mut Vec<Effect>) {
        if !self.has_joined() || matches!(self.state, GroupState::Online | GroupState::Witness) {
            return;
        }
        if self.member_role == MemberRole::Witness && self.availability.may_send() {
            self.set_state(GroupState::Witness, out);
        } else if self.upgrade.is_current && self.may_open() {
            self.set_state(GroupState::Online, out);
            self.offer_held(out);
        }
    }

    /// Whether a member that has started and finds no majority has all that it can know to be
    /// committed.
    fn opens_for_reads(&self) -> bool {
        matches!(self.state, GroupState::Recovering | GroupState::Joining)
            && self.has_joined()
            && self.upgrade.is_current
            && self.availability.is_long_lost()
            && self.role() == Role::Applies
            && !self.is_passive()
            && self.has_applied_all()
    }

    // ---- helpers and positions ----

    fn all_applied(&mut self, applied: Vec<(Gid, Applied)>, out: &mut Vec<Effect>) {
        for (gid, applied) in applied {
            self.applied(gid, applied.replay_for, out);
        }
    }

    pub(super) fn applied(
        &mut self,
        gid: Gid,
        replay_for: Option<WorkerTicket>,
        out: &mut Vec<Effect>,
    ) {
        match replay_for {
            None => self.counts.applied += 1,
            Some(ticket) => {
                self.counts.replays += 1;
                self.verdict(Some(ticket), Outcome::Replayed { gid }, out);
            }
        }
    }

    fn progress(&mut self, now: Report) {
        let before = self.progress;
        let rises = now.committed >= before.committed && now.flushed >= before.flushed;
        assert!(
            rises && now.horizon <= now.committed,
            "{now:?} after {before:?}"
        );
        // A transaction that is about to publish its `lock_gid` may briefly show a lower value,
        // which it won't use. A reported value must never fall.
        self.progress = Report {
            horizon: now.horizon.max(before.horizon),
            ..now
        };
        self.in_flight.committed(now.committed);
    }

    fn log_read(&mut self, seq: u64, payload: Result<Bytes, ReadError>, out: &mut Vec<Effect>) {
        match payload.map(|payload| message::parse(&payload)) {
            Ok(Ok(Message::Changeset(_, changeset))) => self.dispatch.loaded(seq, changeset),
            Ok(Ok(Message::Fragment(report, _, fragment))) => {
                let base = report.committed;
                self.dispatch
                    .stream_fragment_read(seq, base, fragment.clone(), out);
                self.dispatch.fragment_read(seq, fragment, out);
            }
            Ok(_) => self.fail(
                format!("delivery {seq} reads differently from the log"),
                out,
            ),
            Err(error) => self.fail_until(
                // A fragment from before the checkpoint is gone if the log was cut for its size.
                match seq <= self.restored_seq && matches!(error, ReadError::NotInLog(_)) {
                    true => RecoveryAction::Resync,
                    false => RecoveryAction::Time,
                },
                format!("delivery {seq} can't be read from the log: {error}"),
                out,
            ),
        }
    }

    fn tick(&mut self, out: &mut Vec<Effect>) {
        self.waiting.engine_refuses(false);
        self.dispatch.tick(out);
        self.pace_tick(out);
        self.dispatch.make_way_for_schema_changes(out);
        for (first, applied) in self.dispatch.streams_to_report() {
            self.say_applied(first, applied, out);
        }
        if self.availability.tick() && self.state == GroupState::Online || self.opens_for_reads() {
            self.set_state(GroupState::NoQuorum, out);
            self.refuse_held(out);
            self.refuse_readers(out);
        }
        if self.sends() {
            self.offer_held(out);
        }
        self.passive_tick(out);
        let is_online = self.state == GroupState::Online;
        self.pin_expiry.tick(&self.replicated.pins, is_online);
        self.age_questions(out);
        self.report_when_quiet(out);
        self.announce_minor(out);
        let stable = (self.restart_gid(), self.replicated.flushed_by_all());
        if stable != self.stable {
            self.stable = stable;
            out.push(Effect::Gcs(GcsCommand::Stable {
                own: stable.0,
                all: stable.1,
            }));
        }
    }

    /// Reports new positions if no other message has carried them. Changesets also carry the
    /// positions.
    fn report_when_quiet(&mut self, out: &mut Vec<Effect>) {
        self.quiet_ticks = self.quiet_ticks.saturating_add(1);
        let now = (self.progress, self.replicated.point());
        let due =
            now.1 != self.reported.1 || self.quiet_ticks >= self.config.parameters.status_ticks;
        let speaks = self.heard.has_new() || self.has_new_role() || due && now != self.reported;
        if !speaks || !self.availability.may_send() || self.in_flight.status_out() {
            return;
        }
        self.send_status(out);
    }

    /// Envelope data of this member's messages.
    pub(super) fn sender(&self) -> Sender {
        Sender {
            report: Report {
                flushed: self.needs_log_after(),
                ..self.progress
            },
            capabilities: self.config.capabilities,
            role: self.role(),
        }
    }

    // ---- the end ----

    /// Whether this member has committed all of the order that it can.
    fn has_applied_all(&self) -> bool {
        self.is_passive() || self.progress.committed == self.replicated.last_gid()
    }

    pub(super) fn leave(&mut self, out: &mut Vec<Effect>) {
        if self.view.members.len() == 1 {
            if self.has_applied_all() {
                self.left(out);
            }
            return;
        }
        self.remove_sent = true;
        out.push(Effect::Gcs(GcsCommand::Remove(self.config.me)));
    }

    pub(super) fn left(&mut self, out: &mut Vec<Effect>) {
        self.end_in(GroupState::Left, out);
        self.give_up_own(out);
    }

    pub(super) fn fail(&mut self, reason: String, out: &mut Vec<Effect>) {
        self.fail_until(RecoveryAction::Restart, reason, out);
    }

    pub(super) fn fail_until(
        &mut self,
        cure: RecoveryAction,
        reason: String,
        out: &mut Vec<Effect>,
    ) {
        self.end_in(GroupState::Failed, out);
        self.failure = Some(reason.clone());
        out.push(Effect::Fail(reason, cure));
        self.give_up_own(out);
    }

    fn give_up_own(&mut self, out: &mut Vec<Effect>) {
        self.refuse_held(out);
        self.refuse_readers(out);
        self.refuse_writers(out);
        for ticket in self.in_flight.forget_sent() {
            self.verdict(Some(ticket), Outcome::Unknown, out);
        }
    }

    fn refuse_after_the_end(&mut self, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Multicast { worker, ticket, .. }
            | Event::ReadBarrier { worker, ticket }
            | Event::OrderBarrier { worker, ticket }
            | Event::ColumnVersions { worker, ticket, .. }
            | Event::NextHolder { worker, ticket, .. }
            | Event::AwaitVisibleEverywhere { worker, ticket, .. } => {
                self.verdict(Some((worker, ticket)), Outcome::NotPrimary, out);
            }
            Event::Fragment { worker, ticket, .. } => {
                let outcome = Outcome::Fragment { kept: false };
                self.verdict(Some((worker, ticket)), outcome, out);
            }
            // The message was offered in the step that ended the membership. If it was sent, its
            // verdict remains unknown.
            Event::Sent { token, result } => {
                let asker = self.in_flight.drop_offer(token);
                self.refuse(
                    asker,
                    if result.is_ok() {
                        Outcome::Unknown
                    } else {
                        Outcome::NotPrimary
                    },
                    out,
                );
            }
            _ => {}
        }
    }

    // ---- small ----

    pub(super) fn set_state(&mut self, next: GroupState, out: &mut Vec<Effect>) {
        self.state = self.state.to(next);
        out.push(Effect::SetState(next));
    }

    pub(super) fn verdict(
        &mut self,
        ticket: Option<WorkerTicket>,
        outcome: Outcome,
        out: &mut Vec<Effect>,
    ) {
        out.extend(ticket.map(|who| Effect::verdict(who, outcome)));
    }
}
