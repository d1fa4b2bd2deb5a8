//! What a session must not leave behind. Only builds with assertions check it.

use super::session::{me, with};
use crate::pg::group_locks::with_table;
use crate::pg::shmem;
use pgr_core::locks::table::Table;

/// Runs `check` on the lock table, unless all its locks are about to end with their fencing token.
/// Sessions release none of those.
fn in_table(check: impl FnOnce(&Table<'_>)) {
    with_table(|table| {
        if table.fencing_token() == shmem::lock_state().fencing_token() {
            check(table);
        }
    });
}

/// Asserts that a transaction has left no row lock, nothing that was prefetched, and no loan.
/// `owes_return` says that the manager could not be told of the loan's end yet.
pub(super) fn transaction_ended(owes_return: bool) {
    in_table(|table| {
        assert!(
            table.has_no_transaction(me()),
            "locks outlast their transaction"
        )
    });
    with(|s| {
        assert!(
            !s.prefetch.is_asked() && s.prefetch.values.is_empty(),
            "prefetched locks or values outlast their transaction"
        );
        assert!(
            owes_return || !s.loan_policy.is_borrowing(),
            "a loan outlasts its transaction"
        );
    });
}

/// Asserts that the group keeps no strong or advisory lock for the session that it does not know
/// of, and so would never release.
pub(super) fn objects_are_known() {
    let known = with(|s| s.objects.clone());
    in_table(|table| {
        let unknown = table.objects(me()).find(|lock| !known.contains(lock));
        assert_eq!(unknown, None, "a lock outlasts its counterpart");
    });
}
