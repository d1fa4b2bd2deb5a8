//! The time of day as the group has it (`core/health/vitals/clocks.rs`).
//!
//! All times are `TimestampTz`.

use super::wait::Wait;
use crate::pg::{backend, shmem, sys};
use pgr_core::shmem::clock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Members that are away don't tell their clocks.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(3);

/// This member's time, corrected if the other members' clocks show that it is wrong.
#[must_use]
pub fn now() -> i64 {
    let (before, own, after) = (clock::now_us(), backend::now(), clock::now_us());
    let bounds = shmem::reports().time_bounds.get();
    bounds.correct(own, before..=after)
}

/// The same for a commit. After a start, it waits until the clocks are compared, which takes a few
/// ticks. It serves no interrupts.
#[must_use]
pub fn for_commit() -> i64 {
    let compared = &shmem::reports().has_compared_clocks;
    if compared.load(Relaxed) == 0 {
        let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_START).polling();
        let wait = wait.at_most(COMPARISON_TIMEOUT);
        wait.until_quietly(|| compared.load(Relaxed) != 0);
        compared.store(1, Relaxed);
    }
    // Pairs with the fence of the supervisor, which has stored the bounds before the flag.
    std::sync::atomic::fence(std::sync::atomic::Ordering::Acquire);
    now()
}

/// A time that the clocks of a majority have reached. `None` if too few are known.
#[must_use]
pub fn of_majority() -> Option<i64> {
    let (before, own) = (clock::now_us(), now());
    let seconded = shmem::reports().seconded_time.get();
    (seconded.low != i64::MIN).then(|| own.min(seconded.low.saturating_add_unsigned(before)))
}

/// The time of the last commit that this member knows, if there is one.
#[must_use]
pub fn last_commit() -> Option<i64> {
    let ordered = shmem::reports().last_commit_time.load(Relaxed);
    let time = ordered.max(shmem::sessions().last_commit_time.load(Relaxed));
    (time != 0).then_some(time.cast_signed())
}

/// Called when the server enters a group, whose commit times begin anew.
pub fn forget_commits() {
    shmem::sessions().last_commit_time.store(0, Relaxed);
}

/// A target for recovery that includes all commits which this member shows.
#[must_use]
pub fn recovery_target() -> i64 {
    match shmem::try_shared().is_some() && super::databases::has_group() {
        true => for_commit().max(last_commit().unwrap_or(i64::MIN)),
        false => backend::now(),
    }
}
