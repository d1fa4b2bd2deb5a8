//! Decides whether the change of a row in a catalog is sent, is local, or is refused.
//!
//! Every such change passes here, whoever makes it. A row that is sent names nothing that only this
//! member has.

use super::locality::{self, Locality};
use super::scope::{self, Scope};
use super::{
    invalidation, obstacles, schema, serializable, server_objects, subscription, unlogged,
};
use crate::pg::catalog::Row;
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::{extensions, replorigin, sys};

/// The change of a row.
#[derive(Clone, Copy)]
pub enum Change {
    /// The row is new.
    Insert(Tuple),
    /// The old version and the new one.
    Update(Tuple, Tuple),
    /// The row is deleted.
    Delete(Tuple),
}

/// Whether the statistics in this catalog belong to this server.
#[must_use]
pub fn is_statistics(catalog: u32) -> bool {
    [sys::StatisticRelationId, sys::StatisticExtDataRelationId].contains(&catalog)
}

/// Whether a change is sent. If so, the changeset gets the steps that must come before it.
/// `changed` marks the columns that an update has changed.
pub(super) fn is_sent(
    rel: Handle,
    change: Change,
    changed: impl FnOnce(Tuple, Tuple) -> Result<Vec<bool>>,
) -> Result<bool> {
    let (catalog, scope) = (relation::oid(rel), scope::current());
    if scope == Scope::Local || relation::form(rel).relkind as u8 != b'r' {
        return Ok(false);
    }
    let is_announced = scope == Scope::Schema || subscription::is_captured(catalog);
    let is_deleted = matches!(change, Change::Delete(_));
    let (Change::Insert(tuple) | Change::Update(_, tuple) | Change::Delete(tuple)) = change;
    if catalog == replorigin::CATALOG && !is_announced {
        return schema::enter().map(|()| true);
    }
    if catalog == replorigin::CATALOG
        || subscription::is_catalog(catalog) && replorigin::is_subscriber()
    {
        return Ok(is_announced);
    }
    // Other members drop their statistics together with the object.
    if is_statistics(catalog) && !(is_deleted && is_announced) {
        return Ok(false);
    }
    let row = Row::of(rel, tuple)?;
    let old = match change {
        Change::Update(old, _) => Some(Row::of(rel, old)?),
        _ => None,
    };
    // The entry for a large object stands for its references to roles, and for what is dropped with
    // it.
    let is_of_large_object = row.owners().any(|o| o.class == sys::LargeObjectRelationId);
    if is_of_large_object && (catalog == sys::SharedDependRelationId || is_deleted && !is_announced)
        || !server_objects::is_replicated(&row)
    {
        return Ok(false);
    }
    let locality = locality::of_row(old.as_ref().unwrap_or(&row))?;
    if !is_deleted {
        check_references(locality, old.as_ref(), &row)?;
    }
    if locality != Locality::Group {
        invalidation::changes_local_object();
        return Ok(false);
    }
    if let Change::Update(old, new) = change
        && !is_announced
        && !has_news(catalog, &mut changed(old, new)?)
    {
        return Ok(false);
    }
    schema::enter()?;
    if !is_deleted {
        obstacles::check_row(old.as_ref(), &row)?;
        if catalog == sys::RelationRelationId {
            name_files(old.as_ref(), &row)?;
            // pg_repack wants only one snapshot of SERIALIZABLE. Its log has what others write
            // meanwhile.
            if old.is_none() && serializable::is_tracked() && extensions::is_repack_copy(&row)? {
                serializable::ignore();
            }
        }
    }
    Ok(true)
}

/// Refuses a row that would tie an object of all members to one of this member, or turn one into
/// the other.
fn check_references(locality: Locality, old: Option<&Row>, new: &Row) -> Result<()> {
    let is_dependency = new.catalog() == sys::DependRelationId;
    let needs = match (locality, old) {
        (Locality::Leftover(index), _) => {
            // A leftover is known by its name and by being invalid.
            let is_renamed = old.is_some_and(|old| old.name() != new.name());
            let is_adopted = match new.catalog() {
                sys::RelationRelationId => is_renamed,
                sys::IndexRelationId => new.is_set(sys::Anum_pg_index_indisvalid),
                catalog => catalog == sys::InheritsRelationId,
            };
            return if is_adopted {
                Err(uses_leftover(index))
            } else {
                Ok(())
            };
        }
        (Locality::Group, _) if is_dependency => locality::of_object(
            new.reference(sys::Anum_pg_depend_refclassid, sys::Anum_pg_depend_refobjid),
        )?,
        (_, Some(_)) => locality::by_content(new)?,
        (_, None) => locality,
    };
    match (locality, needs) {
        (Locality::Group, Locality::Leftover(index)) => Err(uses_leftover(index)),
        (Locality::Group, Locality::Session(_)) => Err(PgError::new(
            "0A000",
            "cannot make an object of a replicated database depend on a temporary object",
        )
        .detail("The temporary object exists in this session only.")
        .hint("Create the object in pg_temp.")),
        (Locality::Session(_), Locality::Group) => Err(PgError::new(
            "0A000",
            "cannot make a temporary object permanent in a replicated database",
        )
        .hint("Drop the object, and create it again.")),
        _ => Ok(()),
    }
}

fn uses_leftover(index: u32) -> PgError {
    let name = relation::name_of(index).unwrap_or_default();
    let message = format!("cannot use index \"{name}\" in a replicated database");
    PgError::new("0A000", message)
        .detail("REINDEX CONCURRENTLY has left it behind, on this member only.")
        .hint("Drop the index.")
}

/// Lets other members find their own files for the numbers in a row of `pg_class`.
fn name_files(old: Option<&Row>, new: &Row) -> Result<()> {
    let file = |row: &Row| row.number(sys::Anum_pg_class_relfilenode);
    if let Some(old) = old {
        let keeps_rows = file(old) == file(new) || schema::is_copy(file(new));
        unlogged::check_row(old, new, keeps_rows)?;
        if file(old) == file(new) {
            return Ok(());
        }
        schema::has_file(old.number(sys::Anum_pg_class_oid), file(old))?;
    }
    schema::name_file(new.number(sys::Anum_pg_class_reltablespace), file(new))
}

/// Number of a column from its `Anum_` constant, which counts from 1.
#[must_use]
pub const fn column(number: u32) -> usize {
    number as usize - 1
}

/// Column of `pg_class` with the number of the relation's file.
pub const FILE: usize = column(sys::Anum_pg_class_relfilenode);

fn mark(changed: &mut [bool], columns: &[u32], value: bool) {
    for number in columns {
        changed[column(*number)] = value;
    }
}

/// Whether an update outside of a schema change means anything to other members. A temporary child
/// or trigger sets a hint of its permanent table. Helpers set these hints by themselves.
fn has_news(catalog: u32, changed: &mut [bool]) -> bool {
    if catalog == sys::RelationRelationId {
        let hints = [
            sys::Anum_pg_class_relhassubclass,
            sys::Anum_pg_class_relhastriggers,
            sys::Anum_pg_class_relhasrules,
            sys::Anum_pg_class_relhasindex,
        ];
        mark(changed, &hints, false);
    }
    keep_replicated(catalog, changed)
}

/// Removes the marks of columns that belong to this server. Returns whether any mark is left. A
/// relation that gets another file gets the statistics of that file.
pub fn keep_replicated(catalog: u32, changed: &mut [bool]) -> bool {
    let local: &[u32] = match catalog {
        sys::RelationRelationId if !changed[FILE] => &[
            sys::Anum_pg_class_relpages,
            sys::Anum_pg_class_reltuples,
            sys::Anum_pg_class_relallvisible,
            sys::Anum_pg_class_relallfrozen,
            sys::Anum_pg_class_relfrozenxid,
            sys::Anum_pg_class_relminmxid,
        ],
        sys::DatabaseRelationId => &[
            sys::Anum_pg_database_datfrozenxid,
            sys::Anum_pg_database_datminmxid,
            sys::Anum_pg_database_datcollversion,
        ],
        // The version says what this member's indexes were built with.
        sys::CollationRelationId => &[sys::Anum_pg_collation_collversion],
        sys::IndexRelationId => &[sys::Anum_pg_index_indcheckxmin],
        _ => &[],
    };
    mark(changed, local, false);
    changed.contains(&true)
}
