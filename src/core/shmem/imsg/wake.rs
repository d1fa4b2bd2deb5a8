//! Wakes the coordinator, which sleeps in its event loop and not on a latch.

use crate::shmem::clock::now_us;
use crate::shmem::control::Bell;
use crate::shmem::layout::Shared;
use crate::shmem::slot_no::SlotNo;
use crate::shmem::sync::Ordering;
use std::os::fd::BorrowedFd;
use std::time::Duration;

/// Tells the coordinator that `slot` has put a message into a queue. Critical sections may call
/// this: it needs two atomics and at most one write to an eventfd.
pub fn notify(shared: Shared, slot: SlotNo) {
    mark(shared, slot);
    wake(&shared.control().bell);
}

/// As [`notify`], for messages that can wait. It wakes the coordinator only if that sleeps while
/// work waits for a helper.
pub fn note(shared: Shared, slot: SlotNo) {
    mark(shared, slot);
    // The load comes after the mark is set. Either the coordinator sees the mark before it sleeps,
    // or this sees `work_waits`.
    if shared.control().bell.work_waits.load(Ordering::SeqCst) == 1 {
        wake(&shared.control().bell);
    }
}

/// As [`notify`], for the changeset of a commit. It wakes the coordinator only if that waits for no
/// further ones.
pub fn notify_commit(shared: Shared, slot: SlotNo) {
    mark(shared, slot);
    let one_less = |awaited| (awaited > 1).then(|| awaited - 1);
    let bell = &shared.control().bell;
    let sleeping = &bell.coordinator_sleeping;
    if sleeping
        .try_update(Ordering::SeqCst, Ordering::SeqCst, one_less)
        .is_err()
    {
        wake(bell);
    } else if bell.unnoticed_since.load(Ordering::Relaxed) == 0 {
        bell.unnoticed_since.store(now_us(), Ordering::Relaxed);
    }
}

fn mark(shared: Shared, slot: SlotNo) {
    let word = &shared.dirty()[slot.0 as usize / 64];
    word.fetch_or(1 << (slot.0 % 64), Ordering::SeqCst);
}

/// Wakes the coordinator if it sleeps.
pub fn wake(bell: &Bell) {
    // The load comes after the caller's stores. Either the coordinator sees them before it sleeps,
    // or this sees that it sleeps.
    if bell.coordinator_sleeping.load(Ordering::SeqCst) != 0
        && bell.coordinator_sleeping.swap(0, Ordering::SeqCst) != 0
    {
        ring(bell);
    }
}

/// Ends the coordinator's current sleep, or else its next one.
pub fn ring(bell: &Bell) {
    let fd = bell.wake_fd.load(Ordering::Relaxed).cast_signed();
    if fd >= 0 {
        // SAFETY: the postmaster opened it before any fork and never closes it.
        let fd = unsafe { BorrowedFd::borrow_raw(fd) };
        // The write fails only if the counter is full. Then the coordinator is awake.
        let _ = nix::unistd::write(fd, &1u64.to_ne_bytes());
    }
}

/// Called by the coordinator before it sleeps. Returns false if a message has arrived that it must
/// read first. `work_waits`: changesets wait for a free helper. `commits`: so many wake it, at
/// least 1.
pub fn prepare_sleep(shared: Shared, work_waits: bool, commits: u32) -> bool {
    let bell = &shared.control().bell;
    bell.work_waits.store(work_waits.into(), Ordering::SeqCst);
    bell.coordinator_sleeping.store(commits, Ordering::SeqCst);
    if shared.dirty().iter().any(|w| w.load(Ordering::SeqCst) != 0) {
        bell.coordinator_sleeping.store(0, Ordering::SeqCst);
        return false;
    }
    true
}

/// Called by the coordinator after every sleep. If commits have come without waking it, returns the
/// age of the first.
pub fn end_sleep(bell: &Bell) -> Option<Duration> {
    bell.coordinator_sleeping.store(0, Ordering::SeqCst);
    let since = bell.unnoticed_since.swap(0, Ordering::Relaxed);
    (since != 0).then(|| Duration::from_micros(now_us().saturating_sub(since)))
}

/// Visits the slots that have sent something since the last call.
pub fn take_dirty(shared: Shared, mut visit: impl FnMut(SlotNo)) {
    for (i, word) in shared.dirty().iter().enumerate() {
        if word.load(Ordering::Relaxed) == 0 {
            continue;
        }
        let mut bits = word.swap(0, Ordering::SeqCst);
        while bits != 0 {
            visit(SlotNo(i as u32 * 64 + bits.trailing_zeros()));
            bits &= bits - 1;
        }
    }
}
