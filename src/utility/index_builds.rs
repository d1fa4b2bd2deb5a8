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
use crate::pg::guard::{PgError, Result};
use crate::pg::{names, rebuild, relation, shmem, sys};
use crate::process::membership;
use crate::process::view::others;
use crate::worker::inquiry::{self, Need, Poll, Silence};
use crate::worker::locks::{catalog_rows, maintenance_workers};
use pgr_core::ids::Gid;
use pgr_core::limits::ANSWERS_KEPT;
use pgr_core::locks::job::Work;
use pgr_core::shmem::answers::Subject;
use std::cell::Cell;

thread_local! {
    /// Whether maintenance workers build the index of the current statement.
    static HAS_MAINTENANCE_WORKERS: Cell<bool> = const { Cell::new(false) };
    /// How far the table of answers was before members could answer this session.
    static MARK: Cell<u64> = const { Cell::new(0) };
}

/// Called before other members hear of an index for which this session will wait.
pub(super) fn expect_answers() {
    MARK.set(shmem::shared().answers().mark(Subject::Index(0, 0)));
}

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
    for table in tables.iter().filter(|_| HAS_MAINTENANCE_WORKERS.get()) {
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
    HAS_MAINTENANCE_WORKERS.set(shmem::lock_state().mode().maintains_all_members());
    expect_answers();
    scope::begin_until_commit(first, Scope::Local);
}

/// Called before this session builds the index, and again when it has `built` the index and is
/// about to make it valid. Waits for the other members.
pub fn await_members(index: u32, built: bool) -> Result<()> {
    if !membership::enabled() {
        return Ok(());
    }
    let is_unique = uniqueness(index)?.unwrap_or_default();
    match (HAS_MAINTENANCE_WORKERS.get(), built) {
        (true, false) => {
            let table = names::index_table(index)?.unwrap_or_default();
            everywhere::delegate(Work::Build { table, index }, is_unique)?;
        }
        (true, true) => everywhere::await_maintenance_workers()?,
        (false, false) if is_unique => await_answers(index, is_unique, IndexBuildStage::Tried)?,
        (false, false) => {}
        (false, true) => await_answers(index, is_unique, IndexBuildStage::Built)?,
    }
    if built {
        // PostgreSQL releases the session's lock before this transaction commits.
        if let Some(table) = names::index_table(index)?.filter(|_| HAS_MAINTENANCE_WORKERS.get()) {
            relation::lock(table, sys::ShareUpdateExclusiveLock as i32)?;
        }
        rebuild::finish_new(index)?;
        scope::replace(Scope::Schema);
    }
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

/// What a session waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexBuildStage {
    /// The other members have tried to build the index. What makes them fail will make this session
    /// fail, too, unless its cause is there.
    Tried,
    /// They have the index.
    Built,
    /// They have it, and say so after this question.
    Asked(Gid),
}

/// Waits for the other members. After a question, the wait ends when the index is dropped, or
/// another session has made it valid: then members no longer answer.
pub(super) fn await_answers(index: u32, is_unique: bool, stage: IndexBuildStage) -> Result<()> {
    let since = match stage {
        IndexBuildStage::Asked(gid) => gid,
        IndexBuildStage::Tried | IndexBuildStage::Built => Gid::ZERO,
    };
    let subject = Subject::Index(membership::number(), index);
    let is_new = || rebuild::next_new(index - 1).map(|n| n.is_some_and(|n| n.index == index));
    let is_enough = |poll: &Poll| {
        if let Some(error) = poll.objection().filter(|_| stage != IndexBuildStage::Tried) {
            return Err(maintenance_workers::build_failed(
                index,
                error.member,
                error.sqlstate,
                &error.message,
            ));
        }
        if shmem::lock_state().mode().maintains_all_members() {
            return Err(PgError::new(
                "55000",
                "the replication group got new defaults while an index was built",
            )
            .hint("REINDEX the index."));
        }
        let is_over = matches!(stage, IndexBuildStage::Asked(_)) && !is_new()?;
        let members = others().len();
        rebuild::report_members(members, members.saturating_sub(poll.awaited.len()))?;
        match poll.awaited.first() {
            Some(first) if shmem::shared().answers().may_have_lost(subject, MARK.get()) => {
                Err(PgError::new(
                    "53400",
                    format!("cannot tell whether member {first} has built the index"),
                )
                .detail(format!(
                    "Members have built more than {ANSWERS_KEPT} other indexes meanwhile."
                ))
                .hint("REINDEX the index."))
            }
            Some(first) if is_unique && stage == IndexBuildStage::Built => Err(PgError::new(
                "55000",
                format!("member {first} joined the group while a unique index was built"),
            )
            .hint("Drop the index, and create it again.")),
            _ => Ok(is_over),
        }
    };
    // A member that is away builds the index when it is back.
    inquiry::gather(
        subject,
        since,
        Silence::Works(&|member| is_unique || member.answers()),
        is_enough,
    )
    .map(drop)
}
