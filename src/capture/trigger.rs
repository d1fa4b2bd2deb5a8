//! Triggers of a session that also fire where its transaction is applied. Their changes of unlogged
//! tables need not be in the changeset.

use super::state;
use crate::pg::guard::PgError;

/// Whether current changes are repeated if a helper commits the transaction in its session's place.
pub fn is_redone() -> bool {
    state::with(|t| t.is_redone)
}

/// Sets what [`is_redone`] returns, and returns the old value.
pub fn set_redone(redone: bool) -> bool {
    state::with(|t| std::mem::replace(&mut t.is_redone, redone))
}

/// The error for a trigger that a helper fires and that tries to change replicated data.
pub fn refused(what: &str) -> PgError {
    PgError::new(
        "0A000",
        format!("cannot {what} in a trigger where a change of another member is applied"),
    )
    .detail("What the trigger does on the member on which the transaction runs is replicated.")
    .hint("Look at the setting session_replication_role, or change an unlogged table.")
}

/// The error for a trigger that a helper fires and that tries to change a replicated table.
pub fn refused_table(name: &str) -> PgError {
    refused(&format!("change table \"{name}\""))
}
