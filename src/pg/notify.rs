//! PostgreSQL's queue of notifications (async.c).

use super::guard::{self, Result};
use super::{elog, sys, victim};
use std::cell::Cell;
use std::ffi::{CStr, c_int};

thread_local! {
    /// PID of the session that was terminated last because the queue was full.
    static ENDED: Cell<c_int> = const { Cell::new(0) };
}

/// Sets the session of which this helper queues notifications; 0 for none.
pub fn set_sender(pid: c_int) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_notifier = pid };
}

/// Adds a notification to the current transaction.
pub fn notify(channel: &CStr, payload: &CStr) -> Result<()> {
    // SAFETY: C strings, which are copied.
    guard::call0(|e| unsafe { sys::pgr_shim_notify(channel.as_ptr(), payload.as_ptr(), e) })
}

/// Queues the notifications of a transaction of the group whose turn to commit has come. Listeners
/// read them when the transaction is visible. The queue's files may be out of order for a while:
/// after an error the rest can be tried again, for `queued` counts those that are in the queue.
pub fn queue_ordered(queued: &mut c_int) -> Result<()> {
    // SAFETY: in a transaction, at its end; it holds no locks of PostgreSQL's own structures.
    guard::call0(|e| unsafe { sys::pgr_shim_queue_notifies(true, queued, e) })
}

/// Queues the notifications of a transaction that commits without a group, as PostgreSQL does.
pub fn queue_alone() -> Result<()> {
    let mut queued = 0;
    // SAFETY: as above.
    guard::call0(|e| unsafe { sys::pgr_shim_queue_notifies(false, &raw mut queued, e) })
}

/// Called when the queue is full because session `pid` has not read it for too long. That session
/// is in a long transaction. All members must take the notifications that the group has ordered, so
/// the session is terminated. Its client then knows that it may have missed some. A `pid` of 0 or
/// less means that no session is to blame.
pub fn queue_full(pid: c_int) {
    // SAFETY: a variable of this process.
    let me = unsafe { sys::MyProcPid };
    if pid <= 0 || pid == me {
        return;
    }
    victim::terminate(pid);
    if ENDED.replace(pid) != pid {
        let message = format!(
            "the NOTIFY queue is full: ended the session of process {pid}, which has not read it for too long"
        );
        elog::log(sys::LOG_SERVER_ONLY, &message);
    }
}
