//! LOCK TABLE on a system catalog.
//!
//! LOCK TABLE takes the group's strong lock, so writers of the catalog wait for it on all members.
//! Readers wait only on its own member: they fill caches at moments when no question can be asked.
//!
//! A schema change unlocks each catalog long before its COMMIT, so it may commit under another
//! session's LOCK TABLE, as on one server. Helpers therefore pass that lock (`apply/blocked.rs`).
//! That is safe because LOCK TABLE does nothing to the catalog. Once the transaction takes a strong
//! lock on a catalog for any other reason, as for REINDEX, helpers pass none of its locks any more,
//! and it waits for those that have.

use super::locker::{LOCKER, run};
use super::objects::{self, can_ask};
use super::session::with;
use crate::pg::group_locks::{self, is_held};
use crate::pg::guard::Result;
use crate::pg::{sys, transaction};
use crate::process::channel::{self, slot};
use pgr_core::locks::key::{COMMIT_GATE, Lock, Mode};
use pgr_core::session::phase::Phase;
use pgr_core::shmem::part::ProcessKind;
use std::ffi::c_int;

/// Called when LOCK TABLE begins, and when it has ended without an error.
pub fn lock_statement(begins: bool) {
    with(|s| s.transaction.catalogs.in_statement = begins);
}

/// The group's lock that stands for a strong one on a catalog. It lets readers pass.
fn of_group(lock: Lock) -> Lock {
    match lock.mode {
        Mode::AccessExclusive => Lock {
            mode: Mode::Exclusive,
            ..lock
        },
        _ => lock,
    }
}

/// Like [`objects::before_lock`], for a catalog.
pub fn before_lock(tag: &sys::LOCKTAG, mode: c_int, waits: bool) -> Result<bool> {
    let is_open = || channel::phase() == Phase::Open && slot().part() == Some(ProcessKind::Session);
    let Some(lock) = objects::lock_of(tag, mode).filter(|_| is_open()) else {
        return Ok(true);
    };
    let wait_policy = objects::wait_policy(waits);
    let asks = can_ask();
    let yields = asks && may_wait();
    let pass = |weak| {
        let lock = Lock { mode: weak, ..lock }.as_remote_lock();
        run(LOCKER.pass(lock, wait_policy, false, || is_held(tag, mode)))
    };
    if lock.mode.is_weak() {
        return Ok(!yields || pass(lock.mode)?);
    }
    // CREATE COLLATION takes this mode as LOCK TABLE would, only to keep other writers out.
    let is_statement = yields && lock.mode == Mode::ShareRowExclusive
        || asks && with(|s| s.transaction.catalogs.in_statement);
    if is_statement {
        if !objects::strong(of_group(lock), wait_policy)? {
            return Ok(false);
        }
    } else if yields {
        if !pass(Mode::RowExclusive)? {
            return Ok(false);
        }
        // No release of that mode will follow.
        slot().backend_state.withdraw();
    }
    if lock.mode.is_against_weak() {
        note_use(tag, mode, is_statement)?;
    }
    Ok(true)
}

/// Whether a writer of a catalog may wait for other members. Maintenance could block a helper
/// meanwhile, and a session in the commit gate must stay announced there.
fn may_wait() -> bool {
    let announced = slot().backend_state.announced();
    !objects::is_maintenance() && announced.is_none_or(|lock| lock.key.id != COMMIT_GATE)
}

fn note_use(tag: &sys::LOCKTAG, mode: c_int, is_statement: bool) -> Result<()> {
    let subtransaction = transaction::current_subtransaction();
    if is_statement {
        with(|s| s.transaction.catalogs.add_statement());
    } else if with(|s| s.transaction.catalogs.add_work(subtransaction)) {
        group_locks::await_lockers(tag, mode)?;
    }
    Ok(())
}

/// Like [`objects::unlocked`], for a catalog. A schema change releases many such locks, so only the
/// end of one of the group's waits for other members.
pub fn unlocked(tag: &sys::LOCKTAG, mode: c_int) {
    let Some(lock) = objects::lock_of(tag, mode).map(of_group) else {
        return;
    };
    if LOCKER.token_of(lock).is_some() && !objects::is_in_lock_manager(lock) {
        return objects::unlocked(tag, lock.mode.lock_number());
    }
    let state = &slot().backend_state;
    state.withdraw_if(lock);
    if state.take_watch() {
        LOCKER.wake_manager();
    }
}
