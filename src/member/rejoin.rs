//! When a member that has failed tries again. The cause may be gone by then.

use crate::pg::guc;
use pgr_core::moving::backoff::{Last, next};
use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    static LAST: Cell<Last> = const { Cell::new(None) };
}

/// How long to wait after a failure. `None` if the member waits for a restart.
pub fn pause() -> Option<Duration> {
    let (longest, now) = (guc::rejoin_interval()?, Instant::now());
    let pause = next(LAST.get(), longest, now);
    LAST.set(Some((pause, now + pause)));
    Some(pause)
}
