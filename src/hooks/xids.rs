//! Looks at what queries do with `ctid`, by `planner_hook`.

use crate::pg::guard::boundary;
use crate::pg::sys;
use crate::worker::ctids;

/// The session has had its warning about ranges of `ctid`.
#[unsafe(no_mangle)]
pub static mut pgr_knows_of_ctids: bool = false;

/// Sets the hook. Runs in the postmaster before any library can set it.
pub fn install() {
    // SAFETY: the hook is not set yet. Libraries that are loaded later call the previous hook.
    unsafe { sys::pgr_shim_watch_xids() };
}

#[unsafe(no_mangle)]
extern "C" fn pgr_plans_ctid_search(table: u32, is_range: bool) {
    // SAFETY: a variable of this process.
    unsafe {
        let warns = is_range && !pgr_knows_of_ctids;
        pgr_knows_of_ctids |= boundary(|| ctids::check_search(table, warns));
    }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_plans_repeatable_sample() {
    boundary(ctids::warn_of_sample);
}
