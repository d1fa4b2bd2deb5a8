//! Transaction ids that were assigned before a crash and are missing in WAL.
//!
//! PostgreSQL would assign them again. But a transaction of a group is committed before its WAL is
//! flushed. If a client later asks for its result (`pg_xact_status`), the answer must not be that
//! of another transaction. So the first helper skips some ids before any helper begins.

use super::wait::{self, Topic, Wait};
use crate::pg::guard::{self, Result};
use crate::pg::{shmem, sys};
use std::ffi::c_int;
use std::sync::atomic::{AtomicU32, Ordering};

/// More ids than a server assigns before WAL is flushed, which takes up to three times
/// `wal_writer_delay`.
const LOST_MAX: c_int = 50_000;
/// States of `Server::lost_xids`.
const NONE: u32 = 0;
const SOME: u32 = 1;
const BEING_PASSED: u32 = 2;

fn state() -> &'static AtomicU32 {
    &shmem::server().lost_xids
}

/// Records in the startup process whether ids may be lost.
pub fn startup() {
    // SAFETY: reads a variable of the startup process.
    if unsafe { sys::pgr_shim_in_crash_recovery() } {
        state().store(SOME, Ordering::SeqCst);
    }
}

/// Returns when no lost id can be assigned again. Called by a helper outside of transactions.
pub fn pass() -> Result<()> {
    let claim = || state().compare_exchange(SOME, BEING_PASSED, Ordering::SeqCst, Ordering::SeqCst);
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN).woken_by(Topic::Chores);
    if wait.find(|| Ok(Some(claim()).filter(|was| *was != Err(BEING_PASSED))))? != Some(Ok(SOME)) {
        return Ok(());
    }
    // SAFETY: the process has a database and no transaction.
    let passed = guard::call0(|e| unsafe { sys::pgr_shim_pass_xids(LOST_MAX, e) });
    state().store(if passed.is_ok() { NONE } else { SOME }, Ordering::SeqCst);
    wait::notify(Topic::Chores);
    passed
}
