//! A server whose data was a member's until its archive recovery ended.
//!
//! - A publisher gives each change only once, and the group may still be running. So such a server
//!   runs no subscription until it is told to.
//! - A member that is behind builds some indexes after later commits. So the data can lack an
//!   index that the group had at the target.
//!
//! Recovery can't change catalogs. So it leaves a file that holds the subscriptions' workers back,
//! and the first login does the rest. All logins wait for that.

use crate::capture::scope::{self, Scope};
use crate::pg::background::Background;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{self, elog, rebuild, relation, shmem, sys, transaction};
use crate::process::databases;
use pgr_core::codec::Codec;
use pgr_core::datadir::group_file;
use pgr_core::datadir::missing::found;
use std::cell::Cell;
use std::path::Path;
use std::{fs, io};

/// Has the OIDs of the databases that were replicated.
const PENDING: &str = "pg_group.pending";

thread_local!(static MAY_BE_PENDING: Cell<bool> = const { Cell::new(true) });

/// Called when recovery ends.
pub fn mark() -> io::Result<()> {
    let databases = databases::all().encoded();
    group_file::replace(Path::new(shmem::DATA_DIR), PENDING, &databases)
}

/// Whether the restore is not complete, so that no subscription may run. Must not be called during
/// recovery.
#[must_use]
pub fn is_pending() -> bool {
    MAY_BE_PENDING.set(MAY_BE_PENDING.get() && Path::new(shmem::DATA_DIR).join(PENDING).exists());
    MAY_BE_PENDING.get()
}

/// Fails in a session from before the end of recovery, if no other has logged in since. What it
/// enables would be disabled again.
pub fn check_not_pending() -> Result<()> {
    if !is_pending() {
        return Ok(());
    }
    let message = "cannot start a subscription in a session from before the end of recovery";
    Err(PgError::new("55000", message).hint("Connect again."))
}

/// Called at a login after recovery, in a transaction. It commits that, and begins another.
pub fn complete() -> Result<()> {
    if !is_pending() {
        return Ok(());
    }
    let (data_dir, failed) = (Path::new(shmem::DATA_DIR), |e: io::Error| {
        PgError::new("58030", format!("could not use file \"{PENDING}\": {e}"))
    });
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_lock_subscriptions(e) })?;
    // A session that came earlier may have enabled a subscription by now.
    if let Some(content) = found(fs::read(data_dir.join(PENDING))).map_err(failed)? {
        let listed = Vec::<u32>::decoded(&content);
        for database in listed.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))? {
            databases::visit(Background::RestoredIndexer, database)?;
        }
        scope::within(Scope::Local, || {
            // SAFETY: in a transaction.
            guard::call0(|e| unsafe { sys::pgr_shim_disable_subscriptions(e) })
        })?;
    }
    transaction::next()?;
    transaction::flush_all()?;
    group_file::remove_file(data_dir, PENDING).map_err(failed)
}

/// Builds the indexes of a database. In a process of its own, the client's settings don't count, and
/// the client sees no messages. A failure must not close the server for good.
pub fn indexer() -> Result<()> {
    // Its own login must not wait for the one that has started it.
    MAY_BE_PENDING.set(false);
    rebuild::connect(pg::databases::of_worker())?;
    for index in rebuild::all_aside()? {
        transaction::begin()?;
        let name = relation::name_of(index).unwrap_or_default();
        elog::log(
            sys::LOG,
            &format!("building index \"{name}\" of the restored data"),
        );
        let built = scope::within(Scope::Local, || rebuild::build_now(index, false));
        if let Err(error) = built.and_then(|()| transaction::commit()) {
            let news = format!("index \"{name}\" stays invalid: {error}");
            transaction::abort()?;
            elog::log(sys::WARNING, &news);
        }
    }
    Ok(())
}
