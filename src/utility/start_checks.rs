//! Checks that PostgreSQL makes only when it starts, and that ALTER SYSTEM therefore lacks. A
//! value of the group that fails one would keep every member down after its next stop.
//!
//! They are those of `PostmasterMain`, `InitializeMaxBackends`, `ReadControlFile` and
//! `be_tls_init`.

use crate::commands::start_stop::NEEDS_WAL;
use crate::pg::configuration::NextStart;
use crate::pg::guard::{PgError, Result};
use crate::pg::sys;
use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// `MAX_BACKENDS`, less room for the processes of replication.
const PROCESSES_MAX: i64 = (1 << 18) - 1024;
/// A place in a shared table of locks takes more memory than this.
const LOCK_BYTES_MIN: i64 = 128;

/// Fails if a server could not start after the change of this parameter. It looks only at what the
/// parameter takes part in, so that several faults can be corrected one by one.
pub(super) fn check(name: &CStr, next: &NextStart) -> Result<()> {
    let (number, shown) = (|name| next.number(name), name.to_string_lossy());
    let fault = match &*shown {
        "wal_level" if number(name)? == 0 => NEEDS_WAL.into(),
        "max_connections" | "reserved_connections" | "superuser_reserved_connections"
            if number(c"reserved_connections")? + number(c"superuser_reserved_connections")? >= number(c"max_connections")? =>
        {
            "\"superuser_reserved_connections\" plus \"reserved_connections\" must be less than \"max_connections\"".into()
        }
        "max_connections" | "max_worker_processes" | "max_wal_senders" | "autovacuum_worker_slots"
            if processes(next)? > PROCESSES_MAX =>
        {
            "too many server processes configured".into()
        }
        "max_connections" | "max_worker_processes" | "max_wal_senders" | "autovacuum_worker_slots"
        | "max_prepared_transactions" | "max_locks_per_transaction" | "max_pred_locks_per_transaction"
            if locks(next)?.saturating_mul(LOCK_BYTES_MIN) > memory_bytes() =>
        {
            format!("\"{shown}\" needs more than the memory of this machine")
        }
        "min_wal_size" | "max_wal_size" if number(name)? << 20 < 2 * segment_bytes() => {
            format!("\"{shown}\" must be at least twice \"wal_segment_size\"")
        }
        "shared_buffers" if number(name)? * i64::from(sys::BLCKSZ) > memory_bytes() => {
            "\"shared_buffers\" is larger than the memory of this machine".into()
        }
        "ssl_ciphers" | "ssl_tls13_ciphers" | "ssl_groups" if !next.suits_tls(name)? => {
            format!("OpenSSL does not accept this value of \"{shown}\"")
        }
        // A maximum of 0 is none.
        "ssl_min_protocol_version" | "ssl_max_protocol_version"
            if (1..number(c"ssl_min_protocol_version")?).contains(&number(c"ssl_max_protocol_version")?) =>
        {
            "\"ssl_min_protocol_version\" cannot be higher than \"ssl_max_protocol_version\"".into()
        }
        "ssl" if number(name)? == 1 && !(exists(&next.text(c"ssl_cert_file")?) && exists(&next.text(c"ssl_key_file")?)) => {
            "\"ssl\" needs the files that \"ssl_cert_file\" and \"ssl_key_file\" name".into()
        }
        _ => return Ok(()),
    };
    Err(PgError::new("22023", fault).detail("Members could not start with this value."))
}

fn processes(next: &NextStart) -> Result<i64> {
    let kinds = [
        c"max_connections",
        c"max_worker_processes",
        c"max_wal_senders",
        c"autovacuum_worker_slots",
    ];
    kinds.into_iter().map(|name| next.number(name)).sum()
}

/// Places in the shared tables of locks and of predicate locks.
fn locks(next: &NextStart) -> Result<i64> {
    let each = next.number(c"max_locks_per_transaction")?
        + next.number(c"max_pred_locks_per_transaction")?;
    Ok(each * (processes(next)? + next.number(c"max_prepared_transactions")?))
}

fn exists(file: &CStr) -> bool {
    Path::new(OsStr::from_bytes(file.to_bytes())).exists()
}

fn segment_bytes() -> i64 {
    // SAFETY: a variable that the postmaster has set.
    unsafe { sys::wal_segment_size }.into()
}

fn memory_bytes() -> i64 {
    let total = |info: nix::sys::sysinfo::SysInfo| info.ram_total() + info.swap_total();
    nix::sys::sysinfo::sysinfo().map_or(i64::MAX, |info| total(info).cast_signed())
}
