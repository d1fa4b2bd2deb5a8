//! LOCK TABLE on a system catalog.
//!
//! It takes the group's strong lock, so writers of the catalog wait for it on all members. Readers
//! wait only on its own member: they fill caches at moments when no question can be asked.
//!
//! A schema change unlocks each catalog long before its COMMIT, so it may commit under another
//! session's LOCK TABLE, as on one server. Helpers therefore pass that lock (`apply/blocked.rs`).
//! That is safe because LOCK TABLE does nothing to the catalog. Once the transaction takes a strong
//! lock on a catalog for any other reason, as for REINDEX, helpers pass none of its locks any more,
//! and it waits for those that have.

use super::objects::{self, can_ask};
use super::session::with;
use crate::pg::group_locks::{self, is_held};
use crate::pg::guard::Result;
use crate::pg::{shmem, sys, transaction};
use crate::process::channel::slot;
use pgr_core::locks::key::{COMMIT_GATE, Lock, Mode};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::shmem::part::Part;
use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;

/// What a transaction has taken strong locks on catalogs for.
#[derive(Clone, Copy)]
pub(super) struct Uses {
    /// Whether LOCK TABLE is running.
    in_statement: bool,
    by_statement: bool,
    /// The subtransaction that has taken the first lock for another reason.
    for_work: Option<u32>,
}

impl Uses {
    pub const NONE: Uses = Uses {
        in_statement: false,
        by_statement: false,
        for_work: None,
    };

    fn publish(self) {
        let only_locks = self.by_statement && self.for_work.is_none();
        slot().only_locks_catalogs.store(only_locks.into(), SeqCst);
    }

    /// Called when a subtransaction was rolled back.
    pub fn subtransaction_aborted(&mut self, ended: u32) {
        self.in_statement = false;
        if self.for_work.take_if(|first| *first >= ended).is_some() {
            self.publish();
        }
    }
}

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

/// Does the work of [`objects::before_lock`] for a catalog.
pub(super) fn before_lock(tag: &sys::LOCKTAG, lock: Lock, wait_policy: WaitPolicy) -> Result<bool> {
    if slot().part() != Some(Part::Session) {
        return Ok(true);
    }
    let mode = lock.mode.lock_number();
    let asks = shmem::lock_state().mode().locks_catalogs() && can_ask();
    let waits = asks && may_wait();
    let pass = |weak| {
        let lock = Lock { mode: weak, ..lock }.as_remote_lock();
        objects::pass(lock, wait_policy, false, || is_held(tag, mode))
    };
    if lock.mode.is_weak() {
        return Ok(!waits || pass(lock.mode)?);
    }
    // CREATE COLLATION takes this mode as LOCK TABLE would, only to keep other writers out.
    let is_statement = waits && lock.mode == Mode::ShareRowExclusive
        || asks && with(|s| s.transaction.catalogs.in_statement);
    if is_statement {
        if !objects::strong(of_group(lock), wait_policy)? {
            return Ok(false);
        }
    } else if waits {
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
    let work = (!is_statement).then(transaction::current_subtransaction);
    let by_statement = with(|s| {
        let uses = &mut s.transaction.catalogs;
        uses.by_statement |= is_statement;
        uses.for_work = uses.for_work.or(work);
        uses.publish();
        uses.by_statement
    });
    if by_statement && !is_statement {
        group_locks::await_lockers(tag, mode)?;
    }
    Ok(())
}

/// Whether the session has a lock on a catalog for which this one of the group stands.
pub(super) fn is_in_lock_manager(tag: &sys::LOCKTAG, mode: Mode) -> bool {
    is_held(tag, mode.lock_number())
        || mode == Mode::Exclusive && is_held(tag, Mode::AccessExclusive.lock_number())
}

/// Called when the lock manager has released a lock on a catalog. Returns whether the session has
/// released the group's with it.
pub(super) fn unlocked(tag: &sys::LOCKTAG, lock: Lock) -> bool {
    let lock = of_group(lock);
    let ends = with(|s| s.objects.contains(&lock)) && !is_in_lock_manager(tag, lock.mode);
    if ends {
        objects::release(lock);
    }
    ends
}
