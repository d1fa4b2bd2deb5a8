//! Captures TRUNCATE: keys like those of LOCK TABLE, then one entry for all truncated relations.

use super::change::unjudged;
use super::scope::{self, Scope};
use super::transaction::{self, KeyUse};
use super::{serializable, table_lock, trigger};
use crate::pg::guard::Result;
use crate::pg::relation::{self, Handle};
use crate::pg::{backend, catalog, rebuild, sys};
use crate::process::left;
use pgr_core::changeset::LockMode;
use pgr_core::changeset::entry::TruncateOptions;
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::KEY_RELATION;
use pgr_core::writeset::table_mode;

/// Called when a relation is locked and about to be truncated.
pub fn begins(rel: Handle) -> Result<()> {
    if backend::is_helper() {
        let permanent = relation::form(rel).relpersistence as u8 == b'p';
        return if permanent {
            Err(trigger::refused_table(&relation::name(rel)))
        } else {
            Ok(())
        };
    }
    if relation::form(rel).relpersistence as u8 == b'p' {
        left::check_writes()?;
    }
    table_lock::locked(relation::oid(rel), table_mode::ACCESS_EXCLUSIVE, true)
}

/// Called after TRUNCATE with all truncated relations, including partitioned tables and their
/// partitions.
pub fn truncated(relations: impl Iterator<Item = Handle>, options: TruncateOptions) -> Result<()> {
    if backend::is_helper() {
        return Ok(());
    }
    let mut oids = Vec::new();
    for rel in relations {
        let oid = relation::oid(rel);
        match relation::form(rel).relpersistence as u8 {
            _ if oid < FIRST_NORMAL_OID || relation::form(rel).relkind as u8 == b'f' => {}
            b'p' => oids.push(oid),
            persistence => {
                if persistence == b'u' && serializable::is_tracked() {
                    return Err(unjudged(&relation::name(rel)));
                }
                transaction::local_effect();
            }
        }
    }
    if oids.is_empty() {
        return Ok(());
    }
    transaction::enter()?;
    // These keys conflict with concurrent transactions that wrote to these tables or read them.
    let (mode, flags) = (LockMode::Update, KEY_RELATION);
    for oid in &oids {
        let hash = KeyHash::new(*oid, What::Relation).finish();
        transaction::key(*oid, hash, KeyUse { mode, flags })?;
    }
    transaction::append(|builder| builder.truncate(&oids, options))?;
    oids.into_iter().try_for_each(make_indexes_valid)
}

/// Every member has built the indexes of the empty table, also those of a failed CREATE INDEX
/// CONCURRENTLY. PostgreSQL makes them valid, unless they enforce a constraint.
fn make_indexes_valid(table: u32) -> Result<()> {
    for row in catalog::rows(sys::IndexRelationId, sys::IndexIndrelidIndexId, &[table])? {
        let index = row.number(sys::Anum_pg_index_indexrelid);
        if !row.is_set(sys::Anum_pg_index_indisvalid)
            && row.is_set(sys::Anum_pg_index_indcheckxmin)
            && !row.is_set(sys::Anum_pg_index_indisunique)
            && !row.is_set(sys::Anum_pg_index_indisexclusion)
            && relation::persistence_and_kind(index)?.1 == b'i'
        {
            scope::within(Scope::Schema, || rebuild::make_valid(index, false))?;
        }
    }
    Ok(())
}
