//! The values that an index scan searches for.

use super::guard::{self, Result};
use super::relation::{Handle, HashProc};
use super::sys;
use pgr_core::writeset::range::Image;
use std::ffi::c_int;

const COLUMNS_MAX: usize = sys::INDEX_MAX_KEYS as usize;

/// Whether the row at `tid`, to which an index points, is newer than the transaction's snapshot. A
/// row of the transaction itself doesn't count.
pub fn is_newer(rel: Handle, tid: sys::ItemPointerData) -> Result<bool> {
    // SAFETY: an open table; the shim copies the TID.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_newer(rel.raw(), &raw const tid, out, e)
    })
}

/// Scan keys of an index scan, as the executor passes them.
#[derive(Clone, Copy, Debug)]
pub struct ScanKeys {
    first: *const sys::ScanKeyData,
    n: c_int,
}

impl ScanKeys {
    /// Wraps scan keys of PostgreSQL.
    ///
    /// # Safety
    /// `first` must point to `n` scan keys that stay in place as long as this value is used.
    #[must_use]
    pub unsafe fn from_raw(first: *const sys::ScanKeyData, n: c_int) -> ScanKeys {
        ScanKeys { first, n }
    }
}

/// The values that a search allows in one column. They lie in the memory context that was current
/// when the search was examined.
#[derive(Clone, Copy, Debug)]
pub struct Searched<'a> {
    /// The allowed values, none of which is null.
    pub values: &'a [sys::Datum],
    /// Hash function of the values, if their type differs from the column's.
    pub hash: Option<HashProc>,
}

/// What an index scan searches for.
#[derive(Clone, Debug)]
pub struct ScanConditions<'a> {
    /// Allowed values of the leading columns that are compared for equality.
    pub columns: Vec<Searched<'a>>,
    /// Range of the next column as integers, both ends included. `None` if it has no bounds, or is
    /// not sorted by [`integers`].
    pub range: Option<(i64, i64)>,
}

/// The integers by which a column of an index is sorted. `None` if it is sorted by something else.
#[must_use]
pub fn integers(index: Handle, column: usize) -> Option<Image> {
    // SAFETY: an open index and one of its key columns; never raises.
    Image::from_bytes(unsafe { sys::pgr_shim_index_integer(index.raw(), column as c_int) })
}

/// Examines what an index scan searches for. The result lies in the current memory context. `None`
/// if the scan can't find anything, because it compares with null or with values out of range.
pub fn searched<'a>(index: Handle, keys: ScanKeys) -> Result<Option<ScanConditions<'a>>> {
    let none = sys::PgrSearched {
        values: std::ptr::null_mut(),
        n: 0,
        hash: std::ptr::null_mut(),
    };
    let mut out = [none; COLUMNS_MAX];
    let mut range = sys::PgrRange::default();
    let (mut count, mut nothing) = (0, false);
    // SAFETY: an open index has at most INDEX_MAX_KEYS columns, for which there is room. `ScanKeys`
    // guarantees the keys.
    guard::call0(|e| unsafe {
        sys::pgr_shim_index_search_values(
            index.raw(),
            keys.first.cast_mut(),
            keys.n,
            out.as_mut_ptr(),
            &raw mut count,
            &raw mut range,
            &raw mut nothing,
            e,
        )
    })?;
    if nothing {
        return Ok(None);
    }
    let column = |s: &sys::PgrSearched| Searched {
        // SAFETY: the shim made an array of n values, palloc'd in the current context.
        values: unsafe { std::slice::from_raw_parts(s.values, s.n as usize) },
        hash: (!s.hash.is_null()).then_some(HashProc(s.hash)),
    };
    Ok(Some(ScanConditions {
        columns: out[..count as usize].iter().map(column).collect(),
        range: range.bounded.then_some((range.low, range.high)),
    }))
}
