//! Relations and indexes: how they are opened and locked, and what their catalogs say.

use super::guard::{self, Result};
use super::list::cells;
use super::sys;
use pgr_core::row::layout::Attr;
use pgr_core::writeset::hash::Digest;
use std::ffi::{CStr, c_char, c_int};

/// An open relation or index. It is valid until it is closed, at the latest at the end of the
/// transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Handle(sys::Relation);

impl Handle {
    /// Wraps a relation that PostgreSQL has open.
    ///
    /// # Safety
    /// The relation must stay open as long as the handle is used.
    #[must_use]
    pub unsafe fn from_raw(relation: sys::Relation) -> Handle {
        Handle(relation)
    }

    pub(super) fn raw(self) -> sys::Relation {
        self.0
    }
}

/// A heap tuple. It lies in a pinned buffer, in a slot or in a memory context.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Tuple(pub(super) sys::HeapTuple);

impl Tuple {
    /// Wraps a heap tuple of PostgreSQL.
    ///
    /// # Safety
    /// The tuple must stay in place as long as this value, or its row, is used.
    #[must_use]
    pub unsafe fn from_raw(tuple: sys::HeapTuple) -> Tuple {
        Tuple(tuple)
    }

    /// Length of the tuple, header included.
    #[must_use]
    pub fn bytes(self) -> usize {
        // SAFETY: a live tuple.
        unsafe { (*self.0).t_len as usize }
    }

    /// Position in the heap. It is set when the tuple is inserted.
    #[must_use]
    pub fn tid(self) -> sys::ItemPointerData {
        // SAFETY: a live tuple.
        unsafe { (*self.0).t_self }
    }
}

/// A column, as far as the layout of rows and keys depends on it.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// Storage of the column.
    pub attr: Attr,
    /// OID of the type; 0 for a dropped column.
    pub typid: u32,
    /// Type modifier.
    pub typmod: i32,
}

impl sys::PgrAttribute {
    pub(super) fn column(self) -> Column {
        let align = match self.align as u8 {
            b'd' => 8,
            b'i' => 4,
            b's' => 2,
            _ => 1,
        };
        let attr = Attr {
            len: self.len,
            align,
            by_value: self.by_value,
            dropped: self.dropped,
        };
        Column {
            attr,
            typid: self.type_,
            typmod: self.typmod,
        }
    }
}

/// Opens a relation or index, and locks it in `mode`. With mode 0, the caller must hold a lock.
/// `None` if it doesn't exist, or not any more.
pub fn open(oid: u32, mode: i32) -> Result<Option<Handle>> {
    let mut out: sys::Relation = std::ptr::null_mut();
    // SAFETY: all pointers are to live locals.
    guard::call0(|e| unsafe { sys::pgr_shim_relation_open(oid, mode, &raw mut out, e) })?;
    Ok((!out.is_null()).then_some(Handle(out)))
}

/// Opens a relation without a lock. Only for callers that need not care about other locks on it.
/// `None` if it doesn't exist.
pub fn open_unlocked(oid: u32) -> Result<Option<Handle>> {
    let mut out: sys::Relation = std::ptr::null_mut();
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_relation_open_unlocked(oid, &raw mut out, e) })?;
    Ok((!out.is_null()).then_some(Handle(out)))
}

/// Locks a relation until the end of the transaction, and processes pending invalidations.
pub fn lock(oid: u32, mode: i32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_lock_relation(oid, mode, e) })
}

/// Undoes one call of [`lock`]. The current resource owner must be the same as it was then.
pub fn unlock(oid: u32, mode: i32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_unlock_relation(oid, mode, e) })
}

/// Whether this process has a lock on the relation that keeps all writers out.
#[must_use]
pub fn excludes_writers(rel: Handle) -> bool {
    // SAFETY: an open relation; this looks into a table of this process.
    unsafe { sys::CheckRelationLockedByMe(rel.0, sys::ShareLock as i32, true) }
}

/// Closes a relation, and releases its lock in `mode`. With mode 0, the lock stays until the end of
/// the transaction.
pub fn close(rel: Handle, mode: i32) -> Result<()> {
    // SAFETY: the caller opened it.
    guard::call0(|e| unsafe { sys::pgr_shim_relation_close(rel.raw(), mode, e) })
}

/// OID of an open relation.
#[must_use]
pub fn oid(rel: Handle) -> u32 {
    // SAFETY: an open relation's descriptor.
    unsafe { (*rel.0).rd_id }
}

/// Name of an open relation, for messages.
#[must_use]
pub fn name(rel: Handle) -> String {
    // SAFETY: rd_rel is set for every open relation; relname is NUL terminated.
    unsafe {
        CStr::from_ptr((*(*rel.0).rd_rel).relname.data.as_ptr())
            .to_string_lossy()
            .into_owned()
    }
}

/// Name of a relation that need not be open, for messages. `None` if it can't be looked up.
#[must_use]
pub fn name_of(oid: u32) -> Option<String> {
    let mut out: *mut c_char = std::ptr::null_mut();
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_relation_name(oid, &raw mut out, e) }).ok()?;
    if out.is_null() {
        return None;
    }
    // SAFETY: a NUL terminated string, palloc'd in the current context.
    Some(
        unsafe { CStr::from_ptr(out) }
            .to_string_lossy()
            .into_owned(),
    )
}

/// The `pg_class` row of an open relation.
#[must_use]
pub fn form<'a>(rel: Handle) -> &'a sys::FormData_pg_class {
    // SAFETY: rd_rel is set for every open relation and lives as long as it is open.
    unsafe { &*(*rel.0).rd_rel }
}

/// Tablespace and number of an open relation's file.
#[must_use]
pub fn file(rel: Handle) -> (u32, u32) {
    // SAFETY: an open relation's descriptor.
    let locator = unsafe { (*rel.0).rd_locator };
    (locator.spcOid, locator.relNumber)
}

/// The `pg_index` row of an open index.
#[must_use]
pub fn index_form<'a>(index: Handle) -> &'a sys::FormData_pg_index {
    // SAFETY: rd_index is set for every open index and lives as long as it is open.
    unsafe { &*(*index.0).rd_index }
}

/// Columns of an open relation or index, including dropped ones.
#[must_use]
pub fn columns(rel: Handle) -> Vec<Column> {
    // SAFETY: rd_att is set for every open relation.
    let natts = unsafe { (*(*rel.0).rd_att).natts };
    (0..natts)
        .map(|i| {
            let mut attribute = sys::PgrAttribute::default();
            // SAFETY: the shim fills it for an i below natts.
            unsafe { sys::pgr_shim_attribute(rel.raw(), i, &raw mut attribute) };
            attribute.column()
        })
        .collect()
}

/// Digest of everything on which the bytes of a row depend.
#[must_use]
pub fn fingerprint(columns: &[Column]) -> u64 {
    let mut digest = Digest::new().number(columns.len() as u64);
    for (i, c) in columns.iter().enumerate() {
        digest = digest
            .number(i as u64)
            .number(u64::from(c.typid))
            .number(u64::from(c.typmod as u32))
            .number(u64::from(c.attr.len as u16))
            .number(u64::from(c.attr.align))
            .number(u64::from(c.attr.by_value) | u64::from(c.attr.dropped) << 1);
    }
    digest.finish()
}

/// OID of the index that identifies rows, at the origin and on the members that apply the changes.
/// That is the index of REPLICA IDENTITY USING INDEX. Without one, it is the primary key, unless
/// that is deferrable.
pub fn identity_index(rel: Handle) -> Result<Option<u32>> {
    let mut out = 0;
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_identity_index(rel.raw(), &raw mut out, e) })?;
    Ok((out != 0).then_some(out))
}

/// Whether the current transaction has created an open relation.
#[must_use]
pub fn is_created_here(rel: Handle) -> bool {
    // SAFETY: an open relation.
    unsafe { (*rel.0).rd_createSubid != 0 }
}

/// OIDs of a relation's indexes, in OID order.
pub fn indexes(rel: Handle) -> Result<Vec<u32>> {
    let mut list = std::ptr::null_mut();
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_index_list(rel.raw(), &raw mut list, e) })?;
    // SAFETY: the shim returns a list of OIDs.
    Ok(unsafe { oids(list) })
}

/// OIDs of a relation and of all relations that inherit from it. They are not locked.
pub fn inheritors(oid: u32) -> Result<Vec<u32>> {
    let mut list = std::ptr::null_mut();
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_inheritors(oid, &raw mut list, e) })?;
    // SAFETY: the shim returns a list of OIDs.
    Ok(unsafe { oids(list) })
}

/// The OIDs in a list.
///
/// # Safety
/// `list` must be null, or a list of OIDs in the current memory context, which frees it.
pub unsafe fn oids(list: *const sys::List) -> Vec<u32> {
    // SAFETY: the caller guarantees a list, which has `length` cells.
    unsafe { cells(list).iter().map(|c| c.oid_value).collect() }
}

/// The relations in a list of PostgreSQL.
///
/// # Safety
/// `list` must be null, or a list of relations that stay open as long as the result is used.
#[must_use]
pub unsafe fn list(list: *const sys::List) -> Vec<Handle> {
    // SAFETY: the caller guarantees a list, which has `length` cells.
    unsafe {
        cells(list)
            .iter()
            .map(|c| Handle(c.ptr_value.cast()))
            .collect()
    }
}

/// `relpersistence` and `relkind` of a relation. Both are 0 if it doesn't exist.
pub fn persistence_and_kind(oid: u32) -> Result<(u8, u8)> {
    let (mut persistence, mut kind) = (0, 0);
    // SAFETY: writes to live locals.
    guard::call0(|e| unsafe {
        sys::pgr_shim_relation_kind(oid, &raw mut persistence, &raw mut kind, e)
    })?;
    Ok((persistence as u8, kind as u8))
}

/// For each column of an index, the number of the table's column (from 1); 0 for an expression.
#[must_use]
pub fn index_columns(index: Handle) -> Vec<i16> {
    let form = index_form(index);
    // SAFETY: indkey is the last fixed field of pg_index and has indnatts values.
    unsafe { form.indkey.values.as_slice(form.indnatts as usize).to_vec() }
}

/// Collation of a key column of an index.
#[must_use]
pub fn index_collation(index: Handle, column: usize) -> u32 {
    // SAFETY: rd_indcollation has an entry for each key column.
    unsafe { *(*index.0).rd_indcollation.add(column) }
}

/// Whether an index is a B-tree or a hash index. SERIALIZABLE searches in these have keys.
#[must_use]
pub fn is_sorted(index: Handle) -> bool {
    matches!(form(index).relam, sys::BTREE_AM_OID | sys::HASH_AM_OID)
}

/// Operator family of a key column of an index.
#[must_use]
pub fn index_family(index: Handle, column: usize) -> u32 {
    // SAFETY: rd_opfamily has an entry for each key column.
    unsafe { *(*index.0).rd_opfamily.add(column) }
}

/// Text of an index's expressions and predicate, and whether it has a predicate. `None` if it has
/// neither.
pub fn index_definition(index: Handle) -> Result<Option<(Vec<u8>, bool)>> {
    let (mut out, mut has_predicate): (*mut c_char, _) = (std::ptr::null_mut(), false);
    // SAFETY: an open index.
    guard::call0(|e| unsafe {
        sys::pgr_shim_index_definition(index.raw(), &raw mut out, &raw mut has_predicate, e)
    })?;
    if out.is_null() {
        return Ok(None);
    }
    // SAFETY: a NUL terminated string, palloc'd in the current context.
    let text = unsafe { CStr::from_ptr(out) }.to_bytes().to_vec();
    Ok(Some((text, has_predicate)))
}

/// The hash function that agrees with the equality of an index column. `None` if there is none.
pub fn index_hash(index: Handle, column: usize, typid: u32) -> Result<Option<HashProc>> {
    let mut out = std::ptr::null_mut();
    // SAFETY: an open index.
    guard::call0(|e| unsafe {
        sys::pgr_shim_index_hash(index.raw(), column as c_int, typid, &raw mut out, e)
    })?;
    Ok((!out.is_null()).then_some(HashProc(out)))
}

/// Strategy number and function for an equality search in a column of an index.
pub fn index_search(index: Handle, column: usize) -> Result<(u16, u32)> {
    let (mut strategy, mut function) = (0, 0);
    // SAFETY: an open index.
    guard::call0(|e| unsafe {
        sys::pgr_shim_index_search(
            index.raw(),
            column as c_int,
            &raw mut strategy,
            &raw mut function,
            e,
        )
    })?;
    Ok((strategy, function))
}

/// The extended hash function of a type. The type cache keeps it as long as the process lives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HashProc(pub(super) *mut sys::FmgrInfo);

/// Registers a relcache callback. PostgreSQL calls `callback(0, relation)` when a relation's
/// definition changes; 0 stands for any relation.
pub fn on_change(callback: sys::RelcacheCallbackFunction) -> Result<()> {
    // SAFETY: registers a function pointer.
    guard::call0(|e| unsafe { sys::pgr_shim_on_relcache(callback, e) })
}

/// Whether the table has a stored generated column.
#[must_use]
pub fn has_generated_columns(rel: Handle) -> bool {
    // SAFETY: an open relation has a descriptor, whose `constr` is null or valid.
    unsafe { (*(*rel.raw()).rd_att).constr.as_ref() }.is_some_and(|c| c.has_generated_stored)
}
