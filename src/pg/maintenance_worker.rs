//! Maintenance that this member does for a statement of another one.

use super::guard::{self, PgError, Result};
use super::sys;
use super::text::c_string;
use pgr_core::limits::MAINTENANCE_WORKERS_MAX;
use pgr_core::locks::job::VacuumOptions;
use std::ffi::CStr;

const _: () = assert!(MAINTENANCE_WORKERS_MAX == sys::PGR_MAINTENANCE_WORKERS_MAX as usize);

/// The settings of a session that come with each job.
pub const SETTINGS: [&CStr; 3] = [
    c"lock_timeout",
    c"deadlock_timeout",
    c"maintenance_work_mem",
];

/// Their values in this process.
#[must_use]
pub fn settings() -> [u32; 3] {
    // SAFETY: settings, which only this process's main thread writes.
    unsafe {
        [
            sys::LockTimeout,
            sys::DeadlockTimeout,
            sys::maintenance_work_mem,
        ]
    }
    .map(i32::cast_unsigned)
}

/// Sets a setting for this process, whatever its database says.
pub fn set(name: &CStr, value: &str) -> Result<()> {
    let value = c_string(value)?;
    // SAFETY: two C strings.
    guard::call0(|e| unsafe { sys::pgr_shim_override_setting(name.as_ptr(), value.as_ptr(), e) })
}

/// What other members need to vacuum one table alike.
#[must_use]
pub fn options(params: &sys::VacuumParams) -> VacuumOptions {
    let kept = params.options & (sys::VACOPT_FREEZE | sys::VACOPT_DISABLE_PAGE_SKIPPING);
    VacuumOptions {
        flags: kept
            | sys::VACOPT_VACUUM
            | sys::VACOPT_PROCESS_MAIN
            | sys::VACOPT_SKIP_DATABASE_STATS,
        index_cleanup: params.index_cleanup as u8,
        truncate: params.truncate as u8,
        nworkers: params.nworkers,
    }
}

/// Runs VACUUM or ANALYZE on a table, if that exists. Called outside of transactions.
pub fn vacuum(table: u32, options: VacuumOptions) -> Result<()> {
    let age = if options.flags & sys::VACOPT_FREEZE == 0 {
        -1
    } else {
        0
    };
    let params = sys::VacuumParams {
        options: options.flags,
        freeze_min_age: age,
        freeze_table_age: age,
        multixact_freeze_min_age: age,
        multixact_freeze_table_age: age,
        is_wraparound: false,
        log_min_duration: -1,
        index_cleanup: options.index_cleanup.into(),
        truncate: options.truncate.into(),
        toast_parent: 0,
        max_eager_freeze_failure_rate: 0.0,
        nworkers: options.nworkers,
    };
    // SAFETY: the shim copies the parameters.
    guard::call0(|e| unsafe { sys::pgr_shim_vacuum(table, &raw const params, e) })
}

/// Fills a new index as CREATE INDEX CONCURRENTLY does. Returns false if it was not empty.
pub fn build(table: u32, index: u32) -> Result<bool> {
    // SAFETY: called outside of transactions.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_build_concurrently(table, index, out, e)
    })
}

/// Lets concurrent builds of indexes go on without waiting for this transaction's snapshots.
pub fn hide_snapshots() {
    // SAFETY: sets a flag that ends with the transaction.
    unsafe { sys::pgr_shim_hide_snapshots(true) };
}

/// Writes a table anew, in the order of `index` unless that is 0; with table 0, only the index.
/// Returns the error if that has failed, and the transaction can go on.
pub fn write_anew(table: u32, index: u32) -> Result<Option<PgError>> {
    // SAFETY: in a transaction.
    let failure = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_write_anew(table, index, out, e)
    })?;
    // SAFETY: a copy in the current memory context.
    Ok((!failure.is_null()).then(|| unsafe { PgError::caught(failure) }))
}
