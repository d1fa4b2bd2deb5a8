//! Work on which only speed depends: reading ahead, and probes. If it raises an error, the
//! changeset is applied again without it. So a damaged index, or an operator class that raises
//! errors, is handled where its entries are made.

use crate::pg::guard::Result;
use std::cell::Cell;

thread_local! {
    /// Whether a shortcut has failed since the last commit, and whether the caller knows.
    static FAILED: Cell<Option<bool>> = const { Cell::new(None) };
}

pub(super) fn are_allowed() -> bool {
    FAILED.get().is_none()
}

/// Passes the result of a shortcut on.
pub(super) fn watch<T>(result: Result<T>) -> Result<T> {
    result.inspect_err(|_| FAILED.set(Some(false)))
}

/// Whether the last attempt has failed in a shortcut.
pub(super) fn takes_failure() -> bool {
    FAILED.replace(FAILED.get().map(|_| true)) == Some(false)
}

/// Called after a commit.
pub(super) fn committed() {
    FAILED.set(None);
}
