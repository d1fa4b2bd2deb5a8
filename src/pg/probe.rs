//! Searches an index of any kind for the entry that a given row would have. A probe may return
//! other rows, and may miss the row.

use super::guard::{self, Result};
use super::heap::{Slot, Snapshot};
use super::relation::{Handle, Tuple};
use super::scan::pages_used;
use super::sys;
use std::ptr;

/// A page of an index counts as so many entries, even if none of them matches.
const ENTRIES_OF_PAGE: usize = 16;

/// How an index is searched. It is valid as long as its memory context, and its open relations.
#[derive(Clone, Copy)]
pub struct Probe(*mut sys::PgrProbe);

impl Probe {
    /// `None` if the index has no suitable operator, or if a search would run the code of a user.
    pub fn new(heap: Handle, index: Handle) -> Result<Option<Probe>> {
        // SAFETY: open relations.
        let probe = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_probe_new(heap.raw(), index.raw(), out, e)
        })?;
        Ok((!probe.is_null()).then_some(Probe(probe)))
    }

    /// Begins to search for a row, which must stay in place until the scan ends.
    pub fn begin(self, row: Tuple, snapshot: Snapshot) -> Result<ProbeScan> {
        let (mut entries, before) = (0, pages_used());
        // SAFETY: a live probe, tuple and snapshot.
        let scan = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_probe_begin(self.0, row.0, snapshot.0, &raw mut entries, out, e)
        })?;
        let entries = (entries as usize).max((pages_used() - before) * ENTRIES_OF_PAGE);
        Ok(ProbeScan { scan, entries })
    }
}

/// A search for one row. After an error, the end of the transaction releases what it holds.
pub struct ProbeScan {
    scan: *mut sys::PgrProbeScan,
    /// About how many index entries it has read beside those of its rows. GIN reads its whole
    /// pending list for each search.
    pub entries: usize,
}

impl ProbeScan {
    /// Puts the next row into a buffered slot. Returns false if there is none.
    pub fn next(&mut self, slot: Slot) -> Result<bool> {
        let before = pages_used();
        // SAFETY: the scan is open, the slot alive.
        let is_found = guard::call(false, |out, e| unsafe {
            sys::pgr_shim_probe_next(self.scan, slot.0, out, e)
        })?;
        // One page is that of the row.
        self.entries += (pages_used() - before).saturating_sub(1) * ENTRIES_OF_PAGE;
        Ok(is_found)
    }

    /// Ends the scan. Its slot must be empty.
    pub fn end(self) -> Result<()> {
        // SAFETY: the scan is open, and is not used after this.
        guard::call0(|e| unsafe { sys::pgr_shim_probe_end(self.scan, e) })
    }
}

/// About how many rows a scan of the whole table would meet.
pub fn estimate_rows(table: Handle) -> Result<usize> {
    // SAFETY: an open table.
    let rows = guard::call(0.0, |out, e| unsafe {
        sys::pgr_shim_estimate_rows(table.raw(), out, e)
    })?;
    Ok(rows as usize)
}
