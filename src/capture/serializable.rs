//! The snapshot and the read set of a SERIALIZABLE transaction, and what they allow it to do.
//! `read.rs` fills the read set.

use super::state::{self, Snapshot};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, shmem, transaction};
use crate::process::membership;
use pgr_core::changeset::Key;
use pgr_core::ids::Gid;
use pgr_core::mode::Release;
use pgr_core::writeset::read_set::ReadSet;

/// Notes a snapshot under which no reads are recorded.
pub(super) fn set_snapshot(snapshot: Snapshot) {
    state::with(|t| t.snapshot = snapshot);
}

/// Begins to record reads under a snapshot that shows `snapshot_gid`.
pub(super) fn track(snapshot_gid: Gid) {
    state::with(|t| (t.snapshot, t.reads) = (Snapshot::Tracked, Some(ReadSet::new(snapshot_gid))));
    backend::set_reads(true);
}

/// Whether reads of the current transaction are recorded.
pub fn is_tracked() -> bool {
    state::with(|t| t.snapshot) == Snapshot::Tracked
}

/// Whether SERIALIZABLE transactions ignore the rows that this one writes, as on one server.
pub fn is_plain() -> bool {
    !transaction::is_serializable()
        && shmem::lock_state().mode().serializes_like_one_server()
        && shmem::group().all_run(Release::V0_4)
}

/// Stops recording when the transaction ends.
pub(super) fn transaction_ended() {
    backend::set_reads(false);
    backend::set_unread(0);
}

/// Lets the transaction be certified by its writes alone, as at REPEATABLE READ.
pub(super) fn ignore() {
    state::with(|t| t.reads = None);
}

/// Ends any foreign-key check that was under way when a subtransaction was rolled back. Its reads
/// stay recorded, because the client has seen them.
pub fn subtransaction_aborted() {
    backend::set_unread(0);
}

/// Returns [`keys`], and forgets them.
pub fn take() -> Vec<Key> {
    let keys = keys();
    ignore();
    keys
}

/// The keys of everything that was read.
pub fn keys() -> Vec<Key> {
    with(|reads| reads.keys().collect()).unwrap_or_default()
}

pub(super) fn with<T>(f: impl FnOnce(&mut ReadSet) -> T) -> Option<T> {
    state::with(|t| t.reads.as_mut().map(f))
}

/// Called before the transaction changes or locks anything.
pub fn check_snapshot() -> Result<()> {
    if state::with(|t| t.snapshot) == Snapshot::Imported {
        return Err(PgError::new(
            "0A000",
            "cannot write or lock rows in a SERIALIZABLE transaction with an imported snapshot in a replicated database",
        )
        .hint("Use REPEATABLE READ, or take a snapshot of its own."));
    }
    Ok(())
}

/// Called at COMMIT and PREPARE of a transaction of which nothing was captured.
pub fn check_uncaptured() -> Result<()> {
    if is_tracked() && !membership::enabled() && transaction::has_xid() {
        return Err(moved());
    }
    Ok(())
}

/// Called at COMMIT if there is no group.
pub fn check_alone() -> Result<()> {
    if is_tracked() { Err(moved()) } else { Ok(()) }
}

/// Called at COMMIT if there is a group.
pub fn check_grouped() -> Result<()> {
    let known = matches!(
        state::with(|t| t.snapshot),
        Snapshot::Tracked | Snapshot::ReadOnly
    );
    if transaction::is_serializable() && !known && transaction::has_snapshot() {
        return Err(moved());
    }
    Ok(())
}

/// The error for a transaction whose reads were not all recorded.
fn moved() -> PgError {
    PgError::new(
        "40001",
        "could not serialize access because replication of the database began or ended",
    )
    .hint("The transaction might succeed if retried.")
}
