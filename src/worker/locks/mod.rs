//! Connects PostgreSQL's locks with those that span the group. `src/core/session/locker` asks for
//! these.

mod advisory;
pub mod ask;
pub mod catalog_rows;
mod catalog_uses;
pub mod catalogs;
pub mod commit;
mod deferrable;
pub mod local_wait;
pub mod locker;
pub mod maintenance_workers;
pub mod objects;
pub mod prefetch;
pub mod prepared;
pub mod refusals;
mod row_queue;
pub mod rows;
pub mod session;
pub mod turns;

pub use advisory::end_if_lost;

use crate::pg::{backend, group_locks, guess, latch, shmem};
use crate::process::channel::slot;
use locker::{LOCKER, run};
use pgr_core::changeset::Key;
use pgr_core::ids::Gid;
use pgr_core::locks::key::Lock;
use pgr_core::locks::lock_state::End;
use session::{Rollback, TAKES_PART, Transaction, with};
use std::sync::atomic::Ordering;

/// Called when a transaction has ended at all levels, before its locks of this server end.
pub fn transaction_ended() {
    if TAKES_PART.get() == Some(true) {
        latch::stop_point(c"replication-lock-release");
    }
    if LOCKER.has_asked_for_rows() {
        group_locks::set_tries_row(false);
        group_locks::set_rechecks_unique(false);
    }
    LOCKER.transaction_ended();
    with(|s| s.transaction = Transaction::new());
}

/// Called when the client's request is done.
pub fn request_done() {
    LOCKER.request_done();
    group_locks::set_counts_trips(LOCKER.is_borrowing());
}

/// Called when the transaction is about to be rolled back at all levels. Its subtransactions may
/// come first.
pub fn aborts() {
    if TAKES_PART.get() == Some(true) {
        if !is_aborted() {
            refusals::begin_local_end();
        }
        with(|s| s.transaction.rollback = Rollback::All);
    }
}

/// Called when a subtransaction is about to be rolled back.
pub fn aborts_subtransaction(id: u32) {
    if backend::is_exiting() {
        aborts();
    }
    // A guess has taken no lock of the group. A transaction that is ending must go on being so.
    if TAKES_PART.get() != Some(true) || guess::has_succeeded() || is_aborted() {
        return;
    }
    if slot().backend_state.progress().end().is_none() {
        refusals::begin_end(End::Local);
        with(|s| s.transaction.rollback = Rollback::Subtransactions);
    }
    if LOCKER.has_rows_since(id) {
        run(LOCKER.give_notice());
    }
}

/// Whether [`aborts`] was called for the current transaction.
#[must_use]
pub fn is_aborted() -> bool {
    with(|s| s.transaction.rollback == Rollback::All)
}

/// Gives the locks of a released subtransaction to its parent.
pub fn subtransaction_committed(ended: u32, parent: u32) {
    LOCKER.subtransaction_committed(ended, parent);
    with(|s| (s.transaction.deferrable).subtransaction_committed(ended, parent));
}

/// Releases the row locks of a subtransaction that was rolled back.
pub fn subtransaction_aborted(ended: u32) {
    if TAKES_PART.get() == Some(true) {
        with(|s| s.transaction.deferrable.subtransaction_aborted(ended));
        with(|s| s.transaction.catalogs.subtransaction_aborted(ended));
        with(|s| s.transaction.advisory.retain(|_, first| *first < ended));
        turns::subtransaction_aborted();
        LOCKER.subtransaction_aborted(ended, objects::stays);
        latch::stop_point(c"replication-savepoint-release");
    }
}

/// Called when subtransactions were rolled back, and their locks of this server have ended.
pub fn goes_on() {
    if with(|s| s.transaction.rollback == Rollback::Subtransactions) {
        with(|s| s.transaction.rollback = Rollback::Nothing);
        run(LOCKER.goes_on());
    }
}

/// The advisory locks of the group that end with the transaction.
pub fn advisory_of_transaction() -> Vec<Lock> {
    let asked = with(|s| s.transaction.advisory.clone());
    asked
        .into_keys()
        .filter(|lock| objects::is_in_lock_manager(*lock))
        .collect()
}

/// The keys that the changeset still lacks for values of deferrable unique indexes.
pub fn deferrable_keys() -> Vec<Key> {
    let noted = |key| group_locks::with_table(|table| table.head.last_commits.of(key));
    let committed_at = |key| noted(key).min(shmem::order().shown());
    with(|s| s.transaction.deferrable.last_keys(committed_at))
}

/// Called when the transaction has committed with this GID, before the member shows that.
pub fn committed(gid: Gid) {
    let keys = with(|s| std::mem::take(&mut s.transaction.deferrable.certified));
    if !keys.is_empty() {
        group_locks::with_table(|table| {
            (keys.iter()).for_each(|key| table.note_committed(session::me(), *key, gid));
        });
    }
}

/// Releases everything, because the process exits.
pub fn leave() {
    slot().only_locks_catalogs.store(0, Ordering::SeqCst);
    let wakes_manager = TAKES_PART.replace(Some(false)) == Some(true) && LOCKER.leave();
    slot().pid.store(0, Ordering::SeqCst);
    if wakes_manager {
        LOCKER.wake_manager();
    }
}
