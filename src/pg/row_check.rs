//! The process that reads all rows of a table, to compare them with those of other members.

use super::guard::{self, Result};
use super::sys;

/// Argument of a helper's main function that starts this process instead.
pub const NUMBER: u32 = u32::MAX - 2;

/// Starts the process. Returns false if there is no room for a background worker.
pub fn start_process() -> Result<bool> {
    // SAFETY: this process may register background workers.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_start_checker(NUMBER, out, e)
    })
}
