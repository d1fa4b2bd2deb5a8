//! What only this server has: leftovers of concurrent builds, temporary objects, statistics and
//! caches.

use super::guard::{self, Result};
use super::{catalog, relation, sys};

/// Whether a relation is a copy of an index that REINDEX CONCURRENTLY has made and not dropped.
pub fn is_leftover(index: u32) -> Result<bool> {
    // SAFETY: a plain integer.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_local_is_leftover(index, out, e)
    })
}

/// Drops the leftovers of a table and of its TOAST table. Locks the table only if there are any.
pub fn drop_leftovers(table: u32) -> Result<()> {
    for part in catalog::parts(table)?.into_iter().skip(1) {
        if !is_leftover(part)? {
            continue;
        }
        // A REINDEX that is still at work drops its copy before it gives up the table.
        relation::lock(table, sys::AccessExclusiveLock as i32)?;
        if is_leftover(part)? {
            // SAFETY: a plain integer.
            guard::call0(|e| unsafe { sys::pgr_shim_local_drop_index(part, e) })?;
        }
    }
    Ok(())
}

/// Drops all objects of the session that has or had this temporary schema.
pub fn drop_temporary(schema: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_local_drop_temporary(schema, e) })
}

/// Drops a temporary schema, with its objects and its schema for TOAST tables. `schema` is either
/// of the two.
pub fn drop_temporary_schemas(schema: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_local_drop_temporary_schemas(schema, e) })
}

/// PID of another process of this database that would get this temporary schema, whether it uses it
/// or not.
pub fn slot_process(schema: u32) -> Result<Option<i32>> {
    // SAFETY: a plain integer.
    let pid = guard::call(0, |out, e| unsafe {
        sys::pgr_shim_local_slot_process(schema, out, e)
    })?;
    Ok((pid != 0).then_some(pid))
}

/// PID of the session that uses a temporary schema.
pub fn session(schema: u32) -> Result<Option<i32>> {
    // SAFETY: a plain integer.
    let pid = guard::call(0, |out, e| unsafe {
        sys::pgr_shim_local_session(schema, out, e)
    })?;
    Ok((pid != 0).then_some(pid))
}

/// Drops the statistics of a column; 0 stands for all columns.
pub fn drop_statistics(relation: u32, column: u32) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_local_drop_statistics(relation, column as i16, e) })
}

/// Drops the data of a statistics object.
pub fn drop_extended_statistics(oid: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_local_drop_extended_statistics(oid, e) })
}

/// Lets the relation cache forget that this transaction gave a relation a new file. The cache
/// rebuilds such an entry after every command, which fails while the relation's rows in catalogs
/// are incomplete. Only `wal_level = minimal` depends on the mark.
pub fn unpin(relation: u32) -> Result<()> {
    // SAFETY: a plain integer.
    guard::call0(|e| unsafe { sys::pgr_shim_local_unpin(relation, e) })
}
