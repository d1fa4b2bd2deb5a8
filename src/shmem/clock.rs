//! Clocks as numbers of µs, which fit into shared memory.

use nix::time::ClockId;
use std::time::Duration;

/// The monotonic clock. It is the same for all processes.
#[must_use]
pub fn now_us() -> u64 {
    read(ClockId::CLOCK_MONOTONIC)
}

/// Processor time that the calling thread has used.
#[must_use]
pub fn cpu_us() -> u64 {
    read(ClockId::CLOCK_THREAD_CPUTIME_ID)
}

fn read(clock: ClockId) -> u64 {
    (clock.now()).map_or(0, |now| Duration::from(now).as_micros() as u64)
}
