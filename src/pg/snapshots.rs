//! Snapshots that a transaction exports or remembers.

use super::guard::{self, Result};
use super::heap::Snapshot;
use super::text::c_string;
use super::xact_log::leader_slot;
use super::{shmem, sys, transaction};
use pgr_core::limits::EXPORTS_MAX;
use pgr_core::shmem::exports::SourceTransaction;
use std::collections::BTreeSet;
use std::ffi::{CStr, c_char};
use std::ptr;
use std::sync::atomic::Ordering::Relaxed;

const _: () = assert!(EXPORTS_MAX == sys::PGR_EXPORTS_MAX as usize);

/// The snapshot of the query that is running.
#[must_use]
pub fn active() -> Snapshot {
    // SAFETY: reads the state of this process.
    Snapshot(unsafe { sys::pgr_shim_active_snapshot() })
}

/// A snapshot of this moment, which is valid until the next call. The transaction has an older one.
pub fn take() -> Result<Snapshot> {
    // SAFETY: writes to a live local.
    guard::call(ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_take_snapshot(out, e)
    })
    .map(Snapshot)
}

/// Which transactions a snapshot has not shown. It does not hold back VACUUM, and misses the
/// subtransactions that the snapshot had no room for.
pub struct Horizon {
    xmax: u32,
    running: BTreeSet<u32>,
}

impl Horizon {
    /// That of a live MVCC snapshot.
    #[must_use]
    pub fn of(snapshot: Snapshot) -> Horizon {
        // SAFETY: a live snapshot.
        let snapshot = unsafe { &*snapshot.0 };
        // SAFETY: each of its arrays has so many elements.
        let xids =
            |array: *mut u32, count: usize| (0..count).map(move |i| unsafe { *array.add(i) });
        let subtransactions = xids(snapshot.subxip, snapshot.subxcnt as usize);
        let running = xids(snapshot.xip, snapshot.xcnt as usize).chain(subtransactions);
        Horizon {
            xmax: snapshot.xmax,
            running: running.collect(),
        }
    }

    /// Whether the XID of a row that is not frozen had not committed yet.
    #[must_use]
    pub fn hides(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.xmax).cast_signed() >= 0 || self.running.contains(&xid)
    }
}

/// The current transaction, as importers see it.
#[must_use]
pub fn source() -> SourceTransaction {
    SourceTransaction {
        isolation: transaction::isolation(),
        is_read_only: transaction::is_read_only(),
    }
}

/// Exports a snapshot until the end of this transaction. Returns the name of its file.
pub fn export(snapshot: Snapshot, source: SourceTransaction) -> Result<String> {
    let isolation = source.isolation.into();
    // SAFETY: a live snapshot, which is copied.
    let name = guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_export_as(snapshot.0, isolation, source.is_read_only, out, e)
    })?;
    // SAFETY: a C string in the current memory context.
    let name = unsafe { CStr::from_ptr(name) };
    Ok(name.to_string_lossy().into_owned())
}

/// Whether a client's query without tables is the only one that uses the active snapshot.
#[must_use]
pub fn is_bare_query() -> bool {
    // SAFETY: reads the state of this process, which runs a query.
    unsafe { sys::pgr_shim_is_bare_query() }
}

/// Whether that query does nothing but export its snapshot.
#[must_use]
pub fn only_exports() -> bool {
    // SAFETY: the first call finds that there is a query.
    is_bare_query() && unsafe { sys::pgr_shim_only_exports() }
}

/// Lets go of the snapshot with which catalogs were last read.
pub fn forget_catalog_snapshot() {
    // SAFETY: changes variables of this process, and raises nothing.
    unsafe { sys::pgr_shim_forget_catalog_snapshot() }
}

/// Whether the transaction has imported the snapshot of another member. A parallel worker asks for
/// its leader.
#[must_use]
pub fn is_remote() -> bool {
    shmem::try_shared()
        .is_some_and(|shared| shared.slot(leader_slot()).has_remote_snapshot.load(Relaxed) == 1)
}

/// Sets [`is_remote`]. Prepared statements are then planned again, so that they are checked.
pub fn set_remote(is_remote: bool) {
    if let Some(shared) = shmem::try_shared() {
        let slot = shared.slot(shmem::my_slot());
        slot.has_remote_snapshot.store(is_remote.into(), Relaxed);
    }
    if is_remote {
        // SAFETY: marks plans, and raises nothing.
        unsafe { sys::pgr_shim_forget_plans() }
    }
}

/// Whether the transaction has imported its snapshot, or its client may know something of it.
#[must_use]
pub fn is_fixed() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_snapshot_is_fixed }
}

/// Sets [`is_fixed`].
pub fn set_fixed(is_fixed: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_snapshot_is_fixed = is_fixed };
}

/// Lets the running query and its transaction see what a newer snapshot does.
pub fn adopt(newer: Snapshot) -> Result<()> {
    // SAFETY: a live snapshot, which is copied.
    guard::call0(|e| unsafe { sys::pgr_shim_adopt_snapshot(newer.0, e) })
}

/// Whether any transaction has committed between the running query's snapshot and a newer one.
pub fn shows_more(newer: Snapshot) -> Result<bool> {
    // SAFETY: a live snapshot, and a live local.
    guard::call(true, |out, e| unsafe {
        sys::pgr_shim_shows_more(newer.0, out, e)
    })
}

/// The end of the last record in WAL.
#[must_use]
pub fn end_of_records() -> u64 {
    // SAFETY: reads shared memory.
    unsafe { sys::pgr_shim_end_of_records() }
}

/// Lets the acquired slot, which is new, skip the commits before this end of a record.
pub fn start_slot_at(lsn: u64) -> Result<()> {
    // SAFETY: the process has a slot.
    guard::call0(|e| unsafe { sys::pgr_shim_start_slot_at(lsn, e) })
}

/// A name as a C string in the current memory context.
pub fn palloc_name(name: &str) -> Result<*const c_char> {
    let name = c_string(name)?;
    // SAFETY: a C string, which is copied.
    guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_pstrdup(name.as_ptr(), out, e)
    })
}
