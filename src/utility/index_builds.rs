//! CREATE INDEX CONCURRENTLY in a group.
//!
//! Its first transaction makes the index known, and all members begin to build it from their own
//! rows, outside of the order of commits. The index becomes valid when all have it.
//!
//! If it is unique, this member builds it last. By then every change on another member finds an
//! index that has all rows there, and carries a key for certification. So this build finds every
//! duplicate that was there before, and no new one can come.

use crate::capture::scope::{self, Scope};
use crate::capture::transaction;
use crate::group_state::MemberRole;
use crate::ids::{Gid, MemberId, Oid};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{latch, rebuild, relation, shmem, sys};
use crate::process::membership;
use crate::shmem::index_builds::BuildError;
use crate::shmem::members::MemberRow;
use std::time::{Duration, Instant};

/// How often the answers of other members are looked at.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A connection that is lost for a shorter time is made again.
const AWAY: Duration = Duration::from_secs(5);

/// The other members that have data.
pub(super) fn others() -> Vec<MemberRow> {
    let me = shmem::group().me();
    let mut members = shmem::reports().members.get();
    members.retain(|m| m.id != me && m.role != MemberRole::Witness);
    members
}

/// Called when the statement begins. Its first transaction makes the index known.
pub fn begin(is_unique: bool) -> Result<()> {
    if is_unique {
        check_present(
            "create a unique index concurrently",
            "leave out CONCURRENTLY",
        )?;
    }
    open_scope(Scope::Schema);
    Ok(())
}

/// Only the `first` transaction of the statement is captured: each member builds for itself.
pub(super) fn open_scope(first: Scope) {
    // The session keeps a lock on the table, which a replay would release.
    transaction::local_effect();
    scope::begin_until_commit(first, Scope::Local);
}

/// Refuses to do `what` while a member is away. For a unique index, it would accept duplicates
/// between its return and the end of its build. `instead` says what else can be done.
pub(super) fn check_present(what: &str, instead: &str) -> Result<()> {
    let begun = Instant::now();
    while let Some(away) = others().into_iter().find(|m| !m.answers()) {
        if begun.elapsed() > AWAY {
            return Err(PgError::new(
                "55000",
                format!("cannot {what} while a member of the replication group is away"),
            )
            .detail(format!(
                "Member {} is not connected, or has failed.",
                away.id
            ))
            .hint(format!("Start that member, or {instead}.")));
        }
        latch::sleep_interruptible(
            Some(RECHECK_INTERVAL),
            sys::WAIT_EVENT_REPLICATION_INDEX_BUILD,
        )?;
    }
    Ok(())
}

/// Called before this session builds the index, and again when it has `built` the index and is
/// about to make it valid. Waits for the other members.
pub fn await_members(index: u32, built: bool) -> Result<()> {
    if !membership::enabled() {
        return Ok(());
    }
    let is_unique = uniqueness(index)?.unwrap_or_default();
    if built {
        await_answers(index, is_unique, Stage::Built)?;
        rebuild::finish_new(index)?;
        scope::replace(Scope::Schema);
    } else if is_unique {
        await_answers(index, is_unique, Stage::Tried)?;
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
pub(super) enum Stage {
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
pub(super) fn await_answers(index: u32, is_unique: bool, stage: Stage) -> Result<()> {
    let since = match stage {
        Stage::Asked(gid) => gid,
        Stage::Tried | Stage::Built => Gid::ZERO,
    };
    loop {
        let answers = shmem::applied().index_builds.answers(Oid(index), since);
        if stage != Stage::Tried
            && let Some(error) = answers.error
        {
            return Err(failed(index, &error));
        }
        let members = others();
        // A member that is away builds the index when it is back.
        let awaited = members.iter().filter(|m| is_unique || m.answers());
        let is_done = |m: &&MemberRow| {
            let has_tried = stage == Stage::Tried && answers.failed.contains(&m.id);
            has_tried || answers.built.contains(&m.id)
        };
        let missing = awaited.filter(|m| !is_done(m)).map(|m| m.id);
        let missing: Vec<MemberId> = missing.collect();
        rebuild::report_members(members.len(), members.len() - missing.len())?;
        let Some(first) = missing.first() else {
            return Ok(());
        };
        if is_unique && stage == Stage::Built && !answers.failed.contains(first) {
            return Err(PgError::new(
                "55000",
                format!("member {first} joined the group while a unique index was built"),
            )
            .hint("Drop the index, and create it again."));
        }
        latch::sleep_interruptible(
            Some(RECHECK_INTERVAL),
            sys::WAIT_EVENT_REPLICATION_INDEX_BUILD,
        )?;
        let is_new = || rebuild::next_new(index - 1).map(|n| n.is_some_and(|n| n.index == index));
        if matches!(stage, Stage::Asked(_)) && !is_new()? {
            return Ok(());
        }
    }
}

fn failed(index: u32, error: &BuildError) -> PgError {
    let name = relation::name_of(index).unwrap_or_default();
    let code = guard::unpack_sqlstate(error.sqlstate);
    PgError::new(
        "55000",
        format!("member {} could not build index \"{name}\"", error.member),
    )
    .detail(format!("Its error is: {} ({code}).", error.message))
    .hint("REINDEX the index when the cause is gone, or drop it.")
}
