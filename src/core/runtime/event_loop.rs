//! The event loop of the coordinator.
//!
//! It passes completed I/O to the engine, and ordered messages to the replica, and carries out the
//! effects. Then it sleeps, which it does in one place only. PostgreSQL is behind the trait
//! [`Host`].

use super::backend::{Backend, Completion, Op, Outcome as Done, Token};
use super::commit_delay::{CommitDelay, Shortage};
use super::cpu_quota::CpuQuota;
use super::delivered::Recorder;
use super::flush_clock::FlushClock;
use super::host::{Host, News, Status};
use super::log::LogFiles;
use super::peers::Peers;
use super::reread::Reread;
use super::run_queue::RunQueue;
use super::segments::LogFailure;
use crate::coordinator::{self, Coordinator, RecoveryAction, Stats};
use crate::gcs::side::Side;
use crate::gcs::{self, Gcs, Input, Output, TICK_MS};
use crate::group_state::GroupState;
use crate::ids::MessageId;
use crate::locks::stock::Saved;
use crate::moving::transfer;
use crate::replica::{Effect, Event, Replica, Server, Tick};
use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// Reason for the end of the loop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoopExit {
    /// The host has requested it. The member will restart.
    Stopped,
    /// The member has left the group.
    Left,
    /// The member can't continue. The host knows the reason.
    Failed(String, RecoveryAction),
}

impl fmt::Display for LoopExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoopExit::Stopped => f.write_str("stopped"),
            LoopExit::Left => f.write_str("left the group"),
            LoopExit::Failed(why, _) => f.write_str(why),
        }
    }
}

/// Maximum number of ticks that a regular end waits for writes of the log and for frames to other
/// members.
const LAST_TICKS: u32 = 30;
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
pub struct Loop<H, G, S: Server> {
    host: H,
    gcs: G,
    replica: Replica<S>,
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
    end: Option<LoopExit>,
    // Buffers of one turn. Between two turns only `events` may have content.
    completions: Vec<Completion>,
    inputs: Vec<Input>,
    outputs: Vec<Output>,
    events: VecDeque<Event>,
    effects: Vec<Effect>,
}

impl<H: Host, G: Gcs, S: Server> Loop<H, G, S> {
    /// Creates the loop and its replica, and tells the host the initial state. `saved` is what
    /// [`Loop::close`] has returned for the last incarnation.
    ///
    /// # Errors
    /// The host has no eventfd.
    pub fn new(host: H, server: S, parts: Parts<G>, saved: Saved) -> io::Result<Loop<H, G, S>> {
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
        let mut this = Loop {
            host,
            gcs,
            replica: Replica::new(core, server, address.clone(), saved),
            backend,
            peers,
            log,
            reread,
            recorder,
            flush_clock: FlushClock::default(),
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
        };
        this.replica.begin(&this.gcs, &mut this.effects);
        this.carry_out_all();
        Ok(this)
    }

    /// Runs until the host requests an end, or the member leaves or fails.
    pub fn run(&mut self) -> LoopExit {
        loop {
            if let Some(end) = self.turn(tick()) {
                return end;
            }
        }
    }

    /// Handles everything that has arrived, then sleeps once. The sleep ends after `sleep_max` or
    /// at the next tick, whichever is earlier.
    pub fn turn(&mut self, sleep_max: Duration) -> Option<LoopExit> {
        if self.end.is_none() && self.must_stop() {
            self.stop();
            self.end = Some(LoopExit::Stopped);
        }
        if self.end.is_none() {
            self.tick();
            self.host.collect(&mut self.events);
            self.settle();
            if self.end.is_none() {
                self.is_settled &= !self.replica.end_turn(&mut self.gcs, &mut self.effects);
                self.carry_out_all();
            }
            let frames = self.host.transfer_frames(&|id| self.peers.has_guest(id));
            for (to, frame) in frames.members {
                (self.peers).send(to, frame.into(), &mut *self.backend, &mut self.inputs);
            }
            for (to, frame) in frames.guests {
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

    fn must_stop(&mut self) -> bool {
        let Some(stop) = self.host.stop() else {
            return false;
        };
        let may_stop = self
            .replica
            .may_stop(stop, &mut self.gcs, &mut self.effects);
        self.carry_out_all();
        may_stop
    }

    /// Ends the incarnation; see [`Replica::close`].
    pub fn close(&mut self) -> Option<Saved> {
        self.replica.close(self.end == Some(LoopExit::Left))
    }

    /// The host.
    pub fn host(&mut self) -> &mut H {
        &mut self.host
    }

    /// The core.
    pub fn core(&self) -> &Coordinator {
        self.replica.core()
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
                let payload = self.reread.read(index, id);
                self.events
                    .push_back(coordinator::Event::LogRead { seq, payload }.into());
            }
            self.drain_with(|this| &mut this.inputs, Self::input);
            while let Some(event) = self.events.pop_front() {
                self.step(event);
            }
            self.replica.revise(&mut self.gcs);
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

    fn input(&mut self, input: Input) {
        match input {
            Input::Frame { from, bytes } => match Side::of(&bytes) {
                Some(side) => self.step(Event::Frame(side, from, bytes)),
                None => self.gcs.step(Input::Frame { from, bytes }),
            },
            Input::Join { connection, bytes } if bytes.starts_with(&transfer::GUEST_PREFIX) => {
                let frame = bytes.slice(transfer::GUEST_PREFIX.len()..);
                self.host.guest_frame(connection, frame);
            }
            Input::PeerUp(member) => {
                self.step(Event::Connected(member));
                self.gcs.step(input);
            }
            input => self.gcs.step(input),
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
                self.step(coordinator::Event::Gcs(event));
            }
        }
    }

    /// Passes an event to the replica, and carries out its effects in order.
    fn step(&mut self, event: impl Into<Event>) {
        if self.end.is_none() {
            self.replica
                .step(event.into(), &mut self.gcs, &mut self.effects);
            self.carry_out_all();
        }
    }

    fn carry_out_all(&mut self) {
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
            Effect::Send(to, frame) => {
                (self.peers).send(to, frame.into(), &mut *self.backend, &mut self.inputs);
            }
            Effect::Read { seq, index, id } => self.reads.push_back((seq, index, id)),
            Effect::State(GroupState::Left, _) => {
                self.host.carry_out(effect);
                self.stop();
                self.end = Some(LoopExit::Left);
            }
            Effect::Fail(ref reason, cure) => {
                self.end = Some(LoopExit::Failed(reason.clone(), cure));
                self.host.carry_out(effect);
                self.peers.close_all(&mut *self.backend);
            }
            effect => self.host.carry_out(effect),
        }
    }

    /// Reports the failure through the core, so that waiting workers get an answer. The member
    /// leaves the group.
    fn log_failed(&mut self, failure: &LogFailure) {
        self.step(coordinator::Event::Gcs(gcs::Event::Fatal(
            failure.to_string(),
        )));
    }

    fn tick(&mut self) {
        let now = Instant::now();
        if now < self.next_tick {
            return;
        }
        // If this process was suspended, that time must not count as silence of the others.
        self.next_tick = (self.next_tick + tick()).max(now);
        let (stats, unreachable) = (&self.replica.core().stats(), &self.peers.unreachable());
        (self.inputs).extend(unreachable.iter().copied().map(Input::Unreachable));
        self.inputs.push(Input::Tick);
        self.events.push_back(coordinator::Event::Tick.into());
        self.peers.tick(&mut *self.backend, &mut self.inputs);
        for notice in self.peers.notices() {
            self.host.notice(&notice);
        }
        (self.peers).set_level(stats.level, &mut *self.backend, &mut self.inputs);
        let has_lost_packets = self.peers.have_lost_packets();
        let connected = &|member| self.peers.connected(member);
        let (leads, flushes) = (self.gcs.leads(), self.flush_clock.read(now));
        let News {
            condition,
            commit_delay,
            trust,
            needs,
        } = self.host.tick(&Status {
            stats,
            connected,
            leads,
            flushes,
        });
        let tick = Tick {
            stats,
            connected,
            unreachable,
            has_lost_packets,
            meets_previous_release: self.peers.meet_previous_release(),
            condition,
        };
        self.replica.tick(tick, &mut self.gcs, &mut self.effects);
        self.carry_out_all();
        self.adapt_to_load(now, stats, commit_delay);
        if let Some(trust) = trust {
            self.peers.set_trust(trust);
        }
        if let Some(collations) = needs {
            self.peers.set_needs(collations);
            self.gcs.require_collations(collations);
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
    fn adapt_to_load(&mut self, now: Instant, stats: &Stats, longest: Duration) {
        let throttled = self.delay.may_wait().then(|| self.quota.throttled());
        let shortage = Shortage {
            run_queue: self.run_queue.share(now).unwrap_or_default(),
            throttled: throttled.flatten().unwrap_or_default(),
        };
        self.delay.set_round_trip(self.replica.round_trip());
        (self.delay).tick(longest, shortage, stats.contention);
    }

    fn sleep(&mut self, sleep_max: Duration) {
        if !self.wake_armed {
            self.wake_armed = true;
            let fd = self.wake.clone();
            self.backend.submit(Token::Wake, Op::Readable { fd });
        }
        let until_tick = self.next_tick.saturating_duration_since(Instant::now());
        let (commits, delay) = self.awaited.unwrap_or((1, Duration::MAX));
        let work_waits = self.replica.awaits_helpers();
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
            return self.step(coordinator::Event::Gcs(gcs::Event::Fatal(reason)));
        }
        self.drain_with(|this| &mut this.completions, Self::completed);
    }

    fn completed(&mut self, Completion { token, outcome }: Completion) {
        match token {
            Token::Wake => {
                self.wake_armed = false;
                if let Done::Readable(Ok(())) = outcome {
                    // It does no harm if another read has reset the counter.
                    let _ = nix::unistd::read(&*self.wake, &mut [0; 8]);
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
