//! Keeps the group's state and the last GID over checkpoints and crashes.

use crate::member::restored;
use crate::pg::guard::{PgError, Result, boundary};
use crate::pg::{decoding, elog, guc, shmem, sys, xact_log};
use crate::process::{self, lost_xids, membership};
use pgr_core::datadir::database_list::List;
use pgr_core::datadir::group_file::{self, State};
use pgr_core::datadir::left_group::{self, Left};
use pgr_core::ids::{Gid, GroupId, Oid};
use std::path::Path;
use std::sync::atomic::Ordering;

#[unsafe(no_mangle)]
extern "C" fn pgr_startup() {
    boundary(startup);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_checkpoint() {
    boundary(|| xact_log::checkpoint().and_then(|()| checkpoint()));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_archive_recovery_ends() {
    boundary(|| match shmem::try_shared() {
        Some(_) => archive_recovery_ends(),
        None => Ok(()),
    });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_redo_commit(group: u64, gid: u64, end: u64) {
    boundary(|| {
        redo_commit(GroupId(group), Gid(gid), end);
        Ok(())
    });
}

fn startup() -> Result<()> {
    if shmem::try_shared().is_none() {
        return Ok(());
    }
    lost_xids::startup();
    let read = State::read(Path::new(shmem::DATA_DIR));
    let found = read.map_err(|e| {
        PgError::new(
            "XX001",
            format!("could not read file \"{}\": {e}", group_file::NAME),
        )
        .hint("Restore this server from a copy of another member.")
    })?;
    let Some(state) = found else {
        return left();
    };
    shmem::group()
        .group_id
        .store(state.group.0, Ordering::Relaxed);
    shmem::group().group_name.set(&state.name);
    process::databases::begin_with(&List::read(
        Path::new(shmem::DATA_DIR),
        state.group,
        state.database.0,
    ));
    recovered(state.gid);
    membership::adopt_formats(&state);
    shmem::group().begin_recovery(state.database.0);
    shmem::group().epoch.fetch_add(1, Ordering::SeqCst);
    if guc::gcs().is_none() {
        let name = &state.name;
        elog::log(
            sys::WARNING,
            &format!(
                "the database of replication group \"{name}\" stays closed: \"replication_gcs\" is not set"
            ),
        );
    }
    Ok(())
}

/// Parts from the group whose data this server has. It was restored from a backup, perhaps to an
/// earlier time, or was a standby. If it joined, it would get what its administrator wants to undo.
fn archive_recovery_ends() -> Result<()> {
    let database = Oid(shmem::group().database.load(Ordering::SeqCst));
    if database == Oid(0) {
        return Ok(());
    }
    let name = shmem::group().group_name.get();
    // An administrator who configures no replication wants an ordinary server.
    let left = guc::gcs().map(|_| Left {
        group: shmem::group().id(),
        database,
        members: Vec::new(),
        name: name.clone(),
    });
    restored::note_tasks()
        .and_then(|()| process::left::leave(left.as_ref()))
        .map_err(|e| {
            PgError::new(
                "58030",
                format!("could not leave replication group \"{name}\" after archive recovery: {e}"),
            )
        })?;
    let then = match left {
        Some(_) => "takes no writes until ALTER DATABASE ... ALLOW WRITES",
        None => "is an ordinary one",
    };
    elog::log(
        sys::LOG,
        &format!(
            "archive recovery has ended, so this server is no member of replication group \"{name}\"; the group's database {then}"
        ),
    );
    Ok(())
}

/// Loads the group that this server has left, if it has no group now.
fn left() -> Result<()> {
    let left = Left::read(Path::new(shmem::DATA_DIR)).map_err(|e| {
        PgError::new(
            "XX001",
            format!("could not read file \"{}\": {e}", left_group::NAME),
        )
        .hint("Remove it if the database is to be one of its own.")
    })?;
    if let Some(left) = left {
        process::databases::begin_with(&List::of_one(left.group, left.database.0));
        shmem::group().left.store(left.database.0, Ordering::SeqCst);
        shmem::group().epoch.fetch_add(1, Ordering::SeqCst);
    }
    Ok(())
}

fn redo_commit(group: GroupId, gid: Gid, end: u64) {
    if shmem::try_shared().is_none() {
        return;
    }
    // The server is no longer in the group of this commit.
    if shmem::group().id().0 == group.0 {
        // Set this before the GID, because a restartpoint reads the GID first.
        shmem::server().logged_lsn.store(end, Ordering::Relaxed);
        recovered(gid);
    }
}

/// Notes that the data contains every GID up to this one. Only the startup process changes these
/// values, and only upwards.
fn recovered(gid: Gid) {
    if gid.0 > shmem::group().recovered_gid.load(Ordering::Relaxed) {
        shmem::group().recovered_gid.store(gid.0, Ordering::Relaxed);
        shmem::order().logged.start(gid);
        shmem::order().visible.start(gid);
    }
}

fn checkpoint() -> Result<()> {
    if shmem::try_shared().is_none() {
        return Ok(());
    }
    if shmem::group().database.load(Ordering::SeqCst) == 0 {
        return Ok(());
    }
    // Every commit record before the redo point has passed its turn, because its backend delayed
    // the checkpoint until then. The WAL position is read after the GID, so it covers that GID.
    let gid = shmem::order().logged.passed();
    let lsn = shmem::server().logged_lsn.load(Ordering::Relaxed);
    if lsn != 0 {
        // The file must not be ahead of the WAL that survives a crash. In recovery, it must not be
        // ahead of the point at which a copy of this server becomes consistent either; there, this
        // call moves minRecoveryPoint.
        decoding::flush(lsn)?;
    }
    shmem::with_state_lock(|| {
        // STOP REPLICATION removes the file under the same lock.
        let database = Oid(shmem::group().database.load(Ordering::SeqCst));
        if database == Oid(0) {
            return Ok(());
        }
        membership::state_at(database, gid).write(Path::new(shmem::DATA_DIR))
    })
    .map_err(|e| {
        PgError::new(
            "58030",
            format!("could not write file \"{}\": {e}", group_file::NAME),
        )
    })
}
