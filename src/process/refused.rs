//! Errors for unsupported operations that are detected while a statement runs.

use crate::pg::guard::PgError;

/// The error for PREPARE TRANSACTION after the transaction has done something unsupported.
pub fn prepare(what: &str) -> PgError {
    PgError::new(
        "0A000",
        format!("cannot PREPARE a transaction that has {what}"),
    )
    .hint("Use COMMIT: a commit is atomic on all members of the group.")
}

/// The error for PREPARE TRANSACTION after the transaction has done something that is refused only
/// while the group can't prepare it.
pub fn prepare_alone(what: &str) -> PgError {
    prepare(what).detail("Not all members of the replication group can prepare it now, or it has a replication origin.")
}
