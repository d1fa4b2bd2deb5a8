//! Transactions that must give way to one that the group has ordered.

use crate::apply::blocked;
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::{backend, sys};
use crate::process::answers;
use crate::worker::locks::local_wait;
use crate::worker::{preparing, victim};
use std::ffi::{c_char, c_int};
use std::slice;

/// The current, failed transaction lost against one of another member.
#[unsafe(no_mangle)]
pub static mut pgr_victim: bool = false;

/// The next message continues a batch: the client has sent others since the last ReadyForQuery, and
/// none of them was answered with an error.
#[unsafe(no_mangle)]
pub static mut pgr_in_batch: bool = false;

/// The transaction lost while the session waited for a message. That message is the first that can
/// be answered with the error.
#[unsafe(no_mangle)]
pub static mut pgr_victim_untold: bool = false;

/// PROCSIG_PGR_ABORT has asked for an abort.
#[unsafe(no_mangle)]
pub static mut pgr_abort_pending: c_int = 0;

/// COPY FROM STDIN waits for the next message, and has read nothing of it.
#[unsafe(no_mangle)]
pub static mut pgr_between_messages: bool = false;

/// The current command ends the transaction, or it is not known yet whether it does. An abort must
/// wait.
#[unsafe(no_mangle)]
pub static mut pgr_ending: bool = false;

/// Since a Parse message with a name, the batch has only prepared statements.
#[unsafe(no_mangle)]
pub static mut pgr_preparing: bool = false;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_before_message(kind: c_int, body: *const c_char, length: c_int) {
    // SAFETY: the buffer of the message, which is never null and has so many bytes.
    let body = unsafe { slice::from_raw_parts(body.cast(), length.cast_unsigned() as usize) };
    boundary(|| preparing::before_message(kind, body));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_after_preparing() {
    boundary(preparing::after_message);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_tell_statement(ends: bool) {
    boundary(|| victim::tell_statement(ends));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_copy_read_interrupt(blocked: bool) {
    boundary(|| victim::serve_in_copy(blocked));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_handle_abort_interrupt() {
    boundary_nofail(victim::handle_signal);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_process_abort_interrupt() {
    boundary(victim::serve);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_victim_raise() {
    boundary::<()>(|| Err(victim::lost()));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_tell_victim(message: c_int) {
    boundary(|| victim::tell(message));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_blocked(tag: *const sys::LOCKTAG, mode: c_int) {
    // SAFETY: the tag of the lock for which this process waits.
    let tag = unsafe { &*tag };
    boundary(|| {
        if backend::is_helper() {
            blocked::look(tag, mode)
        } else {
            answers::meet_shown();
            local_wait::look(tag, mode)
        }
    });
}
