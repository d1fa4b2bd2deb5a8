//! The group's settings and rules of access. `postgres_r_configuration.h` declares these functions.

use crate::pg::configuration::{Lines, rules_for};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::{sys, text};
use crate::{process, utility};
use pgr_core::datadir::configuration::File;
use std::ffi::{CStr, c_char, c_int};

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_names_rules(name: *const c_char) -> bool {
    // SAFETY: PostgreSQL passes a C string.
    let name = unsafe { CStr::from_ptr(name) };
    boundary_nofail(|| File::of_rules(name.to_bytes()).is_some())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_alter_group(name: *const c_char, value: *const c_char) {
    // SAFETY: PostgreSQL passes C strings, or null.
    let (name, value) = unsafe { (text::optional(name), text::optional(value)) };
    boundary(|| utility::configuration::alter(name, value));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_alters_member(name: *const c_char, value: *const c_char) {
    // SAFETY: PostgreSQL passes C strings, or null.
    let (name, value) = unsafe { (text::optional(name), text::optional(value)) };
    boundary(|| utility::configuration::alters_member(name, value));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_altered_member(name: *const c_char) {
    // SAFETY: PostgreSQL passes a C string, or null.
    let name = unsafe { text::optional(name) };
    boundary(|| utility::configuration::altered_member(name));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_add_group_rules(
    filename: *const c_char,
    lines: *mut *mut sys::List,
    level: c_int,
) {
    // SAFETY: PostgreSQL passes a C string, and its list of lines.
    let (filename, mut lines) = unsafe { (CStr::from_ptr(filename), Lines::new(lines, level)) };
    if let Some(file) = rules_for(filename) {
        boundary(|| process::configuration::add_rules(file, &mut lines));
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_rules_loaded(filename: *const c_char) {
    // SAFETY: PostgreSQL passes a C string.
    if let Some(file) = rules_for(unsafe { CStr::from_ptr(filename) }) {
        boundary_nofail(|| process::configuration::rules_loaded(file));
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_redo_configuration(data: *const c_char, length: u32) {
    if length > 0 {
        // SAFETY: PostgreSQL passes the data of a record.
        let record = unsafe { std::slice::from_raw_parts(data.cast(), length as usize) };
        boundary(|| process::configuration::redo(record));
    }
}
