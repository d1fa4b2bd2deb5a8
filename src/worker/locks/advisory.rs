//! Advisory locks also guard things outside the database. So a session that may have lost one is
//! ended, by a timer of its own, before the home gives the lock to another one.

use crate::pg::guard::Result;
use crate::pg::{backend, group_locks, shmem};
use crate::process::{databases, left};
use pgr_core::limits::ADVISORY_CHECK_INTERVAL;
use pgr_core::shmem::clock::since_boot;
use std::sync::atomic::{AtomicU64, Ordering};

/// The tenure of the session's advisory locks; 0 while it has none. A signal handler reads it.
static TENURE: AtomicU64 = AtomicU64::new(0);

/// Notes that the session has an advisory lock of this tenure.
pub(super) fn guard(tenure: u64) -> Result<()> {
    if TENURE.load(Ordering::Relaxed) == 0 {
        group_locks::call_every(look, Some(ADVISORY_CHECK_INTERVAL))?;
    }
    TENURE.store(tenure, Ordering::Relaxed);
    end_if_lost();
    Ok(())
}

fn is_lost() -> bool {
    let tenure = TENURE.load(Ordering::Relaxed);
    // A server that has left one group may be in another one, with another database.
    let has_left = left::database() != 0 && !databases::has_group();
    tenure != 0 && (has_left || !shmem::board().keeps_advisory(tenure, since_boot()))
}

extern "C" fn look() {
    if is_lost() {
        backend::want_interrupt();
    }
}

/// Notes that the session has no advisory lock of the group any more.
pub(super) fn forget() {
    if TENURE.swap(0, Ordering::Relaxed) != 0 {
        // A timer that stays finds nothing to do.
        let _ = group_locks::call_every(look, None);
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
