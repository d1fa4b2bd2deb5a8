//! The GID and the time that the commit record of this process carries.

use super::guard::{self, Result};
use super::{shmem, sys};
use pgr_core::ids::Gid;
use std::ffi::CStr;
use std::sync::atomic::Ordering::Relaxed;

/// A transaction's place in the order of commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Commit {
    /// Its GID.
    pub gid: Gid,
    /// Its time, as a `TimestampTz`.
    pub time: i64,
}

/// Lets the next commit record commit the transactions from `first` to `last`.
pub fn set(group_id: u64, first: Commit, last: Commit) {
    let time = last.time.try_into().unwrap_or(0);
    shmem::sessions().last_commit_time.fetch_max(time, Relaxed);
    // SAFETY: variables of this process, read by the commit code of this process.
    unsafe {
        sys::pgr_first_commit_time = if first == last { 0 } else { first.time };
        sys::pgr_last_commit_time = last.time;
        sys::pgr_commit_gid.group_id = group_id;
        sys::pgr_commit_gid.gid = last.gid.0;
    }
}

/// Writes a record at which recovery stops if it would stop before this commit. That is for work
/// that redo can't take back. The GID is 0 for work that is not replicated.
pub fn mark(commit: Commit) -> Result<()> {
    // SAFETY: outside of recovery and of critical sections.
    guard::call0(|e| unsafe { sys::pgr_shim_mark_commit(commit.gid.0, commit.time, e) })
}

/// Gives the record of the ROLLBACK PREPARED that `roll_back` writes this time.
pub fn with_rollback_time<T>(time: i64, roll_back: impl FnOnce() -> T) -> T {
    // SAFETY: a variable of this process.
    let set = |time| unsafe { sys::pgr_rollback_time = time };
    set(time);
    let result = roll_back();
    set(0);
    result
}

/// The GID that is being committed; 0 at other times.
#[must_use]
pub fn get() -> Gid {
    // SAFETY: a variable of this process.
    Gid(unsafe { sys::pgr_commit_gid.gid })
}

/// Resets the GID after the commit.
pub fn clear() {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_commit_gid.gid = 0 };
}

/// Whether a record may commit several GIDs, because nobody will ask when each has committed.
#[must_use]
pub fn may_merge() -> bool {
    // SAFETY: reads settings and flags in shared memory.
    unsafe { sys::pgr_shim_may_merge_commits() }
}

/// A `TimestampTz` as the log shows it.
#[must_use]
pub fn time_text(time: i64) -> String {
    // SAFETY: a C string in a static buffer, which is copied at once.
    let text = unsafe { CStr::from_ptr(sys::pgr_shim_time_text(time)) };
    text.to_string_lossy().into_owned()
}

/// Lets WAL senders look for new commits.
pub fn wake_senders() {
    // SAFETY: wakes processes; raises nothing.
    unsafe { sys::pgr_shim_wake_wal_senders() }
}
