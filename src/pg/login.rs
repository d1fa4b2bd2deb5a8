//! What is known of a client before it is authenticated, and its connection limits.

use super::guard::{self, Result};
use super::sys;
use std::ffi::CStr;
use std::time::Duration;

/// Whether it names a superuser, or a role with the privileges of `pg_monitor`.
pub fn is_monitor() -> Result<bool> {
    // SAFETY: in the first transaction of a client's process.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_login_is_monitor(out, e)
    })
}

/// The `options` of its connection.
#[must_use]
pub fn options() -> String {
    // SAFETY: null, or a C string that lives as long as the process.
    let text = unsafe {
        let options = sys::pgr_shim_login_options();
        (!options.is_null()).then(|| CStr::from_ptr(options))
    };
    text.unwrap_or_default().to_string_lossy().into_owned()
}

/// `authentication_timeout`.
#[must_use]
pub fn timeout() -> Duration {
    // SAFETY: reads a setting.
    Duration::from_secs(
        unsafe { sys::pgr_shim_login_seconds() }
            .unsigned_abs()
            .into(),
    )
}

/// What the connection limits of a new session leave to other members.
pub fn room() -> Result<sys::PgrLoginRoom> {
    let unlimited = sys::PgrLoginRoom {
        role: 0,
        of_role: -1,
        of_database: -1,
    };
    // SAFETY: in the first transaction of a process that has its role and its database.
    guard::call(unlimited, |out, e| unsafe {
        sys::pgr_shim_login_room(out, e)
    })
}
