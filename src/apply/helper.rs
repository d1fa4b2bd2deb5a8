//! The process of a helper. It takes a changeset, applies it in a transaction, and commits at its
//! turn.

use super::applier::Applier;
use super::changeset;
use super::mailbox::{Request, applied, fetch, log_pool, next, send};
use super::orphans::Sweeper;
use super::set_aside::{self, Failed};
use super::tables::Tables;
use super::visible::{self, is_committed, wait_for};
use super::{current, failover, rebuild, shortcuts, two_phase};
use crate::member::prepared;
use crate::member::resync::inherited;
use crate::member::system_views;
use crate::pg::guard::{self, PgError, Result, internal};
use crate::pg::heap::Context;
use crate::pg::replorigin::OriginSession;
use crate::pg::{self, backend, crash_mark, elog, guc, latch, notify, shmem, sys, transaction};
use crate::process::channel::{self, set_phase, slot};
use crate::process::wait::{self, Topic, Wait};
use crate::process::{commit_order, databases, disks, launchers, lost_xids};
use crate::upgrade::{completion, index_oids};
use crate::worker::{abort_request, fresh};
use pgr_core::changeset::decode::Changeset;
use pgr_core::datadir::crashes::{CRASHES_MAX, Crashes};
use pgr_core::datadir::resync_files;
use pgr_core::ids::Gid;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::clock;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToHelper};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long an index may fail for lack of memory or disk space before it is set aside.
const LACK_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a helper without work keeps statistics to itself. It is PostgreSQL's shortest time
/// between two reports, so a busy helper seldom has to force one.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// Why a helper that waits for its turn rolls back.
const GIVES_WAY: &str = "an earlier transaction lacks resources";

/// Enters the database. Returns false if the helper belongs in another one.
fn enter(number: u32, database: u32) -> Result<bool> {
    let own = shmem::shared().slot(shmem::my_slot());
    own.helper_pid.store(std::process::id(), Ordering::SeqCst);
    backend::start_helper(database)?;
    channel::attach(true);
    slot().streams.store(0, Ordering::SeqCst);
    lost_xids::pass()?;
    visible::attach(number);
    if number == 0 {
        transaction::begin()?;
        // Other helpers wait for this, so that none drops a database meanwhile.
        if !databases::is_loaded() {
            databases::load_all()?;
            failover::load()?;
            shmem::applied()
                .databases
                .is_loaded
                .store(1, Ordering::SeqCst);
            wait::notify(Topic::Chores);
        }
        system_views::serve_postgres()?;
        transaction::commit()?;
        if Some(database) != databases::any() {
            return Ok(false);
        }
        inherited::remove()?;
        rebuild::go_on_after_start(prepared::take_copied()?)?;
        completion::look()?;
    }
    Ok(true)
}

/// Main function of helper `number`. Number 0 is reserved for the next GID to commit.
pub fn main(number: u32) -> Result<()> {
    let wanted = pg::databases::of_worker();
    let Some(database) = choose_database(number, wanted)? else {
        return Ok(());
    };
    match enter(number, database) {
        Ok(true) => {}
        // Another helper has needed one of its locks, such as that of the database. The coordinator
        // starts this one again.
        Err(error) if error.sqlstate() == "40001" && abort_request::is_made() => return Ok(()),
        other => return other.map(drop),
    }
    crash_mark::attach(number)?;
    let crashes = Crashes::read(Path::new(shmem::DATA_DIR), shmem::order().shown())
        .map_err(|e| internal(format!("could not read the crashes of helpers: {e}")))?;
    let mut helper = Helper {
        tables: Tables::new()?,
        memory: Context::scratch(c"pgr helper")?,
        alone_until: crashes.last_suspect(),
        doubted: None,
        dropped: Some(wanted).filter(|wanted| databases::oid(*wanted) != database),
        crashes,
    };
    send(ToCoordinator::HelperReady { helper: number })?;
    let mut sweeper = (number == 0).then(Sweeper::new);
    let mut report_due = None;
    loop {
        crash_mark::clear();
        fresh::end_invalidations();
        guc::reload_if_asked()?;
        sweeper.as_mut().map_or(Ok(()), Sweeper::sweep)?;
        match next() {
            Some(ToHelper::Apply(request)) if helper.dropped.is_some() => {
                // A new database may have got the number. The next process goes there.
                if helper.dropped.is_some_and(databases::is_usable) {
                    return Ok(());
                }
                helper.apply(request)?;
            }
            Some(ToHelper::Apply(request)) => helper.apply_next(request)?,
            // The transaction is applied at its turn, where crashes count against its GID.
            Some(ToHelper::StreamBegin { first, .. })
                if helper.dropped.is_some() || helper.crashes.quarantine_stream(first) =>
            {
                send(ToCoordinator::StreamEnded { first })?;
            }
            Some(ToHelper::StreamBegin { first, origin }) => {
                crash_mark::streams(first);
                helper.apply_stream(first, origin)?;
            }
            // These belong to an attempt that was given up.
            Some(
                ToHelper::Fragment { .. }
                | ToHelper::StreamFragment { .. }
                | ToHelper::StreamEnd { .. },
            ) => {}
            // After STOP REPLICATION, so it is no error.
            None if backend::is_terminated() && shmem::group().has_ended() => return Ok(()),
            // It is not needed any more, or its database is copied or dropped.
            None if backend::is_terminated() && (wanted != 0 || is_closing(database)) => {
                return Ok(());
            }
            None => {
                if backend::logs_memory() {
                    log_pool();
                }
                guard::check_interrupts()?;
                let sweep = sweeper.as_ref().and_then(Sweeper::longest_sleep);
                let report = report_before_sleep(&mut report_due)?;
                let longest = sweep.into_iter().chain(report).min();
                wait::idle(longest, sys::WAIT_EVENT_REPLICATION_HELPER_MAIN);
            }
        }
    }
}

/// Reports statistics as an idle backend does: what is left over is forced out when it is `due`.
/// Returns the time until then.
fn report_before_sleep(due: &mut Option<Instant>) -> Result<Option<Duration>> {
    let now = Instant::now();
    let force = due.take_if(|due| *due <= now).is_some();
    *due = transaction::report_statistics(force)?.then(|| due.unwrap_or(now + REPORT_DELAY));
    Ok(due.map(|due| due - now))
}

fn is_closing(database: u32) -> bool {
    shmem::applied().databases.closing.load(Ordering::SeqCst) == database
}

/// Waits until helper 0 has read which databases are replicated. Returns false without a group.
fn await_marks() -> Result<bool> {
    Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN)
        .woken_by(Topic::Chores)
        .woken_by(Topic::Group)
        .until(|| Ok(!databases::has_group() || databases::is_loaded()))?;
    Ok(databases::has_group())
}

/// The database in which a helper works for the one with this number. If that was dropped, it
/// passes the turns of the last changesets from another one.
fn choose_database(helper: u32, number: u32) -> Result<Option<u32>> {
    if helper == 0 && databases::has_group() && !databases::is_loaded() {
        // The stored list may be out of date. Any database will do to read the marks.
        let attempt = shmem::applied()
            .databases
            .attempts
            .fetch_add(1, Ordering::SeqCst) as usize;
        let others = resync_files::database_folders(Path::new(shmem::DATA_DIR)).unwrap_or_default();
        return Ok(databases::any()
            .into_iter()
            .chain(others.keys().copied())
            .cycle()
            .nth(attempt));
    }
    let is_there = await_marks()? && databases::is_usable(number);
    Ok(is_there
        .then(|| databases::oid(number))
        .or_else(databases::any))
}

/// The state of a helper's process.
pub struct Helper {
    pub(super) tables: Tables,
    pub(super) memory: Context,
    /// The last GID of a batch that has failed or crashed. Its changesets are applied one by one.
    pub(super) alone_until: Gid,
    /// The GID at which an index has failed, and when it failed first.
    doubted: Option<(Gid, Instant)>,
    /// The database for which this helper was started, if that was dropped before.
    dropped: Option<u32>,
    /// Crashes before this helper began.
    pub(super) crashes: Crashes,
}

impl Helper {
    /// Applies a changeset, and reports the result.
    pub(super) fn apply(&mut self, request: Request) -> Result<()> {
        if is_committed(&request) {
            return applied(request.gid);
        }
        if self.crashes.quarantine(request.gid) {
            let message = format!("helpers have crashed {CRASHES_MAX} times on it");
            return failed(&request, "XX000", &message);
        }
        // After a crash the suspects go one by one, so that the next crash names its cause.
        let before = Gid(request.gid.0 - 1).min(self.crashes.last_suspect());
        wait_for(request.depends_on.max(before), || Ok(()))?;
        crash_mark::applies(request.gid, request.gid);
        let done = loop {
            if disks::is_lacking() {
                wait_for(Gid(request.gid.0 - 1), || Ok(()))?;
            }
            let kept = !self.tables.is_empty();
            current::apply(&request);
            set_aside::take_failed();
            let done = self.attempt(&request);
            current::set(None);
            let Err(error) = done else { break Ok(()) };
            // A transaction with a lower GID needed a lock that this one held. Begin again after
            // it.
            let gave_way = error.sqlstate() == "40001"
                && (abort_request::is_made() || error.message() == GIVES_WAY);
            let report = (error.sqlstate(), error.message());
            self.roll_back()?;
            if is_committed(&request) {
                break Ok(());
            }
            // Tables kept open from earlier transactions were not locked since, so an index may
            // have been replaced. Now everything is opened again, so the next failure has another
            // reason.
            if shortcuts::takes_failure() || gave_way || kept {
                continue;
            }
            if !self.sets_aside(&request, &report)? {
                break Err(report);
            }
        };
        let leaves_work = set_aside::take_work();
        match done {
            Ok(()) => {
                if leaves_work {
                    rebuild::go_on()?;
                }
                self.committed(std::iter::once(&request))
            }
            Err((sqlstate, message)) => failed(&request, &sqlstate, &message),
        }
    }

    /// If an index made an attempt fail, sets the index aside. Returns whether the changeset can be
    /// tried again at once.
    fn sets_aside(
        &mut self,
        request: &Request,
        (sqlstate, message): &(String, String),
    ) -> Result<bool> {
        let Some(failed) = set_aside::take_failed() else {
            return Ok(false);
        };
        // An error that passes is not the fault of the index. So serialization failures and
        // cancellations are tried again once, and a lack of resources for a while. If the error
        // stays, the index is set aside all the same, because an operator class can raise any
        // error.
        let before = self.doubted.filter(|(gid, _)| *gid == request.gid);
        let (_, since) = *self
            .doubted
            .insert(before.unwrap_or((request.gid, Instant::now())));
        match &sqlstate[..2] {
            "40" | "57" if before.is_none() => return Ok(true),
            "53" if since.elapsed() < LACK_TIMEOUT => return Ok(false),
            _ => {}
        }
        let index = match failed {
            Failed::Entry(index) => index,
            Failed::Build(index) => {
                elog::log(
                    sys::WARNING,
                    &format!(
                        "a new index of transaction {} can't be built, and is not used until it is: {message}",
                        request.gid
                    ),
                );
                set_aside::add_unbuilt(index);
                return Ok(true);
            }
        };
        // Backends that use the index must give way, as they do for a changeset.
        current::apply(request);
        let done = self
            .begin(request)
            .map(drop)
            .and_then(|()| rebuild::set_aside(index, request.gid, message));
        current::set(None);
        if let Err(error) = &done {
            elog::log(
                sys::WARNING,
                &format!("could not set index {index} aside: {error}"),
            );
            self.roll_back()?;
        }
        Ok(done.unwrap_or(false))
    }

    /// Reports changesets that were committed together.
    pub(super) fn committed<'r>(
        &mut self,
        requests: impl Iterator<Item = &'r Request>,
    ) -> Result<()> {
        let mut last = Gid::ZERO;
        for request in requests {
            if request.origin != shmem::group().me() {
                shmem::sessions()
                    .counters
                    .applied
                    .fetch_add(1, Ordering::Relaxed);
            }
            last = request.gid;
        }
        latch::stop_point(c"replication-helper-committed");
        index_oids::committed();
        launchers::committed();
        shortcuts::committed();
        applied(last)?;
        transaction::report_statistics(false).map(drop)
    }

    /// Begins a transaction that has the GID of this job.
    pub(super) fn begin(&mut self, request: &Request) -> Result<Applier<'_>> {
        if request.origin != shmem::group().me() {
            shmem::applied()
                .applied_at
                .store(clock::now_us(), Ordering::Relaxed);
        }
        let snapshot = transaction::begin()?;
        let slot = slot();
        slot.ticket
            .store(transaction::local_id().into(), Ordering::SeqCst);
        slot.gid.store(request.gid.0, Ordering::SeqCst);
        set_phase(Phase::Certified);
        Applier::new(&mut self.tables, &self.memory, snapshot)
    }

    /// Rolls back the current transaction, and closes all tables.
    pub(super) fn roll_back(&mut self) -> Result<()> {
        let settled = self.tables.settle_files();
        backend::abort_all()?;
        self.tables.forget()?;
        settled
    }

    /// Commits an empty transaction that has the GID of a changeset.
    fn pass_turn(&mut self, request: &Request) -> Result<()> {
        current::apply(request);
        let applier = self.begin(request)?;
        transaction::xid()?;
        applier.finish()?;
        transaction::commit()
    }

    /// Ends the transaction in which a changeset was applied, and passes its turn.
    pub(super) fn conclude(&mut self, request: &Request, changeset: &Changeset<'_>) -> Result<()> {
        if two_phase::conclude(request, changeset)? {
            Ok(())
        } else {
            self.pass_turn(request)
        }
    }

    fn attempt(&mut self, request: &Request) -> Result<()> {
        let changeset = changeset::reopen(request)?;
        let is_void = self.dropped.is_some() && !changeset::concerns_server(&changeset)?;
        if is_void || two_phase::is_prepared(&changeset) {
            return self.pass_turn(request);
        }
        // After a crash, the next one must be the fault of this changeset.
        let is_alone = request.gid <= self.alone_until || !request.outline.has_only_rows();
        let mut applier = self.begin(request)?;
        if !is_alone {
            applier.read_ahead_for(std::iter::once(request))?;
        }
        let _origin_session = changeset.replorigin().map(OriginSession::new).transpose()?;
        changeset::apply(&changeset, request.gid, &mut applier, |nth| {
            fetch(request.gid, nth)
        })?;
        applier.finish()?;
        self.conclude(request, &changeset)
    }
}

/// Reports that an attempt has failed.
fn failed(request: &Request, sqlstate: &str, message: &str) -> Result<()> {
    let (gid, origin) = (request.gid, request.origin);
    shmem::sessions()
        .counters
        .helper_errors
        .fetch_add(1, Ordering::Relaxed);
    elog::log(
        sys::WARNING,
        &format!("could not apply transaction {gid} of member {origin}: {message} ({sqlstate})"),
    );
    let sqlstate = guard::pack_sqlstate(sqlstate);
    send(ToCoordinator::HelperFailed { gid, sqlstate })
}

/// The last step of a helper before its commit record: waits for the commit turn.
pub fn pre_commit() -> Result<bool> {
    let Some((first, last)) = current::positions() else {
        return Ok(true);
    };
    let gid = first.gid;
    latch::fail_point(c"replication-apply")?;
    let logged = &shmem::order().logged;
    commit_order::wait_for_turn(logged, gid).until(|| {
        if logged.passed() >= gid {
            return Err(internal(format!("transaction {gid} is committed already")));
        }
        match commit_order::has_turn(logged, gid) {
            // Its locks may be what an earlier transaction has no room for.
            false if disks::is_lacking() => Err(PgError::new("40001", GIVES_WAY)),
            has_turn => Ok(has_turn),
        }
    })?;
    notify::queue_ordered(&mut 0)?;
    notify::set_sender(0);
    commit_order::enter(first, last);
    Ok(true)
}
