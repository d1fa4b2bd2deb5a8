//! Background workers that start a singleton for each database, as that of TimescaleDB does.
//!
//! Such a launcher never starts one again that has ended, and it learns of CREATE EXTENSION only
//! from its own server. But the postmaster starts a launcher again, which then starts all anew.

use crate::pg::guard::Result;
use crate::pg::{self, shmem};
use pgr_core::writeset::hash::Digest;
use std::cell::Cell;
use std::ffi::CStr;
use std::sync::atomic::Ordering::SeqCst;

thread_local! {
    /// In a helper: the launcher whose extension its transaction has changed.
    static OUTDATED: Cell<Option<i32>> = const { Cell::new(None) };
}

/// An entry has this in its high half, and the PID in its low one.
fn mark(library: &CStr) -> u64 {
    Digest::new().bytes(library.to_bytes()).finish() >> 32
}

/// Notes the launcher of this singleton, if it has one.
pub fn note_own() {
    let Some(pid) = pg::databases::worker_launcher() else {
        return;
    };
    let mark = mark(pg::databases::worker_library());
    let new = mark << 32 | u64::from(pid.cast_unsigned());
    let fits = |old: u64| (old == 0 || old >> 32 == mark).then_some(new);
    let mut entries = shmem::chores().launchers.iter();
    entries.any(|entry| entry.try_update(SeqCst, SeqCst, fits).is_ok());
}

/// Whether this singleton has a launcher, and its database lacks the extension of its library.
/// Such a worker ends by itself. If it waited first, nobody could drop or copy the database.
pub fn is_idle() -> Result<bool> {
    Ok(pg::databases::worker_launcher().is_some() && !pg::databases::has_own_extension()?)
}

/// Restarts the launcher of this singleton, if it has one.
pub fn restart_own() {
    if let Some(pid) = pg::databases::worker_launcher() {
        pg::databases::end_worker(pid);
    }
}

/// Called by a helper that creates or updates an extension.
pub fn extension_changes(name: &CStr) {
    let entries = shmem::chores().launchers.iter();
    let mut entries = entries.map(|entry| entry.load(SeqCst));
    if let Some(entry) = entries.find(|entry| entry >> 32 == mark(name)) {
        OUTDATED.set(Some((entry as u32).cast_signed()));
    }
}

/// Called when it has committed.
pub fn committed() {
    if let Some(pid) = OUTDATED.take() {
        pg::databases::end_worker(pid);
    }
}
