//! The store of the log of group ids, and this member's XIDs as that log needs them.

use super::guard::{self, PgError, Result};
use super::heap::Snapshot;
use super::relation::Tuple;
use super::{group_locks, sys, transaction, tuple};
use pgr_core::changeset::entry::{XMIN_NONE, XMIN_OWN};
use pgr_core::shmem::SlotNo;
use pgr_core::xact_log::id;
use pgr_core::xact_log::log::{Log, Store, View};
use std::ops::Range;

/// The words in `pg_group.xacts`.
pub struct Slru;

/// This server's log.
pub const LOG: Log<Slru> = Log(Slru);

impl Store for Slru {
    type Error = PgError;

    fn read(&self, at: u64, words: &mut [u64]) -> Result<()> {
        // SAFETY: writes to the slice.
        guard::call0(|e| unsafe {
            sys::pgr_shim_xact_log_read(at, words.as_mut_ptr(), words.len(), e)
        })
    }

    fn write(&self, at: u64, words: &[u64]) {
        // SAFETY: reads the slice. In its critical section, an error ends the server.
        unsafe { sys::pgr_shim_xact_log_write(at, words.as_ptr(), words.len()) }
    }

    fn forget(&self, words: Range<u64>) -> Result<()> {
        // SAFETY: takes only numbers.
        guard::call0(|e| unsafe { sys::pgr_shim_xact_log_forget(words.start, words.end, e) })
    }
}

impl View<PgError> for Snapshot {
    fn has_ended(&self, xid: u32) -> bool {
        // SAFETY: a live MVCC snapshot. For a top transaction, nothing is read from a file.
        unsafe { sys::pgr_shim_had_ended(xid, self.0) }
    }

    fn has_committed(&self, xid: u32) -> Result<bool> {
        // SAFETY: writes to a live local.
        let did_commit = |out, e| unsafe { sys::pgr_shim_did_commit(xid, out, e) };
        Ok(self.has_ended(xid) && guard::call(false, did_commit)?)
    }
}

/// Bytes of shared memory that the store needs.
#[must_use]
pub fn size() -> usize {
    // SAFETY: only computes.
    unsafe { sys::pgr_shim_xact_log_size() }
}

/// Lays out that memory.
pub fn init() -> Result<()> {
    // SAFETY: PostgreSQL is laying out its shared memory.
    guard::call0(|e| unsafe { sys::pgr_shim_xact_log_init(e) })
}

/// Writes all changed pages, for a checkpoint.
pub fn checkpoint() -> Result<()> {
    // SAFETY: the store is laid out.
    guard::call0(|e| unsafe { sys::pgr_shim_xact_log_checkpoint(e) })
}

/// Whether this server has ever had a group id.
#[must_use]
pub fn exists() -> bool {
    // SAFETY: reads shared memory.
    unsafe { sys::pgr_shim_has_xact_log() }
}

/// The full form of an XID that this member has assigned.
#[must_use]
pub fn full_xid(xid: u32) -> u64 {
    // SAFETY: takes a lock for a moment.
    unsafe { sys::pgr_shim_full_xid(xid) }
}

/// Whether a row, a table or a session of this member can have the XID.
#[must_use]
pub fn is_live(xid: u32) -> bool {
    // SAFETY: takes a lock for a moment.
    unsafe { sys::pgr_shim_is_live_xid(xid) }
}

/// The full XIDs that the current transaction commits, beginning with its own.
pub fn own_xids() -> Result<Vec<u64>> {
    let (top, mut first) = (transaction::xid()?, std::ptr::null_mut());
    // SAFETY: writes to a live local.
    let count = unsafe { sys::pgr_shim_subxids(&raw mut first) } as usize;
    // SAFETY: the transaction has that many XIDs there.
    let below = (0..count).map(|i| unsafe { *first.add(i) });
    let full = |xid: u32| top + u64::from(xid.wrapping_sub(top as u32));
    Ok(std::iter::once(top).chain(below.map(full)).collect())
}

/// The slot of this process, or of its leader if it is a parallel worker.
#[must_use]
pub fn leader_slot() -> SlotNo {
    // SAFETY: reads variables of this process.
    SlotNo(unsafe { sys::pgr_shim_leader_slot() }.cast_unsigned())
}

/// What sessions with group ids see as the `xmin` of a committed row.
pub fn shown_xmin(tuple: Tuple) -> Result<u32> {
    // SAFETY: a tuple of the heap.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_shown_xmin(tuple.0, out, e)
    })
}

/// The `xmin` by which members tell equal rows apart: a group id, [`XMIN_OWN`] or [`XMIN_NONE`].
pub fn sent_xmin(tuple: Tuple) -> Result<u32> {
    if group_locks::is_own_row(tuple) {
        return Ok(XMIN_OWN);
    }
    let shown = shown_xmin(tuple)?;
    let is_group_id = match tuple::frozen_xmin(tuple) {
        // An XID of this member can look like a group id. Its row then takes a second scan.
        Some(stored) => id::of_xid(stored, LOG.head()?.last).is_some(),
        None => shown != tuple::stored_xmin(tuple),
    };
    Ok(if is_group_id { shown } else { XMIN_NONE })
}
