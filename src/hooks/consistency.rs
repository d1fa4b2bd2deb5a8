//! Transactions that wait for other members of the group.

use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::{backend, sys};
use crate::utility::failover::lsns;
use crate::worker::{brief, consistency, last_commit};
use std::ffi::{CStr, c_char, c_void};

/// At its end, the transaction waits until all members show it.
#[unsafe(no_mangle)]
pub static mut pgr_awaits_shown: bool = false;

#[unsafe(no_mangle)]
extern "C" fn pgr_do_before_snapshot() {
    boundary(|| consistency::before_snapshot().map(|()| lsns::before_snapshot()));
}

/// The client's current statement has waited for the group already.
#[unsafe(no_mangle)]
pub static mut pgr_statement_waited: bool = false;

/// See postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_news: u64 = 0;

/// See postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_statement_ends: u64 = 0;

/// See postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_client_reads: u64 = 0;

/// Has the functions that sessions look up noted. Runs in the postmaster, before any library can
/// set that hook.
pub fn install() {
    // SAFETY: the hook is not set yet. Libraries that are loaded later call the previous hook.
    unsafe { sys::pgr_shim_watch_functions() };
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_is_brief(symbol: *const c_char) -> bool {
    // SAFETY: the shim passes a C string.
    brief::is_brief(unsafe { CStr::from_ptr(symbol) })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_before_later_snapshot() {
    boundary(consistency::before_later_snapshot);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_committed() {
    boundary(consistency::after_commit);
}

/// Transactions of the session wait for the GID in `replication_read_after`.
#[unsafe(no_mangle)]
pub static mut pgr_reads_after: bool = false;

/// The session has committed since its client was told of `replication_last_gid`.
#[unsafe(no_mangle)]
pub static mut pgr_gid_unreported: bool = false;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_assign_read_after(value: *const c_char, _extra: *mut c_void) {
    // SAFETY: PostgreSQL's settings code passes a C string.
    let is_set = unsafe { !CStr::from_ptr(value).is_empty() };
    backend::set_reads_after(is_set);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_show_last_gid() -> *const c_char {
    boundary_nofail(last_commit::text)
}
