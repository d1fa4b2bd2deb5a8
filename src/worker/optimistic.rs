//! An optimistic session asks for its row locks only at COMMIT. If it keeps losing, it takes them
//! at once instead, and waits for them. So no session starves.

use super::state;
use crate::pg::guc;
use pgr_core::limits::LOSSES_BEFORE_WAITING;

/// Records that the current transaction has lost against another member's.
pub fn lost() {
    state::session(|s| s.losses = s.losses.saturating_add(1));
}

/// Records that a transaction with changes commits.
pub fn won() {
    state::session(|s| s.losses = 0);
}

/// Whether the transaction asks for its row locks only at COMMIT.
#[must_use]
pub fn is_optimistic() -> bool {
    guc::locks_rows_at_commit() && state::session(|s| s.losses) < LOSSES_BEFORE_WAITING
}
