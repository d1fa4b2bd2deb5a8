//! The values that an index scan searches for.

use super::guard::{self, Result};
use super::relation::{self, Handle, HashProc};
use super::sys;
use pgr_core::writeset::narrowing::{
    self, Allowed, Bound, BytesType, Collation, Condition, IndexColumn, Operand, Order,
};
use pgr_core::writeset::trie::PathRange;
use std::borrow::Cow;
use std::ffi::c_int;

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

    /// Those of a column, which counts from 0.
    fn of(&self, column: usize) -> impl Iterator<Item = &sys::ScanKeyData> + Clone {
        (self.all().iter()).filter(move |key| key.sk_attno as usize == column + 1)
    }

    fn conditions(
        &self,
        number: usize,
        column: &IndexColumn,
    ) -> impl Iterator<Item = Condition> + Clone {
        const NULL_ARRAY: u32 = sys::SK_ISNULL | sys::SK_SEARCHARRAY;
        self.of(number).map(|key| Condition {
            strategy: key.sk_strategy,
            other_type: Some(key.sk_subtype).filter(|oid| ![0, column.input_type].contains(oid)),
            operand: match key.sk_flags as u32 {
                0 => Operand::Value(key.sk_argument),
                sys::SK_SEARCHARRAY => Operand::Array(key.sk_argument),
                sys::SK_ISNULL | NULL_ARRAY => Operand::Null,
                _ => Operand::Other,
            },
        })
    }
}

/// The values that a search allows in one column. They lie in the memory context that was current
/// when the search was examined.
#[derive(Clone, Debug)]
pub struct Searched<'a> {
    /// The allowed values, none of which is null.
    pub values: Cow<'a, [sys::Datum]>,
    /// Hash function of the values, if their type differs from the column's.
    pub hash: Option<HashProc>,
}

/// What an index scan searches for.
#[derive(Clone, Debug)]
pub struct ScanConditions<'a> {
    /// Allowed values of the leading columns that are compared for equality.
    pub columns: Vec<Searched<'a>>,
    /// Range of the next column as integers, both ends included. `None` if it has no bounds, or is
    /// not sorted by integers.
    pub range: Option<(i64, i64)>,
}

/// A key column of an index, and the type of its entries.
fn describe(index: Handle, column: usize) -> Result<(IndexColumn, u32)> {
    // SAFETY: an open index and one of its key columns.
    let found = guard::call(sys::PgrIndexColumn::default(), |out, e| unsafe {
        sys::pgr_shim_index_column(index.raw(), column as c_int, out, e)
    })?;
    let column = IndexColumn {
        method: found.method,
        family: found.family,
        input_type: found.input_type,
        equal: Some(found.equal).filter(|strategy| *strategy != 0),
        collation: match (found.is_deterministic, found.is_bytewise) {
            (true, true) => Collation::Bytewise,
            (true, false) => Collation::Deterministic,
            (false, _) => Collation::Nondeterministic,
        },
    };
    Ok((column, found.stored_type))
}

/// How a key column of an index is sorted, if ranges of it can have keys.
pub fn order(index: Handle, column: usize) -> Result<Option<Order>> {
    Ok(describe(index, column)?.0.order())
}

/// Examines what an index scan searches for. The result lies in the current memory context. `None`
/// if the scan can't find anything, because it compares with null or with values out of range.
pub fn searched<'a>(index: Handle, keys: ScanKeys) -> Result<Option<ScanConditions<'a>>> {
    let (mut columns, mut range) = (Vec::new(), None);
    for number in 0..relation::index_form(index).indnkeyatts as usize {
        let (column, _) = describe(index, number)?;
        let (values, other_type) = match column.allowed(keys.conditions(number, &column)) {
            Allowed::Nothing => return Ok(None),
            Allowed::Equal(Operand::Value(value), other) => (Cow::Owned(vec![value]), other),
            Allowed::Equal(Operand::Array(array), other) => (elements(array)?.into(), other),
            Allowed::Range(low, high) => {
                range = Some((low, high));
                break;
            }
            Allowed::Equal(..) | Allowed::Any => break,
        };
        if values.is_empty() {
            return Ok(None);
        }
        let hash = other_type.map(hash_of).transpose()?;
        columns.push(Searched { values, hash });
    }
    Ok(Some(ScanConditions { columns, range }))
}

/// The elements of an array that are not null, in the current memory context.
fn elements<'a>(array: sys::Datum) -> Result<&'a [sys::Datum]> {
    // SAFETY: the argument of a scan key that has an array.
    let found = guard::call(NO_VALUES, |out, e| unsafe {
        sys::pgr_shim_array_values(array, out, e)
    })?;
    Ok(values(&found))
}

fn hash_of(built_in_type: u32) -> Result<HashProc> {
    // SAFETY: a place for the answer, which the cache of types keeps for good.
    guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_type_hash(built_in_type, out, e)
    })
    .map(HashProc)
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

/// The bytes by which a value is sorted. They may lie where the value does, or in the current
/// memory context.
pub fn sort_bytes<'a>(of_type: BytesType, value: sys::Datum) -> Result<Cow<'a, [u8]>> {
    const UUID_BYTES: usize = 16;
    let (mut bytes, mut length) = (value as *const std::ffi::c_void, UUID_BYTES);
    match of_type {
        BytesType::Uuid => {}
        // SAFETY: a value of this type.
        BytesType::Text => guard::call0(|e| unsafe {
            sys::pgr_shim_text_bytes(value, &raw mut bytes, &raw mut length, e)
        })?,
        BytesType::Numeric => {
            // SAFETY: a value of this type.
            let number = guard::call(0.0, |out, e| unsafe {
                sys::pgr_shim_numeric_float(value, out, e)
            })?;
            return Ok(narrowing::numeric_bytes(number).to_vec().into());
        }
    }
    // SAFETY: a UUID is a pointer to its bytes, and the shim has found those of a text.
    Ok(unsafe { std::slice::from_raw_parts(bytes.cast::<u8>(), length) }.into())
}

/// The range that scan keys allow in a column that is sorted by bytes. `None` if they have no
/// bound.
pub fn path_range(
    of_type: BytesType,
    index: Handle,
    number: usize,
    keys: ScanKeys,
) -> Result<Option<PathRange>> {
    let (column, _) = describe(index, number)?;
    let mut range = None;
    for (bound, value) in keys.conditions(number, &column).filter_map(|c| c.bound()) {
        let (range, bytes): (&mut PathRange, _) =
            (range.get_or_insert_default(), sort_bytes(of_type, value)?);
        match bound {
            Bound::Lowest => range.begin_at(&bytes),
            Bound::Highest => range.end_at(of_type.alphabet(), &bytes, false),
            Bound::Above => range.end_at(of_type.alphabet(), &bytes, true),
        }
    }
    Ok(range)
}

/// A column of a GIN index whose entries have hashes.
#[derive(Clone, Copy)]
pub struct GinColumn {
    /// Its number in the index, from 0.
    pub number: usize,
    column: IndexColumn,
    functions: sys::PgrGinColumn,
}

impl GinColumn {
    /// `None` if this key column of an index is no such column.
    pub fn of(index: Handle, number: usize) -> Result<Option<GinColumn>> {
        let (column, entry_type) = describe(index, number)?;
        if !column.hashes_entries(entry_type) {
            return Ok(None);
        }
        // SAFETY: an open GIN index and one of its key columns.
        let functions = guard::call(sys::PgrGinColumn::default(), |out, e| unsafe {
            sys::pgr_shim_gin_column(index.raw(), number as c_int, out, e)
        })?;
        Ok(Some(GinColumn {
            number,
            column,
            functions,
        }))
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
        for key in keys.of(self.number).filter(|key| key.sk_flags == 0) {
            let (column, mut found) = (&raw const self.functions, NO_VALUES);
            // SAFETY: the open index of this column, and a key of that.
            if guard::call(false, |out, e| unsafe {
                sys::pgr_shim_gin_query(index.raw(), column, key, &raw mut found, out, e)
            })? && let Some(telling) =
                self.column.telling_entries(key.sk_strategy, values(&found))
            {
                return Ok(Some(telling));
            }
        }
        Ok(None)
    }
}

const NO_VALUES: sys::PgrSearched = sys::PgrSearched {
    values: std::ptr::null_mut(),
    n: 0,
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
