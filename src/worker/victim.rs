//! Aborts a local transaction that blocks one which the group has ordered.
//!
//! The request is in the process's slot, together with the local id of the transaction. The signal
//! only triggers a check. So a request has no effect on a later transaction, or on one that was
//! already multicast.

use super::errors::serialization;
use super::state;
use super::{abort_request, foreign, optimistic, preparing};
use crate::capture::relation::described;
use crate::pg::guard::{PgError, Result};
use crate::pg::victim::Cause;
use crate::pg::{backend, latch, query, shmem, transaction};
use crate::process::channel::{self, slot};
use pgr_core::ids::Gid;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::conflicts::Kind;
use std::ffi::c_int;
use std::sync::atomic::Ordering;

/// Signal handler. The check follows when interrupts are served.
pub fn handle_signal() {
    backend::want_interrupt();
}

/// Serves the interrupt.
pub fn serve() -> Result<()> {
    backend::clear_interrupt();
    super::locks::end_if_lost();
    let id = transaction::local_id();
    if id == 0 || !abort_request::is_made() && doomed() != id {
        return Ok(());
    }
    if (channel::phase() != Phase::Open || foreign::held().is_some()) && !backend::is_helper() {
        // The verdict or the commit turn will decide.
        return Ok(());
    }
    if !backend::holds_transaction() {
        return Ok(());
    }
    // The client has sent COMMIT or ROLLBACK, but not the message that executes it.
    let stalls = backend::is_ending() && backend::is_idle() && !backend::has_unread();
    if backend::is_ending() && !stalls {
        // COMMIT continues to a point where its failure leaves no transaction behind. ROLLBACK
        // continues to its end.
        backend::want_interrupt();
        return Ok(());
    }
    let for_log = slot().victim_gid.load(Ordering::Relaxed) == Cause::LOG.gid.0;
    if for_log && !backend::is_idle() {
        // A transaction that keeps too much of the log is aborted only while it is idle. The
        // session will get another request then.
        abort_request::take();
        return Ok(());
    }
    state::session(|s| s.loss.is_for_log = for_log);
    if !backend::is_idle() && (!backend::can_abort() || preparing::delays_abort()) {
        backend::want_interrupt();
        return Ok(());
    }
    let relation = slot().victim_relation.load(Ordering::Relaxed);
    let gid = Gid(slot().victim_gid.load(Ordering::Relaxed));
    if state::transaction(|t| std::mem::replace(&mut t.doomed, id)) != id
        && !backend::is_helper()
        && !for_log
    {
        if gid != Gid::UNPLACED {
            optimistic::lost();
        }
        shmem::count_conflict(relation, Kind::Victim);
    }
    if backend::is_idle() {
        let detail = describe();
        let prepares = preparing::before_abort(!for_log);
        let failed_block = if stalls {
            backend::abort_all()?;
            false
        } else {
            backend::abort_block()?
        };
        state::session(|s| s.loss.detail = detail);
        // The client may ignore an answer within a batch, for example a driver that sends Close. So
        // in a failed block each command gets the error again.
        backend::set_victim(failed_block);
        // The client's next message may depend on lost state, such as a portal or the implicit
        // transaction.
        backend::set_untold((backend::is_in_batch() && !prepares) || !failed_block || for_log);
        return Ok(());
    }
    backend::lock_error_cleanup();
    Err(serialization().detail(describe()))
}

/// Serves the interrupt while COPY FROM STDIN waits for a message of its client.
///
/// An error is possible only while no byte of the message has been read, which means that the read
/// has blocked. At other times the latch is set, so that the next blocking read calls this function
/// again.
pub fn serve_in_copy(blocked: bool) -> Result<()> {
    if blocked {
        backend::between_messages(serve)
    } else {
        latch::wake(shmem::my_slot());
        Ok(())
    }
}

/// Called after an inner level was rolled back. The outer levels of a transaction that must abort
/// still hold locks.
pub fn subtransaction_aborted() {
    if doomed() != 0 && doomed() == transaction::local_id() {
        backend::want_interrupt();
    }
}

fn doomed() -> u32 {
    state::transaction(|t| t.doomed)
}

fn is_for_log() -> bool {
    state::session(|s| s.loss.is_for_log)
}

/// Called for a client's message after its transaction was aborted while idle. Returns the error as
/// the answer. If the protocol allows no answer to this message, the next one gets it.
pub fn tell(message: c_int) -> Result<()> {
    // End of file, Terminate, or CopyData, CopyDone and CopyFail outside of COPY.
    let is_unanswered = |byte: u8| matches!(byte, b'X' | b'd' | b'c' | b'f');
    // `tell_statement` handles Query, Parse and Bind.
    let has_statement = |byte: u8| matches!(byte, b'Q' | b'P' | b'B') && query::in_block();
    if u8::try_from(message).map_or(true, |byte| is_unanswered(byte) || has_statement(byte)) {
        return Ok(());
    }
    told()
}

/// Raises the error of a transaction that was aborted while idle, for a Query, Parse or Bind
/// message whose statement is now known. [`tell`] leaves those messages to this function. If the
/// statement `ends` a failed block, it gets no error here: it succeeds, or reports the failure
/// itself.
pub fn tell_statement(ends: bool) -> Result<()> {
    if ends && query::in_block() {
        backend::set_untold(false);
        return Ok(());
    }
    told()
}

fn told() -> Result<()> {
    backend::set_untold(false);
    if is_for_log() {
        // The timeout for idle transactions is reported once. Afterwards the block is like any
        // other failed block.
        backend::set_victim(false);
    }
    Err(lost())
}

/// The error for a session that was idle when it lost.
pub fn lost() -> PgError {
    let error = if is_for_log() {
        PgError::new(
            "53400",
            "transaction was aborted, for it was idle while it kept too much of the group's log",
        )
        .hint("Commit earlier, or raise \"replication_idle_transaction_log_size\".")
    } else {
        serialization()
    };
    error.detail(state::session(|s| s.loss.detail.clone()))
}

fn describe() -> String {
    if is_for_log() {
        return "The log is kept from the first change on that went ahead of COMMIT.".into();
    }
    let slot = slot();
    let relation = slot.victim_relation.load(Ordering::Relaxed);
    let origin = slot.victim_origin.load(Ordering::Relaxed);
    let gid = slot.victim_gid.load(Ordering::Relaxed);
    // A schema change takes its locks before it comes to a relation.
    let place = match relation {
        0 => String::new(),
        relation => format!(" on {}", described(relation)),
    };
    if gid == Gid::UNPLACED.0 {
        return format!(
            "A schema change of member {origin} needed a lock that this one held{place}."
        );
    }
    format!("A transaction of member {origin} (GID {gid}) needed a lock that this one held{place}.")
}
