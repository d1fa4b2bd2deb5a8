//! Passes clients' cancel requests to the other members.
//!
//! A client sends its next query when the server has closed the connection of the cancel request.
//! So that waits until the others have answered, or else the request could hit the next query.

use crate::pg::{elog, group_locks, shmem, sys};
use crate::process::{channel, pids, wait};
use pgr_core::coordinator::cancel::TIMEOUT;
use pgr_core::shmem::cancels::Request;
use pgr_core::shmem::imsg::wake;
use std::cell::Cell;
use std::time::{Duration, Instant};

const RECHECK_INTERVAL: Duration = Duration::from_micros(200);

thread_local! {
    /// Set while [`serve`] runs, which passes through PostgreSQL's call of [`forward`].
    static SERVES: Cell<bool> = const { Cell::new(false) };
}

/// Called by the process that has read a cancel request. Returns true if nothing is left to do.
#[must_use]
pub fn forward(pid: i32, key: Vec<u8>) -> bool {
    if SERVES.get() || shmem::try_shared().is_none() {
        return false;
    }
    // The key tells sessions apart, also if their member has got another number since.
    let is_of_group = pids::is_of_group(pid);
    let pid = if is_of_group { pids::plain(pid) } else { pid };
    let request = &Request { pid, key };
    let is_open = shmem::group().is_open() && channel::has_coordinator();
    let has_others = is_open && shmem::reports().members.get().len() > 1;
    let Some(ticket) = has_others
        .then(|| shmem::sessions().cancels.post(request))
        .flatten()
    else {
        if is_of_group {
            serve(request);
        }
        return is_of_group;
    };
    wake::ring(shmem::bell());
    // Two machines can have the same PID, so the request goes on even if this one has it.
    serve(request);
    let begun = Instant::now();
    while shmem::sessions().cancels.is_open(ticket) && begun.elapsed() < TIMEOUT {
        wait::pause(RECHECK_INTERVAL, sys::WAIT_EVENT_REPLICATION_ANSWER);
    }
    true
}

/// Cancels the query, if its session is here.
pub(super) fn serve(request: &Request) {
    if !group_locks::has_process(request.pid) {
        return;
    }
    SERVES.set(true);
    let served = group_locks::cancel(request.pid, &request.key);
    SERVES.set(false);
    if let Err(error) = served {
        elog::log(sys::LOG, &format!("could not cancel a query: {error}"));
    }
}
