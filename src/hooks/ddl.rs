//! START and STOP REPLICATION, and refused statements.

use crate::commands::start_stop;
use crate::pg::guard::boundary;
use crate::pg::relation::Handle;
use crate::pg::{sys, text};
use crate::process::singleton;
use crate::utility::{self, classify};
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
            text::optional(gcs),
        )
    };
    boundary(|| utility::start::database(name, group, gcs, top_level));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_start_server_replication(arguments: *const sys::List) {
    // ALTER SYSTEM UPDATE REPLICATION has no arguments.
    if arguments.is_null() {
        return boundary(utility::start::update);
    }
    // SAFETY: the grammar makes a list of two strings; only the second one may be null.
    let [group, gcs] = [0, 1].map(|nth| unsafe {
        let string = (*(*arguments).elements.add(nth))
            .ptr_value
            .cast::<sys::String>();
        string.as_ref().map(|string| CStr::from_ptr(string.sval))
    });
    boundary(|| utility::start::server(group.unwrap_or_default(), gcs));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_opens_large_object() {
    boundary(classify::stale_reads::check_outside_executor);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_worker_connected() {
    boundary(|| singleton::enter(crate::worker::singleton::take_over));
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
unsafe extern "C" fn pgr_do_refuse_catalog(rel: sys::Relation) {
    // SAFETY: PostgreSQL passes an open relation.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| classify::catalog(rel));
}
