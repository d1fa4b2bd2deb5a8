//! Libraries of functions.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::sys;
use std::ffi::{CStr, CString};

/// The library of the function that a row of `pg_proc` describes, if the function is in one.
pub fn of_function(catalog: Handle, tuple: Tuple) -> Result<Option<CString>> {
    // SAFETY: a row of this open catalog, and a live local.
    let name = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_library_of(catalog.raw(), tuple.0, out, e)
    })?;
    // SAFETY: a NUL terminated string, palloc'd in the current context.
    Ok((!name.is_null()).then(|| unsafe { CStr::from_ptr(name) }.to_owned()))
}

/// Whether this server has the file of a library. The name is that in `pg_proc.probin`.
pub fn exists(name: &CStr) -> Result<bool> {
    // SAFETY: a C string and a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_library_exists(name.as_ptr(), out, e)
    })
}
