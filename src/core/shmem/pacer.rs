//! Spaces the commits of all sessions evenly while the coordinator limits their rate.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Times are microseconds of [`super::clock`].
#[derive(Debug, Default)]
#[repr(C)]
pub struct Pacer {
    /// Time between two commits; 0 for no limit.
    interval: AtomicU64,
    /// When the next session may go on.
    next: AtomicU64,
}

impl Pacer {
    /// Sets the time between two commits.
    pub fn set(&self, interval: Option<Duration>) {
        let interval = interval.map_or(0, |time| time.as_micros() as u64);
        self.interval.store(interval, Relaxed);
    }

    /// Whether there is a limit.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.interval.load(Relaxed) != 0
    }

    /// When a session that has committed `now` may go on. It waits for `longest` at most.
    #[must_use]
    pub fn take_turn(&self, now: u64, longest: Duration) -> u64 {
        let interval = self.interval.load(Relaxed);
        let turn = |next: u64| next.clamp(now, now + longest.as_micros() as u64);
        let before = (self.next).try_update(Relaxed, Relaxed, |next| Some(turn(next) + interval));
        before.map_or(now, turn)
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn turns_are_spaced_and_bounded_and_idle_time_is_not_saved_up() {
        let pacer = Pacer::default();
        pacer.set(Some(Duration::from_micros(40)));
        let turns = [0, 10, 10, 10, 10, 1000, 1000]
            .map(|now| pacer.take_turn(now, Duration::from_micros(100)));
        assert_eq!(turns, [0, 40, 80, 110, 110, 1000, 1040]);
    }
}
