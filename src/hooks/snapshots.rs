//! Exports and imports of snapshots; see `postgres_r_snapshots.h`.

use crate::commands::exports;
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::snapshots::{is_remote, palloc_name};
use std::ffi::{CStr, c_char};

/// No newer snapshot can take the place of the transaction's.
#[unsafe(no_mangle)]
pub static mut pgr_snapshot_is_fixed: bool = false;

#[unsafe(no_mangle)]
extern "C" fn pgr_has_remote_snapshot() -> bool {
    boundary_nofail(is_remote)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_export_snapshot() -> *const c_char {
    boundary(|| palloc_name(&exports::export()?))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_export_slot_snapshot(name: *const c_char) -> *const c_char {
    // SAFETY: PostgreSQL passes a C string, which outlives the call.
    let name = unsafe { CStr::from_ptr(name) };
    boundary(|| palloc_name(&exports::export_for_slot(&name.to_string_lossy())?))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_snapshot_file(name: *const c_char) -> *const c_char {
    // SAFETY: as above.
    let name = unsafe { CStr::from_ptr(name) };
    boundary(|| palloc_name(&exports::file(&name.to_string_lossy())?))
}
