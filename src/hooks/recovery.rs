//! Where archive recovery of a member's WAL stops, and what the restored data may lack.
//! `postgres_r_times.h` has the contracts.

use crate::pg::guard::{PgError, Result, boundary, boundary_nofail};
use crate::pg::rebuild::{self, Unfinished};
use crate::pg::{backend, commit_gid, elog, guc, relation, shmem, sys};
use crate::process::{databases, membership};
use pgr_core::datadir::resync_files::locations::is_of_another;
use pgr_core::ids::Gid;
use std::cell::Cell;
use std::ffi::{CStr, CString, OsStr, c_char};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

thread_local! {
    /// GID of the last commit record that recovery has applied.
    static APPLIED: Cell<Gid> = const { Cell::new(Gid::ZERO) };
}

#[unsafe(no_mangle)]
extern "C" fn pgr_is_beside_order() -> bool {
    boundary_nofail(|| {
        databases::has_group() && (membership::is_member() || !backend::works_for_users())
    })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_passes_target(
    target: &sys::PgrRecoveryTarget,
    record: &sys::PgrEndRecord,
    stops: bool,
) -> bool {
    boundary(|| match last_wanted(target) {
        Some(wanted) => passes_gid(wanted, Gid(record.gid)),
        None if target.is_time && stops => passes_time(target, record),
        None => Ok(stops),
    })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_reaches_target(
    target: &sys::PgrRecoveryTarget,
    record: &sys::PgrEndRecord,
) -> bool {
    boundary_nofail(|| {
        if record.gid == 0 {
            return false;
        }
        APPLIED.set(Gid(record.gid));
        last_wanted(target) == Some(APPLIED.get())
    })
}

/// PostgreSQL's redo would write into the files of the backup's member, if that runs here.
#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_check_redo_location(location: *const c_char) {
    // SAFETY: the shim passes a C string.
    let location = Path::new(OsStr::from_bytes(
        unsafe { CStr::from_ptr(location) }.to_bytes(),
    ));
    boundary(|| {
        let (data_dir, place) = (Path::new(shmem::DATA_DIR), location.display());
        let unreadable = |e| PgError::new("58030", format!("could not read \"{place}\": {e}"));
        if databases::has_group() && is_of_another(data_dir, location).map_err(unreadable)? {
            let message =
                format!("directory \"{place}\" is in use as a tablespace of another server");
            return Err(PgError::new("55006", message)
                .hint("Recover on another machine. If that server is gone, put an empty directory in its place."));
        }
        Ok(())
    });
}

fn last_wanted(target: &sys::PgrRecoveryTarget) -> Option<Gid> {
    let gid = target.is_gid.then(guc::recovery_target_gid)??;
    Some(Gid(gid.0.saturating_sub(u64::from(!target.is_inclusive))))
}

/// The last GID that the data has.
fn applied() -> Gid {
    let stored = shmem::try_shared().map(|_| shmem::group().recovered_gid.load(Relaxed));
    APPLIED.get().max(Gid(stored.unwrap_or(0)))
}

fn passes_gid(wanted: Gid, next: Gid) -> Result<bool> {
    let applied = applied();
    if next <= wanted {
        return Ok(false);
    }
    if applied > wanted {
        let message = format!("the backup is of GID {applied}, which is after the recovery target");
        return Err(PgError::new("22023", message).hint("Restore an earlier backup."));
    }
    if applied < wanted && next != wanted.next() {
        return Err(splits_commit(&format!("GIDs {} to {next}", applied.next())));
    }
    Ok(true)
}

/// Called for a record whose time is after the target.
fn passes_time(target: &sys::PgrRecoveryTarget, record: &sys::PgrEndRecord) -> Result<bool> {
    let is_first_wanted = match target.is_inclusive {
        true => record.first_time <= target.time,
        false => record.first_time < target.time,
    };
    if is_first_wanted {
        let [first, last] = [record.first_time, record.time].map(commit_gid::time_text);
        return Err(splits_commit(&format!("those from {first} to {last}")));
    }
    if !record.is_in_order && !record.is_beside_order && applied() != Gid::ZERO {
        elog::warn(
            c"recovery stops at a transaction that was not replicated",
            c"If this server was behind its replication group then, the replicated databases lack transactions from before the target.",
            c"Use \"recovery_target_gid\" to recover the replicated databases exactly.",
        )?;
    }
    Ok(!record.is_beside_order)
}

fn splits_commit(transactions: &str) -> PgError {
    let message = "the recovery target lies among transactions that this server committed together";
    PgError::new("22023", message)
        .detail(format!("They are {transactions}."))
        .hint("Choose a target before or after them. With \"archive_mode\" or a replication slot, a member commits each transaction by itself.")
}

/// Warns a new session of the indexes that the member had yet to build at the recovery target. No
/// process builds them outside of a group, and pg_dump leaves them out.
pub(super) fn warn_of_unbuilt_indexes() -> Result<()> {
    let (chores, database) = (shmem::chores(), backend::database());
    let has_ended = chores.is_restored.load(Relaxed) == 1 && !databases::has_group();
    // SAFETY: reads shared memory.
    let is_paused = databases::has_group() && unsafe { sys::pgr_shim_is_recovery_paused() };
    let checked = &chores.fully_indexed[database as usize % chores.fully_indexed.len()];
    if !has_ended && !is_paused || checked.load(Relaxed) == database {
        return Ok(());
    }
    let (mut last, mut has_all) = (0, true);
    while let Some((index, state)) = rebuild::next_unfinished(last)? {
        last = index;
        if let Some(name) = relation::name_of(index).filter(|_| state == Unfinished::Aside) {
            has_all = false;
            let message = format!("index \"{name}\" is not valid in this restored database");
            elog::warn(
                &CString::new(message).unwrap_or_default(),
                c"A member that is behind its replication group builds some indexes after later commits.",
                c"REINDEX the index when recovery has ended.",
            )?;
        }
    }
    if has_ended && has_all {
        checked.store(database, Relaxed);
    }
    Ok(())
}
