//! Whether another process has told this transaction to abort (`victim.rs`).

use crate::pg::{backend, transaction};
use crate::process::channel::slot;
use crate::process::disks::is_stalled;
use std::sync::atomic::Ordering;

/// Whether the current transaction was told to abort.
pub fn is_made() -> bool {
    let ticket = slot().victim_ticket.load(Ordering::Acquire);
    ticket != 0 && ticket == u64::from(transaction::local_id())
}

/// Consumes a pending request to abort the current transaction. The value is true if the requester
/// can't continue otherwise, and false if it is a trigger, which can give up.
pub fn take() -> Option<bool> {
    let (slot, id) = (slot(), u64::from(transaction::local_id()));
    let asked = slot.victim_ticket.load(Ordering::Acquire) == id
        && (slot.victim_ticket)
            .compare_exchange(id, 0, Ordering::AcqRel, Ordering::Relaxed)
            .is_ok();
    asked.then(|| slot.victim_firm.load(Ordering::Relaxed) != 0)
}

/// Whether a helper waits for this transaction, which aborts only later: after the deferred
/// triggers of its COMMIT, or after the statement is prepared. To wait for that helper would be a
/// deadlock.
pub fn is_deferred() -> bool {
    (backend::is_ending() || backend::is_preparing()) && is_made()
}

/// Whether it is pointless to wait for a GID to become visible: either a helper waits for this very
/// transaction, or the member's disk takes no writes.
pub fn is_hopeless() -> bool {
    is_deferred() || is_stalled()
}
