//! Refuses a commit that would be less durable than the group or its settings promise.

use crate::pg::guard::{PgError, Result};
use crate::pg::{guc, shmem};
use std::sync::atomic::Ordering;

/// Called before a transaction is ordered.
pub(super) fn check() -> Result<()> {
    if guc::awaits_standby() {
        return Err(no_standbys());
    }
    match shmem::reports().full_witness.load(Ordering::Relaxed) {
        0 => Ok(()),
        witness => Err(
            PgError::new("53100", "no second member has room for this transaction")
                .detail(format!("Only one server with data is present, and the disk of member {witness}, which keeps the log for the other one, is full."))
                .hint("Start the other server, free space on that member, or remove the other server from the group."),
        ),
    }
}

/// A member's standby would lack what other members have acknowledged, even if it were awaited.
#[must_use]
pub fn no_standbys() -> PgError {
    PgError::new(
        "0A000",
        "a member of a replication group cannot have synchronous standbys",
    )
    .detail(
        "Commits of the group are durable on a majority of its members, and wait for no standby.",
    )
    .hint("Empty \"synchronous_standby_names\", and make the standby a member.")
}
