//! Looks at errors before they are reported.
//!
//! A session that began without a majority is read-only, but PostgreSQL can't say why.
//! `emit_log_hook` gets the errors that end a statement, if the server logs errors
//! (`log_min_messages`). If it misses one, only an explanation suffers.

use crate::member::subscription;
use crate::pg::guard::{boundary_nofail, pack_sqlstate};
use crate::pg::{sys, text};

const READ_ONLY_TRANSACTION: i32 = pack_sqlstate("25006") as i32;

/// Sets `emit_log_hook`. Runs in the postmaster before any library can set it.
pub fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet. Libraries that are loaded
    // later call the previous hook.
    unsafe { sys::emit_log_hook = Some(emitted) };
}

unsafe extern "C" fn emitted(error: *mut sys::ErrorData) {
    // SAFETY: PostgreSQL passes the error that it is about to report, and this process has one
    // thread.
    let (error, is_read_only) = unsafe { (&mut *error, sys::pgr_is_read_only) };
    // PostgreSQL frees the texts of warnings one by one, but those of errors with their memory
    // context.
    let is_error = error.elevel == sys::ERROR as i32;
    // SAFETY: null, or a C string.
    let message = unsafe { text::optional(error.message) };
    if let Some(message) = message.filter(|_| is_error) {
        boundary_nofail(|| subscription::note_error(message));
    }
    if error.sqlerrcode == READ_ONLY_TRANSACTION
        && is_read_only
        && is_error
        && error.detail.is_null()
    {
        error.detail = c"This member reaches no majority of its replication group."
            .as_ptr()
            .cast_mut();
        error.hint = c"Use another member, or wait.".as_ptr().cast_mut();
    }
}
