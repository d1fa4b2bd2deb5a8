//! Reads rows of catalogs.

use super::guard::{self, Result};
use super::list;
use super::relation::{Handle, Tuple};
use super::schema::Object;
use super::sys;
use std::ffi::{CStr, c_int};
use std::ptr;

/// A copy of the small values in a row of a catalog. Columns are named by their `Anum_` constants.
/// A null reads as 0.
#[derive(Clone, Copy)]
pub struct Row(sys::PgrRow);

impl Row {
    /// Reads a tuple of an open catalog.
    pub fn of(catalog: Handle, tuple: Tuple) -> Result<Row> {
        // SAFETY: the struct has only integers.
        let empty = unsafe { std::mem::zeroed() };
        // SAFETY: a row of this open catalog.
        guard::call(empty, |out, e| unsafe {
            sys::pgr_shim_catalog_row(catalog.raw(), tuple.0, out, e)
        })
        .map(Row)
    }

    /// OID of the catalog.
    #[must_use]
    pub fn catalog(&self) -> u32 {
        self.0.catalog
    }

    /// The object that the row describes, if the row has an OID.
    #[must_use]
    pub fn object(&self) -> Option<Object> {
        let (class, oid) = (self.0.catalog, self.0.oid);
        (oid != 0).then_some(Object { class, oid })
    }

    /// The objects to which the row belongs.
    pub fn owners(&self) -> impl Iterator<Item = Object> {
        let owners = &self.0.owners[..self.0.nowners as usize];
        owners.iter().map(|&[class, oid]| Object { class, oid })
    }

    /// The first column of type `name`.
    #[must_use]
    pub fn raw_name(&self) -> &CStr {
        CStr::from_bytes_until_nul(&self.0.name).unwrap_or_default()
    }

    /// The first column of type `name` as lossy UTF-8, for messages and comparisons with ASCII.
    #[must_use]
    pub fn name(&self) -> String {
        self.raw_name().to_string_lossy().into_owned()
    }

    /// An OID or an integer.
    #[must_use]
    pub fn number(&self, column: u32) -> u32 {
        self.0.values[column as usize - 1]
    }

    /// A value of type `"char"`.
    #[must_use]
    pub fn letter(&self, column: u32) -> u8 {
        self.number(column) as u8
    }

    /// Whether a boolean is true, or a value of a larger type is not null.
    #[must_use]
    pub fn is_set(&self, column: u32) -> bool {
        self.number(column) != 0
    }

    /// The object that two columns name.
    #[must_use]
    pub fn reference(&self, class: u32, oid: u32) -> Object {
        let (class, oid) = (self.number(class), self.number(oid));
        Object { class, oid }
    }
}

/// Calls a shim function that answers with a list of `PgrRow`, and frees the list.
fn collect(
    shim: impl FnOnce(*mut *mut sys::List, *mut *mut sys::ErrorData) -> c_int,
) -> Result<Vec<Row>> {
    let list = guard::call(ptr::null_mut(), shim)?;
    // SAFETY: a new list of palloc'd rows.
    Ok(unsafe { list::into_vec(list) }
        .into_iter()
        .map(Row)
        .collect())
}

/// The rows with these OIDs or integers in the first columns of an index, without the changes of
/// the current command.
pub fn rows(catalog: u32, index: u32, keys: &[u32]) -> Result<Vec<Row>> {
    // SAFETY: a slice with its length.
    collect(|out, e| unsafe {
        sys::pgr_shim_catalog_scan(catalog, index, keys.as_ptr(), keys.len() as c_int, out, e)
    })
}

/// The row whose primary key is the object's OID.
pub fn row(object: Object) -> Result<Option<Row>> {
    Ok(rows(object.class, 0, &[object.oid])?.pop())
}

/// The rows that have a unique key in common with a new row. For an update, `old` has the identity
/// of the row, and marks the columns that it takes from `values`.
pub fn duplicates(
    catalog: Handle,
    old: Option<(Tuple, &[bool])>,
    values: Tuple,
) -> Result<Vec<Row>> {
    let none = (ptr::null_mut(), ptr::null());
    let (identity, changed) = old.map_or(none, |(row, changed)| (row.0, changed.as_ptr()));
    // SAFETY: rows of this open catalog, and a flag for each of its columns.
    collect(|out, e| unsafe {
        sys::pgr_shim_catalog_duplicates(catalog.raw(), identity, values.0, changed, out, e)
    })
}

/// Whether an update of `pg_attribute` gives a column another version. `values` has its options.
pub fn has_other_version(catalog: Handle, identity: Tuple, values: Tuple) -> Result<bool> {
    // SAFETY: rows of this open catalog.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_has_other_version(catalog.raw(), identity.0, values.0, out, e)
    })
}

/// An object that depends on another one.
#[derive(Clone, Copy, Debug)]
pub struct Dependent {
    /// The object.
    pub object: Object,
    /// Its column that has the dependency; 0 for the whole object.
    pub column: u32,
    /// The column on which it depends; 0 for the whole other object.
    pub referenced_column: u32,
}

/// The objects that depend directly on this one.
pub fn dependents(on: Object) -> Result<Vec<Dependent>> {
    let index = sys::DependReferenceIndexId;
    let found = rows(sys::DependRelationId, index, &[on.class, on.oid])?;
    let dependent = |row: &Row| Dependent {
        object: row.reference(sys::Anum_pg_depend_classid, sys::Anum_pg_depend_objid),
        column: row.number(sys::Anum_pg_depend_objsubid),
        referenced_column: row.number(sys::Anum_pg_depend_refobjsubid),
    };
    Ok(found.iter().map(dependent).collect())
}

/// The foreign keys from and to a table, as rows of `pg_constraint`. One may come several times.
pub fn foreign_keys(table: u32) -> Result<Vec<Row>> {
    let mut keys = Vec::new();
    for Dependent { object, .. } in dependents(Object::relation(table))? {
        if object.class == sys::ConstraintRelationId {
            keys.extend(row(object)?.filter(|r| r.letter(sys::Anum_pg_constraint_contype) == b'f'));
        }
    }
    Ok(keys)
}

/// All indexes of a table, even dead ones. The table is not opened, so its definition may be
/// incomplete.
pub fn indexes(table: u32) -> Result<Vec<u32>> {
    let found = rows(sys::IndexRelationId, sys::IndexIndrelidIndexId, &[table])?;
    let oid = |row: &Row| row.number(sys::Anum_pg_index_indexrelid);
    Ok(found.iter().map(oid).collect())
}

/// A table, its TOAST table, and the indexes of both. Empty if there is no such table.
pub fn parts(table: u32) -> Result<Vec<u32>> {
    let Some(class) = row(Object::relation(table))? else {
        return Ok(Vec::new());
    };
    let mut parts = Vec::new();
    for heap in [table, class.number(sys::Anum_pg_class_reltoastrelid)] {
        if heap != 0 {
            parts.push(heap);
            parts.extend(indexes(heap)?);
        }
    }
    Ok(parts)
}

/// The relation that has this file, unless it is temporary. Tablespace 0 is that of the database.
pub fn relation_of_file(tablespace: u32, file: u32) -> Result<Option<u32>> {
    // SAFETY: plain integers.
    let oid = guard::call(0, |out, e| unsafe {
        sys::pgr_shim_relation_of_file(tablespace, file, out, e)
    })?;
    Ok((oid != 0).then_some(oid))
}

/// Whether the rows of a catalog are known by their names, because their OIDs may differ.
#[must_use]
pub fn is_known_by_name(catalog: u32) -> bool {
    // SAFETY: a function of a number.
    unsafe { sys::pgr_shim_name_index(catalog) != 0 }
}

/// Where an open catalog has the row of an object.
pub fn position(catalog: Handle, object: u32) -> Result<Option<sys::ItemPointerData>> {
    // SAFETY: an open catalog. All bytes 0 are a valid position, which the shim replaces.
    let tid = guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
        sys::pgr_shim_object_row(catalog.raw(), object, out, e)
    })?;
    Ok(Some(tid).filter(|tid| tid.ip_posid != 0))
}
