//! Interrupts of a process that runs no statements.

use crate::pg::guard::{self, Result};
use crate::pg::{guc, sys};

/// Serves interrupts of the server, such as barriers and configuration changes.
///
/// Does not return if the postmaster is dead. While this process lives, no other postmaster can
/// start on the data directory.
pub fn serve_interrupts() -> Result<()> {
    // SAFETY: asks for the state of the parent process.
    if !unsafe { sys::pgr_shim_postmaster_lives() } {
        // SAFETY: the process ends here; what Rust owns ends with it.
        unsafe { sys::pgr_shim_exit(1) }
    }
    guard::check_interrupts()?;
    guc::reload_if_asked()
}

/// Whether the configuration was read again since the last call.
pub(super) fn is_reloaded(seen: &mut u32) -> bool {
    let now = guc::reloads();
    std::mem::replace(seen, now) != now
}

pub(super) fn ending() -> bool {
    // SAFETY: a flag of this process.
    unsafe { sys::pgr_shim_shutdown_requested() }
}
