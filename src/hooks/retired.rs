//! The settings that are gone, and the one that has taken the place of one of them.

use crate::pg::guard::boundary;
use crate::pg::guc::{self, Resync};
use crate::pg::sys;
use crate::upgrade::settings;
use std::ffi::{CStr, c_char};

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_check_retired(
    name: *const c_char,
    value: *const c_char,
    source: sys::GucSource,
) -> bool {
    // SAFETY: PostgreSQL passes C strings.
    let [name, value] = [name, value].map(|text| unsafe { CStr::from_ptr(text) });
    boundary(|| settings::check(&name.to_string_lossy(), &value.to_string_lossy(), source))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_show_retired(name: *const c_char) -> *const c_char {
    // SAFETY: PostgreSQL passes a C string.
    settings::shown(&unsafe { CStr::from_ptr(name) }.to_string_lossy()).as_ptr()
}

#[unsafe(no_mangle)]
extern "C" fn pgr_show_resync() -> *const c_char {
    let name = match guc::resync() {
        Resync::Off => c"off",
        Resync::On => c"on",
        Resync::Overwrite => c"overwrite",
    };
    name.as_ptr()
}
