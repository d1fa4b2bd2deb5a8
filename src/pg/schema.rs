//! Schema changes: objects, rows of catalogs, files and locks.

use super::guard::{self, Result};
use super::index::Info;
use super::relation::{self, Handle, Tuple};
use super::sys;
use std::ffi::{CStr, CString, c_char};

/// An object of the schema: the OID of its catalog, and its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Object {
    /// OID of the catalog.
    pub class: u32,
    /// OID of the object.
    pub oid: u32,
}

impl Object {
    /// A relation.
    #[must_use]
    pub const fn relation(oid: u32) -> Object {
        let class = sys::RelationRelationId;
        Object { class, oid }
    }
}

impl From<Object> for sys::PgrObject {
    fn from(object: Object) -> Self {
        sys::PgrObject {
            class_id: object.class,
            object_id: object.oid,
        }
    }
}

/// A file of a relation on this server. Tablespace 0 is that of the database.
pub type File = sys::PgrFile;

impl File {
    /// The file that an open relation has.
    #[must_use]
    pub fn of(rel: Handle) -> File {
        let (tablespace, number) = relation::file(rel);
        let form = relation::form(rel);
        File {
            tablespace,
            number,
            frozen_xid: form.relfrozenxid,
            min_multi: form.relminmxid,
        }
    }
}

/// Sets whether catalogs, files and locks are captured; see postgres_r.h.
pub fn set_captured(captures: bool) {
    // SAFETY: a variable of the process, which has one thread.
    unsafe { sys::pgr_captures_schema = captures };
}

/// Whether catalogs, files and locks are captured.
#[must_use]
pub fn is_captured() -> bool {
    // SAFETY: a variable of the process, which has one thread.
    unsafe { sys::pgr_captures_schema }
}

/// Name of a role or tablespace. `None` if there is no such object.
pub fn server_object_name(object: Object) -> Result<Option<CString>> {
    let mut out: *mut c_char = std::ptr::null_mut();
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_server_object_name(object.into(), &raw mut out, e) })?;
    // SAFETY: a NUL terminated string, palloc'd in the current context.
    Ok((!out.is_null()).then(|| unsafe { CStr::from_ptr(out) }.to_owned()))
}

/// Inserts a row into a catalog. `file` is the file of a relation; its number is 0 if it has none.
pub fn insert(catalog: Handle, tuple: Tuple, file: File) -> Result<()> {
    // SAFETY: a row of this open catalog in writable memory.
    guard::call0(|e| unsafe { sys::pgr_shim_catalog_insert(catalog.raw(), tuple.0, file, e) })
}

/// Changes the row with this identity: the columns marked in `changed` get the values of `values`.
/// Returns false if there is no such row.
pub fn update(
    catalog: Handle,
    identity: Tuple,
    (values, changed): (Tuple, &[bool]),
    file: File,
) -> Result<bool> {
    let (catalog, changed) = (catalog.raw(), changed.as_ptr());
    // SAFETY: rows of this open catalog, and a flag for each of its columns.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_catalog_update(catalog, identity.0, values.0, changed, file, out, e)
    })
}

/// Deletes the row with this identity. Returns false if there is no such row.
pub fn delete(catalog: Handle, identity: Tuple) -> Result<bool> {
    // SAFETY: a row of this open catalog.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_catalog_delete(catalog.raw(), identity.0, out, e)
    })
}

/// Deletes the rows of `pg_shdepend` that belong to an object, or to one of its columns.
pub fn drop_role_dependencies(object: Object, column: i32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_drop_role_dependencies(object.into(), column, e) })
}

/// Deletes the row of `pg_shdepend` that says that a role has privileges for an object or a column.
pub fn drop_acl_dependency(object: Object, column: i32, role: u32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_drop_acl_dependency(object.into(), column, role, e) })
}

/// Whether PostgreSQL needs this object, and so records no dependencies on it.
#[must_use]
pub fn is_pinned(object: Object) -> bool {
    // SAFETY: only compares the two integers.
    unsafe { sys::IsPinnedObject(object.class, object.oid) }
}

/// Creates a file, which is removed if the transaction is rolled back. Tablespace 0 is that of the
/// database.
pub fn create_file(tablespace: u32, persistence: u8) -> Result<File> {
    let persistence = persistence as c_char;
    // SAFETY: writes to a live local.
    guard::call(File::default(), |out, e| unsafe {
        sys::pgr_shim_file_create(tablespace, persistence, out, e)
    })
}

/// Copies the file of a relation into a new one.
pub fn copy_file(rel: Handle, to: File) -> Result<()> {
    // SAFETY: an open relation, and an empty file.
    guard::call0(|e| unsafe { sys::pgr_shim_file_copy(rel.raw(), to, e) })
}

/// Removes the file of a relation when the transaction commits.
pub fn drop_file(rel: Handle) -> Result<()> {
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_file_drop(rel.raw(), e) })
}

/// Removes a file that the transaction has created and not used, when the transaction ends.
pub fn unlink_file(file: File) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_file_unlink(file, e) })
}

/// Keeps a file that was to be removed.
pub fn keep_file(file: File) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_file_keep(file, e) })
}

/// Builds an index from the rows of its table.
pub fn build_index(table: Handle, index: Handle, info: Info, again: bool) -> Result<()> {
    // SAFETY: an open table, its open index and the index's IndexInfo.
    guard::call0(|e| unsafe {
        sys::pgr_shim_index_build(table.raw(), index.raw(), info.0, again, e)
    })
}

/// Called once for a relation that is being dropped, before the first of its columns goes.
pub fn forget_relation(relation: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_forget_relation(relation, e) })
}

/// Removes the values for columns that rows of a table lack.
pub fn clear_missing(table: Handle) -> Result<()> {
    // SAFETY: an open table.
    guard::call0(|e| unsafe { sys::pgr_shim_clear_missing(table.raw(), e) })
}

/// Whether an open index has expressions or a predicate.
#[must_use]
pub fn is_computed(index: Handle) -> bool {
    // SAFETY: reads the descriptor of an open index.
    unsafe { sys::pgr_shim_is_computed(index.raw()) }
}

/// Whether the access method of an open index comes from an extension.
#[must_use]
pub fn has_own_method(index: Handle) -> bool {
    // SAFETY: reads the descriptor of an open index.
    unsafe { sys::pgr_shim_has_own_method(index.raw()) }
}

/// Writes the tuple of a sequence into its new file.
pub fn fill_sequence(rel: Handle, last: i64, called: bool) -> Result<()> {
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_sequence_fill(rel.raw(), last, called, e) })
}

/// Invalidates what is cached about a relation that may not exist; 0 stands for all.
pub fn invalidate(relation: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_relcache_invalidate(relation, e) })
}

/// Invalidates what logical decoding has cached about a relation.
pub fn invalidate_decoding(relation: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_relsync_invalidate(relation, e) })
}

/// Invalidates the cached rows of a catalog.
pub fn invalidate_catalog(catalog: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_catalog_invalidate(catalog, e) })
}

/// Locks an object until the end of the transaction. The object need not exist.
pub fn lock(object: Object, mode: i32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_lock_object(object.into(), mode, e) })
}
