//! Which refusals a client notices, and when its transaction begins to end
//! (`src/core/locks/manager/refusals.rs`).

use super::locker::{LOCKER, run};
use super::session::{TAKES_PART, with};
use crate::pg::guard::Result;
use crate::pg::{backend, guess, sys, victim};
use crate::process::channel::{self, slot};
use pgr_core::locks::lock_state::End;
use pgr_core::session::locker::backend::Backend;
use pgr_core::session::locker::state::Refusal;
use pgr_core::session::phase::Phase;

/// Runs `ask`, which asks for a lock without waiting.
pub fn confirming<T>(refusal: Refusal, ask: impl FnOnce() -> T) -> T {
    // Nobody notices what a guess is refused. A transaction that ends must wait for no other.
    let is_noticed = !guess::is_running()
        && channel::phase() == Phase::Open
        && slot().backend_state.progress().end().is_none();
    let refusal = is_noticed.then_some(refusal);
    let outer = with(|s| std::mem::replace(&mut s.refusal, refusal));
    let result = ask();
    with(|s| s.refusal = outer);
    result
}

/// Waits for the ending transactions whose weak locks are in the way of a strong one. Only the lock
/// manager knows these.
pub(super) fn await_weak_holders(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    if LOCKER.0.refusal() != Some(Refusal::Tells) {
        return Ok(());
    }
    let holders = victim::blockers(tag, mode)?.running.into_iter();
    let slots = holders.map(|h| h.process.cast_unsigned()).collect();
    run(LOCKER.await_ending(slots, false)).map(drop)
}

/// Called when the transaction waits for no session any more, before anything reveals its end.
pub fn begin_end(end: End) {
    if TAKES_PART.get() == Some(true) {
        // A FATAL error leaves a question open, and the removal of temporary tables aborts the
        // transaction before `leave` is called. Nobody would release what is granted in between.
        if backend::is_exiting() {
            LOCKER.withdraw_question();
        }
        // An abort also ends those of the session, if that is terminated.
        let ends_advisory = with(|s| !s.transaction.advisory.is_empty()) || backend::is_exiting();
        LOCKER.begin_end(end, ends_advisory);
    }
}

/// [`begin_end`] for a whole transaction that is rolled back, or commits without a changeset.
pub fn begin_local_end() {
    begin_end(End::Local);
    // The rows of a certified transaction are free with its GID.
    if TAKES_PART.get() == Some(true) && matches!(channel::phase(), Phase::Open | Phase::Multicast)
    {
        run(LOCKER.give_notice());
    }
}
