//! Prepared transactions in the copy of a new member.
//!
//! The copy contains the prepared transactions of the server that it came from. It keeps those that
//! all members have prepared. The others are from before the group could do that, and have changed
//! only unlogged tables, whose rows are not copied. Their owners end them on the original server,
//! and no one would do so here. So they are rolled back.

use crate::pg::guard::{self, Result};
use crate::pg::{shmem, sys, transaction};
use std::sync::atomic::Ordering;

/// Called when the copy has joined and is not open yet. All transactions that are prepared by now
/// came with the copy.
pub fn copied() {
    // SAFETY: reads a counter, under its lock.
    let next = unsafe { sys::pgr_shim_next_xid() };
    shmem::server().copied_before.store(next, Ordering::SeqCst);
}

/// Rolls back the transactions that came with the copy, once. Called by a helper, which is in the
/// database, outside of transactions. Returns whether this server is a new copy.
pub fn roll_back_copied() -> Result<bool> {
    let pending = &shmem::server().copied_before;
    let before = pending.swap(0, Ordering::SeqCst);
    if before == 0 {
        return Ok(false);
    }
    let done = roll_back(before);
    if done.is_err() {
        pending.store(before, Ordering::SeqCst);
    }
    done.map(|()| true)
}

fn roll_back(before: u64) -> Result<()> {
    transaction::begin()?;
    // SAFETY: in a transaction, as a superuser.
    guard::call0(|e| unsafe { sys::pgr_shim_roll_back_prepared(before, e) })?;
    transaction::commit()
}
