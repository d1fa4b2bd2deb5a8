//! The event loop of the coordinator.
//!
//! It passes completed I/O to the engine, ordered messages to the core, and carries out the
//! effects. Then it sleeps, which it does in one place only. PostgreSQL is behind the trait
//! [`Host`].

use super::backend::{Backend, Completion, Op, Outcome as Done, Token};
use super::commit_delay::{CommitDelay, Shortage};
use super::cpu_quota::CpuQuota;
use super::delivered::Recorder;
use super::flush_clock::{FlushClock, Flushes};
use super::listeners::Listeners;
use super::log::LogFiles;
use super::peers::{Notice, Peers};
use super::reread::Reread;
use super::run_queue::RunQueue;
use super::segments::LogFailure;
use crate::coordinator::{
    Coordinator, Effect, Event, GcsCommand, Outcome, RecoveryAction, Stats, transfer,
};
use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::egcs::tls::Trust;
use crate::gcs::side::Side;
use crate::gcs::{self, Gcs, Input, Leadership, Output, TICK_MS, View};
use crate::group_state::GroupState;
use crate::ids::{Gid, MemberId, MessageId};
use crate::locks::directory::{Claim, Directory};
use crate::mode::Release;
use crate::shmem::imsg::message::ToHelper;
use crate::writeset::read_set::Detail;
use bytes::Bytes;
use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// The server around the coordinator. No method may wait.
pub trait Host {
    /// Returns a descriptor that becomes readable when another process has work for the sleeping
    /// coordinator.
    ///
    /// # Errors
    /// No descriptor is left.
    fn wake_fd(&self) -> io::Result<OwnedFd>;
    /// Resets the descriptor of [`Host::wake_fd`] after it was readable.
    fn woken(&mut self);
    /// Announces that the loop will sleep, so that senders write to the eventfd. Then checks for
    /// messages once more, and returns `false` if there are any. If `work_waits` is true,
    /// changesets wait for a free helper, so helpers must also wake the loop. Of the next `commits`
    /// sessions that commit, only the last one does.
    fn prepare_to_sleep(&mut self, work_waits: bool, commits: u32) -> bool;
    /// Sends the work of this turn, and wakes the processes that got messages. Any earlier, they
    /// would take the processor from the loop, and find only the first of their messages.
    fn flush(&mut self) {}
    /// Longest time for which a commit waits for others ([`CommitDelay`]).
    fn commit_delay(&self) -> Duration {
        Duration::ZERO
    }
    /// The round trip to the nearest voter, as far as it is known.
    fn round_trip(&self) -> Duration {
        Duration::ZERO
    }
    /// Announces that the loop is awake, so senders need not wake it. If commits have come without
    /// waking it, returns the age of the first.
    fn awake(&mut self) -> Option<Duration>;
    /// Appends the events of workers, helpers and the server in their order. Where the core needs
    /// current positions, an [`Event::Progress`] goes before the event.
    fn collect(&mut self, out: &mut VecDeque<Event>);
    /// Handles the server's interrupts. Returns `false` if the coordinator must end.
    fn go_on(&mut self) -> bool;
    /// Sends a result to a worker.
    fn verdict(&mut self, worker: u32, ticket: u64, outcome: Outcome);
    /// Sends a message to a helper.
    fn to_helper(&mut self, helper: u32, message: ToHelper<Bytes>);
    /// See [`Effect::MoveHelper`].
    fn move_helper(&mut self, helper: u32, database: u32);
    /// See [`Effect::Searched`].
    fn searched(&mut self, relation: u32, detail: Detail);
    /// Handles a change of the group's state on this server.
    fn state(&mut self, state: GroupState);
    /// Handles a change of the membership.
    fn view(&mut self, view: &View);
    /// Tells whether this member is the leader ([`Gcs::leads`]). Called before each [`Host::state`]
    /// and at each tick.
    fn leads(&mut self, leads: bool);
    /// Reports that this member can't continue, and the reason.
    fn failed(&mut self, reason: &str);
    /// See [`Effect::Witness`].
    fn witness(&mut self, reason: &str) {
        self.failed(reason);
    }
    /// Called at each tick, before [`Host::tick`], and during a hand-over.
    fn engine(&mut self, _leadership: Leadership, _flushes: Flushes) {}
    /// The members that should lead in place of this one; none if it should go on. Called on the
    /// leader.
    fn successors(&mut self, _is_stopping: bool) -> Vec<MemberId> {
        Vec::new()
    }
    /// Handles a frame that is not the engine's.
    fn side_frame(&mut self, _side: Side, _from: MemberId, _frame: Bytes) {}
    /// Takes out such frames for other members. Called in each turn.
    fn side_frames(&mut self) -> Vec<(MemberId, Bytes)> {
        Vec::new()
    }
    /// Handles the frame of a transfer from a server that is no member.
    fn guest_frame(&mut self, _connection: u64, _frame: Bytes) {}
    /// Takes out the frames for such servers. Called after [`Host::side_frames`].
    fn guest_frames(&mut self, _is_connected: &dyn Fn(u64) -> bool) -> Vec<(u64, Bytes)> {
        Vec::new()
    }
    /// Reports a connection that was opened, closed or refused.
    fn notice(&mut self, notice: &Notice);
    /// Called at each tick, with new values for the statistics views.
    fn tick(&mut self, stats: &Stats, connected: &dyn Fn(MemberId) -> bool);
    /// New secrets and certificates, if they may have changed since the last call.
    fn new_trust(&mut self) -> Option<Trust> {
        None
    }
    /// Tells before each tick which members' hosts don't answer.
    fn unreachable(&mut self, _members: Vec<MemberId>) {}
    /// The collation libraries that the database uses and the features that all members have, if
    /// either has changed.
    fn new_needs(&mut self) -> Option<(ByLibrary<bool>, u8)> {
        None
    }
    /// Called at each tick, so that the member can listen elsewhere. Returns its address if it has
    /// moved. It must then start there, too.
    fn relocate(&mut self, _listeners: &mut Listeners) -> Option<String> {
        None
    }
    /// See [`Effect::Swap`].
    fn swap(&mut self, _seq: u64, _from: MemberId, _content: Bytes) {}
    /// See [`Effect::Directory`].
    fn directory(&mut self, _directory: Directory, _last_gid: Gid) {}
    /// See [`Effect::LoginsChange`].
    fn logins_change(&mut self, _gid: Gid) {}
    /// See [`Effect::Passed`].
    fn passed(&mut self, _gid: Gid, _origin: MemberId, _claim: Option<Claim>) {}
}

/// Reason for the end of the loop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// The host has requested it. The member will restart.
    Stopped,
    /// The member has left the group.
    Left,
    /// The member can't continue. The host knows the reason.
    Failed(String, RecoveryAction),
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            End::Stopped => f.write_str("stopped"),
            End::Left => f.write_str("left the group"),
            End::Failed(why, _) => f.write_str(why),
        }
    }
}

/// Maximum number of ticks that a regular end waits for writes of the log and for frames to other
/// members.
const LAST_TICKS: u32 = 30;
/// Longest time for which a leader goes on before a regular end, so that another member takes over.
const HAND_OVER_TIME: Duration = Duration::from_secs(1);
/// A backlog is worked off for so long. Then ticks, connections and helpers get their turn.
const SLICE: Duration = Duration::from_millis(20);

/// Parts of the loop, as created by [`super::start`].
pub struct Parts<G> {
    /// The group communication engine.
    pub gcs: G,
    /// The core.
    pub core: Coordinator,
    /// I/O on sockets and files, and timeouts.
    pub backend: Box<dyn Backend>,
    /// Connections to other members.
    pub peers: Peers,
    /// Writer of the group log.
    pub log: LogFiles,
    /// Reader of delivered messages in the group log.
    pub reread: Reread,
    /// Keeps the last delivered entry for the next incarnation.
    pub recorder: Recorder,
    /// Address at which the others are to reach this member.
    pub address: String,
}

/// The event loop.
pub struct Loop<H, G> {
    host: H,
    gcs: G,
    core: Coordinator,
    backend: Box<dyn Backend>,
    peers: Peers,
    log: LogFiles,
    reread: Reread,
    /// Messages to read from the log again. Each may take a whole segment.
    reads: VecDeque<(u64, u64, MessageId)>,
    /// Whether the last turn has left nothing to do.
    is_settled: bool,
    recorder: Recorder,
    flush_clock: FlushClock,
    /// When the host first asked this leader to stop.
    stopping_since: Option<Instant>,
    address: String,
    wake: Rc<OwnedFd>,
    /// Whether a [`Token::Wake`] operation is pending.
    wake_armed: bool,
    next_tick: Instant,
    delay: CommitDelay,
    run_queue: RunQueue,
    quota: CpuQuota,
    /// How many more messages the engine waits for, and for how long.
    awaited: Option<(usize, Duration)>,
    end: Option<End>,
    // Buffers of one turn. Between two turns only `events` may have content.
    completions: Vec<Completion>,
    inputs: Vec<Input>,
    outputs: Vec<Output>,
    events: VecDeque<Event>,
    effects: Vec<Effect>,
}

impl<H: Host, G: Gcs> Loop<H, G> {
    /// Creates the loop, and tells the host the initial state of the core.
    ///
    /// # Errors
    /// The host has no eventfd.
    pub fn new(mut host: H, parts: Parts<G>) -> io::Result<Loop<H, G>> {
        let wake = Rc::new(host.wake_fd()?);
        let Parts {
            gcs,
            core,
            backend,
            peers,
            log,
            reread,
            recorder,
            address,
        } = parts;
        host.state(core.state());
        Ok(Loop {
            host,
            gcs,
            core,
            backend,
            peers,
            log,
            reread,
            recorder,
            flush_clock: FlushClock::default(),
            stopping_since: None,
            address,
            wake,
            reads: VecDeque::new(),
            is_settled: true,
            wake_armed: false,
            next_tick: Instant::now() + tick(),
            delay: CommitDelay::default(),
            run_queue: RunQueue::open(),
            quota: CpuQuota::default(),
            awaited: None,
            end: None,
            completions: Vec::new(),
            inputs: Vec::new(),
            outputs: Vec::new(),
            events: VecDeque::new(),
            effects: Vec::new(),
        })
    }

    /// Runs until the host requests an end, or the member leaves or fails.
    pub fn run(&mut self) -> End {
        loop {
            if let Some(end) = self.turn(tick()) {
                return end;
            }
        }
    }

    /// Handles everything that has arrived, then sleeps once. The sleep ends after `sleep_max` or
    /// at the next tick, whichever is earlier.
    pub fn turn(&mut self, sleep_max: Duration) -> Option<End> {
        if self.end.is_none() && !self.host.go_on() && !self.hands_over() {
            self.stop();
            self.end = Some(End::Stopped);
        }
        if self.end.is_none() {
            self.tick();
            self.host.collect(&mut self.events);
            self.settle();
            for (to, frame) in self.host.side_frames() {
                (self.peers).send(to, frame.into(), &mut *self.backend, &mut self.inputs);
            }
            for (to, frame) in self.host.guest_frames(&|id| self.peers.has_guest(id)) {
                (self.peers).reply(to, frame, &mut *self.backend, &mut self.inputs);
            }
            self.peers.drive(&mut *self.backend);
            self.host.flush();
            self.recorder.note(self.gcs.delivered());
        }
        if self.end.is_none() {
            self.sleep(sleep_max);
        }
        self.end.clone()
    }

    /// Lets another member lead, because this one stops. Returns whether it must go on for that:
    /// its successor may need its vote.
    fn hands_over(&mut self) -> bool {
        if !self.gcs.leads() && self.stopping_since.is_none() {
            return false;
        }
        let since = *self.stopping_since.get_or_insert_with(Instant::now);
        let successors = self.host.successors(true);
        self.gcs.hand_over(&successors);
        let is_done = !self.gcs.leads() && self.gcs.leadership().leader.is_some();
        (self.host).engine(self.gcs.leadership(), self.flush_clock.read(Instant::now()));
        !is_done && !successors.is_empty() && since.elapsed() < HAND_OVER_TIME
    }

    /// The host.
    pub fn host(&mut self) -> &mut H {
        &mut self.host
    }

    /// The core.
    pub fn core(&self) -> &Coordinator {
        &self.core
    }

    /// The engine.
    pub fn gcs(&self) -> &G {
        &self.gcs
    }

    /// Passes inputs, events and outputs on until none is left, or for [`SLICE`].
    fn settle(&mut self) {
        let begun = Instant::now();
        loop {
            if let Some((seq, index, id)) = self.reads.pop_front() {
                let payload = self.reread.read(index, id).map_err(|e| e.to_string());
                self.events.push_back(Event::LogRead { seq, payload });
            }
            for input in self.inputs.drain(..) {
                match input {
                    Input::Frame { from, bytes } => match Side::of(&bytes) {
                        Some(side) => self.host.side_frame(side, from, bytes),
                        None => self.gcs.step(Input::Frame { from, bytes }),
                    },
                    Input::Join { connection, bytes }
                        if bytes.starts_with(&transfer::GUEST_PREFIX) =>
                    {
                        self.host
                            .guest_frame(connection, bytes.slice(transfer::GUEST_PREFIX.len()..));
                    }
                    input => self.gcs.step(input),
                }
            }
            while let Some(event) = self.events.pop_front() {
                self.step(event);
            }
            self.awaited = self.delay.awaits(self.gcs.backlog(), Instant::now());
            self.gcs.hold(self.awaited.is_some());
            self.gcs.drain(&mut self.outputs);
            let quiet = self.outputs.is_empty();
            self.drain_with(|this| &mut this.outputs, Self::output);
            // All appends of this round become one write.
            match self.log.drive(&mut *self.backend) {
                Ok(Some(ticket)) => {
                    self.flush_clock.durable(ticket, Instant::now());
                    self.inputs.push(Input::Durable { ticket });
                }
                Ok(None) => {}
                Err(e) => self.log_failed(&e),
            }
            self.is_settled =
                quiet && self.inputs.is_empty() && self.events.is_empty() && self.reads.is_empty();
            if self.is_settled || self.end.is_some() || begun.elapsed() > SLICE {
                return;
            }
        }
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Send { to, bytes } => {
                self.peers
                    .send(to, bytes, &mut *self.backend, &mut self.inputs);
            }
            Output::JoinReply { connection, bytes } => {
                self.peers
                    .reply(connection, bytes, &mut *self.backend, &mut self.inputs);
            }
            Output::Append { ticket, records } => {
                self.flush_clock.appended(ticket, Instant::now);
                self.log.append(ticket, records);
            }
            Output::Compact { first_index } => self.log.compact(first_index),
            Output::Event(event) => {
                if let gcs::Event::View(view) = &event {
                    self.peers.set_view(view);
                }
                self.step(Event::Gcs(event));
            }
        }
    }

    /// Passes an event to the core, and carries out its effects in order.
    fn step(&mut self, event: Event) {
        if self.end.is_some() {
            return;
        }
        self.core.step(event, &mut self.effects);
        self.drain_with(|this| &mut this.effects, Self::carry_out);
    }

    /// Handles the items of a buffer in order, also those that are added meanwhile. The buffer
    /// keeps its memory.
    fn drain_with<T>(
        &mut self,
        buffer: impl Fn(&mut Self) -> &mut Vec<T>,
        handle: impl Fn(&mut Self, T),
    ) {
        let mut items = std::mem::take(buffer(self));
        while !items.is_empty() {
            items.drain(..).for_each(|item| handle(self, item));
            items.append(buffer(self));
        }
        *buffer(self) = items;
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Gcs(command) => self.command(command),
            Effect::Verdict {
                worker,
                ticket,
                outcome,
            } => self.host.verdict(worker, ticket, outcome),
            Effect::ToHelper { helper, message } => self.host.to_helper(helper, message),
            Effect::MoveHelper { helper, database } => self.host.move_helper(helper, database),
            Effect::Searched { relation, detail } => self.host.searched(relation, detail),
            Effect::SetState(state) => {
                self.host.leads(self.gcs.leads());
                self.host.state(state);
                if state == GroupState::Left {
                    self.stop();
                    self.end = Some(End::Left);
                }
            }
            Effect::SetView(view) => self.host.view(&view),
            Effect::Swap(seq, from, content) => self.host.swap(seq, from, content),
            Effect::Directory(directory, gid) => self.host.directory(*directory, gid),
            Effect::LoginsChange(gid) => self.host.logins_change(gid),
            Effect::Passed { gid, origin, claim } => self.host.passed(gid, origin, claim),
            Effect::Witness(reason) => self.host.witness(&reason),
            Effect::Fail(reason, cure) => {
                self.host.failed(&reason);
                self.peers.close_all(&mut *self.backend);
                self.end = Some(End::Failed(reason, cure));
            }
        }
    }

    fn command(&mut self, command: GcsCommand) {
        match command {
            GcsCommand::Multicast { token, payload } => {
                let result = self.gcs.multicast(payload);
                self.core
                    .step(Event::Sent { token, result }, &mut self.effects);
            }
            GcsCommand::ReadBarrier(number) => self.gcs.read_barrier(number),
            GcsCommand::Checkpoint { seq, gid, state } => self.gcs.checkpoint(seq, gid, state),
            GcsCommand::Stable { own, all } => self.gcs.stable(own, all),
            GcsCommand::Abandon => self.gcs.abandon(),
            GcsCommand::Remove(member) => self.gcs.remove(member),
            GcsCommand::HandOver(to) => self.gcs.hand_over(&to),
            GcsCommand::Read { seq, index, id } => self.reads.push_back((seq, index, id)),
        }
    }

    /// Reports the failure through the core, so that waiting workers get an answer. The member
    /// leaves the group.
    fn log_failed(&mut self, failure: &LogFailure) {
        self.step(Event::Gcs(gcs::Event::Fatal(failure.to_string())));
    }

    fn tick(&mut self) {
        let now = Instant::now();
        if now < self.next_tick {
            return;
        }
        // If this process was suspended, that time must not count as silence of the others.
        self.next_tick = (self.next_tick + tick()).max(now);
        let stats = self.core.stats();
        self.adapt_to_load(now, &stats);
        let unreachable = self.peers.unreachable();
        self.inputs
            .extend(unreachable.iter().copied().map(Input::Unreachable));
        self.host.unreachable(unreachable);
        self.inputs.push(Input::Tick);
        self.events.push_back(Event::Tick);
        self.peers.tick(&mut *self.backend, &mut self.inputs);
        for notice in self.peers.notices() {
            self.host.notice(&notice);
        }
        self.host.leads(self.gcs.leads());
        if Release::of(stats.common.features) >= Release::V0_2 {
            (self.peers).refuse_plain(&mut *self.backend, &mut self.inputs);
        }
        if let Some(trust) = self.host.new_trust() {
            self.peers.set_trust(trust);
        }
        if let Some((collations, features)) = self.host.new_needs() {
            self.peers.set_needs(collations, features);
            self.gcs.require_collations(
                collations.map(|used| used || Release::of(features) < Release::V0_3),
            );
        }
        let peers = &self.peers;
        (self.host).engine(self.gcs.leadership(), self.flush_clock.read(now));
        self.host.tick(&stats, &|member| peers.connected(member));
        if self.gcs.leads() {
            self.gcs.hand_over(&self.host.successors(false));
        }
        match self.host.relocate(&mut self.peers.listeners) {
            // The address is the same in the new network, so no view will tell of the move.
            Some(address) if address == self.address => self.peers.dial_again(),
            Some(address) => self.address = address,
            None => {}
        }
        self.gcs.settle_at(&self.address);
    }

    /// Decides whether commits wait for each other until the next tick.
    fn adapt_to_load(&mut self, now: Instant, stats: &Stats) {
        let throttled = self.delay.may_wait().then(|| self.quota.throttled());
        let shortage = Shortage {
            run_queue: self.run_queue.share(now).unwrap_or_default(),
            throttled: throttled.flatten().unwrap_or_default(),
        };
        self.delay.set_round_trip(self.host.round_trip());
        (self.delay).tick(self.host.commit_delay(), shortage, stats.contention);
    }

    fn sleep(&mut self, sleep_max: Duration) {
        if !self.wake_armed {
            self.wake_armed = true;
            let fd = self.wake.clone();
            self.backend.submit(Token::Wake, Op::Readable { fd });
        }
        let until_tick = self.next_tick.saturating_duration_since(Instant::now());
        let (commits, delay) = self.awaited.unwrap_or((1, Duration::MAX));
        let work_waits = self.core.work_waits();
        let idle = self.is_settled
            && self.events.is_empty()
            && self.inputs.is_empty()
            && self.host.prepare_to_sleep(work_waits, commits as u32);
        let timeout = if idle {
            until_tick.min(sleep_max).min(delay)
        } else {
            Duration::ZERO
        };
        // Waiting for several completions saves processor time, but may hold up the next entry.
        if self.awaited.is_some() {
            self.backend.expect(self.gcs.answers_missing());
        }
        let waited = self.backend.wait(timeout, &mut self.completions);
        if let Some(age) = self.host.awake() {
            self.delay.arrived(age, Instant::now());
        }
        if let Err(e) = waited {
            let reason = format!("could not wait for input and output: {e}");
            return self.step(Event::Gcs(gcs::Event::Fatal(reason)));
        }
        self.drain_with(|this| &mut this.completions, Self::completed);
    }

    fn completed(&mut self, Completion { token, outcome }: Completion) {
        match token {
            Token::Wake => {
                self.wake_armed = false;
                if let Done::Readable(Ok(())) = outcome {
                    self.host.woken();
                }
            }
            Token::Log | Token::Segment | Token::Sweep => {
                if let Err(e) = self.log.completed(token, outcome) {
                    self.log_failed(&e);
                }
            }
            Token::Listener(_) | Token::Dial(_) | Token::Recv(_) | Token::Send(_) => {
                self.peers
                    .completed(token, outcome, &mut *self.backend, &mut self.inputs);
            }
        }
    }

    /// Waits a limited time for pending writes and frames, then closes the connections.
    fn stop(&mut self) {
        let deadline = Instant::now() + tick() * LAST_TICKS;
        while (self.log.busy() || !self.peers.flushed()) && Instant::now() < deadline {
            // Written records are durable, even if no other member learns of it.
            if self.log.drive(&mut *self.backend).is_err() {
                break;
            }
            self.peers.drive(&mut *self.backend);
            if self.backend.wait(tick(), &mut self.completions).is_err() {
                break;
            }
            self.drain_with(|this| &mut this.completions, Self::completed);
        }
        self.peers.close_all(&mut *self.backend);
    }
}

fn tick() -> Duration {
    Duration::from_millis(TICK_MS)
}
