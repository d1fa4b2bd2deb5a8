//! Base backups without a walsender, the processes of a new copy, and the end of sessions.

use super::guard::{self, Result};
use super::sys;
use pgr_core::datadir::resync_files::relations::Pages;
use std::ffi::{CStr, c_char, c_int};
use std::ptr;

type Edata = *mut *mut sys::ErrorData;

/// `restart_after_crash`.
#[must_use]
pub fn restarts_after_crash() -> bool {
    // SAFETY: reads a setting.
    unsafe { sys::pgr_shim_restarts_after_crash() }
}

/// Tells all processes in these databases to end.
pub fn terminate_sessions(mut databases: Vec<u32>) {
    databases.sort_unstable();
    // SAFETY: a sorted array with its length. It sends signals, and raises nothing.
    unsafe { sys::pgr_shim_terminate_sessions(databases.as_ptr(), databases.len()) };
}

/// Waits for the other transactions that run in this database now.
pub fn await_transactions() -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_wait_for_transactions(e) })
}

/// Begins the one base backup of this process, with a checkpoint.
pub fn backup_start() -> Result<()> {
    // SAFETY: outside of a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_backup_start(e) })
}

/// How pages are checked while it runs.
pub const PAGES: Pages = Pages {
    bytes: sys::BLCKSZ as usize,
    in_segment: sys::RELSEG_SIZE,
    is_sound: |page, number| {
        assert_eq!(page.len(), sys::BLCKSZ as usize);
        // SAFETY: a whole page.
        unsafe { sys::pgr_shim_page_is_sound(page.as_ptr(), number) }
    },
};

/// Ends it, and returns the content of `backup_label`.
pub fn backup_stop() -> Result<String> {
    // SAFETY: a backup was started.
    text(|out, e| unsafe { sys::pgr_shim_backup_stop(out, e) }).map(Option::unwrap_or_default)
}

/// The name of the backup's nth WAL segment; `None` after the last. Fails if any was recycled by
/// now.
pub fn backup_segment(nth: u64) -> Result<Option<String>> {
    // SAFETY: reads the state of the backup.
    text(|out, e| unsafe { sys::pgr_shim_backup_segment(nth, out, e) })
}

fn text(shim: impl FnOnce(*mut *const c_char, Edata) -> c_int) -> Result<Option<String>> {
    let text = guard::call(ptr::null(), shim)?;
    // SAFETY: the shim returns null or a C string.
    let text = (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) });
    Ok(text.map(|text| text.to_string_lossy().into_owned()))
}
