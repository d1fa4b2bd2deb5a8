//! Answers which rows this member has in an unlogged table.

use crate::capture::prepare;
use crate::pg::guard::Result;
use crate::pg::unlogged::{Digest, Heap};
use crate::pg::victim::Cause;
use crate::pg::{relation, shmem, sys};
use crate::worker::{detached, unlogged};
use pgr_core::changeset::schema::SchemaStep;

/// Answers [`SchemaStep::AskRows`].
pub(super) fn answer(question: Cause, table: u32, limit: u64, is_binding: bool) -> Result<()> {
    let member = shmem::group().me().0;
    // A member that catches up can't send. If the session still waits, it gives up after a while.
    if question.origin.0 == member || !shmem::group().is_open() {
        return Ok(());
    }
    let mode = if is_binding {
        sys::ShareLock
    } else {
        sys::AccessShareLock
    };
    let mut digest = Digest::default();
    // The decision about a prepared transaction is ordered after this question, so waiting for it
    // would never end. Most sessions have waited for such a transaction before they ask.
    if prepare::blocks(table, mode as i32)? {
        digest = Digest::LOCKED;
    } else if let Some(rel) = relation::open(table, mode as i32)? {
        digest = Heap::of(rel).digest(limit)?;
        relation::close(rel, 0)?;
    }
    while is_binding && let Err(other) = shmem::applied().unlogged.watch(table) {
        if unlogged::report(other).is_err() {
            return Ok(());
        }
        shmem::applied().unlogged.unwatch(other);
    }
    detached::answer(SchemaStep::HasRows {
        question: question.gid,
        member,
        rows: digest.rows,
        sum: digest.sum,
    });
    Ok(())
}
