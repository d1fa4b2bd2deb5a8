//! PIDs that leave the server or come from a client; see `postgres_r_pids.h`.

use crate::pg::guard::boundary_nofail;
use crate::process::pids;
use std::ffi::c_int;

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
