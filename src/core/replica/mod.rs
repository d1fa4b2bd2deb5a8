//! One member of a group as a state machine: its coordinator, its lock manager and its supervisor,
//! and all that passes between them. See `README.md`.

mod interface;
pub mod late_writers;

pub use interface::{Condition, Effect, Event, Placement, Server, Severity, Stop, Tick};

use crate::coordinator::cancel::Forwarder;
use crate::coordinator::{self, Coordinator, GcsCommand, Notice, Outcome, message};
use crate::gcs::Gcs;
use crate::gcs::side::{self, Side};
use crate::group_state::GroupState;
use crate::health::supervisor::{Duty, Situation, Supervisor};
use crate::ids::{Gid, MemberId};
use crate::locks::directory::{Claim, Directory};
use crate::locks::manager::{Manager, Output, Surroundings};
use crate::locks::stock::Saved;
use bytes::Bytes;
use late_writers::LateWriters;
use std::time::Duration;

/// The lock manager asks the coordinator for read barriers in the name of this worker. No process
/// has such a slot.
const LOCK_MANAGER: u32 = u32::MAX;
/// A member that stops goes on for at most so long, to give up its locks in the total order.
const LEAVE_TIME: Duration = Duration::from_millis(500);
/// A leader that stops then goes on for at most so long, so that another member takes over.
const HAND_OVER_TIME: Duration = Duration::from_secs(1);

/// One incarnation of a member. Every method that takes `out` appends effects to it, which the
/// caller must carry out in order. One that takes the engine may have given it work.
#[derive(Debug)]
pub struct Replica<S: Server> {
    core: Coordinator,
    locks: Manager<S>,
    supervisor: Supervisor,
    cancels: Forwarder,
    late_writers: LateWriters,
    /// When the member began to give up its locks, because it stops.
    leaving_since: Option<Duration>,
    /// When it began to give up its lead, because it stops.
    handing_over_since: Option<Duration>,
    // These buffers are empty between calls, and only keep their memory.
    core_effects: Vec<coordinator::Effect>,
    lock_outputs: Vec<Output>,
    frames: Vec<(MemberId, Bytes)>,
}

impl<S: Server> Replica<S> {
    /// Begins an incarnation, which the others are to reach at `address`. `saved` is what
    /// [`Replica::close`] has returned at the end of the last one.
    pub fn new(core: Coordinator, server: S, address: String, saved: Saved) -> Replica<S> {
        let (me, incarnation) = core.identity();
        let supervisor = Supervisor::new(me, core.member_role(), address, server.monotonic());
        let mut locks = Manager::new(server, me, incarnation);
        locks.restore(saved);
        Replica {
            core,
            locks,
            supervisor,
            cancels: Forwarder::default(),
            late_writers: LateWriters::default(),
            leaving_since: None,
            handing_over_since: None,
            core_effects: Vec::new(),
            lock_outputs: Vec::new(),
            frames: Vec::new(),
        }
    }

    /// The coordinator.
    pub fn core(&self) -> &Coordinator {
        &self.core
    }

    /// The lock manager.
    pub fn locks(&self) -> &Manager<S> {
        &self.locks
    }

    fn server(&self) -> &S {
        self.locks.server()
    }

    /// Whether there is work as soon as a helper commits, so that helpers must wake the caller.
    pub fn awaits_helpers(&self) -> bool {
        self.core.work_waits() || self.locks.awaits_apply()
    }

    /// The round trip to the nearest voter, as far as it is known.
    pub fn round_trip(&self) -> Duration {
        self.supervisor.round_trip(self.server().monotonic())
    }

    /// Handles an event.
    pub fn step(&mut self, event: Event, gcs: &mut impl Gcs, out: &mut Vec<Effect>) {
        match event {
            Event::Core(event) => self.step_core(event, gcs, out),
            Event::Question(ticket, question) => self.locks.question(ticket, question),
            Event::Ahead(ticket, request, fetches) => self.locks.ahead(ticket, request, fetches),
            Event::CheckRead(who, check) => self.late_writers.check(who, check),
            Event::Frame(side, from, frame) => self.frame(side, from, frame, out),
            Event::Connected(member) => {
                self.supervisor.reached(self.locks.server().reports());
                out.push(Effect::Send(member, side::padding(false).into()));
            }
            Event::SetLeader(member) => {
                let now = self.server().monotonic();
                self.supervisor.monitor.request_leader(member, now);
            }
        }
    }

    /// Decides about the locks that changesets enclose, if this member is about to order any. Must
    /// be called before the engine is drained, or their origins have to ask first.
    pub fn revise(&mut self, gcs: &mut impl Gcs) {
        gcs.revise(|id, payload| {
            message::decided(payload, |claim, locks| self.locks.decide(id, claim, locks))
        });
    }

    fn frame(&mut self, side: Side, from: MemberId, frame: Bytes, out: &mut Vec<Effect>) {
        match side {
            Side::Locks => {
                self.locks.frame(from, &frame);
                self.time_promises();
            }
            Side::Padding => {
                let answer = side::answer_to_padding(&frame);
                out.extend(answer.map(|answer| Effect::Send(from, answer.into())));
            }
            Side::Cancel => out.extend(self.cancels.frame(from, &frame).map(Effect::Cancel)),
            Side::Transfer => out.push(Effect::Transfer(from, frame)),
            Side::Vitals => {
                let now = self.server().monotonic();
                self.supervisor.monitor.frame(from, frame, now);
            }
        }
    }

    fn time_promises(&mut self) {
        let (times, server) = (
            &mut self.supervisor.monitor.promise_times,
            self.locks.server(),
        );
        for (member, gid) in self.locks.promised() {
            times.promised(member, gid, || server.monotonic());
        }
    }

    fn passed(&mut self, gid: Gid, origin: MemberId, claim: Option<Claim>) {
        self.locks.committed(gid, origin, claim);
        let Some(Claim { slot, .. }) = claim else {
            return;
        };
        let (monitor, server) = (&mut self.supervisor.monitor, self.locks.server());
        monitor.wrote(origin);
        if origin == self.core.identity().0
            && (monitor.promise_times).ordered(slot, gid, || server.monotonic())
        {
            // A quicker member may have promised it already.
            self.time_promises();
        }
    }

    fn step_core(&mut self, event: coordinator::Event, gcs: &mut impl Gcs, out: &mut Vec<Effect>) {
        if let coordinator::Event::Multicast {
            claim: Some(claim), ..
        } = &event
        {
            let now = self.server().monotonic();
            (self.supervisor.monitor.promise_times).sent(claim.slot, claim.is_awaited, now);
        }
        self.core.step(event, &mut self.core_effects);
        // The answer to a multicast has effects of its own. They follow those that are waiting.
        let mut effects = std::mem::take(&mut self.core_effects);
        while !effects.is_empty() {
            effects
                .drain(..)
                .for_each(|effect| self.route(effect, gcs, out));
            effects.append(&mut self.core_effects);
        }
        self.core_effects = effects;
        gcs.pause(self.core.has_backlog());
    }

    /// Passes an effect of the coordinator to the parts that it concerns.
    fn route(&mut self, effect: coordinator::Effect, gcs: &mut impl Gcs, out: &mut Vec<Effect>) {
        use coordinator::Effect as Core;
        let effect = match effect {
            Core::Gcs(command) => return self.command(command, gcs, out),
            Core::Verdict {
                worker: LOCK_MANAGER,
                outcome,
                ..
            } => {
                return self
                    .locks
                    .confirmed(matches!(outcome, Outcome::BarrierReached { .. }));
            }
            Core::Passed { gid, origin, claim } => return self.passed(gid, origin, claim),
            Core::WillDraw(owner, sequence) => return self.locks.will_draw(owner, sequence),
            Core::Enclosed { id, has_passed } => return self.locks.end_enclosed(id, has_passed),
            Core::Notice(notice) => return self.notice(notice),
            Core::Late(who) => Effect::Late(who),
            Core::Directory(directory, last_gid) => {
                self.follow(*directory, last_gid, out);
                Effect::Placement(self.placement(gcs))
            }
            Core::SetState(state) => return self.enter(state, gcs, out),
            Core::SetView(view) => {
                self.supervisor.view(&view, self.locks.server().reports());
                Effect::View(view)
            }
            Core::StoppedApplying(reason) => {
                self.locks.set_open(false);
                Effect::StoppedApplying(reason)
            }
            Core::Verdict {
                worker,
                ticket,
                outcome,
            } => Effect::Verdict {
                worker,
                ticket,
                outcome,
            },
            Core::ToHelper { helper, message } => Effect::ToHelper(helper, message),
            Core::MoveHelper { helper, database } => Effect::MoveHelper { helper, database },
            Core::Searched { relation, detail } => Effect::Searched(relation, detail),
            Core::Swap(seq, from, content) => Effect::Swap(seq, from, content),
            Core::CatalogsChange { gid, logins } => Effect::CatalogsChange(gid, logins),
            Core::DroppedForRoom(of) => Effect::DroppedForRoom(of),
            Core::HasColumnVersions(last) => Effect::HasColumnVersions(last),
            Core::Fail(reason, cure) => Effect::Fail(reason, cure),
        };
        out.push(effect);
    }

    fn notice(&mut self, notice: Notice) {
        let stamps = self.locks.server().stamps();
        if let Some((question, objection)) = self.late_writers.follow(notice, stamps) {
            let answer = coordinator::Event::Answer {
                question,
                objection,
            };
            self.core.step(answer, &mut self.core_effects);
        }
    }

    /// Answers SERIALIZABLE readers, and tells the next ones what they need not look at.
    fn serve_readers(&mut self, out: &mut Vec<Effect>) {
        if self.core.state() != GroupState::Online {
            return;
        }
        let stamps = self.locks.server().stamps();
        self.late_writers.settle(self.core.committed(), stamps);
        let last_gid = self.core.digest().0;
        if !stamps.are_all_named_after(last_gid) && self.core.has_only_current_writers() {
            stamps.name_all_after(last_gid);
        }
        let verdict = |((worker, ticket), outcome)| Effect::Verdict {
            worker,
            ticket,
            outcome,
        };
        out.extend(self.late_writers.answers().into_iter().map(verdict));
    }

    fn command(&mut self, command: GcsCommand, gcs: &mut impl Gcs, out: &mut Vec<Effect>) {
        match command {
            GcsCommand::Multicast { token, payload } => {
                let result = gcs.multicast(payload);
                let sent = coordinator::Event::Sent { token, result };
                self.core.step(sent, &mut self.core_effects);
            }
            GcsCommand::ReadBarrier(number) => gcs.read_barrier(number),
            GcsCommand::Checkpoint {
                seq,
                gid,
                state,
                refers_to,
            } => gcs.checkpoint(seq, gid, state, refers_to),
            GcsCommand::Stable { own, all } => gcs.stable(own, all),
            GcsCommand::Abandon => gcs.abandon(),
            GcsCommand::Remove(member) => gcs.remove(member),
            GcsCommand::HandOver(to) => gcs.hand_over(&to),
            GcsCommand::Read { seq, index, id } => out.push(Effect::Read { seq, index, id }),
        }
    }

    /// Tells the server the state in which the incarnation begins.
    pub fn begin(&mut self, gcs: &impl Gcs, out: &mut Vec<Effect>) {
        self.enter(self.core.state(), gcs, out);
    }

    fn enter(&mut self, state: GroupState, gcs: &impl Gcs, out: &mut Vec<Effect>) {
        self.locks.set_open(state == GroupState::Online);
        out.push(Effect::State(state, self.placement(gcs)));
    }

    fn follow(&mut self, directory: Directory, last_gid: Gid, out: &mut Vec<Effect>) {
        // A member that is not online reads its log again, and that has no news.
        if self.core.state() == GroupState::Online {
            let losses = directory.losses_since(self.locks.directory());
            let news = losses.map(|(member, what)| format!("member {member} has lost its {what}"));
            out.extend(news.map(|news| Effect::Log(Severity::Log, news)));
        }
        self.locks.follow(directory, last_gid);
    }

    fn placement(&self, gcs: &impl Gcs) -> Placement {
        let (directory, leads) = (self.locks.directory(), gcs.leads());
        Placement {
            subscriptions: leads,
            singletons: directory.senior() == Some(self.core.identity()),
        }
    }

    fn note_leader(&mut self, gcs: &impl Gcs, now: Duration, out: &mut Vec<Effect>) {
        let leadership = gcs.leadership();
        if let Some(leader) = self.supervisor.led_by(leadership, now) {
            let news = format!("member {leader} is the leader, in term {}", leadership.term);
            out.push(Effect::Log(Severity::Log, news));
        }
    }

    /// Lets the supervisor and the lock manager do what is due. The engine and the coordinator get
    /// their ticks as inputs and events, in order with the others.
    pub fn tick(&mut self, tick: Tick<'_>, gcs: &mut impl Gcs, out: &mut Vec<Effect>) {
        let (now, condition) = (self.server().monotonic(), tick.condition);
        out.push(Effect::Placement(self.placement(gcs)));
        self.note_leader(gcs, now, out);
        let is_alone = gcs.leads() && !tick.meets_previous_release;
        self.step_core(coordinator::Event::LeadsOwnRelease(is_alone), gcs, out);
        let situation = Situation {
            now,
            stats: tick.stats,
            connected: tick.connected,
            unreachable: tick.unreachable,
            has_lost_packets: tick.has_lost_packets,
            vitals: condition.vitals,
            flushed: condition.flushed,
            log_waits: condition.log_waits,
            lag_bound: condition.lag_bound,
            join_timeout: condition.join_timeout,
            idle_log_bytes: condition.idle_log_bytes,
            space: condition.space,
            log_size: gcs.log_size(),
            directory: self.locks.directory(),
            wants_lease: condition.wants_lease,
            drain: condition.drains.then(|| self.locks.has_yielded()),
        };
        for duty in self
            .supervisor
            .tick(&situation, self.locks.server().reports())
        {
            self.fulfil(duty, gcs, out);
        }
        out.push(Effect::Collations(
            self.supervisor.monitor.differing_collations(),
        ));
        self.locks.tick(Surroundings {
            leaves_homes: condition.leaves_homes,
            ..self.supervisor.surroundings(tick.stats.state)
        });
        if gcs.leads() {
            gcs.hand_over(&self.supervisor.successors(false, now));
        }
    }

    fn fulfil(&mut self, duty: Duty, gcs: &mut impl Gcs, out: &mut Vec<Effect>) {
        let effect = match duty {
            Duty::Send(to, frame) => Effect::Send(to, frame),
            Duty::Warn(problem) => Effect::Log(Severity::Warning, problem),
            Duty::Stalled(is_stalled) => Effect::Stalled(is_stalled),
            Duty::Lagging(lags) => {
                self.step_core(coordinator::Event::Lagging(lags), gcs, out);
                Effect::Lagging(lags)
            }
            Duty::Late(is_late) => {
                let news = match is_late {
                    true => {
                        "this member gives its read lease back, because its promises keep coming much later than those of a majority"
                    }
                    false => "this member asks for a read lease again",
                };
                Effect::Log(Severity::Log, news.into())
            }
            Duty::Remember(others) => Effect::Remember(others),
            Duty::AbortIdle(of) => Effect::AbortIdle(of),
            Duty::Retain(retention) => return gcs.retain(retention),
            Duty::EndForRoom(first) => {
                return self.step_core(coordinator::Event::NoRoomFor(first), gcs, out);
            }
            Duty::Fail(reason) => Effect::GiveUp(reason),
        };
        out.push(effect);
    }

    /// Does what has waited for all events of a turn, so that their answers share frames. Returns
    /// whether another turn must follow at once.
    pub fn end_turn(&mut self, gcs: &mut impl Gcs, out: &mut Vec<Effect>) -> bool {
        let (mut outputs, mut has_stepped) = (std::mem::take(&mut self.lock_outputs), false);
        self.locks.drain(&mut outputs);
        for output in outputs.drain(..) {
            match for_whom(output) {
                Addressee::Server(effect) => out.push(effect),
                Addressee::Core(event) => {
                    self.step_core(event, gcs, out);
                    has_stepped = true;
                }
            }
        }
        self.lock_outputs = outputs;
        (self.locks.server().lock_state()).set_exact_after(self.core.exact_after());
        self.serve_readers(out);
        let (server, others) = (self.locks.server(), self.supervisor.peers().map(|m| m.id));
        (self.cancels).drain(
            server.cancels(),
            others,
            || server.monotonic(),
            &mut self.frames,
        );
        out.extend(
            self.frames
                .drain(..)
                .map(|(to, frame)| Effect::Send(to, frame)),
        );
        has_stepped || self.locks.has_backlog()
    }

    /// Prepares the end of the incarnation. Returns true when that can come. Until then, turns go
    /// on, and each must begin with this call.
    pub fn may_stop(&mut self, stop: Stop, gcs: &mut impl Gcs, out: &mut Vec<Effect>) -> bool {
        match stop {
            Stop::Shutdown => !self.is_leaving() && !self.hands_over(gcs, out),
            Stop::Restart => !self.hands_over(gcs, out),
            Stop::AtOnce => true,
        }
    }

    /// Gives up this member's locks, so that the others need not wait for them to expire. Returns
    /// whether the member must go on for that.
    fn is_leaving(&mut self) -> bool {
        let now = self.server().monotonic();
        let since = *self.leaving_since.get_or_insert(now);
        now - since < LEAVE_TIME && !self.locks.leave()
    }

    /// Lets another member lead. Returns whether this one must go on for that: its successor may
    /// need its vote.
    fn hands_over(&mut self, gcs: &mut impl Gcs, out: &mut Vec<Effect>) -> bool {
        if !gcs.leads() && self.handing_over_since.is_none() {
            return false;
        }
        let now = self.server().monotonic();
        let since = *self.handing_over_since.get_or_insert(now);
        let successors = self.supervisor.successors(true, now);
        gcs.hand_over(&successors);
        self.note_leader(gcs, now, out);
        let is_done = !gcs.leads() && gcs.leadership().leader.is_some();
        !is_done && !successors.is_empty() && now - since < HAND_OVER_TIME
    }

    /// Ends the incarnation. `has_left` says that the server is no member any more. After an
    /// orderly stop, returns the unused values of sequences, which the next incarnation may take.
    pub fn close(&mut self, has_left: bool) -> Option<Saved> {
        let saved = (self.leaving_since.is_some() && !has_left).then(|| self.locks.save());
        self.locks.close(has_left);
        saved
    }
}

impl<S: Server> Drop for Replica<S> {
    fn drop(&mut self) {
        Supervisor::close(self.server().reports());
    }
}

/// Who must act on an output of the lock manager.
enum Addressee {
    Server(Effect),
    Core(coordinator::Event),
}

fn for_whom(output: Output) -> Addressee {
    Addressee::Server(match output {
        Output::Order(order) => return Addressee::Core(coordinator::Event::Locks(order)),
        Output::Confirm => {
            let (worker, ticket) = (LOCK_MANAGER, 0);
            return Addressee::Core(coordinator::Event::ReadBarrier { worker, ticket });
        }
        Output::Frame(to, frame) => Effect::Send(to, frame.into()),
        Output::Answer(ticket, answer) => Effect::Answer(ticket, answer),
        Output::Grant(ticket, grant) => Effect::Grant(ticket, grant),
        Output::Findings(ticket, findings) => Effect::Findings(ticket, findings),
        Output::Wake(slot) => Effect::Wake(slot),
        Output::StartMaintenanceWorker(job_slot) => Effect::StartMaintenanceWorker(job_slot),
        Output::Signal { pid, terminates } => Effect::Signal { pid, terminates },
    })
}
