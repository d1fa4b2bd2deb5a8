//! Start of the server and its processes, settings, and the check before a session begins.

use super::bgworker;
use crate::member::template_copier;
use crate::member::{backup, coordinator};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::{backend, group_locks, guc, shmem, sys, xact_log};
use crate::process::{answers, configuration, databases, drain, membership, singleton};
use crate::worker::locks::session;
use crate::worker::login;
use pgr_core::shmem::part::ProcessKind;
use std::ffi::{CStr, c_char, c_void};
use std::sync::atomic::Ordering;

#[unsafe(no_mangle)]
extern "C" fn pgr_refresh() {
    boundary_nofail(membership::refresh);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_xid_assigned() {
    // START REPLICATION first changes the epoch, and then waits for the transactions of the
    // database. So either it finds this transaction, or this call sees the new epoch.
    boundary_nofail(membership::derive);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_show_keeps_data() -> *const c_char {
    let keeps =
        shmem::try_shared().is_some() && shmem::group().keeps_data.load(Ordering::SeqCst) == 1;
    if keeps { c"on" } else { c"off" }.as_ptr()
}

#[unsafe(no_mangle)]
extern "C" fn pgr_adopt_copy() {
    boundary(bgworker::adopt_copy);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_postmaster_start() {
    boundary(bgworker::postmaster_start);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_shmem_size() -> usize {
    boundary(|| Ok(shmem::size() + xact_log::size()))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_shmem_init() {
    boundary(|| {
        shmem::init()?;
        xact_log::init()?;
        drain::attach();
        if guc::gcs().is_some() {
            crate::pg::databases::keep_singletons()?;
        }
        let epoch = shmem::try_shared().map_or(&raw const membership::NO_EPOCH, |s| {
            s.control().group.epoch.as_ptr().cast_const()
        });
        // SAFETY: a variable of this process, which has one thread.
        unsafe { membership::pgr_epoch = epoch };
        Ok(())
    });
}

#[unsafe(no_mangle)]
#[allow(non_snake_case)] // PostgreSQL's style for main functions.
extern "C" fn PgrCoordinatorMain(_argument: sys::Datum) {
    boundary(coordinator::main);
    // With exit code 1, the postmaster starts the coordinator again, unless it shuts down itself.
    // SAFETY: nothing of Rust is alive here. The before_shmem_exit callbacks run.
    unsafe { sys::pgr_shim_exit(1) }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_before_login() {
    if shmem::try_shared().is_some() {
        boundary(|| {
            answers::begin_session();
            super::transactions::watch_exit()?;
            login::before_login()?;
            configuration::before_authentication()
        });
    }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_await_template_copies(database: sys::Oid) {
    if shmem::try_shared().is_some() {
        boundary(|| template_copier::await_copies(database));
    }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_sender_gate() {
    boundary(bgworker::sender_gate);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_backend_gate() {
    boundary(|| {
        if shmem::try_shared().is_some() {
            super::transactions::watch()?;
            databases::load_own()?;
            singleton::enter_session()?;
            if backend::may_reach_client() {
                answers::watch_reads();
            }
        }
        membership::refresh();
        bgworker::gate()?;
        configuration::check_authenticated()?;
        // A pool may end a connection that it has never used.
        if membership::is_member() && group_locks::is_session() {
            session::introduce(ProcessKind::Session);
            login::check_limits()?;
        }
        Ok(())
    });
}

/// A check hook of a setting that is a string.
///
/// # Safety
/// `value` points to a C string.
unsafe fn is_valid(value: *mut *mut c_char, check: fn(&str) -> bool) -> bool {
    boundary_nofail(|| {
        // SAFETY: the caller's promise.
        let text = unsafe { CStr::from_ptr(*value) }.to_string_lossy();
        check(&text)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_check_gcs(
    value: *mut *mut c_char,
    _extra: *mut *mut c_void,
    _source: u32,
) -> bool {
    // SAFETY: PostgreSQL's settings code passes a C string.
    unsafe { is_valid(value, guc::check_gcs) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_assign_gcs(value: *const c_char, _extra: *mut c_void) {
    // SAFETY: PostgreSQL's settings code passes a C string.
    guc::gcs_assigned(unsafe { *value } != 0);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_check_log_keep_size(
    value: *mut std::ffi::c_int,
    _extra: *mut *mut c_void,
    _source: u32,
) -> bool {
    // SAFETY: PostgreSQL's settings code passes the new value.
    boundary_nofail(|| guc::check_log_keep_size(unsafe { *value }))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_check_gid(
    value: *mut *mut c_char,
    _extra: *mut *mut c_void,
    _source: u32,
) -> bool {
    // SAFETY: PostgreSQL's settings code passes a C string.
    unsafe { is_valid(value, guc::check_gid) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_leaves_out(file: *const c_char) -> bool {
    // SAFETY: PostgreSQL passes a C string.
    let file = unsafe { CStr::from_ptr(file) };
    boundary_nofail(|| backup::leaves_out(&file.to_string_lossy()))
}

/// default_transaction_read_only is on for the session; see postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_is_read_only: bool = false;

#[unsafe(no_mangle)]
extern "C" fn pgr_do_lift_read_only() {
    boundary(bgworker::lift_read_only);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_client_gate(database: *const c_char) {
    // SAFETY: PostgreSQL passes a C string, or null for a connection without a database.
    let name = unsafe { database.as_ref().map(|first| CStr::from_ptr(first)) };
    boundary(|| name.map_or(Ok(()), |name| bgworker::prefetched_gate(name.to_bytes())));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_turns_away() -> bool {
    boundary_nofail(drain::turns_away)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_ends_session(application: *const c_char) -> bool {
    // SAFETY: PostgreSQL passes a C string.
    let application = unsafe { CStr::from_ptr(application) };
    boundary_nofail(|| drain::ends_session(application.to_bytes()))
}

#[unsafe(no_mangle)]
extern "C" fn pg_replication_end_sessions(_call: sys::FunctionCallInfo) -> sys::Datum {
    boundary(|| drain::end_sessions().map(|()| 0))
}
