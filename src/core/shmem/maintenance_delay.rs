//! Time for which maintenance commands have delayed the changes of other members, in total.
//!
//! A maintenance command that was told to abort may be run again at once. It must not get its full
//! time again. So used time is given back slowly: over a long period, at most one part in [`REST`]
//! is spent waiting for maintenance.

use super::sync::{AtomicU64, Ordering};

/// Waiting for one moment is paid back after this many moments without waiting.
const REST: u64 = 10;
/// A waiting helper calls [`MaintenanceDelayBudget::waits`] at least this often, in microseconds. A
/// longer pause means that nobody waited.
const PAUSE: u64 = 500_000;

/// One for each server, in microseconds. Waiting helpers write it; a race between two loses one
/// update.
#[derive(Debug, Default)]
#[repr(C)]
pub struct MaintenanceDelayBudget {
    /// Time of the last call of [`MaintenanceDelayBudget::waits`].
    last: AtomicU64,
    /// Waiting time that is used up.
    used: AtomicU64,
}

impl MaintenanceDelayBudget {
    /// Records that a helper waits at the time `now`. Returns the waiting time that is used up.
    pub fn waits(&self, now: u64) -> u64 {
        let last = self.last.swap(now, Ordering::Relaxed);
        // The clock may have been set back.
        let passed = now.saturating_sub(last);
        let used = self.used.load(Ordering::Relaxed);
        let used = if passed <= PAUSE {
            used + passed
        } else {
            used.saturating_sub(passed / REST)
        };
        self.used.store(used, Ordering::Relaxed);
        used
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Waits for some seconds, with ten calls a second.
    fn wait(timeout: &MaintenanceDelayBudget, from: u64, seconds: u64) -> u64 {
        (0..=10 * seconds).fold(0, |_, i| timeout.waits(from + i * SECOND / 10))
    }

    #[test]
    fn what_is_used_up_comes_back_slowly() {
        let timeout = MaintenanceDelayBudget::default();
        assert_eq!(wait(&timeout, 1000 * SECOND, 30), 30 * SECOND);
        // The command is run again at once.
        assert!(wait(&timeout, 1031 * SECOND, 1) > 30 * SECOND);
        // After 100 seconds without waiting, 10 have been given back.
        let used = timeout.waits(1132 * SECOND);
        assert_eq!(used / SECOND, 20);
        assert_eq!(timeout.waits(2000 * SECOND), 0);
    }

    #[test]
    fn several_that_wait_at_a_time_wait_once() {
        let timeout = MaintenanceDelayBudget::default();
        timeout.waits(SECOND * 50);
        for i in 1..=20 {
            for _ in 0..4 {
                timeout.waits(SECOND * 50 + i * SECOND / 10);
            }
        }
        assert_eq!(timeout.waits(SECOND * 52), 2 * SECOND);
    }

    #[test]
    fn a_clock_that_is_set_back_takes_nothing() {
        let timeout = MaintenanceDelayBudget::default();
        timeout.waits(SECOND * 50);
        assert_eq!(timeout.waits(SECOND * 40), 0);
    }
}
