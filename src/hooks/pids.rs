//! PIDs that leave the server or come from a client; see `postgres_r_pids.h`.

use crate::commands::{lock_waits, slot_consumers};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::process::pids;
use std::ffi::{CStr, c_char, c_int};

/// In a helper: the session whose notifications it queues.
#[unsafe(no_mangle)]
pub static mut pgr_notifier: c_int = 0;

#[unsafe(no_mangle)]
extern "C" fn pgr_do_shown_pid(pid: c_int) -> c_int {
    boundary_nofail(|| pids::shown(pid))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_local_pid(pid: c_int) -> c_int {
    boundary_nofail(|| pids::local(pid))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_is_group_pid(pid: c_int) -> bool {
    pids::is_of_group(pid)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_has_signalled_member(pid: c_int) -> bool {
    boundary_nofail(|| lock_waits::has_terminated(pid))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_await_termination(pid: c_int, timeout: c_int) -> bool {
    boundary(|| lock_waits::await_end(pid, timeout.cast_unsigned()))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_find_slot_consumers() {
    boundary(slot_consumers::find);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_consumer(slot: *const c_char, pid: c_int) -> c_int {
    // SAFETY: PostgreSQL passes a C string.
    let name = unsafe { CStr::from_ptr(slot) };
    boundary_nofail(|| slot_consumers::shown(name.to_bytes(), pid))
}
