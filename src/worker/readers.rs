//! A SERIALIZABLE transaction stamps what it reads, and fails if it meets a late writer that its
//! snapshot does not show (`src/core/certifier/README.md`).

use super::{barrier, errors};
use crate::capture::{read, serializable};
use crate::pg::guard::{PgError, Result};
use crate::pg::{shmem, sys, transaction};
use crate::process::wait::{RequiredState, Wait};
use crate::process::{channel, disks, membership};
use pgr_core::ids::Gid;
use pgr_core::shmem::stamps::{ReadCheck, SnapshotBounds};
use pgr_core::writeset::database::scoped;
use pgr_core::writeset::footprint::Access;
use std::time::Duration;

/// So often a transaction takes its snapshot again to learn the exact GID. Without that, its own
/// stamps are in its way if it becomes a late writer.
const RETAKES_MAX: u32 = 8;
/// How long it waits each time for a commit that is becoming visible.
const RETAKE_TIME: Duration = Duration::from_millis(20);
/// How long a reader waits for its member to get a fencing token.
const TOKEN_TIME: Duration = Duration::from_secs(10);

/// Called when the transaction has taken a snapshot. Returns false if it must take another.
pub fn snapshot_taken(retakes: u32) -> Result<bool> {
    let Some(snapshot) = serializable::bounds_of_new_snapshot() else {
        serializable::begin_reads(None);
        return Ok(true);
    };
    channel::attach(false);
    let is_deferrable = transaction::is_read_only() && transaction::is_deferrable();
    let keeps = if is_deferrable {
        is_safe(snapshot)?
    } else if snapshot.low < snapshot.high && retakes < RETAKES_MAX {
        Wait::on(sys::WAIT_EVENT_REPLICATION_APPLY)
            .woken_at(snapshot.high)
            .at_most(RETAKE_TIME)
            .until_quietly(|| shmem::order().shown() >= snapshot.high);
        false
    } else {
        true
    };
    match (keeps, is_deferrable) {
        (true, true) => serializable::set_safe(snapshot),
        (true, false) => serializable::begin_reads(Some(snapshot)),
        (false, _) => serializable::before_snapshot(),
    }
    Ok(keeps)
}

/// Called before a snapshot that shows exactly this GID replaces the transaction's unused one.
/// Returns false if it must not.
pub fn snapshot_replaced(gid: Gid) -> Result<bool> {
    match serializable::safe() {
        Some(old) => is_safe(SnapshotBounds {
            low: gid,
            high: gid,
            ..old
        }),
        None => {
            serializable::raise_snapshot(gid);
            Ok(true)
        }
    }
}

/// Whether no late writer can ever be in the way of this snapshot. If one is, waits until a new
/// snapshot shows it.
fn is_safe(snapshot: SnapshotBounds) -> Result<bool> {
    await_coverage(snapshot)?;
    shmem::shared().stamps().stamp_everything(snapshot.high);
    match late_writer(None, snapshot)? {
        Some(gid) if !barrier::await_visible(gid)? => Err(unchecked()),
        found => Ok(found.is_none()),
    }
}

/// Stamps and checks what the transaction has read since the last call.
pub fn check() -> Result<()> {
    let Some((snapshot, keys)) = serializable::unstamped() else {
        return Ok(());
    };
    await_coverage(snapshot)?;
    let (stamps, scoped) = (shmem::shared().stamps(), scoped(membership::number()));
    for read in keys.into_iter().filter_map(|key| Access::of(&scoped(key))) {
        stamps.stamp(read, snapshot.high);
        if let Some(gid) = late_writer(Some(read), snapshot)? {
            return Err(errors::met_late_writer(read.relation, gid));
        }
    }
    serializable::stamped();
    Ok(())
}

/// Called before COMMIT or PREPARE. A read whose check has failed fails again here, although the
/// session may have caught that error.
pub fn before_commit() -> Result<()> {
    read::end_scans();
    check()
}

/// Waits until late writers can't pass this snapshot by.
fn await_coverage(snapshot: SnapshotBounds) -> Result<()> {
    let is_covered = || shmem::shared().stamps().covers(snapshot);
    if is_covered() {
        return Ok(());
    }
    Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY)
        .while_member(RequiredState::Online)
        .polling()
        .at_most(TOKEN_TIME)
        .until(|| Ok(is_covered()))?
        .then_some(())
        .ok_or_else(unchecked)
}

/// The GID of a late writer that is in the way of a read; `None` stands for all reads.
fn late_writer(read: Option<Access>, snapshot: SnapshotBounds) -> Result<Option<Gid>> {
    if !shmem::shared().stamps().is_noted(read, snapshot) {
        return Ok(None);
    }
    channel::attach(false);
    let SnapshotBounds { low, high, .. } = snapshot;
    barrier::late_writer(ReadCheck { read, low, high })?.ok_or_else(unchecked)
}

/// The error of a reader whose member may not know of all late writers.
fn unchecked() -> PgError {
    let state = disks::shown_state().name();
    let message = "cannot check a SERIALIZABLE transaction against those of other members now";
    PgError::new("57P03", message)
        .detail(format!(
            "This member is out of touch with its replication group. Its state is \"{state}\"."
        ))
        .hint("Connect to another member, or use REPEATABLE READ to read what this member has.")
}
