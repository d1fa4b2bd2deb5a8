//! The row locks that deferred checks are going to take, which a COMMIT prefetches.

use super::locker::{LOCKER, run};
use super::session::with;
use crate::pg::guard::Result;
use crate::pg::plan_rows;
use pgr_core::bounds;
use pgr_core::locks::key::Lock;
use pgr_core::session::locker::state::Asker;

/// Notes the locks that a deferred check is going to take.
pub fn expect_at_commit(locks: impl Iterator<Item = Lock>) {
    with(|s| {
        let deferred = &mut s.transaction.deferred;
        deferred.extend(locks.take(bounds::PREFETCH_MAX.get() - deferred.len()));
    });
}

/// Called before a row is locked. The first deferred check of a COMMIT prefetches the locks that
/// all deferred checks are expected to take.
pub(super) fn before_row() -> Result<()> {
    if plan_rows::has_statement() {
        return Ok(());
    }
    let locks = Vec::from_iter(with(|s| std::mem::take(&mut s.transaction.deferred)));
    if !locks.is_empty() {
        run(LOCKER.prefetch_locks(Asker::Commit, &locks))?;
    }
    Ok(())
}
