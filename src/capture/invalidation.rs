//! Sends the invalidations that no changed row implies. Extensions tell their processes of changes
//! in this way, and so do some of PostgreSQL's statements.
//!
//! `scripts/invalidations` checks that this table has all kinds of `sinval.h`, and all functions of
//! `inval.h` that make them.
//!
//! | kind | made by | on other members |
//! |---|---|---|
//! | `SharedInvalCatcacheMsg`, `SharedInvalSnapshotMsg` | `CacheInvalidateHeapTuple` | the helper's heap makes them for a changed row; otherwise [`row`] |
//! | the same | `CacheInvalidateHeapTupleInplace` | nothing: each member writes such columns by itself |
//! | `SharedInvalCatalogMsg` | `CacheInvalidateCatalog` | [`catalog`] |
//! | `SharedInvalRelcacheMsg` | `CacheInvalidateRelcache`, `CacheInvalidateRelcacheAll`, `CacheInvalidateRelcacheByRelid`, `CacheInvalidateRelcacheByTuple` | [`relation()`] |
//! | `SharedInvalRelSyncMsg` | `CacheInvalidateRelSync`, `CacheInvalidateRelSyncAll` | [`decoding`] |
//! | `SharedInvalSmgrMsg` | `CacheInvalidateSmgr` | each member makes them for its own files |
//! | `SharedInvalRelmapMsg` | `CacheInvalidateRelmap` | likewise |

use super::locality::{self, Locality};
use super::relation::is_catalog;
use super::scope::{self, Scope};
use super::state;
use super::transaction;
use crate::pg::catalog::Row;
use crate::pg::guard::Result;
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::schema::Object;
use crate::pg::transaction::current_command;
use crate::pg::{backend, sys};
use crate::process::{channel, left};
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::ids::Oid;

/// Notes that the command changes an object which only this member has. What it invalidates for
/// that, such as the parent of a temporary table, is no news to others.
pub(super) fn changes_local_object() {
    state::with(|t| t.local_command = Some(current_command()));
}

/// Called when a subtransaction was rolled back, and the last step may be gone.
pub(super) fn forget() {
    state::with(|t| t.invalidation = None);
}

fn is_sent() -> bool {
    match scope::current() {
        Scope::Schema | Scope::Implicit => true,
        Scope::Local => false,
        // A helper runs the same triggers on every member.
        Scope::Open => {
            !backend::is_helper()
                && !channel::in_maintenance()
                && !left::has(backend::database())
                && state::with(|t| t.local_command) != Some(current_command())
        }
    }
}

fn send(step: SchemaStep<'static>) -> Result<()> {
    // A trigger may invalidate the same for each row.
    if is_sent() && state::with(|t| t.invalidation) != Some((step, transaction::bytes())) {
        transaction::invalidation(step)?;
        let last = Some((step, transaction::bytes()));
        state::with(|t| t.invalidation = last);
    }
    Ok(())
}

/// Captures that cached facts about a relation are void; 0 stands for all relations.
pub fn relation(oid: u32, persistence: u8) -> Result<()> {
    if persistence == b't' || locality::is_known_local(Object::relation(oid)) {
        return Ok(());
    }
    send(SchemaStep::Invalidate { relation: Oid(oid) })
}

/// Captures that what logical decoding has cached about a relation is void.
pub fn decoding(oid: u32) -> Result<()> {
    let relation = Oid(oid);
    send(SchemaStep::InvalidateDecoding { relation })
}

/// Captures that all cached rows of a catalog are void.
pub fn catalog(oid: u32) -> Result<()> {
    send(SchemaStep::InvalidateCatalog { catalog: Oid(oid) })
}

/// Captures that a row is void, although it has not changed. Its hashes may be others on another
/// member, so its whole catalog stands for it.
pub fn row(rel: Handle, tuple: Tuple) -> Result<()> {
    let oid = relation::oid(rel);
    if !is_sent() || !is_catalog(oid) || relation::form(rel).relkind as u8 != b'r' {
        return Ok(());
    }
    let row = Row::of(rel, tuple)?;
    if locality::of_row(&row)? != Locality::Group {
        return Ok(());
    }
    catalog(oid)?;
    // As in `CacheInvalidateHeapTupleCommon`.
    let described = match oid {
        sys::RelationRelationId => row.number(sys::Anum_pg_class_oid),
        sys::AttributeRelationId => row.number(sys::Anum_pg_attribute_attrelid),
        sys::IndexRelationId => row.number(sys::Anum_pg_index_indexrelid),
        sys::ConstraintRelationId => row.number(sys::Anum_pg_constraint_conrelid),
        _ => 0,
    };
    match described {
        0 => Ok(()),
        oid => send(SchemaStep::Invalidate { relation: Oid(oid) }),
    }
}
