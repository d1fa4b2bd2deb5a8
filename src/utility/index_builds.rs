//! CREATE INDEX CONCURRENTLY in a group.
//!
//! Its first transaction makes the index known, and all members begin to build it from their own
//! rows, outside of the order of commits. The index becomes valid when all have it.
//!
//! If it is unique, this member builds it last. By then every change on another member finds an
//! index that has all rows there, and carries a key for certification. So this build finds every
//! duplicate that was there before, and no new one can come. `absence.rs` deals with members
//! that are away.

use super::{absence, everywhere};
use crate::capture::scope::{self, Scope};
use crate::capture::transaction;
use crate::pg::guard::Result;
use crate::pg::{names, rebuild, relation, sys};
use crate::process::membership;
use crate::worker::inquiry::Need;
use crate::worker::locks::catalog_rows;
use pgr_core::locks::job::Work;

/// Called when the statement begins. Its first transaction makes the index known.
pub fn begin(is_unique: bool, tables: &[u32]) -> Result<()> {
    if is_unique
        && let Some(table) = tables.first()
        && !absence::is_tolerated(*table)?
    {
        Need {
            what: "create a unique index concurrently",
            // A plain build on a local unlogged table needs all members, too.
            instead: match relation::persistence_and_kind(*table)?.0 {
                b'u' => "leave out UNIQUE",
                _ => "leave out CONCURRENTLY",
            },
        }
        .check_present()?;
    }
    open_scope(Scope::Schema);
    for table in tables {
        if let Some(table) = relation::open(*table, sys::ShareUpdateExclusiveLock as i32)? {
            catalog_rows::before_storage_change(table)?;
            relation::close(table, 0)?;
        }
    }
    Ok(())
}

/// Only the `first` transaction of the statement is captured: each member builds for itself.
pub(super) fn open_scope(first: Scope) {
    // The session keeps a lock on the table, which a replay would release.
    transaction::local_effect();
    scope::begin_until_commit(first, Scope::Local);
}

/// Called before this session builds the index, and again when it has `built` the index and is
/// about to make it valid. Waits for the other members.
pub fn await_members(index: u32, built: bool) -> Result<()> {
    if !membership::enabled() {
        return Ok(());
    }
    let table = names::index_table(index)?;
    if !built {
        let (table, is_unique) = (table.unwrap_or_default(), uniqueness(index)? == Some(true));
        return everywhere::delegate(Work::Build { table, index }, is_unique);
    }
    everywhere::await_maintenance_workers()?;
    // PostgreSQL releases the session's lock before this transaction commits.
    if let Some(table) = table {
        relation::lock(table, sys::ShareUpdateExclusiveLock as i32)?;
    }
    rebuild::finish_new(index)?;
    scope::replace(Scope::Schema);
    Ok(())
}

/// Whether an index is unique. `None` if there is no such index.
pub(super) fn uniqueness(index: u32) -> Result<Option<bool>> {
    let mode = sys::AccessShareLock as i32;
    let Some(handle) = relation::open(index, mode)? else {
        return Ok(None);
    };
    let is_unique = relation::index_form(handle).indisunique;
    relation::close(handle, mode)?;
    Ok(Some(is_unique))
}
