//! Recognizes the objects of extensions that rely on being on one server. `docs/extensions.md` says
//! what is done for them.

use super::guard::Result;
use super::relation::{self, Handle};
use super::schema::Object;
use super::{catalog, sys};

/// Whether a relation is the sequence of a change log of pg_repack, which replays changes in the
/// order of its values.
pub fn is_repack_log(sequence: Handle) -> Result<bool> {
    Ok(relation::name(sequence).starts_with("log_")
        && is_repack_schema(relation::form(sequence).relnamespace)?)
}

/// Whether a row of `pg_class` is about the copy that pg_repack makes of a table.
pub fn is_repack_copy(row: &catalog::Row) -> Result<bool> {
    Ok(row.name().starts_with("table_")
        && is_repack_schema(row.number(sys::Anum_pg_class_relnamespace))?)
}

fn is_repack_schema(oid: u32) -> Result<bool> {
    let class = sys::NamespaceRelationId;
    if catalog::row(Object { class, oid })?.is_none_or(|schema| schema.raw_name() != c"repack") {
        return Ok(false);
    }
    let extensions = catalog::rows(sys::ExtensionRelationId, 0, &[])?;
    Ok(extensions.iter().any(|row| row.raw_name() == c"pg_repack"))
}

/// The column (from 0) in which pg_ivm stores the XID that last changed a view. It looks that XID
/// up in snapshots, so each member stores its own. `row/text.rs` leaves the column out of
/// comparisons.
#[must_use]
pub fn own_xid_column(table: Handle) -> Option<usize> {
    if relation::name(table) != "pg_ivm_immv" {
        return None;
    }
    let columns = relation::columns(table);
    columns
        .iter()
        .position(|column| column.typid == sys::XID8OID)
}
