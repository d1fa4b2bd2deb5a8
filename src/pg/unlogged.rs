//! Digests of the rows in unlogged tables.

use super::guard::{self, Result};
use super::relation::Handle;
use super::sys;
use super::text::c_string;
use std::ffi::CStr;
use std::ptr;

/// Identifies rows, whatever their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Digest {
    /// Number of rows.
    pub rows: u64,
    /// Sum of their hashes.
    pub sum: u64,
}

impl Digest {
    /// A member's answer about a table that a prepared transaction has locked.
    pub const LOCKED: Digest = Digest {
        rows: u64::MAX,
        sum: 0,
    };

    /// Adds a row.
    pub fn add(&mut self, hash: u64) {
        self.rows += 1;
        self.sum = self.sum.wrapping_add(hash);
    }
}

/// An open table, with the layout in which its rows are stored.
#[derive(Clone, Copy)]
pub struct Heap {
    /// The table.
    pub table: Handle,
    layout: sys::TupleDesc,
}

impl Heap {
    /// A table whose rows fit its definition.
    #[must_use]
    pub fn of(table: Handle) -> Heap {
        let layout = ptr::null_mut();
        Heap { table, layout }
    }

    /// A table that has its new definition, and is not rewritten yet.
    ///
    /// # Safety
    /// `layout` must describe the stored rows, and live as long as this value is used.
    #[must_use]
    pub unsafe fn with_layout(table: Handle, layout: sys::TupleDesc) -> Heap {
        Heap { table, layout }
    }

    /// Visits the hash and the `xmin` of each row in physical order, until `visit` returns false.
    /// Rows of the current command count.
    pub fn scan(self, mut visit: impl FnMut(u64, u32) -> bool) -> Result<()> {
        // SAFETY: an open table, and null or its layout.
        let scan = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_unlogged_scan_begin(self.table.raw(), self.layout, out, e)
        })?;
        let (hash, xmin, found) = (0, 0, false);
        loop {
            // SAFETY: the scan is open.
            let row = guard::call(sys::PgrHashedRow { hash, xmin, found }, |out, e| unsafe {
                sys::pgr_shim_unlogged_scan_next(scan, out, e)
            })?;
            if !row.found || !visit(row.hash, row.xmin) {
                // SAFETY: the scan is open, and is not used after this.
                return guard::call0(|e| unsafe { sys::pgr_shim_unlogged_scan_end(scan, e) });
            }
        }
    }

    /// Digest of all rows. If there are more than `limit`, it covers one row more than that.
    pub fn digest(self, limit: u64) -> Result<Digest> {
        let mut digest = Digest::default();
        self.scan(|hash, _| {
            digest.add(hash);
            digest.rows <= limit
        })?;
        Ok(digest)
    }
}

const BASELINE: &str = "replication_baseline=";

/// The digest that [`set_baseline`] has stored with a table.
pub fn baseline(table: u32) -> Result<Option<Digest>> {
    // SAFETY: a plain integer.
    let note = guard::call(ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_unlogged_note(table, out, e)
    })?;
    // SAFETY: null, or a C string in the current memory context.
    let note = (!note.is_null()).then(|| unsafe { CStr::from_ptr(note) });
    Ok(note.and_then(|note| {
        let (rows, sum) = note
            .to_str()
            .ok()?
            .strip_prefix(BASELINE)?
            .split_once(':')?;
        let (rows, sum) = (rows.parse().ok()?, sum.parse().ok()?);
        Some(Digest { rows, sum })
    }))
}

/// Stores a digest in the catalogs. That of no rows removes what is stored.
pub fn set_baseline(table: u32, Digest { rows, sum }: Digest) -> Result<()> {
    let text = c_string(&format!("{BASELINE}{rows}:{sum}"))?;
    let note = if rows > 0 { text.as_ptr() } else { ptr::null() };
    // SAFETY: null or a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_unlogged_set_note(table, note, e) })
}
