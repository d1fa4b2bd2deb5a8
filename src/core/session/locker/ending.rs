//! Releases, and the ends of subtransactions, transactions and sessions.
//!
//! A transaction ends in this order, and other sessions run in between:
//!
//! 1. [`Locker::begin_end`], before anything reveals the end. Without a changeset,
//!    [`Locker::give_notice`] follows.
//! 2. The heap and the snapshots show it.
//! 3. [`Locker::transaction_ended`] releases its rows.
//! 4. PostgreSQL's lock manager releases its locks.
//! 5. [`Locker::unlocked_all`] releases their counterparts, and tells the manager.
//!
//! A subtransaction that is rolled back ends likewise, with [`Locker::subtransaction_aborted`] as
//! the third step, and [`Locker::goes_on`] as the last one.

use super::Locker;
use super::backend::{Backend, Note};
use super::objects::has_remote_locks;
use super::state::Transaction;
use crate::ids::Gid;
use crate::locks::key::Lock;
use crate::locks::lock_state::End;
use crate::locks::request::Question;
use crate::locks::table::{Released, Table};
use crate::shmem::trips::Purpose;
use std::time::Duration;

/// Longest wait for a home to confirm a release. No refusal relies on that wait.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

impl<B: Backend> Locker<B> {
    /// Runs `body`, which releases locks, on the lock table. Does nothing if the session's fencing
    /// token has ended or was given up, because its locks then end with the token.
    pub(super) fn release(&self, body: impl FnOnce(&mut Table<'_>, u32, Gid) -> Released) {
        let (fencing_token, gid) = (self.with(|s| s.fencing_token), self.0.release_gid());
        if self.0.lock_state().fencing_token() == fencing_token {
            let released = self.0.with_table(|table| {
                (table.fencing_token() == fencing_token).then(|| body(table, self.0.slot(), gid))
            });
            self.with(|s| s.released = s.released.max(released.unwrap_or_default()));
        }
    }

    /// Tells the manager that something was released. If the queue is full, it finds out at its
    /// next tick.
    pub fn wake_manager(&self) {
        self.0.hint(Question::Flush {});
    }

    /// Tells the manager what the session has released, and waits until other members know. So the
    /// client finds the locks gone from their views, and its next requests need no second look.
    pub async fn flush(&self) {
        let released = self.with(|s| std::mem::take(&mut s.released));
        if released == Released::Elsewhere {
            let _trip = self.0.trip(Purpose::Release);
            self.0
                .ask_quietly(Question::Flush {}, Some(FLUSH_TIMEOUT))
                .await;
        } else if self.0.backend_state(self.0.slot()).take_watch() || released == Released::Awaited
        {
            self.wake_manager();
        }
    }

    /// Gives the locks of a released subtransaction to its parent.
    pub fn subtransaction_committed(&self, ended: u32, parent: u32) {
        self.with(|s| s.transaction.marks.released(ended, parent));
    }

    /// Whether the rollback of a subtransaction may release rows.
    pub fn has_rows_since(&self, id: u32) -> bool {
        self.with(|s| s.prefetch.subtransaction >= id || s.transaction.marks.has_any_since(id))
    }

    /// Releases the locks of a subtransaction that was rolled back. If it had got a lock from the
    /// group and was still waiting for its counterpart, that is released unless it `stays`.
    pub fn subtransaction_aborted(&self, ended: u32, stays: impl Fn(Lock) -> bool) {
        // Keep the prefetched locks if only an outer level has asked for them. A statement may
        // catch an error for each of its rows, and still needs the locks of the later rows.
        if self.with(|s| s.prefetch.subtransaction >= ended) {
            self.release_prefetched();
        }
        if let Some(kept) = self.with(|s| s.transaction.marks.rolled_back(ended)) {
            self.release_rows(kept);
        }
        if let Some(lock) = self.with(|s| s.newest.take()).filter(|lock| !stays(*lock)) {
            self.release_object(lock);
        }
        self.0.backend_state(self.0.slot()).withdraw();
    }

    /// Called when subtransactions have released their locks, and the transaction keeps the others.
    pub async fn goes_on(&self) {
        self.finish_end();
        self.flush().await;
    }

    fn finish_end(&self) {
        self.0.backend_state(self.0.slot()).finish_end();
        self.0.note(Note::Ended);
    }

    /// Called when the transaction waits for no session any more, before anything reveals its end.
    /// `ends_advisory` says that advisory locks end with it.
    pub fn begin_end(&self, end: End, ends_advisory: bool) {
        self.0
            .backend_state(self.0.slot())
            .begin_end(end, ends_advisory);
    }

    /// Whether [`Locker::give_notice`] would wait.
    pub fn owes_notice(&self) -> bool {
        self.has_asked_for_rows() && self.0.lock_state().owes_notice()
    }

    /// Called when rows are going to be released without a changeset, after [`Locker::begin_end`].
    /// Waits until no other member skips them without a question (`locks/manager/refusals.rs`).
    /// A member that does not answer loses its fencing token, or else this one does.
    pub async fn give_notice(&self) {
        if self.owes_notice() {
            let _trip = self.0.trip(Purpose::Release);
            self.0.ask_quietly(Question::Notice {}, None).await;
        }
    }

    /// Called when a transaction has ended at all levels, before its locks of this server end.
    pub fn transaction_ended(&self) {
        self.release_prefetched();
        self.release_rows(0);
        self.with(|s| {
            s.transaction = Transaction::NEW;
            // The weak locks of this member follow these without a grant.
            for lock in s.objects.iter().filter(|lock| has_remote_locks(**lock)) {
                (self.0.lock_state()).end_strong_lock(lock.key.id, self.0.release_gid());
            }
        });
        let has_returned = self.end_loans();
        // Without a fencing token, the process may have no place in the lock table.
        if cfg!(debug_assertions) && self.with(|s| s.fencing_token != 0) {
            self.audit_transaction(!has_returned);
        }
    }

    /// Called when the lock manager has released many locks, as at the end of a transaction.
    /// Releases those of the group that have no counterpart any more.
    pub async fn unlocked_all(&self, has_counterpart: impl Fn(Lock) -> bool) {
        self.release_objects(has_counterpart);
        self.flush().await;
    }

    fn release_objects(&self, has_counterpart: impl Fn(Lock) -> bool) {
        for lock in self.with(|s| Vec::from_iter(s.objects.iter().copied())) {
            if !has_counterpart(lock) {
                self.release_object(lock);
            }
        }
        if cfg!(debug_assertions) {
            self.audit_objects();
        }
        self.0.backend_state(self.0.slot()).withdraw();
        self.finish_end();
    }

    /// Releases everything without a wait, because the process exits. Returns whether the manager
    /// must be woken.
    #[must_use]
    pub fn leave(&self) -> bool {
        self.begin_end(End::Local, true);
        self.withdraw_question();
        self.transaction_ended();
        self.release_objects(|_| false);
        self.with(|s| s.fencing_token = 0);
        self.with(|s| s.released != Released::Quietly)
            || self.0.backend_state(self.0.slot()).take_watch()
    }
}
