//! The clock as a number of µs, which fits into shared memory.

use nix::time::ClockId;
use std::time::Duration;

/// The monotonic clock. It is the same for all processes.
#[must_use]
pub fn now_us() -> u64 {
    (ClockId::CLOCK_MONOTONIC.now()).map_or(0, |now| Duration::from(now).as_micros() as u64)
}

/// The clock of leases. It goes on while the machine sleeps.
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
