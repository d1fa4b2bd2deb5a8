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
    shmem::server().is_copied.store(1, Ordering::SeqCst);
}

/// Tells the first helper once that this server is a new copy, after [`roll_back_copied`].
pub fn take_copied() -> Result<bool> {
    let is_copied = &shmem::server().is_copied;
    if is_copied.load(Ordering::SeqCst) != 0 {
        roll_back_copied()?;
    }
    Ok(is_copied.swap(0, Ordering::SeqCst) != 0)
}

/// Rolls back those of this process's database. Called outside of transactions.
pub fn roll_back_copied() -> Result<()> {
    let before = shmem::server().copied_before.load(Ordering::SeqCst);
    transaction::begin()?;
    // SAFETY: in a transaction, as a superuser.
    guard::call0(|e| unsafe { sys::pgr_shim_roll_back_prepared(before, e) })?;
    transaction::commit()
}
