//! EXPLAIN without ANALYZE runs nothing, so nothing that it explains is refused.

use crate::pg::sys;
use std::cell::Cell;
use std::ffi::c_int;

thread_local! {
    /// Whether a query is being prepared that will not run.
    static ONLY: Cell<bool> = const { Cell::new(false) };
}

/// Sets `ExecutorStart_hook`. Runs in the postmaster before any library can set it.
pub(super) fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet.
    unsafe { sys::ExecutorStart_hook = Some(executor_start) };
}

/// Preparing a query checks the tables that it is to change.
unsafe extern "C" fn executor_start(query: *mut sys::QueryDesc, flags: c_int) {
    let before = ONLY.replace(flags & sys::EXEC_FLAG_EXPLAIN_ONLY as c_int != 0);
    // SAFETY: all arguments are passed on unchanged.
    unsafe { sys::standard_ExecutorStart(query, flags) };
    ONLY.set(before);
}

/// Called when a statement or a query begins to run. An error can have ended [`executor_start`].
pub(super) fn reset() {
    ONLY.set(false);
}

/// Whether the query that is being prepared will not run.
pub fn is_explained_only() -> bool {
    ONLY.get()
}
