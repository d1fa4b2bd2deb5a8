//! The values that an index scan searches for.

use super::guard::{self, Result};
use super::relation::{Handle, HashProc};
use super::sys;
use pgr_core::writeset::range::Image;
use pgr_core::writeset::trie::{Alphabet, PathRange};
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

    fn all(&self) -> &[sys::ScanKeyData] {
        match self.n {
            0 => &[],
            // SAFETY: by the contract of `from_raw`.
            n => unsafe { std::slice::from_raw_parts(self.first, n as usize) },
        }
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
    let mut out = [NO_VALUES; COLUMNS_MAX];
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
        values: values(s),
        hash: (!s.hash.is_null()).then_some(HashProc(s.hash)),
    };
    Ok(Some(ScanConditions {
        columns: out[..count as usize].iter().map(column).collect(),
        range: range.bounded.then_some((range.low, range.high)),
    }))
}

/// Whether the indexes or constraints of a table have changed since the transaction's snapshot.
pub fn is_reshaped(table: u32) -> Result<bool> {
    // SAFETY: a place for the answer.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_reshaped(table, out, e)
    })
}

/// How a column of a B-tree is laid out.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Whether its values fall.
    pub is_descending: bool,
    /// Whether its nulls come before the values.
    pub are_nulls_first: bool,
}

/// The layout of a key column of an index.
#[must_use]
pub fn layout(index: Handle, column: usize) -> Layout {
    // SAFETY: rd_indoption has an entry for each key column.
    let options = unsafe { *(*index.raw()).rd_indoption.add(column) } as u32;
    Layout {
        is_descending: options & sys::INDOPTION_DESC != 0,
        are_nulls_first: options & sys::INDOPTION_NULLS_FIRST != 0,
    }
}

/// The type of an index column that is sorted like strings of bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BytesType(u32);

impl BytesType {
    /// That of a key column. `None` if it is sorted otherwise.
    pub fn of(index: Handle, column: usize) -> Result<Option<BytesType>> {
        // SAFETY: an open index and one of its key columns.
        let oid = guard::call(0, |out, e| unsafe {
            sys::pgr_shim_index_bytes_type(index.raw(), column as c_int, out, e)
        })?;
        Ok((oid != 0).then_some(BytesType(oid)))
    }

    /// What kind of strings these are.
    #[must_use]
    pub fn alphabet(self) -> Alphabet {
        match self.0 {
            sys::TEXTOID => Alphabet::Text,
            _ => Alphabet::Fixed,
        }
    }

    /// The bytes of a value. They lie where the value does, or in the current memory context.
    pub fn bytes<'a>(self, value: sys::Datum) -> Result<&'a [u8]> {
        let (mut bytes, mut length) = (std::ptr::null(), 0);
        // SAFETY: a value of this type.
        guard::call0(|e| unsafe {
            sys::pgr_shim_sort_bytes(self.0, value, &raw mut bytes, &raw mut length, e)
        })?;
        // SAFETY: the shim has found so many bytes.
        Ok(unsafe { std::slice::from_raw_parts(bytes.cast(), length) })
    }

    /// The range that scan keys allow in a column of this type. `None` if they have no bound.
    pub fn range(self, index: Handle, column: usize, keys: ScanKeys) -> Result<Option<PathRange>> {
        let mut range = None;
        for key in keys.all() {
            // SAFETY: an open index and one of its key columns; never raises.
            let strategy =
                unsafe { sys::pgr_shim_bound_strategy(index.raw(), column as c_int, key) };
            match strategy as u32 {
                strategy @ (sys::BTLessStrategyNumber | sys::BTLessEqualStrategyNumber) => {
                    let is_excluded = strategy == sys::BTLessStrategyNumber;
                    let range: &mut PathRange = range.get_or_insert_default();
                    range.end_at(self.alphabet(), self.bytes(key.sk_argument)?, is_excluded);
                }
                sys::BTGreaterStrategyNumber | sys::BTGreaterEqualStrategyNumber => {
                    let range: &mut PathRange = range.get_or_insert_default();
                    range.begin_at(self.bytes(key.sk_argument)?);
                }
                _ => {}
            }
        }
        Ok(range)
    }
}

/// A column of a GIN index whose entries have hashes.
#[derive(Clone, Copy)]
pub struct GinColumn {
    /// Its number in the index, from 0.
    pub number: usize,
    functions: sys::PgrGinColumn,
}

impl GinColumn {
    /// `None` if this key column of an index is no such column.
    pub fn of(index: Handle, number: usize) -> Result<Option<GinColumn>> {
        let mut functions = sys::PgrGinColumn::default();
        // SAFETY: an open index and one of its key columns.
        let is_known = guard::call(false, |out, e| unsafe {
            sys::pgr_shim_gin_column(index.raw(), number as c_int, &raw mut functions, out, e)
        })?;
        Ok(is_known.then_some(GinColumn { number, functions }))
    }

    /// The hashes of a value's entries, in the current memory context.
    pub fn entries<'a>(&self, value: sys::Datum) -> Result<&'a [sys::Datum]> {
        // SAFETY: a value of the column's type.
        let found = guard::call(NO_VALUES, |out, e| unsafe {
            sys::pgr_shim_gin_value(&raw const self.functions, value, out, e)
        })?;
        Ok(values(&found))
    }

    /// The hashes of entries of which each row that a scan finds has one, in the current memory
    /// context. `None` if its keys for this column don't tell.
    pub fn searched<'a>(&self, index: Handle, keys: ScanKeys) -> Result<Option<&'a [sys::Datum]>> {
        for key in (keys.all().iter()).filter(|key| key.sk_attno as usize == self.number + 1) {
            let (column, mut found) = (&raw const self.functions, NO_VALUES);
            // SAFETY: the open index of this column, and a key of that.
            if guard::call(false, |out, e| unsafe {
                sys::pgr_shim_gin_query(index.raw(), column, key, &raw mut found, out, e)
            })? {
                return Ok(Some(values(&found)));
            }
        }
        Ok(None)
    }
}

const NO_VALUES: sys::PgrSearched = sys::PgrSearched {
    values: std::ptr::null_mut(),
    n: 0,
    hash: std::ptr::null_mut(),
};

fn values<'a>(found: &sys::PgrSearched) -> &'a [sys::Datum] {
    // SAFETY: the shim made an array of n values, palloc'd in the current context.
    unsafe { std::slice::from_raw_parts(found.values, found.n as usize) }
}

/// A scan of an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexScan(sys::IndexScanDesc);

impl IndexScan {
    /// Wraps a scan of PostgreSQL.
    ///
    /// # Safety
    /// The scan must exist whenever a method is called. Afterwards the value can still be compared.
    #[must_use]
    pub unsafe fn from_raw(scan: sys::IndexScanDesc) -> IndexScan {
        IndexScan(scan)
    }

    /// Its index.
    #[must_use]
    pub fn index(self) -> Handle {
        // SAFETY: a scan keeps its index open.
        unsafe { Handle::from_raw((*self.0).indexRelation) }
    }

    /// Whether this process fetches all its rows one by one, in the order of the index.
    #[must_use]
    pub fn is_stepwise(self) -> bool {
        // SAFETY: reads fields of the scan.
        unsafe { !(*self.0).heapRelation.is_null() && (*self.0).parallel_scan.is_null() }
    }
}
