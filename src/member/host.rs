//! The server around the coordinator's event loop: queues of other processes, the pool, helpers and
//! statistics views.

mod duties;
mod inbox;

use super::healing::Healer;
use super::healing::transfers::{End, Transfers};
use super::helpers::Helpers;
use super::interrupts::{is_reloaded, serve_interrupts};
use super::locks::Locks;
use super::moving::Moving;
use super::outbox::Outbox;
use super::positions::Positions;
use super::{cancels, collations, index_builder, site, subscription};
use crate::pg::guard::PgError;
use crate::pg::{elog, guc, healing, shmem, sys};
use crate::process::announce::announce;
use crate::process::wait::{self, Topic};
use crate::process::{databases, starting};
use bytes::Bytes;
use pgr_core::certifier::pins;
use pgr_core::changeset::decode::Changeset;
use pgr_core::coordinator::cancel::Forwarder;
use pgr_core::coordinator::healing::Step;
use pgr_core::coordinator::supervisor::Supervisor;
use pgr_core::coordinator::{Event, Outcome, Stats};
use pgr_core::datadir::group_file::DIR;
use pgr_core::datadir::{new_copy, replayed};
use pgr_core::gcs::egcs::kind::{self, ByLibrary};
use pgr_core::gcs::egcs::members::Identity;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::gcs::side::Side;
use pgr_core::gcs::{Leadership, View};
use pgr_core::group_state::{GroupState, MemberRole};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::directory::{Claim, Directory};
use pgr_core::locks::manager::Surroundings;
use pgr_core::runtime::event_loop::Host;
use pgr_core::runtime::flush_clock::Flushes;
use pgr_core::runtime::listeners::Listeners;
use pgr_core::runtime::peers::Notice;
use pgr_core::runtime::rejoin;
use pgr_core::runtime::start::Site;
use pgr_core::shmem::imsg::loan::Lender;
use pgr_core::shmem::imsg::message::{ApplyRequest, ToHelper, ToWorker};
use pgr_core::shmem::imsg::wake;
use pgr_core::shmem::{Shared, SlotNo, clock};
use pgr_core::writeset::read_set::Detail;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The server as the event loop sees it. Each incarnation of the member has its own.
pub struct PgHost {
    shared: Shared,
    helpers: Helpers,
    lender: Lender,
    outbox: Outbox,
    positions: Positions,
    leads: bool,
    /// Slot of the session that waits for START or STOP REPLICATION.
    command: Option<SlotNo>,
    stopping: bool,
    /// Reason why the member can't continue, if the host has detected it.
    broken: Option<String>,
    /// Error after which this process can't continue. The member can continue in the next process.
    interrupted: Option<PgError>,
    /// [`guc::reloads`] when secrets and certificates were read last.
    reloads: u32,
    moving: Moving,
    transfers: Transfers,
    locks: Locks,
    cancels: Forwarder,
    /// Set while this member is a witness.
    healer: Option<Healer>,
    /// The healer's last step, until the loop has learnt of it.
    step: Option<Step>,
    supervisor: Supervisor,
    /// Its frames of this turn.
    frames: Vec<(MemberId, Bytes)>,
    flushes: Flushes,
    collations: ByLibrary<u16>,
    surveys: collations::Surveys,
    has_data: bool,
    /// The number that this server had before it joined again.
    former: Option<MemberId>,
    /// Ids of this server's transactions that helpers get in this turn.
    replayed: Vec<u64>,
}

impl PgHost {
    /// Creates a host for a member that has all GIDs up to `recovered` in flushed WAL. The session
    /// `command` waits until the member is online.
    #[must_use]
    pub fn new(
        identity: &Identity,
        site: &Site,
        recovered: Gid,
        command: Option<SlotNo>,
        moving: Moving,
    ) -> PgHost {
        let (shared, has_data) = (shmem::shared(), site.role != MemberRole::Witness);
        let mut helpers = Helpers::new(guc::helpers(), guc::max_helpers());
        if has_data && shmem::group().database.load(Ordering::SeqCst) != 0 {
            helpers.begin();
        }
        shmem::reports().open_transactions.set(&[]);
        PgHost {
            shared,
            helpers,
            lender: Lender::new(shared.pool()),
            outbox: Outbox::new(shared, shmem::my_slot()),
            positions: Positions::new(recovered),
            leads: false,
            command,
            stopping: false,
            broken: None,
            interrupted: None,
            reloads: guc::reloads(),
            moving,
            transfers: Transfers::default(),
            locks: Locks::new(shared, identity.member, identity.incarnation),
            cancels: Forwarder::default(),
            healer: None,
            step: None,
            supervisor: Supervisor::new(
                identity.member,
                site.role,
                identity.address.clone(),
                clock::now(),
            ),
            frames: Vec::new(),
            flushes: Flushes::default(),
            collations: kind::versions(&site.fingerprint),
            surveys: collations::Surveys::new(site.collations),
            has_data,
            replayed: Vec::new(),
            former: rejoin::pending(&own_dir()).map(|request| request.member),
        }
    }

    /// Takes out the session that still waits for the answer to START or STOP.
    pub fn take_command(&mut self) -> Option<SlotNo> {
        self.command.take()
    }

    /// Takes out the reason why the member can't continue, if the host has detected it.
    pub fn take_broken(&mut self) -> Option<String> {
        self.broken.take()
    }

    /// Takes out the error that has ended the loop, if there is one.
    pub fn take_interrupted(&mut self) -> Option<PgError> {
        self.interrupted.take()
    }

    /// Ends the incarnation. `has_left`: the server is no member any more.
    pub fn close(&mut self, has_left: bool) {
        self.locks.close(has_left);
    }

    fn answer(&mut self, to: SlotNo, message: ToWorker) {
        self.outbox.answer(to, message);
    }

    fn push_progress(&mut self, out: &mut VecDeque<Event>) {
        out.push_back(self.positions.report());
    }
}

impl Drop for PgHost {
    fn drop(&mut self) {
        Supervisor::close(shmem::reports());
    }
}

impl Host for PgHost {
    fn wake_fd(&self) -> io::Result<OwnedFd> {
        let fd = shmem::bell().wake_fd.load(Ordering::Relaxed).cast_signed();
        assert!(fd >= 0, "the postmaster made an eventfd");
        // SAFETY: the postmaster has opened the descriptor, and no process closes it.
        unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()
    }

    fn woken(&mut self) {
        let fd = shmem::bell().wake_fd.load(Ordering::Relaxed).cast_signed();
        // SAFETY: as in `wake_fd`.
        let fd = unsafe { BorrowedFd::borrow_raw(fd) };
        // The descriptor is non-blocking, and it does no harm if there is nothing to read.
        let _ = nix::unistd::read(fd, &mut [0; 8]);
    }

    fn prepare_to_sleep(&mut self, work_waits: bool, commits: u32) -> bool {
        // Waiting work may need memory, which helpers release when they finish.
        let work_waits = work_waits || self.outbox.has_work() || self.locks.manager.awaits_apply();
        self.locks.events.is_empty()
            && !self.locks.manager.has_backlog()
            && wake::prepare_sleep(self.shared, work_waits, commits)
    }

    fn flush(&mut self) {
        take_down(&std::mem::take(&mut self.replayed));
        if let Err(reason) = self.outbox.send_work(&self.helpers) {
            self.broken = Some(reason);
        }
        self.outbox.wake();
        wait::notify(Topic::Room);
    }

    fn commit_delay(&self) -> Duration {
        guc::commit_delay()
    }

    fn round_trip(&self) -> Duration {
        self.supervisor.round_trip(clock::now())
    }

    fn awake(&mut self) -> Option<Duration> {
        wake::end_sleep(shmem::bell())
    }

    fn collect(&mut self, out: &mut VecDeque<Event>) {
        wake::take_dirty(self.shared, |slot| self.drain(slot, out));
        for helper in self.helpers.take_ended() {
            self.helper_gone(helper, out);
        }
        out.append(&mut self.locks.events);
        out.extend(self.moving.messages().map(Event::Swap));
        if let Some(step) = self
            .step
            .take_if(|s| matches!(s, Step::Claim | Step::Yield))
        {
            out.push_back(Event::Claim(step == Step::Claim));
        }
        self.outbox.send_answers();
        if self.positions.have_moved() {
            self.push_progress(out);
        }
    }

    fn go_on(&mut self) -> bool {
        // SAFETY: a flag of this process.
        let stops = unsafe { sys::pgr_shim_shutdown_requested() };
        if self.broken.is_some() || stops && !self.locks.is_leaving() {
            return false;
        }
        if self.step == Some(Step::Retry) && self.command.is_none() {
            return false;
        }
        if let Err(e) = serve_interrupts() {
            self.interrupted = Some(e);
            return false;
        }
        true
    }

    fn verdict(&mut self, worker: u32, ticket: u64, outcome: Outcome) {
        if SlotNo(worker) == shmem::my_slot() {
            return (self.locks.manager)
                .confirmed(matches!(outcome, Outcome::BarrierReached { .. }));
        }
        let message = match outcome {
            Outcome::Refused(refusal) => ToWorker::Refused {
                ticket,
                reason: refusal.to_bits(),
            },
            Outcome::Fenced => ToWorker::Fenced { ticket },
            Outcome::Pass { gid, time } => {
                return self.outbox.pass(SlotNo(worker), ticket, gid, time);
            }
            Outcome::Conflict {
                relation,
                gid,
                origin,
            } => ToWorker::Conflict {
                ticket,
                relation,
                gid,
                origin,
            },
            Outcome::BarrierReached { gid } => ToWorker::BarrierReached { ticket, gid },
            Outcome::Reserved { relation, member } => ToWorker::Reserved {
                ticket,
                relation,
                member,
            },
            Outcome::BelowFloor => ToWorker::BelowFloor { ticket },
            Outcome::Fragment { kept } => ToWorker::Fragment { ticket, kept },
            Outcome::FragmentsLost => ToWorker::FragmentsLost { ticket },
            Outcome::NotPrimary => ToWorker::NotPrimary { ticket },
            Outcome::Busy => ToWorker::Busy { ticket },
            Outcome::TooBig | Outcome::Malformed => {
                elog::log(
                    sys::WARNING,
                    &format!("a changeset was refused before it was sent: {outcome:?}"),
                );
                ToWorker::NotPrimary { ticket }
            }
            // No worker waits for these answers. It has rolled back, or waits for its turn, or
            // learns from the group's state that there will be no answer.
            Outcome::Withdrawn | Outcome::Replayed { .. } | Outcome::Unknown => return,
        };
        self.answer(SlotNo(worker), message);
    }

    fn to_helper(&mut self, helper: u32, message: ToHelper<Bytes>) {
        if let ToHelper::Apply(request) = &message {
            shmem::reports()
                .ordered_gid
                .fetch_max(request.gid.0, Ordering::Relaxed);
            if request.origin == shmem::group().me() || Some(request.origin) == self.former {
                self.replayed.extend(committed_xid(request));
            }
        }
        if let (ToHelper::StreamEnd { .. }, Some(slot)) = (&message, self.helpers.slot(helper)) {
            self.interrupt_stream(slot);
        }
        if let Err(reason) = self.outbox.queue(helper, message) {
            self.broken = Some(reason);
        }
    }

    fn move_helper(&mut self, helper: u32, database: u32) {
        self.helpers.move_to(helper, database);
    }

    fn searched(&mut self, relation: u32, detail: Detail) {
        let now = shmem::order().shown();
        shmem::sessions().search_hints.want(relation, detail, now);
    }

    fn state(&mut self, state: GroupState) {
        self.locks.manager.set_open(state == GroupState::Online);
        // This must precede the start of replication for the database, so that its subscription
        // workers can continue.
        let begins = subscription::run(self.leads && state == GroupState::Online);
        self.place_singletons(state == GroupState::Online);
        if state == GroupState::Online {
            if shmem::group().database.load(Ordering::SeqCst) == 0 {
                shmem::group()
                    .database
                    .store(starting::database(), Ordering::SeqCst);
            }
            if let Err(e) = new_copy::settle(Path::new(shmem::DATA_DIR)) {
                elog::log(
                    sys::WARNING,
                    &format!("could not note that the copy is in use: {e}"),
                );
            }
            self.helpers.begin();
            announce(state);
            starting::end();
            if let Some(session) = self.command.take() {
                self.answer(session, ToWorker::Done);
            }
        } else {
            announce(state);
        }
        // The workers can enter the database only now.
        if begins {
            subscription::wake_launcher();
        }
        elog::log(
            sys::LOG,
            &format!(
                "replication group \"{}\": {}",
                shmem::group().group_name.get(),
                state.name()
            ),
        );
    }

    fn view(&mut self, view: &View) {
        self.supervisor.view(view, shmem::reports());
        wait::notify(Topic::Group);
        let members: Vec<String> = view
            .members
            .iter()
            .map(|m| {
                format!(
                    "{} at {}{}",
                    m.id,
                    m.address,
                    if m.voter { "" } else { " (learner)" }
                )
            })
            .collect();
        elog::log(
            sys::LOG,
            &format!("members of the replication group: {}", members.join(", ")),
        );
    }

    fn leads(&mut self, leads: bool) {
        self.leads = leads;
        let open = shmem::group().is_online();
        self.place_singletons(open);
        if subscription::run(leads && open) {
            subscription::wake_launcher();
        }
    }

    fn failed(&mut self, reason: &str) {
        subscription::stop();
        shmem::group().failure.set(reason);
        announce(GroupState::Failed);
        elog::log(
            sys::WARNING,
            &format!("this server takes no further part in its replication group: {reason}"),
        );
    }

    fn witness(&mut self, reason: &str) {
        subscription::stop();
        shmem::group().failure.set(reason);
        announce(GroupState::Failed);
        for helper in self.helpers.stop() {
            self.outbox.withdraw(helper);
        }
        // Writers of other members stop waiting for this one, so nobody may read here any more.
        healing::terminate_sessions(databases::all());
        self.locks.manager.set_open(false);
        self.healer = Some(Healer::new(reason));
        let news = "this member closes its database, and goes on voting in its replication group";
        elog::log(sys::WARNING, &format!("{news}: {reason}"));
    }

    fn engine(&mut self, leadership: Leadership, flushes: Flushes) {
        self.flushes = flushes;
        if let Some(leader) = self.supervisor.led_by(leadership) {
            let term = leadership.term;
            elog::log(
                sys::LOG,
                &format!("replication group: member {leader} is the leader, in term {term}"),
            );
        }
    }

    fn successors(&mut self, is_stopping: bool) -> Vec<MemberId> {
        // After these, the loop must not go on for a hand-over.
        if self.broken.is_some() || self.interrupted.is_some() {
            return Vec::new();
        }
        self.supervisor.successors(is_stopping, clock::now())
    }

    fn side_frame(&mut self, side: Side, from: MemberId, frame: Bytes) {
        match side {
            Side::Locks => self.locks.manager.frame(from, &frame),
            Side::Cancel => self
                .cancels
                .frame(from, &frame)
                .iter()
                .for_each(cancels::serve),
            Side::Vitals => self.supervisor.monitor.frame(from, frame, clock::now()),
            Side::Transfer => self.transfers.frame(End::Member(from), frame),
        }
    }

    fn side_frames(&mut self) -> Vec<(MemberId, Bytes)> {
        let mut frames = std::mem::take(&mut self.frames);
        self.locks.drain(&mut self.outbox, &mut frames);
        let others = self.supervisor.peers().map(|member| member.id);
        self.cancels
            .drain(&shmem::sessions().cancels, others, clock::now, &mut frames);
        frames.extend(self.transfers.pump());
        frames
    }

    fn guest_frame(&mut self, connection: u64, frame: Bytes) {
        self.transfers.frame(End::Guest(connection), frame);
    }

    fn guest_frames(&mut self, is_connected: &dyn Fn(u64) -> bool) -> Vec<(u64, Bytes)> {
        self.transfers.guest_frames(is_connected)
    }

    fn notice(&mut self, notice: &Notice) {
        if matches!(notice, Notice::Up(_)) {
            self.supervisor.reached(shmem::reports());
        }
        let text = match notice {
            Notice::Up(m) => format!("connected with member {m}"),
            Notice::Down(m, why) => format!("lost the connection with member {m}: {why}"),
            Notice::Invited(who) => {
                format!("gave the group's secret to {who}, which has an invitation")
            }
            Notice::Refused(why) => format!("refused a connection: {why}"),
        };
        elog::log(sys::LOG, &format!("replication group: {text}"));
    }

    fn tick(&mut self, stats: &Stats, connected: &dyn Fn(MemberId) -> bool) {
        self.helpers.tick();
        self.transfers.tick();
        self.supervise(stats, connected);
        self.locks.tick(Surroundings {
            leaves_homes: !guc::enable_home_moves(),
            ..self.supervisor.surroundings(stats.state)
        });
        self.surveys.tick(stats);
        match &mut self.healer {
            None if !self.has_data => {}
            None => {
                index_builder::start_if_due();
                super::failover::keeper::start_if_due();
            }
            // The member is leaving, and its data stays as it is.
            Some(_) if self.command.is_some() => {}
            Some(healer) => {
                self.step = healer.tick(stats, connected, self.leads, &mut self.transfers);
            }
        }
        self.positions.tick();
        shmem::group()
            .features
            .fetch_max(stats.common.features.into(), Ordering::Relaxed);
        shmem::sessions()
            .counters
            .replays
            .store(stats.replays, Ordering::Relaxed);
    }

    fn new_trust(&mut self) -> Option<Trust> {
        if !is_reloaded(&mut self.reloads) {
            return None;
        }
        let keep = |error: String| {
            let message =
                format!("replication group: secret and certificates stay as they are: {error}");
            elog::log(sys::WARNING, &message);
        };
        site::new_trust().map_err(keep).ok()
    }

    fn unreachable(&mut self, members: Vec<MemberId>) {
        self.supervisor.unreachable = members;
    }

    fn new_needs(&mut self) -> Option<(ByLibrary<bool>, u8)> {
        self.surveys.news()
    }

    fn relocate(&mut self, listeners: &mut Listeners) -> Option<String> {
        let moved = self.moving.tick(listeners);
        // This is the last step of a tick.
        wait::notify(Topic::Group);
        moved
    }

    fn swap(&mut self, seq: u64, from: MemberId, content: Bytes) {
        self.moving.delivered(seq, from, content);
        wait::notify(Topic::Group);
    }

    fn directory(&mut self, directory: Directory, last_gid: Gid) {
        let is_open = shmem::group().is_online();
        self.locks.follow(directory, last_gid, is_open);
        self.place_singletons(is_open);
    }

    fn logins_change(&mut self, gid: Gid) {
        shmem::reports().login_gid.store(gid.0, Ordering::SeqCst);
    }

    fn passed(&mut self, gid: Gid, origin: MemberId, claim: Option<Claim>) {
        self.locks.manager.committed(gid, origin, claim);
        if claim.is_some() {
            self.supervisor.monitor.wrote(origin);
        }
    }
}

fn own_dir() -> PathBuf {
    Path::new(shmem::DATA_DIR).join(DIR)
}

/// The id of the transaction that a request commits, if there is one.
fn committed_xid(request: &ApplyRequest<Bytes>) -> Option<u64> {
    let changeset = Changeset::reopen(&request.changeset, request.outline);
    // A transaction that is prepared may still be rolled back.
    let commits = |c: &Changeset| !matches!(pins::Step::of(c), Some(pins::Step::Prepare { .. }));
    Some(changeset.ok().filter(commits)?.header().xid).filter(|xid| *xid != 0)
}

/// Records that helpers commit transactions of this server. PostgreSQL will show their own ids as
/// rolled back.
fn take_down(xids: &[u64]) {
    if !xids.is_empty()
        && let Err(error) = replayed::add(Path::new(shmem::DATA_DIR), xids)
    {
        let name = replayed::NAME;
        elog::log(
            sys::WARNING,
            &format!("could not write file \"{name}\": {error}"),
        );
    }
}
