//! The result of a transaction: errors for clients that can't wait for it, and `pg_xact_status`.

use super::barrier;
use crate::pg::guard::{PgError, Result};
use crate::pg::shmem;
use crate::process::membership;
use pgr_core::datadir::replayed;
use pgr_core::shmem::imsg::message::ToCoordinator;
use std::ffi::CStr;
use std::path::Path;

/// SQLSTATE if the result is unknown. Drivers and frameworks retry errors of the classes 08, 40,
/// 53, 55, 57 and 58. Such a retry would be wrong, because the transaction may be committed. So
/// this code is in a class of its own.
const UNKNOWN: &str = "PR003";
/// SQLSTATE if the transaction is committed but some of its effects are missing.
const COMMITTED: &str = "PR002";

/// The error if a non-transactional message was sent, and its outcome can't be awaited.
pub fn message_unknown() -> PgError {
    PgError::new(UNKNOWN, "it is not known whether the message is emitted")
        .detail("It was sent to the replication group, and no answer can be waited for. It is either there on all members or on none.")
}

/// The error if a transaction was sent but its verdict can't be awaited.
pub fn unknown(xid: u64) -> PgError {
    PgError::new(
        UNKNOWN,
        "it is not known whether the transaction is committed",
    )
    .detail("It was sent to the replication group, and no answer can be waited for. It is either there on all members or on none.")
    .hint(format!("SELECT pg_xact_status('{xid}') on this server tells when the group is back. Don't run it again before."))
}

/// The error if a transaction is committed, but a later statement might not see it.
pub fn unconfirmed() -> PgError {
    PgError::new(
        UNKNOWN,
        "the transaction is committed, but the replication group has not confirmed that it shows",
    )
    .detail("It will be there on all members. A statement that begins now may still miss it.")
    .hint("Don't run it again.")
}

/// The error for a statement that helpers carry out, and whose outcome is not known. `view` shows
/// the result.
pub fn unknown_statement(statement: &str, view: &str) -> PgError {
    PgError::new(
        UNKNOWN,
        format!("it is not known whether {statement} has taken effect"),
    )
    .detail("It was sent to the replication group, and no answer can be waited for.")
    .hint(format!(
        "Look at {view} when the group is back; it is the same on all members."
    ))
}

/// The error for a setval whose outcome is not known.
pub fn unknown_sequence(name: &str) -> PgError {
    PgError::new(
        UNKNOWN,
        format!("it is not known whether sequence \"{name}\" was set"),
    )
    .detail("That was sent to the replication group, and no answer can be waited for.")
    .hint("Look at the sequence when the group is back; it is the same on all members.")
}

/// The error if the transaction is committed but its effects on the session are lost. Neither
/// "committed" nor "failed" would be correct.
pub fn session_effects_lost() -> PgError {
    PgError::new(
        COMMITTED,
        "the transaction is committed, but without its effects on this session",
    )
    .detail("Its replicated changes are committed in the replication group, but this session could not wait for its turn. What it did on this server alone, as to temporary tables and settings, was rolled back.")
    .hint("Don't run it again as a whole.")
}

/// Result of `pg_xact_status` for a transaction that was rolled back on this server.
pub fn of_aborted(xid: u64) -> Result<&'static CStr> {
    let is_member = membership::is_member();
    if is_committed(xid) {
        return Ok(c"committed");
    }
    if !is_member {
        return Ok(c"aborted");
    }
    // All earlier messages of this member are ordered before the answer to this request.
    let ordered = barrier::ask(|ticket| ToCoordinator::OrderBarrier { ticket })?;
    let is_decided = match ordered {
        Some(gid) => barrier::await_visible(gid)?,
        None => false,
    };
    Ok(if is_committed(xid) {
        c"committed"
    } else if is_decided && shmem::group().is_online() {
        c"aborted"
    } else {
        c"in progress"
    })
}

/// Whether a helper has committed the transaction or will do so.
fn is_committed(xid: u64) -> bool {
    replayed::contains(Path::new(shmem::DATA_DIR), xid)
}
