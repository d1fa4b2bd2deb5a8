//! The snapshot and the read set of a SERIALIZABLE transaction, and what they allow it to do.
//! `read.rs` fills the read set.

use super::hashing;
use super::state::{self, Duty, Snapshot};
use crate::pg::guard::{PgError, Result};
use crate::pg::xact_log::leader_slot;
use crate::pg::{backend, shmem, transaction};
use crate::process::{channel, membership};
use pgr_core::changeset::Key;
use pgr_core::ids::Gid;
use pgr_core::shmem::ProcSlot;
use pgr_core::shmem::stamps::SnapshotBounds;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::read_set::ReadSet;
use std::sync::atomic::Ordering;

/// Notes how the transaction gets its snapshot.
pub(super) fn set_snapshot(snapshot: Snapshot) {
    state::with(|t| t.snapshot = snapshot);
}

/// Called right before the transaction takes a snapshot, which then shows at least what is visible
/// now.
pub fn before_snapshot() {
    let stamps = shmem::shared().stamps();
    let (is_needed, settled) = (stamps.is_needed(), stamps.settled());
    state::with(|t| {
        (t.bounds.settled, t.bounds.low) = (settled, shmem::order().shown());
        t.duty = if is_needed { Duty::Stamps } else { Duty::None };
    });
}

/// Called right after that. `None` if late writers don't concern the snapshot.
pub fn bounds_of_new_snapshot() -> Option<SnapshotBounds> {
    let high = shmem::order().shown_at_most();
    let (bounds, duty) = state::with(|t| (t.bounds, t.duty));
    (duty == Duty::Stamps || shmem::shared().stamps().is_needed())
        .then_some(SnapshotBounds { high, ..bounds })
}

/// Begins to record reads, if the transaction may write or must stamp them under this snapshot.
pub fn begin_reads(stamped: Option<SnapshotBounds>) {
    if stamped.is_none() && !is_tracked() {
        return publish();
    }
    state::with(|t| {
        t.bounds = stamped.unwrap_or(t.bounds);
        t.duty = stamped.map_or(Duty::None, |_| Duty::Stamps);
        let reads = t.reads.insert(ReadSet::new(t.bounds.low));
        hashing::begin_at(t.bounds.low);
        if stamped.is_some() {
            reads.clear_news();
        }
    });
    publish();
    backend::set_reads(true, is_tracked());
}

/// Tells parallel workers and importers of the snapshot.
fn publish() {
    if leader_slot() != shmem::my_slot() {
        return;
    }
    let (bounds, duty) = state::with(|t| (t.bounds, t.duty));
    let high = if duty == Duty::Stamps {
        bounds.high.0 + 1
    } else {
        0
    };
    let words = [bounds.low.0, high, bounds.settled];
    for (place, word) in channel::slot().snapshot_bounds.iter().zip(words) {
        place.store(word, Ordering::SeqCst);
    }
}

/// Lets a parallel worker stamp what it reads, if its leader does.
pub(super) fn join_leader() {
    let [low, high, settled] = published(shmem::shared().slot(leader_slot()));
    if let Some(high) = high.checked_sub(1).map(Gid) {
        let low = Gid(low);
        begin_reads(Some(SnapshotBounds { low, high, settled }));
    }
}

/// Called before the transaction imports a snapshot that shows exactly this GID.
pub fn will_import(gid: Gid) {
    state::with(|t| (t.bounds.low, t.bounds.high) = (gid, gid));
}

/// Called before it imports that of a process of this server. PostgreSQL checks afterwards that the
/// exporter's transaction is SERIALIZABLE and still runs, so the words are those of its snapshot.
pub fn will_import_from(exporter: &ProcSlot) {
    let [low, high, settled] = published(exporter);
    let (low, high) = (Gid(low), Gid(high.saturating_sub(1)));
    state::with(|t| t.bounds = SnapshotBounds { low, high, settled });
}

fn published(slot: &ProcSlot) -> [u64; 3] {
    (slot.snapshot_bounds.each_ref()).map(|word| word.load(Ordering::SeqCst))
}

/// Called when it has imported a snapshot, which may be of any age.
pub(super) fn import() {
    let mut bounds = state::with(|t| t.bounds);
    if bounds.high == Gid::ZERO {
        bounds.high = shmem::order().shown_at_most();
    }
    // The snapshot may be from a time in which late writers could pass.
    let stamps = shmem::shared().stamps();
    if stamps.is_needed() || stamps.is_noted(None, bounds) {
        begin_reads(Some(bounds));
    } else {
        publish();
    }
}

/// Called before a snapshot that shows exactly this GID replaces the transaction's unused one.
pub fn raise_snapshot(high: Gid) {
    let (snapshot, bounds, duty) = state::with(|t| (t.snapshot, t.bounds, t.duty));
    let bounds = SnapshotBounds { high, ..bounds };
    if duty == Duty::Stamps {
        state::with(|t| t.bounds = bounds);
        publish();
    } else if snapshot != Snapshot::Other && shmem::shared().stamps().is_needed() {
        begin_reads(Some(bounds));
    }
}

/// Notes that no late writer can be in the way of the transaction's snapshot.
pub fn set_safe(snapshot: SnapshotBounds) {
    state::with(|t| t.bounds = snapshot);
    begin_reads(None);
    state::with(|t| t.duty = Duty::Done);
    publish();
}

/// The snapshot of [`set_safe`].
pub fn safe() -> Option<SnapshotBounds> {
    state::with(|t| (t.duty == Duty::Done).then_some(t.bounds))
}

/// The snapshot, and the keys that were read since [`stamped`], if there are any.
pub fn unstamped() -> Option<(SnapshotBounds, Vec<Key>)> {
    state::with(|t| {
        let news = t.reads.as_ref()?.news();
        (!news.is_empty()).then(|| (t.bounds, news.to_vec()))
    })
}

/// Notes that all keys of [`unstamped`] are stamped and checked.
pub fn stamped() {
    with(ReadSet::clear_news);
}

/// Whether the transaction may pass although its reads are outdated.
pub fn may_be_late() -> bool {
    is_tracked() && state::with(|t| t.duty == Duty::Stamps && !t.has_unstable_keys)
}

/// Whether all writers that the snapshot does not show have named their index entries in full.
pub(super) fn may_narrow() -> bool {
    (shmem::shared().stamps()).are_all_named_after(state::with(|t| t.bounds.low))
}

/// Whether reads of the current transaction are recorded for its changeset.
pub fn is_tracked() -> bool {
    state::with(|t| t.snapshot) == Snapshot::Tracked
}

/// Whether SERIALIZABLE transactions ignore the rows that this one writes, as on one server.
pub fn is_plain() -> bool {
    !transaction::is_serializable()
}

/// Stops recording when the transaction ends.
pub(super) fn transaction_ended() {
    if state::with(|t| std::mem::replace(&mut t.duty, Duty::None)) == Duty::Stamps {
        publish();
    }
    backend::set_reads(false, false);
    backend::set_unread(0);
}

/// Lets the transaction be certified by its writes alone, as at REPEATABLE READ.
pub(super) fn ignore() {
    state::with(|t| t.reads = None);
}

/// Ends any foreign-key check that was under way when a subtransaction was rolled back. Its reads
/// stay recorded, because the client has seen them. The locks that have stood for the reads of its
/// checks go, so their tables count as read.
pub fn subtransaction_aborted(ended: u32) {
    backend::set_unread(0);
    state::with(|t| {
        for (table, _) in t.unread.extract_if(.., |_, checker| *checker >= ended) {
            if let Some(reads) = &mut t.reads {
                reads.whole(table, KeyHash::new(table, What::Relation).finish());
            }
        }
    });
}

/// Returns [`keys`], and forgets them.
pub fn take() -> Vec<Key> {
    let keys = keys();
    ignore();
    keys
}

/// The keys of everything that was read.
pub fn keys() -> Vec<Key> {
    let keys = is_tracked().then(|| with(|reads| reads.keys().collect()));
    keys.flatten().unwrap_or_default()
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
