//! Steps of a commit, as called by xact.c.

use crate::apply::helper;
use crate::capture::{row_hashes, scope};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::{backend, commit_gid, latch, sys};
use crate::process::{commit_order, xact_log};
use crate::utility;
use crate::worker::{commit, locks, outcome};
use pgr_core::ids::Gid;
use std::ffi::{c_char, c_int};

/// GID for the commit record of the current transaction; 0 if it has none.
#[unsafe(no_mangle)]
pub static mut pgr_commit_gid: sys::xl_xact_repl_gid = sys::xl_xact_repl_gid {
    group_id: 0,
    gid: 0,
};

/// The time of that GID.
#[unsafe(no_mangle)]
pub static mut pgr_last_commit_time: i64 = 0;

/// The time of the ROLLBACK PREPARED that this process carries out; otherwise 0.
#[unsafe(no_mangle)]
pub static mut pgr_rollback_time: i64 = 0;

/// The time of the first GID, if the record commits several; otherwise 0.
#[unsafe(no_mangle)]
pub static mut pgr_first_commit_time: i64 = 0;

/// The transaction is being rolled back here, and a helper commits it. Reset after the rollback.
#[unsafe(no_mangle)]
pub static mut pgr_replayed: bool = false;

#[unsafe(no_mangle)]
extern "C" fn pgr_do_pre_commit() -> bool {
    let commits = boundary(|| {
        let commits = if backend::is_helper() {
            helper::pre_commit()
        } else {
            utility::before_commit().and_then(|()| commit::pre_commit())
        }?;
        if commit_gid::get() != Gid::ZERO {
            // An error between here and the commit record must not end in a rollback.
            latch::fail_point(c"replication-commit-turn")?;
            xact_log::before_commit()?;
        }
        Ok(commits)
    });
    // SAFETY: a variable of this process.
    unsafe { pgr_replayed = !commits };
    commits
}

#[unsafe(no_mangle)]
extern "C" fn pgr_replay_wait() {
    // SAFETY: a variable of this process.
    unsafe { pgr_replayed = false };
    // No rollback follows this error, and it ends the statement.
    boundary(|| commit::replay_wait().inspect_err(|_| scope::reset()));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_aborted_status(xid: u64) -> *const c_char {
    boundary(|| outcome::of_aborted(xid)).as_ptr()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_commit_logged(end: u64, xid: u32, children: *const u32, count: c_int) {
    let children = match count {
        0 => &[],
        // SAFETY: PostgreSQL passes so many XIDs.
        _ => unsafe { std::slice::from_raw_parts(children, count as usize) },
    };
    boundary_nofail(|| commit_order::logged(end, xid, children));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_commit_visible_wait() {
    boundary_nofail(commit_order::wait_visible);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_commit_visible_done() {
    boundary_nofail(|| {
        row_hashes::publish();
        locks::committed(commit_gid::get());
        commit_order::visible();
    });
}
