//! The occasions on which a session may have learnt what others have done: a statement of its
//! client, a lock, a wait, or a call that leaves the server.

use super::sys;

/// Changes with each such occasion.
#[must_use]
pub fn count() -> u64 {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_news() }
}

/// Counts one that PostgreSQL does not know of.
pub fn note() {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_news += 1 };
}
