//! Prepares statements in a transaction block that has lost against another member.
//!
//! A statement with a name belongs to the session, and outlives the transaction. pgbench prepares
//! each at its first use, and never again, even if that fails. So the 40001 must answer the
//! execution and not the Parse message.
//!
//! Parse analysis needs a transaction. So an empty transaction block, the stand-in, replaces the
//! failed one while one message is served, and then fails too. A statement must mean the same in
//! the stand-in as in the lost transaction. So there is no stand-in if that transaction had changed
//! settings or catalogs.

use super::state;
use crate::pg::backend;
use crate::pg::guard::Result;
use std::ffi::c_int;
use std::time::{Duration, Instant};

/// How long an abort waits for the end of a message that prepares. Parse analysis may wait for a
/// lock, or run a user's function.
const ABORT_DELAY_MAX: Duration = Duration::from_millis(100);

/// Called before a Parse message is served, and before each further message as long as the client's
/// batch has only prepared statements.
pub fn before_message(kind: c_int, body: &[u8]) -> Result<()> {
    let analyses = match (u8::try_from(kind), body) {
        // Parse, or Describe of a statement, with a name.
        (Ok(b'P'), [1..=u8::MAX, ..]) | (Ok(b'D'), [b'S', 1..=u8::MAX, ..]) => true,
        // Sync or Flush.
        (Ok(b'S' | b'H'), _) => return Ok(()),
        _ => false,
    };
    backend::set_preparing(analyses);
    if analyses && backend::is_victim() && state::session(|s| s.loss.is_replaceable) {
        state::message(|m| m.stands_in = true);
        backend::begin_stand_in()?;
        backend::set_victim(true);
        backend::set_untold(false);
    }
    Ok(())
}

/// Called after each message as long as the client's batch has only prepared statements, also after
/// an error.
pub fn after_message() -> Result<()> {
    state::message(|m| m.delayed_since = None);
    // The stand-in must be gone before any other message is read: it could commit.
    if state::message(|m| m.stands_in) {
        backend::abort_block()?;
        backend::set_victim(true);
        state::message(|m| m.stands_in = false);
    }
    if !backend::is_in_batch() {
        backend::set_preparing(false);
    }
    Ok(())
}

/// Whether an abort must wait for the end of the current message.
pub fn delays_abort() -> bool {
    if !backend::is_preparing() {
        return false;
    }
    let since = state::message(|m| *m.delayed_since.get_or_insert_with(Instant::now));
    since.elapsed() < ABORT_DELAY_MAX
}

/// Called before the transaction of an idle session is aborted. `in_conflict` is false if it has
/// not lost against another one. Returns whether the client waits only for a statement to be
/// prepared, so that it need not be told yet.
pub fn before_abort(in_conflict: bool) -> bool {
    let is_replaceable = in_conflict && !backend::changed_environment();
    state::session(|s| s.loss.is_replaceable = is_replaceable);
    is_replaceable && backend::is_preparing()
}
