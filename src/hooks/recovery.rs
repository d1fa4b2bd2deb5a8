//! Where archive recovery of a member's WAL stops, and what the restored data may lack.
//! `postgres_r_times.h` has the contracts.

use crate::pg::guard::{PgError, Result, boundary, boundary_nofail};
use crate::pg::{backend, commit_gid, elog, guc, rebuild, relation, shmem, sys};
use crate::process::{databases, membership};
use pgr_core::datadir::resync_files::locations::is_of_another;
use pgr_core::ids::Gid;
use pgr_core::shmem::clock::since_boot;
use std::cell::Cell;
use std::ffi::{CStr, CString, OsStr, c_char};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

thread_local! {
    /// GID of the last commit record that recovery has applied.
    static APPLIED: Cell<Gid> = const { Cell::new(Gid::ZERO) };
    /// The place of the local transaction at which it has stopped, until that is known to be right.
    static DOUBTED: Cell<Option<u64>> = const { Cell::new(None) };
}

#[unsafe(no_mangle)]
extern "C" fn pgr_is_beside_order() -> bool {
    boundary_nofail(|| {
        databases::has_group() && (membership::is_member() || !backend::works_for_users())
    })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_may_lag() -> bool {
    boundary_nofail(|| {
        let is_current = || {
            let acknowledged = shmem::lock_state().fresh_from(since_boot());
            acknowledged.is_some_and(|gid| gid <= shmem::order().shown())
        };
        databases::has_group() && !is_current()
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
    if is_wanted(target, record) {
        let [first, last] = [record.first_time, record.time].map(commit_gid::time_text);
        return Err(splits_commit(&format!("those from {first} to {last}")));
    }
    if record.may_lag {
        let news = "looking for the next replicated commit, to check that it is after the target";
        elog::log(sys::LOG, news);
        DOUBTED.set(Some(record.place));
    }
    Ok(!record.is_beside_order)
}

/// Whether the first transaction of a record is within a target that is a time.
fn is_wanted(target: &sys::PgrRecoveryTarget, record: &sys::PgrEndRecord) -> bool {
    match target.is_inclusive {
        true => record.first_time <= target.time,
        false => record.first_time < target.time,
    }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_doubts_stop() -> bool {
    DOUBTED.get().is_some()
}

/// `next` is the first replicated commit after the stop, if WAL has one.
#[unsafe(no_mangle)]
extern "C" fn pgr_confirm_stop(target: &sys::PgrRecoveryTarget, next: Option<&sys::PgrEndRecord>) {
    boundary(|| {
        let place = DOUBTED.take().unwrap_or_default();
        let detail = match next {
            Some(next) if !is_wanted(target, next) => return Ok(()),
            Some(next) => format!(
                "The member ended a local transaction after the target, before it had the replicated one of {}.",
                commit_gid::time_text(next.first_time)
            ),
            None => "The member ended a local transaction after the target while it may have been behind its group, and its WAL has no later replicated commit.".into(),
        };
        let (gid, high, low) = (applied(), place >> 32, place as u32);
        Err(PgError::new("22023", format!("recovery would end short of its target, at GID {gid}"))
            .detail(detail)
            .hint(format!(
                "For the replicated databases, set \"recovery_target_gid\", or restore another member's backup. For the local ones, set \"recovery_target_lsn\" to {high:X}/{low:X}, and turn \"recovery_target_inclusive\" off."
            )))
    });
}

fn splits_commit(transactions: &str) -> PgError {
    let message = "the recovery target lies among transactions that this server committed together";
    PgError::new("22023", message)
        .detail(format!("They are {transactions}."))
        .hint("Choose a target before or after them. With \"archive_mode\" or a replication slot, a member commits each transaction by itself.")
}

/// Warns a session of a paused recovery of the indexes that the member had yet to build at the
/// target. They can't be built before recovery ends, and pg_dump leaves them out.
pub(super) fn warn_of_unbuilt_indexes() -> Result<()> {
    // SAFETY: reads shared memory.
    if !databases::has_group() || !unsafe { sys::pgr_shim_is_recovery_paused() } {
        return Ok(());
    }
    for name in (rebuild::all_aside()?.into_iter()).filter_map(relation::name_of) {
        let message = format!("index \"{name}\" is not valid until recovery has ended");
        elog::warn(
            &CString::new(message).unwrap_or_default(),
            c"A member that is behind its replication group builds some indexes after later commits.",
            c"Call pg_promote(), and connect again.",
        )?;
    }
    Ok(())
}
