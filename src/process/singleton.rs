//! Background workers that run on one member at a time (`replication_singleton_workers`).
//!
//! Every member starts them. Once they have connected to a replicated database, they wait until
//! their member is the senior one (`locks/directory.rs`).
//! When that ends, they are told to end, and the postmaster starts them again, or their launcher
//! does (`launchers.rs`). Until they have ended, they can't commit (`worker/singleton.rs`).
//!
//! A scheduler often leaves its jobs to other processes: to background workers that it starts, or
//! to sessions that it opens. These *followers* end with its turn, too. A follower on another
//! member ends when that member applies the successor's takeover.

use super::channel::{self, slot};
use super::wait::{self, Topic, Wait};
use super::{databases, launchers};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{self, backend, elog, group_locks, shmem, sys, transaction};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::writeset::hash::Digest;
use std::cell::Cell;
use std::ffi::{CString, c_int};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// A worker that waits ends if there is no coordinator for so long. Its own handler may have taken
/// the signal to shut down.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// A longer time without a scheduler is worse than a job that is repeated.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(300);

/// Which worker a singleton is.
#[derive(Clone, Copy)]
pub struct Singleton {
    /// The OID of its database on this server.
    pub database: u32,
    /// A digest of its name.
    pub name: u32,
}

thread_local! {
    /// The singleton that this process is, or follows.
    static OWN: Cell<Option<Singleton>> = const { Cell::new(None) };
    /// If that runs on another member, the takeover by which it has begun.
    static REMOTE: Cell<Option<Takeover>> = const { Cell::new(None) };
}

/// The member on which a singleton has taken over, and the GID at which it has.
#[derive(Clone, Copy)]
struct Takeover {
    member: MemberId,
    gid: Gid,
}

impl Takeover {
    fn here(gid: Gid) -> Self {
        let member = shmem::group().me();
        Self { member, gid }
    }

    /// Has this process ended by the next takeover of another member. Either the helper that
    /// applies that sees the mark, or [`Takeover::is_over`] is true after this call.
    fn mark(self) {
        let mark = &slot().takeover;
        mark.gid.store(self.gid.0, SeqCst);
        let member_and_pid = with_own_pid(self.member.0.into());
        mark.member_and_pid.store(member_and_pid, SeqCst);
    }

    /// Whether a singleton has taken over on any other member since.
    fn is_over(self) -> bool {
        let known = &shmem::server().takeovers;
        let last_elsewhere = shmem::with_state_lock(|| {
            match known.last_member.load(SeqCst) == u32::from(self.member.0) {
                true => known.elsewhere_gid.load(SeqCst),
                false => known.last_gid.load(SeqCst),
            }
        });
        last_elsewhere > self.gid.0
    }
}

/// Whether the workers of a database may run on this member.
#[must_use]
pub fn may_run(database: u32) -> bool {
    !databases::is_replicated(database) || shmem::reports().runs_singletons.load(SeqCst) == 1
}

/// Sets whether this member runs them. Only the coordinator calls this.
pub fn run(runs: bool) {
    let ran = shmem::reports().runs_singletons.swap(runs.into(), SeqCst) == 1;
    if runs && !ran {
        wait::notify(Topic::Lead);
    } else if ran && !runs {
        dismiss_all();
    }
}

/// The singleton that this process is, or follows.
#[must_use]
pub fn own() -> Option<Singleton> {
    OWN.get()
}

/// Two numbers as a slot has them.
fn with_own_pid(high: u32) -> u64 {
    u64::from(high) << 32 | u64::from(std::process::id())
}

/// From now on, the coordinator dismisses this process when the turn of the singleton is over.
fn mark(singleton: Singleton) {
    slot()
        .singleton
        .store(with_own_pid(singleton.database), SeqCst);
    OWN.set(Some(singleton));
}

/// Called when a background worker has connected. Returns when it may run, and `take_over` has kept
/// its predecessor from committing.
pub fn enter(take_over: fn(Singleton) -> Result<Gid>) -> Result<()> {
    // The workers for the jobs of pg_cron have the type by which the setting names its launcher.
    if let Some(pid) = pg::databases::worker_starter() {
        follow(pid)?;
    }
    if OWN.get().is_some() || !pg::databases::is_singleton()? {
        return Ok(());
    }
    let database = backend::database();
    let name = Digest::new().bytes(pg::databases::worker_name().to_bytes());
    let name = name.finish() as u32;
    let singleton = Singleton { database, name };
    transaction::before_exit(on_exit)?;
    launchers::note_own();
    slot().singleton_name.store(with_own_pid(name), SeqCst);
    if !may_run(database) {
        if launchers::is_idle()? {
            // The extension may be about to be committed.
            mark(singleton);
            let takeover = Takeover::here(shmem::order().shown());
            return pg::databases::sign_connections(&remark(singleton, takeover));
        }
        elog::log(
            sys::LOG,
            "this background worker waits, because another member of the replication group runs it",
        );
    }
    let mut coordinated = Instant::now();
    let look = || {
        // Either the coordinator sees the mark, or this process sees that its turn is over.
        if may_run(database) {
            mark(singleton);
            if may_run(database) {
                return Ok(true);
            }
        }
        if channel::has_coordinator() {
            coordinated = Instant::now();
        } else if coordinated.elapsed() > COORDINATOR_TIMEOUT {
            return Err(PgError::new(
                "57P03",
                "the replication group has no coordinator here",
            ));
        }
        Ok(false)
    };
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_LEAD).woken_by(Topic::Lead);
    pg::databases::mortal(|| {
        wait.until(look)?;
        let mut remarked = CString::default();
        if databases::is_replicated(database) {
            await_clock_of_predecessor()?;
            // Without the mark it counts as dismissed, and so it is started again.
            let gid = take_over(singleton).inspect_err(|_| slot().singleton.store(0, SeqCst))?;
            let takeover = Takeover::here(gid);
            takeover.mark();
            if takeover.is_over() {
                slot().singleton.store(0, SeqCst);
                return Err(moved());
            }
            remarked = remark(singleton, takeover);
        }
        pg::databases::sign_connections(&remarked)?;
        guard::check_interrupts()
    })
}

/// A scheduler goes by its own member's clock. If that of its predecessor is ahead, it would repeat
/// the jobs of the time between the two. So it waits until that time has passed.
fn await_clock_of_predecessor() -> Result<()> {
    let last = shmem::server().takeovers.last_member.load(SeqCst);
    // A member that has started since the last takeover does not know whose that was.
    let rows = shmem::reports().health.get().into_iter();
    let former = rows.filter(|row| last == 0 || u32::from(row.id) == last);
    let fastest = former
        .filter_map(|row| Some((row.clock_ahead?, row.id)))
        .max();
    let (Some((ahead, member)), begun) = (fastest, Instant::now()) else {
        return Ok(());
    };
    let news = format!(
        "the clock of member {member}, which may have run this background worker, is {} s ahead",
        ahead.as_secs()
    );
    if ahead > CLOCK_WAIT_MAX {
        elog::log(sys::WARNING, &format!("{news}, so jobs may run twice"));
        return Ok(());
    }
    if ahead.as_secs() > 0 {
        elog::log(sys::LOG, &format!("{news}, so it waits as long"));
    }
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_LEAD).polling();
    wait.until(|| Ok(begun.elapsed() >= ahead)).map(drop)
}

/// Called when a session begins. Fails if a singleton has opened it whose turn is over.
pub fn enter_session() -> Result<()> {
    match pg::databases::connection_signer() {
        Some(pid) if !follow(pid)? => Err(moved()),
        Some(_) => Ok(()),
        None => remote_signer().map_or(Ok(()), |(singleton, takeover)| {
            follow_remote(singleton, takeover)
        }),
    }
}

fn follow_remote(singleton: Singleton, takeover: Takeover) -> Result<()> {
    OWN.set(Some(singleton));
    REMOTE.set(Some(takeover));
    transaction::before_exit(on_exit)?;
    takeover.mark();
    check()
}

/// What other members must know to follow a singleton: its group, member, takeover, database and
/// name.
fn remark(Singleton { database, name }: Singleton, takeover: Takeover) -> CString {
    let (group, member, gid) = (shmem::group().id().0, takeover.member.0, takeover.gid.0);
    let number = databases::number(database);
    CString::new(format!("{group}/{member}/{gid}/{number}/{name}")).expect("digits")
}

/// Reverses [`remark`], if this session has one of this group.
fn remote_signer() -> Option<(Singleton, Takeover)> {
    let mut parts = pg::databases::connection_remark()?.split('/');
    let group: u64 = parts.next()?.parse().ok()?;
    let member = MemberId(parts.next()?.parse().ok()?);
    let gid = Gid(parts.next()?.parse().ok()?);
    let mut next = || parts.next()?.parse::<u32>().ok();
    let (database, name) = (databases::oid(next()?), next()?);
    let signer = (Singleton { database, name }, Takeover { member, gid });
    (group == shmem::group().id().0).then_some(signer)
}

/// Notes that a singleton has taken over on this member at this GID, which is not visible yet. All
/// singletons run on one member, so it does not matter which one it is.
///
/// The processes of earlier takeovers on other members end. That includes a singleton whose turn it
/// still is, if the takeover of its predecessor was ordered late: it is started again, and takes
/// over anew.
pub fn note_takeover(member: MemberId, gid: Gid) {
    let known = &shmem::server().takeovers;
    let member = u32::from(member.0);
    shmem::with_state_lock(|| {
        // Helpers may come here in any order.
        let last = known.last_gid.fetch_max(gid.0, SeqCst);
        if known.last_member.load(SeqCst) != member {
            known.elsewhere_gid.fetch_max(last.min(gid.0), SeqCst);
            if gid.0 > last {
                known.last_member.store(member, SeqCst);
            }
        }
    });
    for slot in shmem::shared().slots() {
        let marked = &slot.takeover.member_and_pid;
        let mark = marked.load(SeqCst);
        if mark != 0
            && (mark >> 32) as u32 != member
            && slot.takeover.gid.load(SeqCst) < gid.0
            && marked.compare_exchange(mark, 0, SeqCst, SeqCst).is_ok()
        {
            slot.singleton.store(0, SeqCst);
            group_locks::signal((mark as u32).cast_signed(), true);
        }
    }
}

/// Called when the server enters a group, whose GIDs may be lower than those of its last one.
pub fn forget_takeovers() {
    let known = &shmem::server().takeovers;
    shmem::with_state_lock(|| {
        known.last_gid.store(0, SeqCst);
        known.last_member.store(0, SeqCst);
        known.elsewhere_gid.store(0, SeqCst);
    });
    for slot in shmem::shared().slots() {
        slot.takeover.member_and_pid.store(0, SeqCst);
    }
}

/// Follows the singleton with this PID, if its database is replicated. Returns false if no
/// singleton has the PID, and fails if it is dismissed.
fn follow(pid: u32) -> Result<bool> {
    let mut slots = shmem::shared().slots().iter();
    let Some((leader, named)) = slots.find_map(|slot| {
        let named = slot.singleton_name.load(SeqCst);
        (named as u32 == pid).then_some((slot, named))
    }) else {
        return Ok(false);
    };
    let marked = leader.singleton.load(SeqCst);
    let (database, name) = ((marked >> 32) as u32, (named >> 32) as u32);
    if marked != 0 && !databases::is_replicated(database) {
        return Ok(true);
    }
    transaction::before_exit(on_exit)?;
    mark(Singleton { database, name });
    // Either the coordinator sees the mark, or this process sees that the turn is over. If the turn
    // has come again meanwhile, the singleton has lost its own mark.
    if marked as u32 == pid && may_run(database) && leader.singleton.load(SeqCst) == marked {
        Ok(true)
    } else {
        Err(moved())
    }
}

extern "C" fn on_exit(code: c_int, _argument: sys::Datum) {
    let (is_follower, was_dismissed) = guard::boundary_nofail(|| {
        slot().takeover.member_and_pid.store(0, SeqCst);
        let was_unset = |field: &AtomicU64| field.swap(0, SeqCst) == 0;
        (
            was_unset(&slot().singleton_name),
            was_unset(&slot().singleton),
        )
    });
    if is_follower || !was_dismissed || OWN.get().is_none() {
        return;
    }
    guard::boundary_nofail(launchers::restart_own);
    if code == 0 {
        // The postmaster does not start a worker again that ends with 0.
        // SAFETY: nothing of Rust is alive here. The remaining callbacks run.
        unsafe { sys::pgr_shim_exit(1) }
    }
}

/// Fails in a singleton and in its followers, if another member may be running it.
pub fn check() -> Result<()> {
    if let Some(takeover) = REMOTE.get() {
        return if takeover.is_over() {
            Err(moved())
        } else {
            Ok(())
        };
    }
    // One that was dismissed has had a successor, even if its member's turn has come again.
    if let Some(Singleton { database, .. }) = OWN.get()
        && (slot().singleton.load(SeqCst) == 0 || !may_run(database))
    {
        slot().singleton.store(0, SeqCst);
        return Err(moved());
    }
    Ok(())
}

fn moved() -> PgError {
    let message = match slot().singleton_name.load(SeqCst) {
        0 => "the background worker that has started this process no longer runs on its member",
        _ => "this background worker runs on another member now",
    };
    PgError::new("25006", message)
}

/// Tells the workers and their followers to end, because this member no longer runs them.
fn dismiss_all() {
    for slot in shmem::shared().slots() {
        let mark = slot.singleton.load(SeqCst);
        if mark != 0
            && !may_run((mark >> 32) as u32)
            && slot
                .singleton
                .compare_exchange(mark, 0, SeqCst, SeqCst)
                .is_ok()
        {
            group_locks::signal((mark as u32).cast_signed(), true);
        }
    }
}
