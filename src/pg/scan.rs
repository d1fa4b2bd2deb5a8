//! Searches for rows: by equality in an index, or in the whole table. An index search can start at
//! the root, or where the last one ended.

use super::guard::{self, Result};
use super::heap::{Slot, Snapshot};
use super::relation::{self, Handle};
use super::sys;
use std::ffi::c_int;

/// An index search for rows by equality. It stays open for the next search.
pub struct EqualityScan {
    scan: sys::IndexScanDesc,
    keys: Vec<sys::ScanKeyData>,
}

impl EqualityScan {
    /// Begins a search in `index` of `heap`. Both must stay open as long as the search.
    pub fn begin(
        heap: Handle,
        index: Handle,
        nkeys: usize,
        snapshot: Snapshot,
    ) -> Result<EqualityScan> {
        let mut keys = Vec::with_capacity(nkeys);
        for column in 0..nkeys {
            let (strategy, function) = relation::index_search(index, column)?;
            let collation = relation::index_collation(index, column);
            // SAFETY: a plain C structure, which the shim fills.
            let mut key: sys::ScanKeyData = unsafe { std::mem::zeroed() };
            // SAFETY: see above.
            guard::call0(|e| unsafe {
                sys::pgr_shim_scan_key(
                    &raw mut key,
                    column as c_int,
                    strategy,
                    function,
                    collation,
                    e,
                )
            })?;
            keys.push(key);
        }
        let mut scan = std::ptr::null_mut();
        // SAFETY: open relations and a live snapshot.
        guard::call0(|e| unsafe {
            sys::pgr_shim_scan_begin(
                heap.raw(),
                index.raw(),
                snapshot.0,
                nkeys as c_int,
                &raw mut scan,
                e,
            )
        })?;
        Ok(EqualityScan { scan, keys })
    }

    /// Finds a row with these values, as `snapshot` shows it, and puts it into a buffered slot.
    /// Nulls may be searched for only if the index supports it.
    pub fn find(
        &mut self,
        values: &[Option<sys::Datum>],
        snapshot: Snapshot,
        slot: Slot,
    ) -> Result<bool> {
        for (key, value) in self.keys.iter_mut().zip(values) {
            key.sk_argument = value.unwrap_or_default();
            key.sk_flags = match value {
                Some(_) => 0,
                None => (sys::SK_ISNULL | sys::SK_SEARCHNULL) as c_int,
            };
        }
        let mut found = false;
        // SAFETY: the scan is open; `values` outlive the call.
        guard::call0(|e| unsafe {
            sys::pgr_shim_scan_find(
                self.scan,
                snapshot.0,
                self.keys.as_mut_ptr(),
                self.keys.len() as c_int,
                slot.0,
                &raw mut found,
                e,
            )
        })?;
        Ok(found)
    }

    /// Finds the next row after [`EqualityScan::find`]. The values and the snapshot of that call
    /// must still exist.
    pub fn next(&mut self, slot: Slot) -> Result<bool> {
        let mut found = false;
        // SAFETY: the scan is open, the slot alive.
        guard::call0(|e| unsafe { sys::pgr_shim_scan_next(self.scan, slot.0, &raw mut found, e) })?;
        Ok(found)
    }

    /// Releases all buffers until the next search. The slot must be empty.
    pub fn rest(&self) -> Result<()> {
        // SAFETY: the scan is open.
        guard::call0(|e| unsafe { sys::pgr_shim_scan_rest(self.scan, e) })
    }
}

/// What [`Finger::prefetch`] reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pages {
    /// The leaf of the index.
    Leaf,
    /// The pages of the rows that the leaf names. This waits for the leaf.
    Rows,
}

/// How many pages this process has read into shared buffers.
#[must_use]
pub fn pages_read() -> i64 {
    // SAFETY: reads a variable of this process.
    unsafe { sys::pgBufferUsage.shared_blks_read }
}

/// How many pages of shared buffers this process has used.
#[must_use]
pub fn pages_used() -> usize {
    // SAFETY: reads a variable of this process.
    (pages_read() + unsafe { sys::pgBufferUsage.shared_blks_hit }) as usize
}

/// A search for one row by all columns of a B-tree, none of which is null. It begins where the last
/// search ended. It lives in the memory context in which it was created.
pub struct Finger(*mut sys::PgrFinger);

impl Finger {
    /// Prepares searches in `index` of `heap`, which must both stay open. `None` if this index
    /// needs an [`EqualityScan`].
    pub fn new(heap: Handle, index: Handle) -> Result<Option<Finger>> {
        if relation::form(index).relam != sys::BTREE_AM_OID {
            return Ok(None);
        }
        let mut out = std::ptr::null_mut();
        // SAFETY: open relations.
        guard::call0(|e| unsafe {
            sys::pgr_shim_finger_new(heap.raw(), index.raw(), &raw mut out, e)
        })?;
        Ok((!out.is_null()).then_some(Finger(out)))
    }

    /// Finds the row with these values, as `snapshot` shows it, and puts it into a buffered slot.
    /// `None` if only an [`EqualityScan`] can tell whether there is one.
    pub fn find(
        &mut self,
        values: &[Option<sys::Datum>],
        snapshot: Snapshot,
        slot: Slot,
    ) -> Result<Option<bool>> {
        let mut datums = [0; sys::INDEX_MAX_KEYS as usize];
        for (datum, value) in datums.iter_mut().zip(values) {
            let Some(value) = value else {
                return Ok(None);
            };
            *datum = *value;
        }
        let mut found = 0;
        // SAFETY: `datums` has room for the columns of any index. What they point to outlives the
        // call.
        guard::call0(|e| unsafe {
            sys::pgr_shim_finger_find(
                self.0,
                snapshot.0,
                datums.as_ptr(),
                slot.0,
                &raw mut found,
                e,
            )
        })?;
        Ok((found >= 0).then_some(found > 0))
    }

    /// Begins to read pages that a search for these values will need.
    pub fn prefetch(&mut self, values: &[sys::Datum], pages: Pages) -> Result<()> {
        let mut datums = [0; sys::INDEX_MAX_KEYS as usize];
        datums[..values.len()].copy_from_slice(values);
        let rows = pages == Pages::Rows;
        // SAFETY: as in `find`.
        guard::call0(|e| unsafe { sys::pgr_shim_finger_prefetch(self.0, datums.as_ptr(), rows, e) })
    }

    /// Releases all buffers until the next search. The slot must be empty.
    pub fn rest(&self) -> Result<()> {
        // SAFETY: a live finger.
        guard::call0(|e| unsafe { sys::pgr_shim_finger_rest(self.0, e) })
    }
}

/// A scan of a whole table. After an error, the end of the transaction releases what it holds.
pub struct TableScan(sys::TableScanDesc);

impl TableScan {
    /// Begins a scan at `first_block`, which wraps around at the end of the table. Allocates in the
    /// current memory context.
    pub fn begin(rel: Handle, snapshot: Snapshot, first_block: u32) -> Result<TableScan> {
        let mut scan = std::ptr::null_mut();
        // SAFETY: an open relation and a live snapshot.
        guard::call0(|e| unsafe {
            sys::pgr_shim_table_scan_begin(rel.raw(), snapshot.0, first_block, &raw mut scan, e)
        })?;
        Ok(TableScan(scan))
    }

    /// Puts the next row into a buffered slot. Returns false if there is none.
    pub fn next(&mut self, slot: Slot) -> Result<bool> {
        let mut found = false;
        // SAFETY: the scan is open, the slot alive.
        guard::call0(|e| unsafe {
            sys::pgr_shim_table_scan_next(self.0, slot.0, &raw mut found, e)
        })?;
        Ok(found)
    }

    /// Ends the scan.
    pub fn end(self) -> Result<()> {
        // SAFETY: the scan is open, and is not used after this.
        guard::call0(|e| unsafe { sys::pgr_shim_table_scan_end(self.0, e) })
    }
}
