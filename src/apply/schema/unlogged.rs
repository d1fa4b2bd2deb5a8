//! Answers which rows this member has in an unlogged table.

use crate::changeset::schema::SchemaStep;
use crate::pg::guard::Result;
use crate::pg::unlogged::{Digest, Heap};
use crate::pg::victim::Cause;
use crate::pg::{relation, sys};
use crate::process::channel::control;
use crate::worker::{commit, detached, unlogged};
use std::sync::atomic::Ordering;

/// Answers [`SchemaStep::AskRows`].
pub(super) fn answer(question: Cause, table: u32, limit: u64, is_binding: bool) -> Result<()> {
    let member = control().member.load(Ordering::Relaxed) as u16;
    // A member that catches up can't send. If the session still waits, it gives up after a while.
    if question.origin.0 == member || !commit::is_open() {
        return Ok(());
    }
    let mode = if is_binding {
        sys::ShareLock
    } else {
        sys::AccessShareLock
    };
    let mut digest = Digest::default();
    if let Some(rel) = relation::open(table, mode as i32)? {
        digest = Heap::of(rel).digest(limit)?;
        relation::close(rel, 0)?;
    }
    while is_binding && let Err(other) = control().unlogged.watch(table) {
        if unlogged::report(other).is_err() {
            return Ok(());
        }
        control().unlogged.unwatch(other);
    }
    detached::answer(SchemaStep::HasRows {
        question: question.gid,
        member,
        rows: digest.rows,
        sum: digest.sum,
    });
    Ok(())
}
