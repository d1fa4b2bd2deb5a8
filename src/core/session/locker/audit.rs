//! What a session must not leave behind. Only builds with assertions check it.

use super::Locker;
use super::backend::Backend;
use crate::locks::table::Table;

impl<B: Backend> Locker<B> {
    /// Runs `check` on the lock table, unless all its locks are about to end with their fencing
    /// token. Sessions release none of those.
    fn in_table(&self, check: impl FnOnce(&Table<'_>)) {
        self.0.with_table(|table| {
            if table.fencing_token() == self.0.lock_state().fencing_token() {
                check(table);
            }
        });
    }

    /// Asserts that a transaction has left no row lock, nothing that was prefetched, and no loan.
    /// `owes_return` says that the manager could not be told of the loan's end yet.
    pub(super) fn audit_transaction(&self, owes_return: bool) {
        self.in_table(|table| {
            assert!(
                table.has_no_transaction(self.0.slot()),
                "locks outlast their transaction"
            )
        });
        assert!(
            self.with(|s| s.prefetch.asker.is_none() && s.prefetch.values.is_empty()),
            "prefetched locks or values outlast their transaction"
        );
        assert!(
            owes_return || !self.is_borrowing(),
            "a loan outlasts its transaction"
        );
    }

    /// Asserts that the group keeps no strong or advisory lock for the session that it does not
    /// know of, and so would never release.
    pub(super) fn audit_objects(&self) {
        let known = self.with(|s| s.objects.clone());
        self.in_table(|table| {
            let mut objects = table.objects(self.0.slot());
            let unknown = objects.find(|lock| !known.contains(lock));
            assert_eq!(unknown, None, "a lock outlasts its counterpart");
        });
    }
}
