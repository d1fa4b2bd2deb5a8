//! SQL values of type `text`, as arguments and results of functions.

use super::guard::{self, Result, internal};
use super::sys;
use std::ffi::{CStr, CString, c_char, c_int};
use std::ptr;

/// Makes a `text` value in the current memory context.
pub fn datum(text: &str) -> Result<sys::Datum> {
    let text = CString::new(text.replace('\0', "?")).expect("no NUL is left");
    // SAFETY: a C string that outlives the call.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_text(text.as_ptr(), out, e)
    })
}

/// Argument `number` (from 0) of a strict function, which must have type `text`.
///
/// # Safety
/// `call` must be what PostgreSQL called the function with.
pub unsafe fn argument(call: sys::FunctionCallInfo, number: usize) -> Result<String> {
    // SAFETY: the caller guarantees `call`, and the catalog gives the argument this type.
    let text = guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_text_argument(call, number as c_int, out, e)
    })?;
    // SAFETY: the shim made a C string in the current memory context.
    Ok(unsafe { CStr::from_ptr(text) }
        .to_string_lossy()
        .into_owned())
}

/// Formats a point in time (microseconds since 2000-01-01 UTC) for the session.
#[must_use]
pub fn timestamp(at: i64) -> String {
    // SAFETY: returns a C string in a static buffer, and never raises an error.
    let text = unsafe { CStr::from_ptr(sys::timestamptz_to_str(at)) };
    text.to_string_lossy().into_owned()
}

/// Returns the C string of a pointer that may be null.
///
/// # Safety
/// `text` is null or a C string that lives as long as the result is used.
#[must_use]
pub unsafe fn optional<'a>(text: *const c_char) -> Option<&'a CStr> {
    // SAFETY: by the caller.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) })
}

/// A text or a name for PostgreSQL.
pub fn c_string(text: &(impl AsRef<[u8]> + ?Sized)) -> Result<CString> {
    CString::new(text.as_ref()).map_err(|_| internal("a text has a zero byte"))
}
