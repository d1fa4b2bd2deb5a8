//! Foreign keys, and the rows that they or a unique index lead to.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::{list, sys};
use std::ffi::c_int;

/// Columns of a table, and those of another one that have the same values.
pub type Reference = sys::PgrReference;

/// The checks of foreign keys and the cascading deletes that follow changes of this table.
pub fn of(table: Handle) -> Result<Vec<Reference>> {
    // SAFETY: an open relation.
    let found = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_references(table.raw(), out, e)
    })?;
    // SAFETY: a new list of palloc'd references.
    Ok(unsafe { list::into_vec(found) })
}

/// The version of a row that its committed updates lead to.
pub fn newest_version(table: Handle, tid: sys::ItemPointerData) -> Result<sys::ItemPointerData> {
    // SAFETY: an open relation, and the position of one of its rows.
    guard::call(tid, |tid, e| unsafe {
        sys::pgr_shim_newest_version(table.raw(), tid, e)
    })
}

impl Reference {
    /// Leads from a new row to the one of the same table that has its values in these columns,
    /// which count from 0.
    #[must_use]
    pub fn to_duplicate(table: u32, key: &[u16]) -> Reference {
        let mut columns = [0; sys::INDEX_MAX_KEYS as usize];
        for (column, from_0) in columns.iter_mut().zip(key) {
            *column = from_0.cast_signed() + 1;
        }
        Reference {
            command: sys::CMD_NOTHING,
            is_deferred: false,
            table,
            ncolumns: key.len() as c_int,
            own: columns,
            columns,
        }
    }

    /// An index of the other table by which it can be followed.
    pub fn index(&self, table: Handle) -> Result<Option<u32>> {
        // SAFETY: an open relation.
        let index = guard::call(0, |out, e| unsafe {
            sys::pgr_shim_index_for(table.raw(), self, out, e)
        })?;
        Ok((index != 0).then_some(index))
    }

    /// Follows it from a row, by that index, within a guess. Returns at most `most` current rows.
    pub fn follow(
        &self,
        (from, row): (Handle, Tuple),
        (table, index): (Handle, Handle),
        most: usize,
    ) -> Result<Vec<sys::ItemPointerData>> {
        let mut found = Vec::with_capacity(most);
        let (table, index, from) = (table.raw(), index.raw(), from.raw());
        // SAFETY: open relations, a row of `from`, and room for so many positions.
        let count = guard::call(0, |count, e| unsafe {
            let (out, room) = (found.as_mut_ptr(), most as c_int);
            sys::pgr_shim_find_rows(table, index, self, from, row.0, out, room, count, e)
        })?;
        // SAFETY: the shim has written so many.
        unsafe { found.set_len(count as usize) };
        Ok(found)
    }

    /// Whether two versions of a row have the same values in its columns.
    pub fn is_kept(&self, table: Handle, old: Tuple, new: Tuple) -> Result<bool> {
        // SAFETY: two rows of this open relation.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_keeps_values(table.raw(), self, old.0, new.0, out, e)
        })
    }
}
