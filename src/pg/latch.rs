//! Sleeping on this process's latch, and waking others.

use super::guard::{self, Result};
use super::sys;
use pgr_core::shmem::SlotNo;
use std::ffi::{CStr, c_long};
use std::time::Duration;

/// Sleeps until this process's latch is set or the time is over, and resets the latch. The latch is
/// also set for other reasons, so check the condition after each call, in a loop. Of the
/// interrupts, only barriers are served, because other processes wait for them. Must not be called
/// in a critical section. `wait_event` is one of `sys::WAIT_EVENT_*`.
pub fn sleep(timeout: Option<Duration>, wait_event: u32) {
    let ms = timeout.map_or(-1, |t| {
        c_long::try_from(t.as_micros().div_ceil(1000)).unwrap_or(c_long::MAX)
    });
    // SAFETY: the process has a latch; the call raises nothing.
    unsafe { sys::pgr_shim_sleep(ms, wait_event) };
    // A barrier that fails stays pending and is tried again, because this wait can't handle an
    // error.
    // SAFETY: not in a critical section, so files may be closed.
    let _ = guard::call0(|e| unsafe { sys::pgr_shim_serve_barriers(e) });
}

/// Sleeps for this time, which must be short, because nothing ends it.
pub fn pause(time: Duration, wait_event: u32) {
    let us = c_long::try_from(time.as_micros()).unwrap_or_default();
    // SAFETY: sleeps.
    unsafe { sys::pgr_shim_pause(us, wait_event) };
}

/// Wakes the process in a slot, even if it does not sleep yet. May be called in a critical section.
pub fn wake(slot: SlotNo) {
    // SAFETY: a slot's number is below the number of PGPROCs.
    unsafe { sys::pgr_shim_set_latch(slot.0) };
}

/// An injection point where a test can make this process wait. It does nothing in a production
/// build. Must not be called in a critical section.
pub fn stop_point(name: &CStr) {
    // Tests attach only waits here, because the code that follows can't handle an error.
    fail_point(name).expect("a stop point raises nothing");
}

/// Whether a test has attached anything to an injection point. Tests use this as a flag.
#[must_use]
pub fn is_attached(name: &CStr) -> bool {
    // SAFETY: a C string.
    let attached = guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_attached(name.as_ptr(), out, e)
    });
    attached.unwrap_or(false)
}

/// An injection point where a test can raise an error.
pub fn fail_point(name: &CStr) -> Result<()> {
    // SAFETY: a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_stop_point(name.as_ptr(), e) })
}
