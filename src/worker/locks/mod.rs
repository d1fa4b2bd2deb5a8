//! A session's side of the locks that span the group (`src/core/locks`).
//!
//! The session takes the group's lock first, then waits until its member shows the GID of the
//! grant, and then takes the lock of this server. In any other order it could block the helper that
//! it waits for.

mod advisory;
pub mod ask;
mod audit;
pub mod catalog_rows;
mod catalog_uses;
pub mod catalogs;
pub mod commit;
mod deferrable;
pub mod loans;
pub mod local_wait;
pub mod maintenance_workers;
pub mod objects;
pub mod prefetch;
mod prepared;
pub mod refusals;
pub mod rows;
pub mod session;
pub mod turns;
pub mod unasked;

pub use advisory::end_if_lost;

use crate::pg::group_locks::{self, with_table};
use crate::pg::{backend, latch};
use crate::process::channel::slot;
use pgr_core::changeset::Key;
use pgr_core::locks::key::Lock;
use pgr_core::locks::lock_state::End;
use pgr_core::locks::table::Released;
use session::{Session, TAKES_PART, Transaction, me, with};
use std::sync::atomic::Ordering;

/// Called when a transaction has ended at all levels, before its locks of this server end.
pub fn transaction_ended() {
    if TAKES_PART.get() == Some(true) {
        latch::stop_point(c"replication-lock-release");
    }
    // A FATAL error leaves a question open, and the removal of temporary tables aborts the
    // transaction before `leave` is called. Nobody would release what is granted in between.
    if backend::is_exiting() && TAKES_PART.get() == Some(true) {
        withdraw_question();
    }
    with(|s| {
        s.give_back_prefetched();
        if s.transaction.round.is_some() {
            s.release(|table, me, gid| table.release_rows(me, 0, gid));
            group_locks::set_tries_row(false);
            group_locks::set_rechecks_unique(false);
        }
        s.transaction = Transaction::new();
    });
    let has_returned = loans::end();
    if cfg!(debug_assertions) && TAKES_PART.get() == Some(true) {
        audit::transaction_ended(!has_returned);
    }
}

fn withdraw_question() {
    with_table(|table| table.set_asking(me(), 0));
}

/// Gives the locks of a released subtransaction to its parent.
pub fn subtransaction_committed(ended: u32, parent: u32) {
    with(|s| {
        s.transaction.marks.released(ended, parent);
        s.transaction
            .deferrable
            .subtransaction_committed(ended, parent);
    });
}

/// Releases the row locks of a subtransaction that was rolled back.
pub fn subtransaction_aborted(ended: u32) {
    if TAKES_PART.get() == Some(true) {
        // Keep the prefetched locks if only an outer level has asked for them. A statement may
        // catch an error for each of its rows, and still needs the locks of the later rows.
        if with(|s| s.prefetch.subtransaction >= ended) {
            with(Session::give_back_prefetched);
        }
        if let Some(kept) = with(|s| s.transaction.marks.rolled_back(ended)) {
            rows::release(kept);
        }
        with(|s| s.transaction.deferrable.subtransaction_aborted(ended));
        with(|s| s.transaction.catalogs.subtransaction_aborted(ended));
        with(|s| s.transaction.advisory.retain(|_, first| *first < ended));
        turns::subtransaction_aborted();
        objects::subtransaction_aborted();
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
    with(|s| s.transaction.deferrable.last_keys())
}

/// Releases everything, because the process exits.
pub fn leave() {
    slot().only_locks_catalogs.store(0, Ordering::SeqCst);
    if TAKES_PART.replace(Some(false)) != Some(true) {
        slot().pid.store(0, Ordering::SeqCst);
        return;
    }
    slot().backend_state.begin_end(End::Local);
    withdraw_question();
    transaction_ended();
    with(|s| s.objects.clone())
        .into_iter()
        .for_each(objects::release);
    if cfg!(debug_assertions) {
        // A loan that could not be returned ends by itself.
        audit::transaction_ended(true);
        audit::objects_are_known();
    }
    advisory::forget();
    slot().backend_state.withdraw();
    refusals::finish_end();
    slot().pid.store(0, Ordering::SeqCst);
    if with(|s| s.released != Released::Quietly) || slot().backend_state.take_watch() {
        ask::wake_manager();
    }
}
