//! Commits of transactions that other backends have run (`shim_proxy.c`).

use super::guard::{self, Result};
use super::sys;
use crate::shmem::SlotNo;
use std::ffi::c_int;

/// Whether the commit record of the current transaction would have nothing but its GID.
pub fn is_plain() -> Result<bool> {
    // SAFETY: at the top level of a transaction; writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_proxy_is_plain(out, e)
    })
}

/// Writes the commit record of the plain transaction `xid` with the GID of [`super::commit_gid`],
/// and returns its end. Checkpoints wait until [`publish`]. The process in `slot` must leave its
/// transaction alone until then.
pub fn record(slot: SlotNo, xid: u64) -> u64 {
    // SAFETY: a slot's number is below the number of PGPROCs. The call raises nothing.
    unsafe { sys::pgr_shim_proxy_record(slot.0, xid) }
}

/// Makes the transactions of these slots visible at once. Their last commit record ends at `end`.
pub fn publish(slots: &[SlotNo], end: u64) {
    // SAFETY: numbers of PGPROCs, laid out as in C, with their count. The call raises nothing.
    unsafe { sys::pgr_shim_proxy_publish(slots.as_ptr().cast(), slots.len() as c_int, end) };
}

/// Lets the current transaction end without a commit record, because another process has written it
/// up to `end`.
pub fn committed(end: u64) {
    // SAFETY: variables of this process.
    unsafe { sys::pgr_shim_proxy_committed(end) };
}
