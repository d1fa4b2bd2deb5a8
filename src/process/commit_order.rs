//! The commit order. Commit records are written in GID order, and transactions become visible in
//! GID order.

use super::channel::{self, set_phase};
use super::wait::Wait;
use crate::pg::commit_gid::Commit;
use crate::pg::{backend, commit_gid, latch, shmem, sys};
use pgr_core::ids::Gid;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::turn::{self, Turn};
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;

thread_local! {
    /// First GID that this process commits. The commit record has the last one.
    static FIRST: Cell<Gid> = const { Cell::new(Gid::ZERO) };
    /// The process that waits for the turn after this one's commit record, and was not woken yet.
    static NEXT: Cell<Option<SlotNo>> = const { Cell::new(None) };
}

/// How often a process looks at a turn that is far. Until it comes near, another process may have
/// this one's place.
const FAR_INTERVAL: Duration = Duration::from_millis(50);

/// Whether it is the turn of `gid`. If not, this process is woken at that turn.
pub fn has_turn(turn: &Turn, gid: Gid) -> bool {
    turn.is(gid) || turn.wait(gid, shmem::my_slot().0) == turn::Registration::Over
}

/// The wait for [`has_turn`].
pub fn wait_for_turn(turn: &Turn, gid: Gid) -> Wait {
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_COMMIT_TURN);
    if turn.is_far(gid) {
        wait.every(FAR_INTERVAL)
    } else {
        wait
    }
}

/// Begins the commit of all GIDs from `first` to `last`, when it is their turn to write the commit
/// record. From here on nothing may fail.
pub fn enter(first: Commit, last: Commit) {
    set_phase(Phase::Committing);
    let group_id = shmem::group().id().0;
    FIRST.set(first.gid);
    commit_gid::set(group_id, first, last);
}

/// Takes [`enter`] back after an error, unless the commit record is written.
pub fn withdraw(gid: Gid) {
    if shmem::order().logged.is(gid) {
        commit_gid::clear();
    }
}

/// Passes the turn on after the commit record of these XIDs was written to WAL, which ends at
/// `end`. This runs in a critical section, so it may use only atomics and a latch.
pub fn logged(end: u64, xid: u32, children: &[u32]) {
    let acknowledged = shmem::lock_state().acknowledged();
    (shmem::order().recent).publish(commit_gid::get(), xid, children, acknowledged);
    shmem::server().logged_lsn.store(end, Ordering::Relaxed);
    (shmem::applied().failover.places).logged(commit_gid::get(), end);
    let next = shmem::order()
        .logged
        .pass_all(FIRST.get(), commit_gid::get())
        .map(SlotNo);
    // The next process would have to sleep again until this one is visible.
    if shmem::order().visible.is(FIRST.get()) {
        NEXT.set(next);
    } else if let Some(next) = next {
        latch::wake(next);
    }
}

/// Waits until all earlier commits are visible. They can't fail, so this wait always ends.
pub fn wait_visible() {
    latch::stop_point(c"replication-commit-visible");
    let (turn, gid) = (&shmem::order().visible, FIRST.get());
    wait_for_turn(turn, gid).until_quietly(|| has_turn(turn, gid));
    let last = commit_gid::get();
    shmem::order().revealed.store(last.0, Ordering::SeqCst);
}

/// Called when the commit is visible. Moves `last_committed_gid`, and wakes the processes that wait
/// for that.
pub fn visible() {
    let last = commit_gid::get();
    let wake = |slot| latch::wake(SlotNo(slot));
    if let Some(next) = shmem::order().visible.pass_all(FIRST.get(), last) {
        wake(next);
    }
    if let Some(next) = NEXT.take() {
        latch::wake(next);
    }
    shmem::order().dependents.passed(last, wake);
    let wants = shmem::shared().slots().iter().map(|s| &s.wants_gid);
    shmem::order().readers.passed(last, wants, wake);
    if !backend::is_helper() {
        channel::note_shown();
    }
    commit_gid::wake_senders();
    commit_gid::clear();
    backend::forget_cancel();
}
