//! Indexes: their definitions, their entries, and values of their expressions and predicates.

use super::guard::{self, Result};
use super::heap::{PerRow, Slot};
use super::relation::{self, Handle};
use super::{list, sys, tuple};
use pgr_core::row::computed::{Shape, ValuePositions};
use pgr_core::row::layout::{Attr, Span, Writer};
use pgr_core::writeset::hash::Digest;
use std::ffi::c_int;
use std::ptr;

const COLUMNS_MAX: usize = sys::INDEX_MAX_KEYS as usize;

pub use pgr_core::row::computed::Definition;

/* ---------------- definitions ---------------- */

/// PostgreSQL's `IndexInfo` of an index. It is valid as long as its memory context.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Info(pub(super) *mut sys::IndexInfo);

impl Info {
    /// Builds the information about an open index in the current memory context. This may call
    /// functions in its expressions and predicate, if their arguments are constant.
    pub fn of(index: Handle) -> Result<Info> {
        let mut out = Info(ptr::null_mut());
        // SAFETY: an open index.
        guard::call0(|e| unsafe { sys::pgr_shim_index_info(index.raw(), &raw mut out.0, e) })?;
        Ok(out)
    }

    /// Whether the index has expressions or a predicate.
    #[must_use]
    pub fn is_computed(self) -> bool {
        // SAFETY: live index information.
        unsafe { !(*self.0).ii_Expressions.is_null() || !(*self.0).ii_Predicate.is_null() }
    }

    /// Whether the index has a predicate.
    #[must_use]
    pub fn has_predicate(self) -> bool {
        // SAFETY: live index information.
        unsafe { !(*self.0).ii_Predicate.is_null() }
    }

    /// Whether the index only summarizes blocks, as BRIN does.
    #[must_use]
    pub fn is_summarizing(self) -> bool {
        // SAFETY: live index information.
        unsafe { (*self.0).ii_Summarizing }
    }

    /// Storage of the values that the expressions return.
    pub fn expressions(self) -> Result<Vec<Attr>> {
        let (mut out, mut n) = ([sys::PgrAttribute::default(); COLUMNS_MAX], 0);
        // SAFETY: an index has at most as many expressions as columns.
        guard::call0(|e| unsafe {
            sys::pgr_shim_index_expressions(self.0, out.as_mut_ptr(), &raw mut n, e)
        })?;
        Ok(out[..n as usize].iter().map(|a| a.column().attr).collect())
    }

    /// Marks the columns of the table, which has `natts`, that the expressions and the predicate
    /// read.
    pub fn reads(self, natts: usize) -> Result<Vec<bool>> {
        let mut columns = vec![false; natts];
        // SAFETY: a flag for each column.
        guard::call0(|e| unsafe {
            sys::pgr_shim_index_reads(self.0, columns.as_mut_ptr(), natts as c_int, e)
        })?;
        Ok(columns)
    }
}

/* ---------------- expressions and predicates ---------------- */

/// Values of an index's expressions for one row.
#[derive(Clone, Copy, Debug)]
pub struct Computed<'a> {
    /// One value for each expression.
    pub values: &'a [sys::Datum],
    /// Marks the nulls among them.
    pub nulls: &'a [bool],
    /// Whether the row meets the predicate. If not, the values mean nothing.
    pub has_entry: bool,
}

impl Computed<'_> {
    fn raw(&self) -> sys::PgrComputed {
        sys::PgrComputed {
            values: self.values.as_ptr(),
            nulls: self.nulls.as_ptr(),
            has_entry: self.has_entry,
        }
    }
}

/// Computes expressions and predicates of some indexes of a table. It runs them as the current
/// user.
pub struct Computer(*mut sys::PgrComputer);

impl Computer {
    /// Uses the current memory context and the current resource owner. It is valid as long as these
    /// are.
    pub fn new(indexes: &[Info]) -> Result<Computer> {
        // SAFETY: live index information, which outlives this.
        let computer = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_computer_new(indexes.as_ptr().cast(), indexes.len() as c_int, out, e)
        })?;
        Ok(Computer(computer))
    }

    /// Frees the state. Must be called before its memory context goes away.
    pub fn free(self) -> Result<()> {
        // SAFETY: made by new(), used no more.
        guard::call0(|e| unsafe { sys::pgr_shim_computer_free(self.0, e) })
    }

    /// Frees the values that were computed so far.
    pub fn reset(&self) -> Result<()> {
        // SAFETY: a live computer.
        guard::call0(|e| unsafe { sys::pgr_shim_computer_reset(self.0, e) })
    }

    /// Computes the expressions of one index (numbered from 0) for a row. The slices must have room
    /// for the values. Returns false if the row doesn't meet the predicate. `goes` says that the
    /// row is being deleted, or is the old version of an updated one.
    pub fn compute(
        &self,
        which: usize,
        row: Slot,
        goes: bool,
        values: &mut [sys::Datum],
        nulls: &mut [bool],
    ) -> Result<bool> {
        // SAFETY: the caller's slices have an element for each expression.
        guard::call(false, |out, e| unsafe {
            let (values, nulls) = (values.as_mut_ptr(), nulls.as_mut_ptr());
            sys::pgr_shim_compute(self.0, which as c_int, row.0, goes, values, nulls, out, e)
        })
    }
}

/* ---------------- entries ---------------- */

/// Values of one index entry.
pub struct Entry {
    /// One value for each column of the index.
    pub values: [sys::Datum; COLUMNS_MAX],
    /// Marks the nulls among them.
    pub nulls: [bool; COLUMNS_MAX],
}

impl Entry {
    /// Forms the entry of the row in `slot`, with the given values of the index's expressions.
    pub fn form(info: Info, slot: Slot, computed: &Computed<'_>) -> Result<Entry> {
        let mut out = Entry {
            values: [0; COLUMNS_MAX],
            nulls: [false; COLUMNS_MAX],
        };
        let computed = computed.raw();
        // SAFETY: the arrays have room for any index, and `computed` has a value for each
        // expression.
        guard::call0(|e| unsafe {
            let (values, nulls) = (out.values.as_mut_ptr(), out.nulls.as_mut_ptr());
            sys::pgr_shim_form_entry(info.0, slot.0, &raw const computed, values, nulls, e)
        })?;
        Ok(out)
    }
}

/// When a new entry is checked for duplicates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UniqueCheck {
    /// Never.
    No,
    /// At once.
    Now,
    /// At the end of the statement or transaction. Until then there may be a duplicate.
    Later,
}

impl UniqueCheck {
    fn raw(self) -> sys::IndexUniqueCheck {
        match self {
            UniqueCheck::No => sys::UNIQUE_CHECK_NO,
            UniqueCheck::Now => sys::UNIQUE_CHECK_YES,
            UniqueCheck::Later => sys::UNIQUE_CHECK_PARTIAL,
        }
    }
}

/// An entry of a B-tree that is formed and not inserted yet. Its `prefix` usually ascends as the
/// entries do in their index, if that [has prefixes](has_prefixes).
pub type SortEntry = sys::PgrSortEntry;

/// Whether the entries of an open B-tree can be sorted by their prefixes.
pub fn has_prefixes(index: Handle) -> Result<bool> {
    // SAFETY: an open index; writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_btree_has_prefix(index.raw(), out, e)
    })
}

/// An open index, and how entries are inserted into it.
#[derive(Clone, Copy, Debug)]
pub struct TargetIndex {
    /// The open table of the index.
    pub heap: Handle,
    /// The open index.
    pub index: Handle,
    /// Information about the index.
    pub info: Info,
    /// How new entries are checked for duplicates.
    pub check: UniqueCheck,
    /// Whether the rows had the same keys before.
    pub unchanged: bool,
}

impl TargetIndex {
    /// Inserts index entries for the rows in these slots. The heap has the rows already. `computed`
    /// has values for each row, if the index has expressions or a predicate.
    pub fn insert(&self, rows: &[Slot], computed: Option<&[Computed<'_>]>) -> Result<()> {
        let computed = computed.map(|c| c.iter().map(Computed::raw).collect::<Vec<_>>());
        assert!(computed.as_ref().is_none_or(|c| c.len() == rows.len()));
        for (i, slot) in rows.iter().enumerate() {
            let computed = computed.as_ref().map_or(ptr::null(), |c| &raw const c[i]);
            // SAFETY: an open index of the open table; a live slot; values for each expression.
            guard::call0(|e| unsafe {
                sys::pgr_shim_index_insert(
                    self.index.raw(),
                    self.heap.raw(),
                    self.info.0,
                    slot.0,
                    computed,
                    self.check.raw(),
                    self.unchanged,
                    e,
                )
            })?;
        }
        Ok(())
    }

    /// Appends the entries of these rows in a B-tree, and returns their size. They lie in the
    /// current memory context. They have prefixes only if the caller `sorts` them.
    pub fn form_entries(
        &self,
        rows: &[Slot],
        computed: Option<&[Computed<'_>]>,
        sorts: bool,
        entries: &mut PerRow<SortEntry>,
    ) -> Result<usize> {
        let computed = computed.map(|c| c.iter().map(Computed::raw).collect::<Vec<_>>());
        assert!(computed.as_ref().is_none_or(|c| c.len() == rows.len()));
        entries.reserve(rows.len());
        let mut bytes = 0;
        // SAFETY: an open index of the open table. The slots are alive, and each has its computed
        // values. There is room for an entry of each.
        let formed = guard::call(0, |n, e| unsafe {
            sys::pgr_shim_btree_form(
                self.index.raw(),
                self.info.0,
                rows.as_ptr().cast_mut().cast(),
                computed.as_ref().map_or(ptr::null(), Vec::as_ptr),
                rows.len() as c_int,
                sorts,
                entries.as_mut_ptr().add(entries.len()),
                &raw mut bytes,
                n,
                e,
            )
        })?;
        // SAFETY: the call has written so many.
        unsafe { entries.set_len(entries.len() + formed as usize) };
        Ok(bytes)
    }

    /// Inserts entries into a B-tree, neighbours together. Their memory must not have been reset
    /// since they were formed. `check` must be `Now`, or `No` if no other row can have these keys.
    /// Allocates in the current memory context.
    pub fn insert_formed(&self, entries: &[SortEntry]) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        // SAFETY: an open index of the open table, and entries of it with their number.
        guard::call0(|e| unsafe {
            sys::pgr_shim_btree_insert(
                self.index.raw(),
                self.heap.raw(),
                entries.as_ptr(),
                entries.len() as c_int,
                self.check.raw(),
                self.unchanged,
                e,
            )
        })
    }
}

/// Must be called after the last insertion of a transaction, because some access methods keep
/// buffers between insertions.
pub fn insert_done(index: Handle, info: Info) -> Result<()> {
    // SAFETY: an open index and its information.
    guard::call0(|e| unsafe { sys::pgr_shim_index_insert_done(index.raw(), info.0, e) })
}

/* ---------------- what a row has in all of them ---------------- */

/// The expressions and the predicate of an open index. `None` if it has neither.
pub fn definition(index: Handle, info: Info) -> Result<Option<Definition>> {
    let Some((text, has_predicate)) = relation::index_definition(index)? else {
        return Ok(None);
    };
    Ok(Some(Definition {
        digest: Digest::new().bytes(&text).finish(),
        has_predicate,
        expressions: info.expressions()?,
    }))
}

/// Computed values of a row for all indexes of its table that have expressions or a predicate.
/// Their layout is the table's [`Shape`].
#[derive(Clone, Default, Debug)]
pub struct RowValues {
    values: Vec<sys::Datum>,
    nulls: Vec<bool>,
}

impl RowValues {
    fn clear(&mut self, shape: &Shape) {
        self.values.clear();
        self.values.resize(shape.attrs.len(), 1);
        self.nulls.clear();
        self.nulls.resize(shape.attrs.len(), true);
    }

    /// Computes the values for the row in `slot`. `goes` is explained in [`Computer::compute`].
    /// `wanted` selects definitions by their number; the others count as having no entry.
    pub fn compute(
        &mut self,
        shape: &Shape,
        computer: &Computer,
        slot: Slot,
        goes: bool,
        wanted: impl Fn(usize) -> bool,
    ) -> Result<()> {
        self.clear(shape);
        for (nth, place) in shape.places().enumerate().filter(|(nth, _)| wanted(*nth)) {
            let range = place.first..place.first + place.count;
            let (values, nulls) = (&mut self.values[range.clone()], &mut self.nulls[range]);
            let is_met = computer.compute(nth, slot, goes, values, nulls)?;
            if let Some(predicate) = place.predicate {
                self.nulls[predicate] = !is_met;
            }
        }
        Ok(())
    }

    /// Reads the values from a row that lies at `spans` of `data`. The values point into `memory`,
    /// which must be aligned as the heap is, and must outlive them.
    pub fn read(&mut self, shape: &Shape, spans: &[Span], data: &[u8], memory: &mut [u64]) {
        assert!(data.len() <= size_of_val(memory), "room for it");
        let start = memory.as_mut_ptr().cast::<u8>();
        // SAFETY: `memory` has at least this many bytes.
        let aligned = unsafe {
            std::ptr::copy_nonoverlapping(data.as_ptr(), start, data.len());
            std::slice::from_raw_parts(start.cast_const(), data.len())
        };
        self.clear(shape);
        for (i, (attr, span)) in shape.attrs.iter().zip(spans).enumerate() {
            if let Some(bytes) = span.of(aligned) {
                self.values[i] = tuple::datum(*attr, bytes);
                self.nulls[i] = false;
            }
        }
    }

    /// Appends the values to an empty row.
    pub fn write(&self, shape: &Shape, row: &mut Writer) {
        for (i, attr) in shape.attrs.iter().enumerate() {
            if self.nulls[i] {
                row.push(*attr, None);
            } else {
                // SAFETY: the value has this storage, and nothing of it is out of line.
                unsafe { tuple::with_bytes(*attr, self.values[i], |b| row.push(*attr, Some(b))) };
            }
        }
    }

    /// Whether the expressions of one index have given the same bytes in both.
    #[must_use]
    pub fn agrees_with(&self, other: &RowValues, shape: &Shape, place: ValuePositions) -> bool {
        (place.first..place.first + place.count).all(|i| {
            if self.nulls[i] || other.nulls[i] {
                return self.nulls[i] == other.nulls[i];
            }
            let attr = shape.attrs[i];
            // SAFETY: both values have this storage, and nothing of them is out of line.
            unsafe {
                tuple::with_bytes(attr, self.values[i], |own| {
                    tuple::with_bytes(attr, other.values[i], |others| own == others)
                })
            }
        })
    }

    /// The values that belong to one index.
    #[must_use]
    pub fn of(&self, place: ValuePositions) -> Computed<'_> {
        let range = place.first..place.first + place.count;
        Computed {
            values: &self.values[range.clone()],
            nulls: &self.nulls[range],
            has_entry: place.predicate.is_none_or(|p| !self.nulls[p]),
        }
    }
}

/// Locks the relations of the composite types in the columns of an index, and returns them.
pub fn row_types(index: Handle) -> Result<Vec<u32>> {
    // SAFETY: an open index.
    let found = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_row_types(index.raw(), out, e)
    })?;
    // SAFETY: a list of OIDs.
    Ok(unsafe {
        list::cells(found)
            .iter()
            .map(|cell| cell.oid_value)
            .collect()
    })
}

/// Fails if this equality function of an index can't read a value.
pub fn compare_with_itself(function: u32, collation: u32, value: sys::Datum) -> Result<()> {
    // SAFETY: `value` is of the function's type.
    guard::call0(|e| unsafe { sys::pgr_shim_compare_with_itself(function, collation, value, e) })
}
