//! The server around the coordinator's event loop: queues of other processes, the pool, helpers and
//! statistics views.

mod effects;
mod inbox;

use super::helpers::Helpers;
use super::interrupts::serve_interrupts;
use super::long_answers::LongAnswers;
use super::moving::Moving;
use super::outbox::Outbox;
use super::positions::Positions;
use super::postgres::Postgres;
use super::resync::Resyncer;
use super::resync::transfers::{TransferEnd, Transfers};
use super::secrets::Secrets;
use super::{collations, index_builder};
use crate::pg::guard::PgError;
use crate::pg::{backend, elog, guc, latch, shmem, sys, two_phase};
use crate::process::wait::{self, Topic};
use crate::process::{disks, log_dir};
use bytes::Bytes;
use effects::tell;
use pgr_core::coordinator;
use pgr_core::datadir::group_file::DIR;
use pgr_core::datadir::replayed;
use pgr_core::gcs::egcs::kind::{self, ByLibrary};
use pgr_core::group_state::MemberRole;
use pgr_core::health::retention::Space;
use pgr_core::health::vitals::Vitals;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::moving::resync::ResyncStep;
use pgr_core::replica::{Condition, Effect, Event, Stop};
use pgr_core::runtime::flush_clock::Flushes;
use pgr_core::runtime::host::{Host, News, Status, TransferFrames};
use pgr_core::runtime::listeners::Listeners;
use pgr_core::runtime::peers::Notice;
use pgr_core::runtime::rejoin;
use pgr_core::runtime::start::Site;
use pgr_core::shmem::imsg::message::ToWorker;
use pgr_core::shmem::imsg::wake;
use pgr_core::shmem::imsg::zero_copy::ZeroCopy;
use pgr_core::shmem::{Shared, SlotNo};
use std::collections::VecDeque;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The server as the event loop sees it. Each incarnation of the member has its own.
pub struct PgHost {
    shared: Shared,
    helpers: Helpers,
    zero_copy: ZeroCopy,
    outbox: Outbox,
    positions: Positions,
    /// Slot of the session that waits for START or STOP REPLICATION.
    command: Option<SlotNo>,
    stopping: bool,
    /// Reason why the member can't continue, if the host has detected it.
    broken: Option<String>,
    /// Error after which this process can't continue. The member can continue in the next process.
    interrupted: Option<PgError>,
    secrets: Secrets,
    moving: Moving,
    transfers: Transfers,
    long_answers: LongAnswers,
    /// What sessions wait for to get the group's locks, as it was after the last turn.
    wake_condition: (bool, u64, u64),
    /// Set while this member has failed, and still votes.
    resyncer: Option<Resyncer>,
    /// The resyncer's last step, until the loop has learnt of it.
    step: Option<ResyncStep>,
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
    pub fn new(site: &Site, recovered: Gid, command: Option<SlotNo>, moving: Moving) -> PgHost {
        let (shared, has_data) = (shmem::shared(), site.role != MemberRole::Witness);
        let mut helpers = Helpers::new(guc::helpers(), guc::max_helpers());
        if has_data && shmem::group().database.load(Ordering::SeqCst) != 0 {
            helpers.begin();
        }
        shmem::reports().open_transactions.set(&[]);
        PgHost {
            shared,
            helpers,
            zero_copy: ZeroCopy::new(shared.pool()),
            outbox: Outbox::new(shared, shmem::my_slot()),
            positions: Positions::new(recovered),
            command,
            stopping: false,
            broken: None,
            interrupted: None,
            secrets: Secrets::new(&site.trust),
            moving,
            transfers: Transfers::restored(),
            long_answers: LongAnswers::default(),
            wake_condition: Default::default(),
            resyncer: None,
            step: None,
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

    /// Ends the incarnation, after the replica has taken the sessions' locks from them.
    pub fn close(&mut self) {
        self.long_answers.close();
        Postgres(self.shared).wake_all();
    }

    fn answer(&mut self, to: SlotNo, message: ToWorker) {
        self.outbox.answer(to, message);
    }

    fn push_progress(&mut self, out: &mut VecDeque<Event>) {
        out.push_back(self.positions.report().into());
    }

    /// `None` until the disk has been looked at.
    fn space(&self) -> Option<Space> {
        let known = |stored: &AtomicU64| stored.load(Ordering::Relaxed).checked_sub(1);
        let disks = &shmem::reports().disks;
        let free = known(&disks.log_free)?;
        Some(Space {
            keep_size: guc::log_keep_bytes(),
            free: if log_dir::seems_full() { 0 } else { free },
            data: known(&disks.data_bytes).filter(|_| self.has_data),
        })
    }

    fn condition(&self, flushes: Flushes, copy: Option<Gid>) -> Condition {
        Condition {
            vitals: Vitals {
                clock: Some(backend::now()),
                state: disks::shown_state(),
                priority: guc::leader_priority(),
                committed: shmem::order().shown(),
                flush: flushes.mean,
                collations: self.collations,
                max_prepared: self.has_data.then(two_phase::limit),
                copy,
                secrets: Some(self.secrets.fingerprints()),
                ..Vitals::default()
            },
            flushed: self.positions.flushed(),
            log_waits: flushes.waiting,
            lag_bound: guc::max_lag(),
            join_timeout: guc::join_timeout(),
            idle_log_bytes: guc::idle_transaction_log_bytes(),
            space: self.space(),
            wants_lease: guc::wants_read_lease(),
            drains: guc::drains(),
            leaves_homes: !guc::enable_home_moves(),
        }
    }
}

impl Host for PgHost {
    fn wake_fd(&self) -> io::Result<OwnedFd> {
        let fd = shmem::bell().wake_fd.load(Ordering::Relaxed).cast_signed();
        assert!(fd >= 0, "the postmaster made an eventfd");
        // SAFETY: the postmaster has opened the descriptor, and no process closes it.
        unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()
    }

    fn prepare_to_sleep(&mut self, work_waits: bool, commits: u32) -> bool {
        // Waiting work may need memory, which helpers release when they finish.
        wake::prepare_sleep(self.shared, work_waits || self.outbox.has_work(), commits)
    }

    fn flush(&mut self) {
        take_down(&std::mem::take(&mut self.replayed));
        if let Err(reason) = self.outbox.send_work(&self.helpers) {
            self.broken = Some(reason);
        }
        self.outbox.wake();
        wait::notify(Topic::Room);
        let wake_condition = shmem::lock_state().wake_condition();
        if std::mem::replace(&mut self.wake_condition, wake_condition) != wake_condition {
            wait::notify(Topic::Group);
        }
    }

    fn awake(&mut self) -> Option<Duration> {
        wake::end_sleep(shmem::bell())
    }

    fn collect(&mut self, out: &mut VecDeque<Event>) {
        wake::take_dirty(self.shared, |slot| self.drain(slot, out));
        for helper in self.helpers.take_ended() {
            self.helper_gone(helper, out);
        }
        let swaps = self.moving.messages().map(coordinator::Event::Swap);
        out.extend(swaps.map(Event::Core));
        if let Some(step) = self
            .step
            .take_if(|s| matches!(s, ResyncStep::Claim | ResyncStep::Yield))
        {
            out.push_back(coordinator::Event::ClaimResync(step == ResyncStep::Claim).into());
        }
        self.outbox.send_answers();
        if self.positions.have_moved() {
            self.push_progress(out);
        }
    }

    fn stop(&mut self) -> Option<Stop> {
        if self.broken.is_none()
            && self.interrupted.is_none()
            && let Err(error) = serve_interrupts()
        {
            self.interrupted = Some(error);
        }
        if self.broken.is_some() || self.interrupted.is_some() {
            return Some(Stop::AtOnce);
        }
        // SAFETY: a flag of this process.
        if unsafe { sys::pgr_shim_shutdown_requested() } {
            return Some(Stop::Shutdown);
        }
        (self.step == Some(ResyncStep::Retry) && self.command.is_none()).then_some(Stop::Restart)
    }

    fn carry_out(&mut self, effect: Effect) {
        self.effect(effect);
    }

    fn guest_frame(&mut self, connection: u64, frame: Bytes) {
        self.transfers.frame(TransferEnd::Guest(connection), frame);
    }

    fn transfer_frames(&mut self, has_guest: &dyn Fn(u64) -> bool) -> TransferFrames {
        TransferFrames {
            members: self.transfers.pump(),
            guests: self.transfers.guest_frames(has_guest),
        }
    }

    fn notice(&mut self, notice: &Notice) {
        let news = match notice {
            Notice::Up(m) => format!("connected with member {m}"),
            Notice::Down(m, why) => format!("lost the connection with member {m}: {why}"),
            Notice::Invited(who) => {
                format!("gave the group's secret to {who}, which has an invitation")
            }
            Notice::Refused(why) => format!("refused a connection: {why}"),
        };
        tell(sys::LOG, &news);
    }

    fn tick(
        &mut self,
        &Status {
            stats,
            connected,
            leads,
            flushes,
        }: &Status<'_>,
    ) -> News {
        // The process that was to pass these on may be stopped.
        self.shared.relay().pass_on(latch::wake);
        self.helpers.tick();
        self.transfers.tick();
        self.long_answers.tick();
        self.surveys.tick(stats);
        match &mut self.resyncer {
            None if !self.has_data => {}
            None => {
                index_builder::start_if_due();
                super::failover::keeper::start_if_due();
            }
            // The member is leaving, and its data stays as it is.
            Some(_) if self.command.is_some() => {}
            Some(resyncer) => {
                self.step = resyncer.tick(stats, connected, leads, &mut self.transfers)
            }
        }
        self.positions.tick();
        let level = stats.level.into();
        shmem::group().level.fetch_max(level, Ordering::Relaxed);
        let counters = &shmem::sessions().counters;
        counters.replays.store(stats.replays, Ordering::Relaxed);
        let copy = self.transfers.hold_log(stats);
        News {
            condition: self.condition(flushes, copy),
            commit_delay: guc::commit_delay(),
            trust: self.secrets.tick(),
            needs: self.surveys.news(),
        }
    }

    fn relocate(&mut self, listeners: &mut Listeners) -> Option<String> {
        let moved = self.moving.tick(listeners);
        // This is the last step of a tick.
        wait::notify(Topic::Group);
        moved
    }
}

fn own_dir() -> PathBuf {
    Path::new(shmem::DATA_DIR).join(DIR)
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
