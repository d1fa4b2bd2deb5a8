//! The rows of catalogs that the group locks.
//!
//! On one server, two transactions that change the same row of a catalog, or create the same name,
//! wait for each other in the heap or in a unique index. Each lock may cost a round trip, so the
//! group locks only what no lock of the object guards.

use super::locality::{self, Locality};
use super::relation::{self, Kind, Relation};
use super::scope::{self, Scope};
use super::server_objects;
use super::transaction::KeyUse;
use crate::pg::catalog::{self, Row};
use crate::pg::group_locks::{self, HeapRow};
use crate::pg::guard::Result;
use crate::pg::large_object::{METADATA, PAGES};
use crate::pg::relation::Handle;
use crate::pg::sys;
use pgr_core::row::layout::Span;
use pgr_core::writeset::key::KEY_UNIQUE;

/// Catalogs of the parts of a table. A statement locks the table before it changes these.
const PARTS: [u32; 7] = [
    sys::AttributeRelationId,
    sys::AttrDefaultRelationId,
    sys::ConstraintRelationId,
    sys::IndexRelationId,
    sys::PolicyRelationId,
    sys::RewriteRelationId,
    sys::TriggerRelationId,
];

/// Catalogs whose rows have no OID, and are changed without a lock that spans the group.
const UNGUARDED: [u32; 2] = [sys::DbRoleSettingRelationId, sys::TSConfigMapRelationId];

/// Whether another member could add this new key of a catalog, too. It can't choose the same OID.
pub(super) fn is_contested(catalog: u32, usage: KeyUse) -> bool {
    if usage.flags & KEY_UNIQUE == 0 {
        catalog::is_known_by_name(catalog) || UNGUARDED.contains(&catalog)
    } else {
        !catalog::is_known_by_name(catalog) && !PARTS.contains(&catalog)
    }
}

/// Whether a new row is that of a TOAST table or its index. Their names are made of an OID.
pub(super) fn is_named_by_oid(catalog: u32, (spans, data): (&[Span], &[u8])) -> bool {
    catalog == sys::RelationRelationId
        && spans[sys::Anum_pg_class_relnamespace as usize - 1].of(data)
            == Some(&sys::PG_TOAST_NAMESPACE.to_ne_bytes())
}

/// Whether another member could change this row, too.
pub(super) fn is_shared(rel: Handle, relation: &Relation, place: HeapRow) -> Result<bool> {
    let live = group_locks::live_row(rel, place, false)?;
    let Some(tuple) = live.filter(|tuple| !group_locks::is_own_row(*tuple)) else {
        return Ok(false);
    };
    if relation.kind != Kind::Catalog {
        return Ok(true);
    }
    let row = Row::of(rel, tuple)?;
    Ok(
        (row.object().is_some() || UNGUARDED.contains(&relation.oid))
            && server_objects::is_replicated(&row)
            && locality::of_row(&row)? == Locality::Group,
    )
}

/// Whether only the locks of the objects to which a row belongs guard it.
#[must_use]
pub fn is_part(row: &Row) -> bool {
    row.object().is_none() || PARTS.contains(&row.catalog())
}

/// Whether a row of this relation may need a lock now.
#[must_use]
pub fn may_need(oid: u32) -> bool {
    if relation::is_catalog(oid) {
        matches!(scope::current(), Scope::Schema | Scope::Implicit) && !PARTS.contains(&oid)
    } else {
        [PAGES, METADATA].contains(&oid) && scope::current() != Scope::Local
    }
}
