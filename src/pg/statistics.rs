//! The results of ANALYZE.

use super::guard::{self, Result};
use super::relation::Handle;
use super::{list, sys};

/// Visits the rows of statistics that the transaction has written for a table or an index: whether
/// each is of extended statistics, and its heap tuple.
pub fn each_written(rel: Handle, mut visit: impl FnMut(bool, &[u8]) -> Result<()>) -> Result<()> {
    // SAFETY: an open relation.
    let tuples = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_written_statistics(rel.raw(), out, e)
    })?;
    // SAFETY: a list of tuples that nobody else knows, each in one allocation.
    unsafe {
        for cell in list::cells(tuples) {
            let tuple = *cell.ptr_value.cast::<sys::HeapTupleData>();
            let bytes = std::slice::from_raw_parts(tuple.t_data.cast(), tuple.t_len as usize);
            visit(tuple.t_tableOid == sys::StatisticExtDataRelationId, bytes)?;
        }
        sys::list_free_deep(tuples);
    }
    Ok(())
}

/// Stores such a row of another member.
pub fn store(is_extended: bool, tuple: &[u8]) -> Result<()> {
    // SAFETY: a slice with its length.
    guard::call0(|e| unsafe {
        sys::pgr_shim_store_statistic(is_extended, tuple.as_ptr(), tuple.len() as u32, e)
    })
}

/// Stores the number of rows. `pages` counts only for a relation without a file.
pub fn store_size(rel: Handle, rows: f32, pages: u32) -> Result<()> {
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_store_size(rel.raw(), rows, pages, e) })
}
