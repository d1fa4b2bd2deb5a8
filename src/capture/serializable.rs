//! The snapshot and the read set of a SERIALIZABLE transaction, and what they allow it to do.
//! `read.rs` fills the read set.

use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, shmem, transaction};
use crate::process::membership;
use pgr_core::changeset::Key;
use pgr_core::ids::Gid;
use pgr_core::mode::Release;
use pgr_core::writeset::read_set::ReadSet;
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;

/// How the current transaction's snapshot was taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshot {
    /// The transaction is not SERIALIZABLE, or predicate.c serves it.
    Other,
    /// The GID that the snapshot shows is known, and reads are recorded.
    Tracked,
    /// The snapshot is that of another transaction.
    Imported,
    /// The transaction is read-only. Its snapshot alone gives it a place in the order. It may still
    /// notify.
    ReadOnly,
}

thread_local! {
    static SNAPSHOT: Cell<Snapshot> = const { Cell::new(Snapshot::Other) };
    /// Borrowed only while no PostgreSQL code runs.
    static READS: ManuallyDrop<RefCell<Option<ReadSet>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
}

/// Notes a snapshot under which no reads are recorded.
pub(super) fn set_snapshot(snapshot: Snapshot) {
    SNAPSHOT.set(snapshot);
}

/// Begins to record reads under a snapshot that shows `snapshot_gid`.
pub(super) fn track(snapshot_gid: Gid) {
    READS.with(|reads| *reads.borrow_mut() = Some(ReadSet::new(snapshot_gid)));
    SNAPSHOT.set(Snapshot::Tracked);
    backend::set_reads(true);
}

/// Whether reads of the current transaction are recorded.
pub fn is_tracked() -> bool {
    SNAPSHOT.get() == Snapshot::Tracked
}

/// Whether SERIALIZABLE transactions ignore the rows that this one writes, as on one server.
pub fn is_plain() -> bool {
    !transaction::is_serializable()
        && shmem::lock_state().mode().serializes_like_one_server()
        && shmem::group().all_run(Release::V0_4)
}

/// Forgets all reads when the transaction ends.
pub fn discard() {
    SNAPSHOT.set(Snapshot::Other);
    READS.with(|reads| *reads.borrow_mut() = None);
    backend::set_reads(false);
    backend::set_unread(0);
}

/// Lets the transaction be certified by its writes alone, as at REPEATABLE READ.
pub(super) fn ignore() {
    READS.with(|reads| *reads.borrow_mut() = None);
}

/// Ends any foreign-key check that was under way when a subtransaction was rolled back. Its reads
/// stay recorded, because the client has seen them.
pub fn subtransaction_aborted() {
    backend::set_unread(0);
}

/// Returns [`keys`], and forgets them.
pub fn take() -> Vec<Key> {
    let keys = keys();
    READS.with(|reads| reads.take());
    keys
}

/// The keys of everything that was read.
pub fn keys() -> Vec<Key> {
    READS.with(|reads| {
        reads
            .borrow()
            .as_ref()
            .map_or_else(Vec::new, |r| r.keys().collect())
    })
}

pub(super) fn with<T>(f: impl FnOnce(&mut ReadSet) -> T) -> Option<T> {
    READS.with(|reads| reads.borrow_mut().as_mut().map(f))
}

/// Called before the transaction changes or locks anything.
pub fn check_snapshot() -> Result<()> {
    if SNAPSHOT.get() == Snapshot::Imported {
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
    let known = matches!(SNAPSHOT.get(), Snapshot::Tracked | Snapshot::ReadOnly);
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
