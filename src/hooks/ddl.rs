//! START and STOP REPLICATION, and refused statements.

use crate::commands::{accepting, start_stop};
use crate::pg::guard::boundary;
use crate::pg::relation::{self, Handle};
use crate::pg::sys;
use crate::process::refused;
use crate::utility::classify;
use std::ffi::{CStr, c_char};

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_start_replication(
    name: *const c_char,
    group: *const c_char,
    gcs: *const c_char,
    top_level: bool,
) {
    // SAFETY: PostgreSQL passes C strings; only `gcs` may be null.
    let (name, group, gcs) = unsafe {
        (
            CStr::from_ptr(name),
            CStr::from_ptr(group),
            start_stop::optional(gcs),
        )
    };
    boundary(|| start_stop::start(name, group, gcs, top_level));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_accept_replication(
    name: *const c_char,
    group: *const c_char,
    top_level: bool,
) {
    // SAFETY: PostgreSQL passes C strings.
    let (name, group) = unsafe { (CStr::from_ptr(name), CStr::from_ptr(group)) };
    boundary(|| accepting::accept(name, group, top_level));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_stop_replication(name: *const c_char, top_level: bool) {
    // SAFETY: PostgreSQL passes a C string.
    let name = unsafe { CStr::from_ptr(name) };
    boundary(|| start_stop::stop(name, top_level));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_refuse_database(oid: u32, name: *const c_char) {
    // SAFETY: PostgreSQL passes a C string.
    let name = unsafe { CStr::from_ptr(name) };
    boundary(|| classify::database(oid, name));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_refuse_foreign(rel: sys::Relation) {
    boundary(|| {
        if classify::is_explained_only() {
            return Ok(());
        }
        // SAFETY: PostgreSQL passes an open relation.
        let rel = unsafe { Handle::from_raw(rel) };
        refused::foreign(&relation::name(rel))
    });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_refuse_catalog(rel: sys::Relation) {
    // SAFETY: PostgreSQL passes an open relation.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| classify::catalog(rel));
}
