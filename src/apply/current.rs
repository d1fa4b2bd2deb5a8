//! Which transaction this helper is applying, and whether it has its place in the commit order.

use super::mailbox::{self, Request};
use crate::pg::commit_gid::Commit;
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::shmem;
use crate::pg::victim::Cause;
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::header::FLAG_DETACHED;
use std::cell::Cell;

const GIVES_WAY: &str = "a transaction without a place in the order gives way";

thread_local! {
    static CURRENT: Cell<Option<Cause>> = const { Cell::new(None) };
    /// The last changeset that the current transaction has begun to apply.
    static LAST: Cell<Option<Commit>> = const { Cell::new(None) };
    /// The first one of a batch that is committed together; `None` outside of a batch.
    static FIRST: Cell<Option<Commit>> = const { Cell::new(None) };
    static STAGE: Cell<ApplyStage> = const { Cell::new(ApplyStage::Placed) };
}

/// Whether the current transaction may wait for a lock of another one.
#[derive(Clone, Copy)]
pub enum ApplyStage {
    /// It has its place in the order.
    Placed,
    /// It has none, and does not wait.
    StreamingState,
    /// It has none, and waits for a table until the coordinator sends something.
    Waits,
}

/// The transaction that this helper is applying.
pub fn get() -> Option<Cause> {
    CURRENT.get()
}

/// Sets the transaction that this helper is applying; `None` when it is done.
pub fn set(cause: Option<Cause>) {
    CURRENT.set(cause);
}

/// The place of a changeset in the order of commits.
pub(super) fn commit_of(request: &Request) -> Commit {
    Commit {
        gid: request.gid,
        time: request.time,
    }
}

/// Notes that this helper applies a changeset which has its place in the order.
pub(super) fn apply(request: &Request) {
    LAST.set(Some(commit_of(request)));
    let changeset = Changeset::reopen(&request.changeset, request.outline);
    if !changeset.is_ok_and(|changeset| changeset.header().flags & FLAG_DETACHED != 0) {
        (shmem::applied().last_changesets).note(request.origin, request.gid);
    }
    set(Some(Cause {
        gid: request.gid,
        origin: request.origin,
        relation: 0,
        is_firm: true,
    }));
}

/// The first and the last changeset that the next commit of this helper covers.
pub fn positions() -> Option<(Commit, Commit)> {
    let last = CURRENT.get().and(LAST.get())?;
    Some((FIRST.get().unwrap_or(last), last))
}

/// Begins a batch that is committed together, with its first changeset. `None` ends the batch.
pub(super) fn set_first(first: Option<&Request>) {
    FIRST.set(first.map(commit_of));
}

/// Whether the current changeset is part of a batch that is committed together.
pub fn are_several() -> bool {
    FIRST.get().is_some()
}

/// Notes which relation is being changed. Sessions that must give way are told of it.
pub fn set_relation(relation: u32) {
    if let Some(cause) = CURRENT.get() {
        CURRENT.set(Some(Cause { relation, ..cause }));
    }
}

pub fn set_stage(stage: ApplyStage) {
    STAGE.set(stage);
}

/// Returns an error if the current transaction is applied early, and must not wait for a lock of
/// another one.
pub fn check_may_wait() -> Result<()> {
    match STAGE.get() {
        ApplyStage::Placed => Ok(()),
        ApplyStage::Waits if mailbox::is_empty() => Ok(()),
        ApplyStage::StreamingState | ApplyStage::Waits => Err(gives_way()),
    }
}

/// The error of a transaction that is applied early and is in the way, or can't go on.
pub fn gives_way() -> PgError {
    internal(GIVES_WAY)
}

/// Whether this is that error.
pub fn has_given_way(error: &PgError) -> bool {
    error.message() == GIVES_WAY
}

/// Whether it is, and the transaction still has no place in the order.
pub fn is_giving_way(error: &PgError) -> bool {
    !is_placed() && has_given_way(error)
}

/// Whether the current transaction has its place in the order.
pub fn is_placed() -> bool {
    matches!(STAGE.get(), ApplyStage::Placed)
}
