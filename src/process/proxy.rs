//! Commits by proxy: the process that has the turn also commits the transactions of the workers
//! behind it.
//!
//! Otherwise each worker would have to be woken and get a processor before the next GID could
//! commit. A worker whose commit record has nothing but the GID offers its transaction while it
//! sleeps. It wakes up committed, and only has to release what it holds.

use super::channel::{self, control, slot};
use crate::ids::Gid;
use crate::limits::PROXY_RUN_MAX;
use crate::pg::{commit_gid, latch, proxy, shmem, sys};
use crate::shmem::SlotNo;
use crate::shmem::offer::Withdrawal;
use crate::shmem::row_hashes::Sums;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// What a worker tells a proxy about its transaction.
pub struct Plain {
    /// Its full id.
    pub xid: u64,
    /// Hashes of the rows that it has changed.
    pub sums: Sums,
}

/// Sleeps as [`latch::sleep`], and offers the transaction meanwhile. Returns true if a proxy has
/// committed it.
pub fn sleep_offering(transaction: &Plain, timeout: Duration, wait_event: u32) -> bool {
    let offer = &slot().offer;
    offer.open(channel::ticket(), transaction.xid, &transaction.sums);
    latch::sleep(Some(timeout), wait_event);
    loop {
        match offer.withdraw() {
            Withdrawal::Withdrawn => return false,
            Withdrawal::Taken => {
                latch::sleep(Some(timeout), sys::WAIT_EVENT_REPLICATION_COMMIT_TURN)
            }
            Withdrawal::Committed(wal_end) => {
                proxy::committed(wal_end);
                return true;
            }
        }
    }
}

/// Called when the process exits, which it does in its sleep if the postmaster dies. A transaction
/// that a proxy has must not be rolled back, so the process then ends as in a crash.
pub fn leave() {
    if slot().offer.withdraw() != Withdrawal::Withdrawn {
        // SAFETY: ends the process.
        unsafe { libc::_exit(2) }
    }
}

/// Transactions of consecutive GIDs that this process has committed for their workers.
pub struct Run {
    slots: [SlotNo; PROXY_RUN_MAX],
    count: usize,
    wal_end: u64,
    /// The process that waits for the turn after them, and commits by itself.
    pub next: Option<SlotNo>,
}

impl Run {
    /// Commits the offered transactions behind `last`, which is visible. `waiter` waits for the
    /// next turn to write a commit record, and was not woken. They are visible in PostgreSQL
    /// afterwards; the caller must pass their turn of visibility.
    pub fn commit(
        last: Gid,
        waiter: Option<SlotNo>,
        pass_logged: impl Fn(Gid, Gid, u64) -> Option<SlotNo>,
    ) -> Run {
        let control = control();
        let group_id = control.group_id.load(Ordering::Relaxed);
        let mut run = Run {
            slots: [SlotNo(0); PROXY_RUN_MAX],
            count: 0,
            wal_end: 0,
            next: waiter,
        };
        let mut gid = last.next();
        while let Some(worker) = run.next.filter(|_| run.count < PROXY_RUN_MAX)
            && let Some((xid, sums)) = take(worker, gid)
        {
            commit_gid::set(group_id, gid);
            run.wal_end = proxy::record(worker, xid);
            control.row_hashes.add(&sums);
            run.next = pass_logged(gid, gid, run.wal_end);
            run.slots[run.count] = worker;
            run.count += 1;
            gid = gid.next();
        }
        if run.count > 0 {
            latch::stop_point(c"replication-commit-proxy");
            proxy::publish(run.workers(), run.wal_end);
        }
        run
    }

    /// The workers, in GID order.
    pub fn workers(&self) -> &[SlotNo] {
        &self.slots[..self.count]
    }

    /// Lets the workers go on. Their turn of visibility must have passed.
    pub fn release(&self) {
        for worker in self.workers() {
            shmem::shared().slot(*worker).offer.committed(self.wal_end);
        }
        self.workers().iter().copied().for_each(latch::wake);
    }
}

/// Takes the offer of a worker, if it is for the transaction that has passed with `gid`.
fn take(worker: SlotNo, gid: Gid) -> Option<(u64, Sums)> {
    let slot = shmem::shared().slot(worker);
    // The coordinator writes these in the opposite order, and no later verdict while the offer for
    // this ticket stands.
    let ticket = slot.passed_ticket.load(Ordering::SeqCst);
    let has_passed = slot.passed_gid.load(Ordering::SeqCst) == gid.0;
    has_passed.then(|| slot.offer.take(ticket))?
}
