//! The occasions on which a session may have learnt what others have done: a statement of its
//! client, a lock, a wait, or a call that leaves the server.

use super::sys;

/// Changes with each such occasion.
#[must_use]
pub fn count() -> u64 {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_news() }
}

/// Like [`count`], but stays the same over statements that the process has received together.
#[must_use]
pub fn count_from_outside() -> u64 {
    // SAFETY: variables of this process.
    count() + unsafe { sys::pgr_client_reads } - unsafe { sys::pgr_statement_ends }
}

/// Counts one that PostgreSQL does not know of.
pub fn note() {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_news += 1 };
}
