//! Queries that are retried after a serialization failure.

use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::query::{self, Message};
use crate::pg::sys;
use crate::worker::retry;
use std::ffi::{c_char, c_int};
use std::slice;

/// The current query, or the batch of messages so far, may be retried if it fails.
#[unsafe(no_mangle)]
pub static mut pgr_may_retry: bool = false;

/// The last error was not reported, because the query is being retried.
#[unsafe(no_mangle)]
pub static mut pgr_retrying: bool = false;

/// Kept messages are read again before any new one.
#[unsafe(no_mangle)]
pub static mut pgr_repeats: bool = false;

/// The transaction that begins is a retry. It must see the transaction against which the earlier
/// try lost.
#[unsafe(no_mangle)]
pub static mut pgr_awaits_winner: bool = false;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_keep_message(kind: c_int, body: *const c_char, length: c_int) {
    // SAFETY: the body of a message, which has this length.
    let body = unsafe { slice::from_raw_parts(body.cast(), length as usize) };
    boundary_nofail(|| retry::keep(kind as u8, body));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_begin_query(statement: *const sys::RawStmt) {
    // SAFETY: a statement from the parser, or null.
    let single = unsafe { query::is_plannable(statement) };
    boundary_nofail(|| retry::begin(single));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_retry() -> bool {
    boundary_nofail(retry::begin_retry)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_repeated_type() -> c_int {
    boundary_nofail(|| retry::next_kind().into())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_repeat_message(body: *mut Message) {
    // SAFETY: the buffer into which the main loop reads messages.
    let body = unsafe { &mut *body };
    boundary(|| retry::read_next(body));
}
