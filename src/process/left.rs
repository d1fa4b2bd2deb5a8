//! A database whose server has left its group while other members continued. It accepts no writes,
//! and only administrators can look at it.

use super::announce::{announce, tell_all};
use super::{databases, starting};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, shmem};
use pgr_core::datadir::database_list::List;
use pgr_core::datadir::left_group::{self, Left};
use pgr_core::datadir::restored::Task;
use pgr_core::datadir::{group_file, join_signal};
use pgr_core::group_state::GroupState;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

/// OID of that database, or 0 if there is none.
#[must_use]
pub fn database() -> u32 {
    shmem::try_shared().map_or(0, |s| s.control().group.left.load(Ordering::SeqCst))
}

/// Whether a database has belonged to that group.
#[must_use]
pub fn has(oid: u32) -> bool {
    let founding = database();
    founding != 0
        && (oid == founding
            || !databases::has_group() && starting::database() != oid && databases::is_listed(oid))
}

/// Ends the membership of this server. If others go on with the group, `left` describes it, and the
/// database takes no writes.
pub fn leave(left: Option<&Left>) -> io::Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    if join_signal::is_unasked_copy(data_dir)? {
        Task::Subscriptions.note(data_dir)?;
    }
    shmem::with_state_lock(|| {
        // This file must be written first. After a crash, the server then either accepts no writes
        // or is still a member.
        if let Some(left) = left {
            left.write(data_dir)?;
            shmem::group().left.store(left.database.0, Ordering::SeqCst);
        }
        group_file::remove(data_dir)?;
        shmem::group().database.store(0, Ordering::SeqCst);
        if left.is_none() {
            databases::begin_with(&List::default());
        }
        Ok::<_, io::Error>(())
    })?;
    announce(GroupState::Off);
    shmem::group().group_id.store(0, Ordering::Relaxed);
    shmem::applied().last_changesets.reset();
    Ok(())
}

/// Returns an error if this session uses that database.
pub fn check_writes() -> Result<()> {
    if !has(backend::database()) {
        return Ok(());
    }
    Err(refused())
}

/// The error for writes to that database.
pub fn refused() -> PgError {
    refusal("takes no writes", "have what is written")
}

/// The error for a login there, or a read.
pub fn closed() -> PgError {
    PgError::new("57P03", "this database is out of date, for its server has left its replication group")
        .hint("Connect to a member of the group. An administrator can read it with \"replication_consistency\" set to \"eventual\", or make it a database of its own with ALTER DATABASE ... ALLOW WRITES.")
}

/// Like [`check_writes`], before a session takes a lock that is to exclude others.
pub fn check_locks() -> Result<()> {
    if !has(backend::database()) {
        return Ok(());
    }
    Err(refusal("grants no locks", "know what is locked"))
}

fn refusal(what: &str, lack: &str) -> PgError {
    let group = Left::read(Path::new(shmem::DATA_DIR)).ok().flatten();
    let group = group.map_or_else(String::new, |left| format!(" \"{}\"", left.name));
    PgError::new("25006", format!("this database {what}, for its server has left its replication group"))
        .detail(format!("Replication group{group} went on without it, and would not {lack} here."))
        .hint("Connect to a member of the group. If this is to be a database of its own, run ALTER DATABASE ... ALLOW WRITES.")
}

/// Allows writes again. From now on the database is independent of the group.
pub fn allow_writes() -> Result<()> {
    left_group::remove(Path::new(shmem::DATA_DIR)).map_err(|e| {
        PgError::new(
            "58030",
            format!("could not remove file \"{}\": {e}", left_group::NAME),
        )
    })?;
    shmem::group().left.store(0, Ordering::SeqCst);
    if !databases::has_group() {
        databases::begin_with(&List::default());
    }
    tell_all();
    Ok(())
}
