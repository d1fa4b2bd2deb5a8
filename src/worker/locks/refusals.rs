//! NOWAIT, SKIP LOCKED and their kin meet no transaction that has ended
//! (`src/core/locks/manager/refusals.rs`). This is the side of the sessions that ask, and of those
//! that end.

use super::session::{Refusal, TAKES_PART, me, send, with};
use crate::pg::group_locks::with_table;
use crate::pg::guard::Result;
use crate::pg::{guess, news, shmem, sys, victim};
use crate::process::channel::{self, slot};
use crate::process::wait::{self, RequiredState, Topic, Wait};
use pgr_core::locks::key::Lock;
use pgr_core::locks::lock_state::{BackendLockState, End};
use pgr_core::locks::request::{Doubt, Question};
use pgr_core::mode::Release;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::part::ProcessKind;

/// Runs `ask`, which asks for a lock without waiting.
pub fn confirming<T>(refusal: Refusal, ask: impl FnOnce() -> T) -> T {
    // Nobody notices what a guess is refused. A transaction that ends must wait for no other.
    let is_noticed = !guess::is_running()
        && channel::phase() == Phase::Open
        && slot().backend_state.progress().end().is_none();
    let refusal = is_noticed.then_some(refusal);
    let outer = with(|s| std::mem::replace(&mut s.refusals.current, refusal));
    let result = ask();
    with(|s| s.refusals.current = outer);
    result
}

fn current() -> Option<Refusal> {
    with(|s| s.refusals.current).filter(|_| slot().part() == Some(ProcessKind::Session))
}

/// Called before the question with this number is sent, which does not wait for its locks.
pub(super) fn before_question(number: u64) {
    let Some(refusal) = current().filter(|_| shmem::group().all_run(Release::V0_6)) else {
        return;
    };
    let (news, awaits_commits) = (news::count(), refusal == Refusal::Tells);
    let since = match awaits_commits {
        true => number,
        false => with(|s| {
            s.refusals.first_skip.take_if(|(of, _)| *of != news);
            s.refusals.first_skip.get_or_insert((news, number)).1
        }),
    };
    let doubt = Doubt {
        since,
        seen: shmem::order().shown(),
        awaits_commits,
    };
    send(number, Question::Doubt { doubt });
}

fn state_of(slot: u32) -> &'static BackendLockState {
    &shmem::shared().slot(SlotNo(slot)).backend_state
}

/// Waits for the ending transactions of this member that have one of these locks from the group.
/// PostgreSQL would refuse the lock, although another member may show their commits already.
pub(super) fn await_holders(locks: &[Lock]) -> Result<()> {
    if current() != Some(Refusal::Tells) {
        return Ok(());
    }
    await_ending(with_table(|table| {
        let rivals = locks.iter().flat_map(|lock| {
            let holders = table.holders(lock.key);
            holders.filter_map(|(slot, mode)| mode.conflicts(lock.mode).then_some(slot))
        });
        rivals.collect()
    }))
}

/// Does the same for a strong lock, against the weak ones that only the lock manager knows.
pub(super) fn await_weak_holders(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    if current() != Some(Refusal::Tells) {
        return Ok(());
    }
    let holders = victim::blockers(tag, mode)?.running.into_iter();
    await_ending(holders.map(|h| h.process.cast_unsigned()).collect())
}

fn await_ending(slots: Vec<u32>) -> Result<()> {
    let others = slots.into_iter().filter(|slot| *slot != me());
    let all = Vec::from_iter(others.map(|slot| (state_of(slot), state_of(slot).progress())));
    let have_ended = || !all.iter().any(|(of, before)| of.is_still_ending(*before));
    if !have_ended() {
        Wait::on(sys::WAIT_EVENT_REPLICATION_LOCK_RELEASE)
            .woken_by(Topic::Transactions)
            .while_member(RequiredState::Granting)
            .until(|| Ok(have_ended()))?;
    }
    Ok(())
}

/// Called when the transaction waits for no session any more, before anything reveals its end.
pub fn begin_end(end: End) {
    if TAKES_PART.get() == Some(true) {
        slot().backend_state.begin_end(end);
    }
}

/// Called when it has released all its locks, before it tells the manager.
pub(super) fn finish_end() {
    slot().backend_state.finish_end();
    wait::notify(Topic::Transactions);
}
