//! Reads of SERIALIZABLE transactions, as reported by predicate.c and the access methods.

use crate::capture::read;
use crate::pg::guard::{Result, boundary, boundary_nofail};
use crate::pg::relation::{Handle, Tuple, index_form, oid};
use crate::pg::search::{IndexScan, ScanKeys};
use crate::pg::sys;
use crate::worker::readers;
use pgr_core::ids::FIRST_NORMAL_OID;
use std::ffi::c_int;

/// Reads of the current transaction are recorded.
#[unsafe(no_mangle)]
pub static mut pgr_reads: bool = false;

/// The transaction may write, so it has no parallel workers.
#[unsafe(no_mangle)]
pub static mut pgr_reads_alone: bool = false;

/// A foreign key is being checked by a query of this table. Its reads are not recorded, because the
/// row locks that it takes certify what it finds.
#[unsafe(no_mangle)]
pub static mut pgr_unread: sys::Oid = 0;

#[unsafe(no_mangle)]
extern "C" fn pgr_do_serializable(imported: bool) -> bool {
    boundary(|| read::begin(imported))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_keeps_snapshot(retakes: u32) -> bool {
    boundary(|| readers::snapshot_taken(retakes))
}

/// Records a read of a table, and checks it against late writers. Lookups in catalogs come from
/// anywhere, so they must neither wait nor fail.
fn checked(table: u32, record: impl FnOnce() -> Result<()>) {
    if table >= FIRST_NORMAL_OID {
        boundary(|| record().and_then(|()| readers::check()));
    }
}

fn table_of(scan: IndexScan) -> u32 {
    index_form(scan.index()).indrelid
}

/// The same for a step of a scan, which says whether it has recorded anything.
fn checked_if(scan: IndexScan, has_recorded: impl FnOnce() -> bool) {
    if table_of(scan) >= FIRST_NORMAL_OID {
        boundary(|| match has_recorded() {
            true => readers::check(),
            false => Ok(()),
        });
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_read_table(rel: sys::Relation) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    checked(oid(rel), || read::table(rel));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_read_row(
    rel: sys::Relation,
    tuple: sys::HeapTuple,
    scan: sys::IndexScanDesc,
) {
    // SAFETY: during this call, the relation is open and the tuple is in a pinned buffer.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    // SAFETY: null, or the scan that has found the row.
    let scan = (!scan.is_null()).then(|| unsafe { IndexScan::from_raw(scan) });
    checked(oid(rel), || read::row(rel, tuple, scan));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_reads_rows(rel: sys::Relation) -> bool {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary_nofail(|| read::counts_rows(rel))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_read_index(
    scan: sys::IndexScanDesc,
    keys: *const sys::ScanKeyData,
    nkeys: c_int,
) {
    // SAFETY: during this call, the scan exists and its keys stay in place.
    let (scan, keys) = unsafe { (IndexScan::from_raw(scan), ScanKeys::from_raw(keys, nkeys)) };
    checked(table_of(scan), || read::index(scan, keys));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_read_step(scan: sys::IndexScanDesc, is_forward: bool, found: bool) {
    // SAFETY: the scan exists during this call.
    let scan = unsafe { IndexScan::from_raw(scan) };
    checked_if(scan, || read::step(scan, is_forward, found));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_read_end(scan: sys::IndexScanDesc) {
    // SAFETY: the scan exists during this call.
    let scan = unsafe { IndexScan::from_raw(scan) };
    checked_if(scan, || read::end_scan(scan));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_read_duplicate(
    rel: sys::Relation,
    index: sys::Relation,
    tid: *const sys::ItemPointerData,
    values: *const sys::Datum,
    nulls: *const bool,
) {
    // SAFETY: both relations are open during this call.
    let (rel, index) = unsafe { (Handle::from_raw(rel), Handle::from_raw(index)) };
    checked(oid(rel), || {
        let n = index_form(index).indnkeyatts as usize;
        // SAFETY: an index entry has a value and a null flag for each key column.
        let (values, nulls) = unsafe {
            (
                std::slice::from_raw_parts(values, n),
                std::slice::from_raw_parts(nulls, n),
            )
        };
        // SAFETY: null, or the position of the row that is in the way.
        let tid = unsafe { tid.as_ref() }.copied();
        read::duplicate(rel, index, tid, values, nulls)
    });
}
