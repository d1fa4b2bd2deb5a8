//! The loop round one server's engine and replica: what goes in, and what comes out carried out. It
//! keeps the contract of the real one (`src/core/replica/README.md`).

use crate::check;
use crate::lockers::process::Reply;
use crate::lockers::{FIRST_WORKER, loans};
use crate::model::GROUP;
use crate::scenario::{Past, Plant};
use crate::server::{Server, lane};
use crate::session::{Phase, Session};
use crate::world::{Context, Happening};
use bytes::Bytes;
use pgr_core::coordinator::{Event, Outcome, RecoveryAction, message};
use pgr_core::gcs::egcs::Node;
use pgr_core::gcs::egcs::disk::Disk;
use pgr_core::gcs::egcs::log::Record;
use pgr_core::gcs::egcs::members::JoinReply;
use pgr_core::gcs::egcs::reader::DiskReader;
use pgr_core::gcs::egcs::{recover, segment, wire};
use pgr_core::gcs::side::Side;
use pgr_core::gcs::{self, Chunks, Gcs, Input, Output, ReadError};
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, MessageId};
use pgr_core::locks::enclosed::Decision;
use pgr_core::locks::frame::Frame;
use pgr_core::replica::{self, Effect, Replica, Severity, Stop};
use pgr_core::shmem::imsg::message::ToHelper;
use pgr_core::writeset::read_set::Detail;
use support::machine::{Machine, SLOTS};

impl Server {
    pub fn input(&mut self, ctx: &mut Context, input: Input) {
        let Some(running) = &mut self.running else {
            return;
        };
        match input {
            Input::Frame { from, bytes } if let Some(side) = Side::of(&bytes) => {
                self.step(ctx, replica::Event::Frame(side, from, bytes));
            }
            Input::PeerUp(peer) => {
                running.supervision.connected.insert(peer);
                running.node.step(input);
                self.step(ctx, replica::Event::Connected(peer));
            }
            Input::PeerDown(peer) => {
                running.supervision.connected.remove(&peer);
                running.node.step(input);
            }
            input => running.node.step(input),
        }
        self.settle(ctx);
    }

    /// An event from this server's own processes; a fresh position goes before it.
    pub fn event(&mut self, ctx: &mut Context, event: Event) {
        if let Event::HelperApplied { helper, gid } = event {
            assert!(
                gid <= self.db.committed,
                "{}: helper {helper} reports GID {gid}, which is not committed",
                self.me()
            );
        }
        self.tell_progress(ctx);
        self.step(ctx, event);
        self.settle(ctx);
    }

    pub fn tell_progress(&mut self, ctx: &mut Context) {
        let Some(running) = &mut self.running else {
            return;
        };
        let committed = self.db.committed;
        let oldest = running
            .sessions
            .iter()
            .filter_map(|s| s.transaction.as_ref().map(|t| t.oldest_lock_gid))
            .chain(running.lockers.sessions.iter().filter_map(|s| s.horizon()));
        let progress = (
            committed,
            self.db.flushed,
            oldest.min().unwrap_or(committed).min(committed),
        );
        if std::mem::replace(&mut running.progress, progress) != progress {
            let (last_committed, flushed, horizon) = progress;
            self.step(
                ctx,
                Event::Progress {
                    last_committed,
                    flushed,
                    horizon,
                },
            );
        }
    }

    pub fn step(&mut self, ctx: &mut Context, event: impl Into<replica::Event>) {
        let event = event.into();
        if let (replica::Event::Core(Event::HelperReady { helper }), Some(running)) =
            (&event, &mut self.running)
        {
            running.helpers[*helper as usize].known = true;
        }
        self.drive(ctx, |replica, node, out| replica.step(event, node, out));
    }

    /// Makes a call to the replica, and carries out its effects.
    pub fn drive<T>(
        &mut self,
        ctx: &mut Context,
        call: impl FnOnce(&mut Replica<Machine>, &mut Node, &mut Vec<Effect>) -> T,
    ) -> Option<T> {
        let (running, mut effects) = (self.running.as_mut()?, Vec::new());
        let result = call(&mut running.replica, &mut running.node, &mut effects);
        self.carry_out_all(ctx, effects);
        Some(result)
    }

    fn carry_out_all(&mut self, ctx: &mut Context, effects: Vec<Effect>) {
        if let Some(running) = &self.running {
            ctx.check.locks.follow(
                self.site,
                running.replica.locks().directory(),
                ctx.clock.get(),
            );
        }
        effects
            .into_iter()
            .for_each(|effect| self.carry_out(ctx, effect));
    }

    fn carry_out(&mut self, ctx: &mut Context, effect: Effect) {
        let me = self.me();
        let Some(running) = &mut self.running else {
            return;
        };
        match effect {
            Effect::Send(to, mut bytes) => {
                if let Some(mut frame) = Frame::decode(&bytes) {
                    if frame.to != to {
                        ctx.check.locks.count("relayed");
                    }
                    loans::sent(&mut frame, ctx.scenario.plant, &mut ctx.check.locks);
                    if ctx.scenario.plant == Plant::PromisesOnlyAwaited {
                        frame.promised = frame.promised.min(ctx.check.locks.awaited);
                    }
                    bytes = frame.encode().into();
                }
                ctx.sends.push((self.site, to, bytes));
            }
            Effect::Read { seq, index, id } => {
                let delivered = running.log.get(&seq).cloned();
                let payload = delivered.or_else(|| {
                    ctx.check.locks.count("fragment before a checkpoint");
                    stored(&DiskReader::new(self.disk.clone(), GROUP, me), index, id)
                });
                let payload = payload.ok_or(ReadError::NotInLog(index));
                self.tell_coordinator(ctx, 999, Event::LogRead { seq, payload });
            }
            Effect::Answer(ticket, answer) => {
                ctx.trace(|| format!("{me} locker {ticket:?} gets {answer:?}"));
                let session = &running.lockers.sessions[ticket.slot as usize];
                session.receive(ticket.number, Reply::Answer(answer));
            }
            Effect::Grant(ticket, grant) => {
                ctx.trace(|| format!("{me} locker {ticket:?} gets {grant:?}"));
                let session = &running.lockers.sessions[ticket.slot as usize];
                session.receive(ticket.number, Reply::Grant(grant));
            }
            Effect::Findings(ticket, findings) => {
                ctx.trace(|| {
                    format!(
                        "{me} locker {ticket:?} gets findings of {:?}",
                        findings.gids
                    )
                });
                let session = &running.lockers.sessions[ticket.slot as usize];
                session.receive(ticket.number, Reply::Findings(findings));
            }
            Effect::StartMaintenanceWorker(job_slot) => {
                running.lockers.maintenance_workers.start(job_slot)
            }
            Effect::Signal { pid, .. } => running.lockers.maintenance_workers.terminate(pid),
            Effect::Cancel(request) => drop(ctx.cancelled.insert((me, request.pid))),
            Effect::Remember(others) => {
                running.supervision.remembered = others.iter().map(|m| m.id).collect();
            }
            Effect::Log(Severity::Log, news) => {
                if news.contains("gives its read lease back") {
                    ctx.check.locks.count("late");
                }
                ctx.trace(|| format!("{me}: {news}"));
            }
            Effect::Log(Severity::Warning, step)
                if running.machine.reports.upgrade_step.get() == step =>
            {
                let past = ctx.scenario.past;
                let is_weak = matches!(past, Past::WeakerMode | Past::FirstRelease);
                assert!(is_weak, "{me} stays closed after an upgrade: {step}");
            }
            Effect::Log(Severity::Warning, _) => {
                assert!(running.supervision.connected.is_empty(), "{me} was reached");
            }
            Effect::Lagging(lags) => ctx.check.locks.lags(self.site, lags, ctx.clock.get()),
            Effect::Verdict {
                worker,
                ticket,
                outcome,
            } if worker >= FIRST_WORKER => {
                running.tell_locker(ctx, (worker - FIRST_WORKER) as usize, ticket, outcome);
            }
            Effect::Verdict {
                worker,
                ticket,
                outcome,
            } => {
                let session = &mut running.sessions[worker as usize];
                if let Outcome::Pass { gid, .. } = outcome
                    && session.ticket == ticket
                {
                    session.published = Some(gid);
                }
                let delay = ctx.rng.between(0, 3);
                let at = lane(&mut running.lanes, (false, worker), ctx.now + delay);
                let (site, life) = (self.site, self.life);
                ctx.at(
                    at,
                    Happening::Verdict {
                        site,
                        life,
                        slot: worker,
                        ticket,
                        outcome,
                    },
                );
            }
            Effect::ToHelper(helper, message) => self.deliver_to_helper(ctx, helper, &message),
            Effect::Searched(_, detail) => {
                // Now and then it is forgotten.
                self.db.search_hints = if ctx.rng.per_mille(50) {
                    Detail::Some
                } else {
                    detail.max(self.db.search_hints)
                };
            }
            Effect::State(state, _) => {
                ctx.trace(|| format!("{me} is {state:?}"));
                if state == GroupState::Online {
                    self.joined = true;
                }
                if state == GroupState::Left {
                    self.left = true;
                }
            }
            // Sessions look at shared memory in each step, so nobody must be woken.
            Effect::Wake(_)
            | Effect::Late(_)
            | Effect::CatalogsChange(..)
            | Effect::Placement(_)
            | Effect::Collations(_) => {}
            Effect::MoveHelper { .. }
            | Effect::AbortIdle(_)
            | Effect::DroppedForRoom(_)
            | Effect::HasColumnVersions(_)
            | Effect::Swap(..)
            | Effect::Transfer(..)
            | Effect::Stalled(_)
            | Effect::GiveUp(_) => panic!("{me} has no reason for {effect:?}"),
            Effect::View(view) => {
                ctx.trace(|| {
                    format!(
                        "{me} has view {:?} at {}",
                        view.members
                            .iter()
                            .map(|m| (m.id.0, m.voter))
                            .collect::<Vec<_>>(),
                        view.seq
                    )
                });
            }
            Effect::Fail(reason, action)
                if ctx.scenario.may_outdate() && is_outdated(&reason, action) =>
            {
                ctx.trace(|| format!("{me} failed: {reason}"));
                ctx.outdated.push(self.site);
            }
            Effect::StoppedApplying(reason) => {
                assert!(self.was_poisoned, "{me} only votes: {reason}");
                ctx.trace(|| format!("{me} only votes: {reason}"));
                let (site, life, delay) = (self.site, self.life, ctx.rng.between(100, 8000));
                ctx.later(delay, Happening::ResyncFailed { site, life });
                for slot in 0..SLOTS {
                    self.with_locker(ctx, slot, |session, c| session.terminate(c));
                }
            }
            Effect::Fail(reason, _) => panic!("{me} failed: {reason}"),
        }
    }

    fn deliver_to_helper(&mut self, ctx: &mut Context, helper: u32, message: &ToHelper<Bytes>) {
        let me = self.me();
        let Some(running) = &mut self.running else {
            return;
        };
        let to = &mut running.helpers[helper as usize];
        if !to.known {
            return;
        }
        match message {
            ToHelper::Apply(request) => {
                let gid = request.gid;
                ctx.trace(|| {
                    let after = request.depends_on;
                    format!("{me} helper {helper} gets GID {gid} after {after}")
                });
                let committing = |s: &Session| {
                    s.published == Some(gid)
                        && matches!(s.phase, Phase::Multicast | Phase::Passed(_))
                };
                assert!(
                    !running.sessions.iter().any(committing),
                    "{me} helper {helper} gets GID {gid}, which is with its session"
                );
                let was_idle = to.is_idle();
                match to.give(request) {
                    Some(nth) => self.want_fragment(ctx, helper, gid, nth),
                    None if was_idle => self.wake_helper(ctx, helper, 2),
                    None => {}
                }
            }
            &ToHelper::Fragment {
                gid,
                nth,
                ref fragment,
            } => match to.fragment(gid, nth, fragment) {
                None => self.wake_helper(ctx, helper, 2),
                Some(nth) => self.want_fragment(ctx, helper, gid, nth),
            },
            &ToHelper::StreamBegin { first, .. }
            | &ToHelper::StreamFragment { first, .. }
            | &ToHelper::StreamEnd { first } => {
                let nth = to.stream(message);
                self.go_on_streaming(ctx, helper, first, nth);
            }
        }
    }

    /// A helper asks for the next fragment of its streamed transaction, or ends it.
    fn go_on_streaming(&mut self, ctx: &mut Context, helper: u32, first: u64, nth: Option<u32>) {
        let gives_up = ctx.rng.per_mille(100);
        let Some(nth) = nth.filter(|_| !gives_up) else {
            let event = Event::StreamEnded { helper, first };
            return self.tell_coordinator(ctx, 1000 + helper, event);
        };
        // Somebody is in its way, for a while or until its turn.
        let waits = ctx.rng.per_mille(100);
        if waits {
            let event = Event::StreamBlocked { helper, first };
            self.tell_coordinator(ctx, 1000 + helper, event);
        }
        if !waits || ctx.rng.per_mille(500) {
            let event = Event::StreamFragmentRequest { helper, first, nth };
            self.tell_coordinator(ctx, 1000 + helper, event);
        }
    }

    fn want_fragment(&mut self, ctx: &mut Context, helper: u32, gid: Gid, nth: u32) {
        let event = Event::FragmentWanted { helper, gid, nth };
        self.tell_coordinator(ctx, 1000 + helper, event);
    }

    /// Lets engine and replica do all that follows.
    pub fn settle(&mut self, ctx: &mut Context) {
        loop {
            let Some(running) = &mut self.running else {
                return;
            };
            let mut outputs = Vec::new();
            if ctx.scenario.plant == Plant::GrantsAllEnclosed {
                let version = running.replica.locks().directory().version;
                (running.node).revise(|_, payload| granted(payload, version));
            } else {
                running.replica.revise(&mut running.node);
            }
            running.node.drain(&mut outputs);
            if outputs.is_empty() && self.drive(ctx, Replica::end_turn) != Some(true) {
                break;
            }
            for output in outputs {
                self.output(ctx, output);
            }
        }
        if let Some(running) = &mut self.running {
            running.check_cancel(ctx);
        }
        if self.left {
            self.stop_for_good(ctx);
        } else if self.is_stopping() && !ctx.shut_down.contains(&self.site) {
            let may_stop = self.drive(ctx, |replica, node, out| {
                replica.may_stop(Stop::Shutdown, node, out)
            });
            ctx.shut_down
                .extend((may_stop == Some(true)).then_some(self.site));
        }
    }

    fn output(&mut self, ctx: &mut Context, output: Output) {
        let (me, site, life) = (self.me(), self.site, self.life);
        let Some(running) = &mut self.running else {
            return;
        };
        match output {
            Output::Send { to, bytes } => ctx.sends.push((site, to, bytes.joined())),
            Output::Append { ticket, records } => {
                for record in &records {
                    if let Record::Checkpoint(checkpoint) = record {
                        ctx.check.checkpoint(me, checkpoint.seq, &checkpoint.state);
                    }
                }
                let mut steps = Vec::new();
                running.writer.append(ticket, &records, &mut steps);
                running.steps.push_back((ticket, steps));
                if ctx.scenario.plant == Plant::DeliverBeforeDisk {
                    running.node.step(Input::Durable { ticket });
                }
                if running.steps.len() == 1 {
                    let delay = ctx.disk_delay();
                    ctx.later(delay, Happening::Disk { site, life });
                }
            }
            Output::Compact { first_index } => {
                for number in running.writer.compact(first_index) {
                    self.disk
                        .remove(&segment::file_name(number))
                        .expect("a simulated disk");
                    self.disk.sync_dir().expect("a simulated disk");
                }
            }
            Output::JoinReply { connection, bytes } => {
                let reply = JoinReply::decode(bytes).expect("a reply");
                ctx.join_replies.push((connection, reply));
            }
            Output::Event(event) => self.gcs_event(ctx, event),
        }
    }

    fn gcs_event(&mut self, ctx: &mut Context, event: gcs::Event) {
        let me = self.me();
        let gcs::Event::Deliver(delivery) = &event else {
            return self.step(ctx, Event::Gcs(event));
        };
        let mut delivery = delivery.clone();
        if self
            .running
            .as_ref()
            .is_some_and(|r| r.replica.core().has_ended())
        {
            return;
        }
        let leads = self.running.as_ref().is_some_and(|r| r.node.leads());
        ctx.check.delivered(me, leads, &delivery);
        check::readable(me, self.release, &delivery);
        if let Some(running) = &mut self.running {
            running.log.insert(delivery.seq, delivery.payload.clone());
            let decision = message::decision(&delivery.payload);
            if ctx.scenario.plant == Plant::TrustsFormerHome
                && matches!(decision, Some(Decision::Granted { .. }))
            {
                let version = running.replica.locks().directory().version;
                let forged = granted(&delivery.payload.into(), version);
                delivery.payload = forged.expect("it encloses locks").joined();
            }
        }
        if ctx.scenario.plant == Plant::WrongVerdict
            && self.site == 0
            && delivery.id.member != me
            && delivery.seq.is_multiple_of(7)
        {
            delivery.payload = Bytes::from_static(b"something else");
        }
        self.step_checked(ctx, &delivery);
    }

    fn step_checked(&mut self, ctx: &mut Context, delivery: &gcs::Delivery) {
        let me = self.me();
        let Some(running) = &mut self.running else {
            return;
        };
        let mut effects = Vec::new();
        let event = Event::Gcs(gcs::Event::Deliver(delivery.clone()));
        running
            .replica
            .step(event.into(), &mut running.node, &mut effects);
        let (gid, digest) = running.replica.core().digest();
        ctx.check.verdict(me, delivery, gid, digest);
        ctx.trace(|| {
            format!(
                "{me} delivers {} as {}, GID {gid}",
                delivery.id, delivery.seq
            )
        });
        self.carry_out_all(ctx, effects);
    }

    /// The disk has done the oldest append.
    pub fn disk_done(&mut self, ctx: &mut Context) {
        let (site, life) = (self.site, self.life);
        let Some(running) = &mut self.running else {
            return;
        };
        let mut ticket = None;
        // One sync may cover several.
        for _ in 0..ctx.rng.between(1, 4) {
            let Some((t, steps)) = running.steps.pop_front() else {
                break;
            };
            if let Err(error) = recover::perform(&self.disk, &steps) {
                ctx.trace(|| format!("site {site} stops: {error}"));
                running.steps.clear();
                return ctx.log_failed.push(site);
            }
            running.writer.durable(t);
            ticket = Some(t);
        }
        if !running.steps.is_empty() {
            let delay = ctx.disk_delay();
            ctx.later(delay, Happening::Disk { site, life });
        }
        if let Some(ticket) = ticket
            && ctx.scenario.plant != Plant::DeliverBeforeDisk
        {
            self.input(ctx, Input::Durable { ticket });
        }
    }
}

/// A message with enclosed locks, as if the leader had granted them.
fn granted(payload: &Chunks, version: u64) -> Option<Chunks> {
    message::decided(payload, |_, _| Decision::Granted { version })
}

/// The data lacks what the others' logs do not have any more.
fn is_outdated(reason: &str, action: RecoveryAction) -> bool {
    let says = |words| reason.contains(words);
    match action {
        RecoveryAction::Resync => says("needs a new copy") || says("is not in the group log"),
        _ => says("lagged beyond"),
    }
}

/// A message in the entry with this index, as the disk has it.
fn stored(reader: &DiskReader<impl Disk>, index: u64, id: MessageId) -> Option<Bytes> {
    let headers = reader.headers().ok()?;
    let records = headers.iter().filter_map(|header| reader.scan(header).ok());
    let entry = |record| match record {
        Record::Entry(entry) if entry.index == index => Some(entry.data),
        _ => None,
    };
    let batch = records
        .flatten()
        .filter_map(|found| entry(found.record))
        .last()?;
    let mut messages = wire::decode_batch(batch).ok()?.into_iter();
    messages.find_map(|(other, payload)| (other == id).then_some(payload))
}
