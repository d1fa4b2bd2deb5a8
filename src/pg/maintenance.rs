//! Maintenance that each member does on its own.

use super::guard::{self, Result};
use super::relation::Handle;
use super::sys;

/// Gives the index `old` the file of `new`, and `new` that of `old`.
pub fn swap_index_files(new: u32, old: u32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_swap_index_files(new, old, e) })
}

/// Tells event triggers that REINDEX CONCURRENTLY has rebuilt an index. PostgreSQL tells them of
/// the new index, which is dropped here.
pub fn report_reindexed(index: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_report_reindexed(index, e) })
}

/// Marks the index that a CLUSTER names. Returns false if that changes nothing.
///
/// # Safety
/// `statement` must be a CLUSTER statement, as the parser made it.
pub unsafe fn mark_clustered(statement: *mut sys::ClusterStmt) -> Result<bool> {
    // SAFETY: by the caller.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_mark_clustered(statement, out, e)
    })
}

/// Commits the transaction and begins another one. Only for a statement that runs by itself,
/// outside of a transaction block.
pub fn commit_and_go_on() -> Result<()> {
    // SAFETY: the caller runs a utility statement.
    guard::call0(|e| unsafe { sys::pgr_shim_commit_and_go_on(e) })
}

/// Marks the index on which an open table is clustered.
pub fn mark_index(table: Handle, index: u32) -> Result<()> {
    // SAFETY: an open table.
    guard::call0(|e| unsafe { sys::pgr_shim_mark_index_clustered(table.raw(), index, e) })
}
