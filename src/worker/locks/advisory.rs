//! Advisory locks also guard things outside the database. So a session that may have lost one is
//! ended, by a timer of its own, before the home gives the lock to another one.

use crate::pg::guard::Result;
use crate::pg::sys;
use crate::pg::{backend, group_locks, shmem};
use crate::process::{databases, left};
use pgr_core::limits::ADVISORY_CHECK_INTERVAL;
use pgr_core::shmem::clock::since_boot;
use std::sync::atomic::{AtomicU64, Ordering};

/// The fencing token of the session's advisory locks; 0 while it has none. A signal handler reads
/// it.
static FENCING_TOKEN: AtomicU64 = AtomicU64::new(0);

/// Notes that the session has an advisory lock of this fencing token.
pub(super) fn guard(fencing_token: u64) -> Result<()> {
    if FENCING_TOKEN.load(Ordering::Relaxed) == 0 {
        group_locks::call_every(sys::PGR_TIMER_ADVISORY, look, Some(ADVISORY_CHECK_INTERVAL))?;
    }
    FENCING_TOKEN.store(fencing_token, Ordering::Relaxed);
    end_if_lost();
    Ok(())
}

fn is_lost() -> bool {
    let fencing_token = FENCING_TOKEN.load(Ordering::Relaxed);
    // A server that has left one group may be in another one, with another database.
    let has_left = left::database() != 0 && !databases::has_group();
    fencing_token != 0
        && (has_left || !shmem::lock_state().keeps_advisory(fencing_token, since_boot()))
}

extern "C" fn look() {
    if is_lost() {
        backend::want_interrupt();
    }
}

/// Notes that the session has no advisory lock of the group any more.
pub(super) fn forget() {
    if FENCING_TOKEN.swap(0, Ordering::Relaxed) != 0 {
        // An error does no harm: if the timer keeps running, it finds nothing to do.
        let _ = group_locks::call_every(sys::PGR_TIMER_ADVISORY, look, None);
    }
}

/// Ends the session if another one may soon get one of its advisory locks.
pub fn end_if_lost() {
    if is_lost() {
        group_locks::end_session(
            c"terminating connection because its advisory locks are lost",
            c"This member has lost contact with its replication group, which gives the locks to other sessions.",
        );
    }
}
