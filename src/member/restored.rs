//! A server whose data was a member's until its archive recovery ended.
//!
//! A publisher gives each change only once, and the group may still be running. So such a server
//! runs no subscription until it is told to. Recovery can't change catalogs, so it leaves a file
//! that holds the workers back, and the first login disables the subscriptions.

use crate::capture::scope::{self, Scope};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{shmem, sys};
use pgr_core::datadir::group_file;
use std::cell::Cell;
use std::io;
use std::path::Path;

const HOLD: &str = "pg_group.subscriptions";

/// Called when recovery ends.
pub fn hold_subscriptions() -> io::Result<()> {
    group_file::replace(Path::new(shmem::DATA_DIR), HOLD, b"")
}

/// Whether no subscription may run. Must not be called during recovery.
#[must_use]
pub fn holds_subscriptions() -> bool {
    thread_local!(static MAY_HOLD: Cell<bool> = const { Cell::new(true) });
    MAY_HOLD.set(MAY_HOLD.get() && Path::new(shmem::DATA_DIR).join(HOLD).exists());
    MAY_HOLD.get()
}

/// Fails in a session from before the end of recovery, if no other has logged in since. What it
/// enables would be disabled again.
pub fn check_not_held() -> Result<()> {
    if !holds_subscriptions() {
        return Ok(());
    }
    let message = "cannot start a subscription in a session from before the end of recovery";
    Err(PgError::new("55000", message).hint("Connect again."))
}

/// Called at a login after recovery, in a transaction. It commits that, and begins another.
pub fn disable_subscriptions() -> Result<()> {
    if !holds_subscriptions() {
        return Ok(());
    }
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_lock_subscriptions(e) })?;
    // A session that came earlier may have enabled one by now.
    if holds_subscriptions() {
        scope::within(Scope::Local, || {
            // SAFETY: in a transaction.
            guard::call0(|e| unsafe { sys::pgr_shim_disable_subscriptions(e) })
        })?;
    }
    // SAFETY: the login has nothing more to do in its transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_next_transaction(e) })?;
    // SAFETY: writes WAL.
    guard::call0(|e| unsafe { sys::pgr_shim_flush_all_wal(e) })?;
    group_file::withdraw(Path::new(shmem::DATA_DIR), HOLD)
        .map_err(|e| PgError::new("58030", format!("could not remove file \"{HOLD}\": {e}")))
}
