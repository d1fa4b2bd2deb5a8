//! The clock as a number of µs, which fits into shared memory.

use super::sync::{AtomicU64, Ordering::Relaxed};
use nix::time::ClockId;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The monotonic clock. It is the same for all processes. It goes on while the machine sleeps, as
/// the clocks of other members do, whose readings are kept as distances from it.
#[must_use]
pub fn now_us() -> u64 {
    since_boot().as_micros() as u64
}

/// The same clock, to the nanosecond.
///
/// # Panics
/// If the kernel has none. Linux has had it since 2.6.39.
#[must_use]
pub fn since_boot() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().expect("the clock").into()
}

/// The same clock as [`now_us`].
#[must_use]
pub fn now() -> Duration {
    Duration::from_micros(now_us())
}

/// By how much the group's time, a `TimestampTz`, is at least and at most ahead of [`now_us`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// `i64::MIN` if nothing is known.
    pub low: i64,
    /// `i64::MAX` if nothing is known.
    pub high: i64,
}

impl Bounds {
    /// The time of the group that is nearest to this member's `own`, which it has read between
    /// these two results of [`now_us`].
    #[must_use]
    pub fn correct(self, own: i64, between: RangeInclusive<u64>) -> i64 {
        own.max(self.low.saturating_add_unsigned(*between.start()))
            .min(self.high.saturating_add_unsigned(*between.end()))
    }
}

/// [`Bounds`] in shared memory. All bytes 0 mean that nothing is known.
#[repr(C)]
#[derive(Debug, Default)]
pub struct SharedBounds([AtomicU64; 2]);

impl SharedBounds {
    /// Replaces them. A reader may get one old bound and one new one.
    pub fn set(&self, bounds: Bounds) {
        self.0[0].store((bounds.low ^ i64::MIN).cast_unsigned(), Relaxed);
        self.0[1].store((bounds.high ^ i64::MAX).cast_unsigned(), Relaxed);
    }

    /// Reads them.
    #[must_use]
    pub fn get(&self) -> Bounds {
        Bounds {
            low: self.0[0].load(Relaxed).cast_signed() ^ i64::MIN,
            high: self.0[1].load(Relaxed).cast_signed() ^ i64::MAX,
        }
    }
}

#[cfg(all(test, not(pgr_loom), not(miri)))]
mod tests {
    use super::*;
    use std::process::Command;

    const HOUR: i64 = 3_600_000_000;
    /// Tells the test's second process to print its clock.
    const IS_AWAKE: &str = "PGR_TEST_IS_AWAKE";

    /// Runs a program with the clocks that Linux shows after an hour's suspend.
    fn after_suspend() -> Command {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--time", "--boottime=3600", "--fork"]);
        unshare
    }

    #[test]
    fn a_commit_after_a_suspend_is_not_dated_before_it() {
        if std::env::var_os(IS_AWAKE).is_some() {
            return eprint!("{}", now_us());
        }
        let name = "shmem::clock::tests::a_commit_after_a_suspend_is_not_dated_before_it";
        let probe = after_suspend().arg("true").output();
        if !probe.is_ok_and(|probe| probe.status.success()) {
            return println!("SKIPPED {name}: it needs time namespaces");
        }

        // Before the suspend, the other members prove that the group's time is 0.
        let offset = -now_us().cast_signed();
        let (low, high) = (offset, offset);
        let mut awake = after_suspend();
        awake.arg(std::env::current_exe().expect("this program"));
        awake.args(["--exact", "--nocapture", name]);
        let said = awake.env(IS_AWAKE, "").output().expect("unshare").stderr;
        let said = String::from_utf8_lossy(&said);
        let now: u64 = said.parse().expect(&said);
        let time = Bounds { low, high }.correct(HOUR, now..=now);
        assert!(time >= HOUR, "it is dated {} µs early", HOUR - time);
    }
}
