//! Looks at what queries do with transaction ids, by `planner_hook`.

use crate::pg::guard::boundary;
use crate::pg::sys;
use crate::worker::xids;

/// The session has had its warning.
#[unsafe(no_mangle)]
pub static mut pgr_knows_of_xids: bool = false;

/// Sets the hook. Runs in the postmaster before any library can set it.
pub fn install() {
    // SAFETY: the hook is not set yet. Libraries that are loaded later call the previous hook.
    unsafe { sys::pgr_shim_watch_xids() };
}

#[unsafe(no_mangle)]
extern "C" fn pgr_plans_xids(uses: sys::PgrXidUses) {
    let is_warned = boundary(|| xids::warn(uses));
    // SAFETY: a variable of this process.
    unsafe { pgr_knows_of_xids = is_warned };
}
