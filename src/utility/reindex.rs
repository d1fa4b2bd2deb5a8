//! Which invalid indexes REINDEX makes valid. `everywhere.rs` does that on all members.

use crate::pg::catalog::{self, Row};
use crate::pg::guard::{PgError, Result};
use crate::pg::schema::Object;
use crate::pg::{local, relation, sys};
use pgr_core::ids::FIRST_NORMAL_OID;

/// Whether an index keeps its flags when it is rebuilt. Other members lack a leftover, and no
/// longer maintain an index that DROP INDEX CONCURRENTLY has marked as dead.
pub fn stays_invalid(index: u32) -> Result<bool> {
    if local::is_leftover(index)? {
        return Ok(true);
    }
    let (class, oid) = (sys::IndexRelationId, index);
    let is_live = |row: Row| row.is_set(sys::Anum_pg_index_indislive);
    if index < FIRST_NORMAL_OID || catalog::row(Object { class, oid })?.is_none_or(is_live) {
        return Ok(false);
    }
    let name = relation::name_of(index).unwrap_or_default();
    let message = format!("cannot rebuild index \"{name}\" in a replicated database");
    Err(PgError::new("0A000", message)
        .detail("DROP INDEX CONCURRENTLY has nearly dropped it.")
        .hint("Drop the index, and create it again."))
}
