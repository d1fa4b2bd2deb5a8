//! INSERT, UPDATE, DELETE and MERGE on system catalogs. What they do is captured as a schema change.

use crate::capture::scope::{self, Scope};
use crate::pg::guard::{PgError, Result, boundary, boundary_nofail};
use crate::pg::sys;
use crate::process::membership;
use std::ffi::c_int;

unsafe extern "C" {
    fn pgr_shim_changed_catalog(query: *const sys::QueryDesc) -> c_int;
}

/// Sets `ExecutorRun_hook`. Runs in the postmaster before any library can set it.
pub(super) fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet.
    unsafe { sys::ExecutorRun_hook = Some(executor_run) };
}

/// PostgreSQL may raise an error while it runs the query. So no Rust value with a destructor may be
/// alive then.
unsafe extern "C" fn executor_run(
    query: *mut sys::QueryDesc,
    direction: sys::ScanDirection,
    count: u64,
) {
    super::explain::reset();
    let has_scope = membership::enabled() && boundary(|| begin(query));
    // SAFETY: all arguments are passed on unchanged.
    unsafe { sys::standard_ExecutorRun(query, direction, count) };
    if has_scope {
        boundary_nofail(scope::end);
    }
}

fn begin(query: *const sys::QueryDesc) -> Result<bool> {
    if scope::current() == Scope::Schema {
        return Ok(false);
    }
    // SAFETY: PostgreSQL passes a query that is ready to run.
    match unsafe { pgr_shim_changed_catalog(query) } {
        // Maintenance runs queries of users, in event triggers and in functions of indexes.
        0 if scope::current() == Scope::Local => {
            scope::begin(Scope::Open);
            return Ok(true);
        }
        0 => return Ok(false),
        1 => {}
        // Members have other files, so they could not follow.
        _ => {
            return Err(PgError::new(
                "0A000",
                "cannot modify column \"relfilenode\" in a replicated database",
            )
            .hint("Use the statement that makes this change."));
        }
    }
    scope::check_schema_change()?;
    scope::begin(Scope::Schema);
    Ok(true)
}
