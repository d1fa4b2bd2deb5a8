//! The parts of sessions, proxies and the coordinator in admission control ([`crate::shmem::admission`]).
//! Without a limit, each call costs one load.

use super::cpu_share::CpuShare;
use crate::pg::{latch, shmem};
use crate::shmem::SlotNo;
use crate::shmem::admission::{Admission, Limit};
use crate::shmem::clock::{cpu_us, now_us};
use std::cell::Cell;
use std::time::Duration;

thread_local! {
    static SHARE: Cell<CpuShare> = const { Cell::new(CpuShare::UNKNOWN) };
    /// The clock and this process's processor time when it went on after its last commit.
    static RESUMED: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
}

fn limited() -> Option<Admission<'static>> {
    let admission = shmem::shared().admission();
    admission.limit().map(|_| admission)
}

/// Called by a session that has sent its changeset. Another one goes on in its place.
pub fn leave() {
    let resumed = RESUMED.take();
    let Some(admission) = limited() else { return };
    let (now, mut share) = (now_us(), SHARE.get());
    let was_counted = admission.commits(shmem::my_slot(), share.get());
    if let Some((since, used)) = resumed {
        if share.get().is_some() && !was_counted {
            share.overstayed();
        }
        share.add(cpu_us().saturating_sub(used), now - since);
        SHARE.set(share);
    }
    admission.admit(now, wake_waiting);
}

/// Called by the coordinator. Wakes the sessions that have waited long enough, and returns the time within which it must be
/// called again.
pub fn admit_overdue() -> Option<Duration> {
    limited()?.admit(now_us(), wake_waiting)
}

/// Called by the coordinator.
pub fn set_limit(limit: Option<Limit>) {
    let admission = shmem::shared().admission();
    if admission.set_limit(limit) {
        admission.admit(now_us(), latch::wake);
    }
}

fn wake_waiting(slot: SlotNo) {
    latch::stop_point(c"replication-admitted");
    latch::wake(slot);
}

/// Called by a session whose commit waits for nothing any more.
pub fn resume() {
    let Some(admission) = limited() else { return };
    let now = now_us();
    admission.runs(shmem::my_slot(), SHARE.get().get(), now);
    RESUMED.set(Some((now, cpu_us())));
}

/// Wakes sessions that a proxy has committed, now or when there is room for them.
pub fn release(workers: &[SlotNo]) {
    let Some(admission) = limited().filter(|_| !workers.is_empty()) else {
        return workers.iter().copied().for_each(latch::wake);
    };
    let now = now_us();
    for &worker in workers {
        if !admission.enqueue(worker, now) {
            latch::wake(worker);
        }
    }
    admission.admit(now, latch::wake);
}
