//! REINDEX of indexes that are not valid, with the old defaults. `everywhere.rs` has the new ones.
//!
//! A CREATE INDEX CONCURRENTLY that failed leaves an index that no member uses. All members try to
//! build it, and keep what they have. REINDEX builds it here and then asks the others for it. If
//! all have it, it becomes valid on all together.

use super::index_builds::{IndexBuildStage, await_answers, expect_answers, uniqueness};
use super::{everywhere, maintenance};
use crate::capture::schema;
use crate::capture::scope::{self, Scope};
use crate::pg::catalog::{self, Row};
use crate::pg::guard::{PgError, Result};
use crate::pg::rebuild::{self, NewIndex};
use crate::pg::schema::Object;
use crate::pg::{elog, local, relation, shmem, sys, transaction};
use crate::worker::inquiry::Need;
use crate::worker::last_commit;
use pgr_core::ids::FIRST_NORMAL_OID;
use std::cell::RefCell;

thread_local! {
    /// What the running statement found. PostgreSQL may raise an error while it runs.
    static BEFORE: RefCell<Vec<NewIndex>> = const { RefCell::new(Vec::new()) };
}

/// Indexes that are not valid on any member.
fn new_indexes() -> Result<Vec<NewIndex>> {
    let mut all: Vec<NewIndex> = Vec::new();
    while let Some(next) = rebuild::next_new(all.last().map_or(0, |last| last.index))? {
        all.push(next);
    }
    Ok(all)
}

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

/// Called before REINDEX, VACUUM or CLUSTER.
pub fn begin() -> Result<()> {
    BEFORE.set(if shmem::lock_state().mode().maintains_all_members() {
        Vec::new()
    } else {
        new_indexes()?
    });
    Ok(())
}

/// Called when the statement has ended. Makes the indexes valid that it has built, if it runs by
/// itself. `settles` is explained in [`rebuild::make_valid`].
pub fn end(by_itself: bool, settles: bool) -> Result<()> {
    let before = BEFORE.take();
    if before.is_empty() {
        return Ok(());
    }
    for new in new_indexes()? {
        let is_same = |old: &NewIndex| (old.index, old.file) == (new.index, new.file);
        // VACUUM FULL writes unique indexes anew without looking for duplicates, so these don't
        // count as built. Another session may have built the index meanwhile, and completes it.
        let is_ours = new.is_built && maintenance::has_written(new.xmin)?;
        if !is_ours || before.iter().any(is_same) {
            continue;
        }
        let index = new.index;
        if by_itself {
            complete(index, settles)?;
        } else {
            let name = relation::name_of(index).unwrap_or_default();
            let message = format!(
                "index \"{name}\" stays invalid until it is reindexed outside of a transaction block"
            );
            elog::log(sys::WARNING, &message);
        }
    }
    Ok(())
}

/// Has all members build an index that this one has built, and makes it valid.
fn complete(index: u32, settles: bool) -> Result<()> {
    let Some(is_unique) = uniqueness(index)? else {
        return Ok(());
    };
    // Others may need the locks of the statement.
    transaction::next()?;
    if is_unique {
        Need {
            what: "make a unique index valid",
            instead: "remove it from the group",
        }
        .check_present()?;
    }
    expect_answers();
    schema::index_wanted(index)?;
    transaction::next()?;
    await_answers(index, is_unique, IndexBuildStage::Asked(last_commit::gid()))?;
    let is_valid = scope::within(Scope::Schema, || rebuild::make_valid(index, settles))?;
    transaction::next()?;
    is_valid
        .then_some(())
        .ok_or_else(|| everywhere::lost(index))
}
