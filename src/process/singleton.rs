//! Background workers that run on one member at a time (`replication_singleton_workers`).
//!
//! Every member starts them. Once they have connected to a replicated database, they wait until
//! their member is the senior one (`locks/directory.rs`); with earlier defaults, until it leads.
//! When that ends, they are told to end, and the postmaster starts them again, or their launcher
//! does (`launchers.rs`). Until they have ended, they can't commit (`worker/singleton.rs`).

use super::channel::{self, slot};
use super::wait::{self, Topic, Wait};
use super::{databases, launchers};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{self, backend, elog, group_locks, shmem, sys, transaction};
use std::cell::Cell;
use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// A worker that waits ends if there is no coordinator for so long. Its own handler may have taken
/// the signal to shut down.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    static IS_ONE: Cell<bool> = const { Cell::new(false) };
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

/// Whether this process is one.
#[must_use]
pub fn is_one() -> bool {
    IS_ONE.get()
}

/// Called when a background worker has connected. Returns when it may run, and `take_over` has kept
/// its predecessor from committing.
pub fn enter(take_over: fn() -> Result<()>) -> Result<()> {
    if !pg::databases::is_singleton()? {
        return Ok(());
    }
    let database = backend::database();
    transaction::before_exit(on_exit)?;
    launchers::note_own();
    let mark = u64::from(database) << 32 | u64::from(std::process::id());
    if !may_run(database) {
        if launchers::is_idle()? {
            // The extension may be about to be committed.
            slot().singleton.store(mark, SeqCst);
            IS_ONE.set(true);
            return Ok(());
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
            slot().singleton.store(mark, SeqCst);
            IS_ONE.set(true);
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
        if databases::is_replicated(database) {
            // Without the mark it counts as dismissed, and so it is started again.
            take_over().inspect_err(|_| slot().singleton.store(0, SeqCst))?;
        }
        guard::check_interrupts()
    })
}

extern "C" fn on_exit(code: c_int, _argument: sys::Datum) {
    let was_dismissed = guard::boundary_nofail(|| slot().singleton.swap(0, SeqCst) == 0);
    if !was_dismissed || !IS_ONE.get() {
        return;
    }
    guard::boundary_nofail(launchers::restart_own);
    if code == 0 {
        // The postmaster does not start a worker again that ends with 0.
        // SAFETY: nothing of Rust is alive here. The remaining callbacks run.
        unsafe { sys::pgr_shim_exit(1) }
    }
}

/// Fails in such a worker if another member may be running it.
pub fn check() -> Result<()> {
    // One that was dismissed has had a successor, even if its member's turn has come again.
    if IS_ONE.get() && (slot().singleton.load(SeqCst) == 0 || !may_run(backend::database())) {
        slot().singleton.store(0, SeqCst);
        return Err(PgError::new(
            "25006",
            "this background worker runs on another member now",
        ));
    }
    Ok(())
}

/// Tells the workers to end, because this member no longer runs them.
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
