//! Sends the clients of a member elsewhere, before a planned stop.
//!
//! The server can't tell a client with a list of hosts from one that names only this member. So it
//! refuses neither. A new session only reports itself as read-only, which makes the former go on to
//! its next host.
//!
//! Invariant: a session is ended only while it awaits a command outside of a transaction. So its
//! client knows the outcome of all that has run.

use super::wait::Wait;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{backend, shmem, sys, transaction};
use pgr_core::group_state::GroupState;
use std::cell::Cell;
use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// The time that a client gets to read the outcome of its last transaction. Some drivers that read
/// it together with the end of the session report only the latter.
const LAST_OUTCOME: Duration = Duration::from_millis(300);

/// The target of `pgr_session_enders` in a server without replication.
static NOBODY: u32 = 0;

/// See `postgres_r.h`.
#[unsafe(no_mangle)]
pub static mut pgr_session_enders: *const u32 = &raw const NOBODY;

thread_local! {
    /// Whether this session has begun during a drain.
    static IS_LATE: Cell<bool> = const { Cell::new(false) };
    /// Whether it has asked the others to end.
    static IS_ENDER: Cell<bool> = const { Cell::new(false) };
}

/// Called when shared memory is made.
pub fn attach() {
    if shmem::try_shared().is_some() {
        let enders = shmem::sessions().enders.as_ptr();
        // SAFETY: a variable of this process, which has one thread.
        unsafe { pgr_session_enders = enders };
    }
}

fn drains() -> bool {
    let state = super::disks::shown_state();
    matches!(state, GroupState::Draining | GroupState::Drained)
}

/// Called when a client enters a replicated database.
pub fn enter() {
    IS_LATE.set(drains());
}

/// Whether this session says that it is read-only, although it is not. So does one whose server has
/// left its group.
#[must_use]
pub fn turns_away() -> bool {
    let has_other = || {
        let (me, rows) = (shmem::group().me(), shmem::reports().health.get());
        (rows.iter()).any(|row| row.id != me.0 && row.state == Some(GroupState::Online))
    };
    IS_LATE.get() && drains() && has_other() || super::left::has(backend::database())
}

/// Lets all other sessions end between their transactions, as long as this one lasts.
pub fn end_sessions() -> Result<()> {
    if !backend::is_superuser() {
        let message = "must be superuser to end the sessions of a member";
        return Err(PgError::new("42501", message));
    }
    if shmem::try_shared().is_none() {
        let message = "this server is no member of a replication group";
        return Err(PgError::new("55000", message));
    }
    if !IS_ENDER.get() {
        transaction::before_exit(on_exit)?;
        IS_ENDER.set(true);
        shmem::sessions().enders.fetch_add(1, SeqCst);
    }
    backend::wake_sessions();
    Ok(())
}

extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| shmem::sessions().enders.fetch_sub(1, SeqCst));
}

/// Whether this session, which is idle, is to end now. Those of `pgr` go on watching the member.
#[must_use]
pub fn ends_session(application: &[u8]) -> bool {
    if IS_ENDER.get() || application == b"pgr" || application.starts_with(b"pgr ") {
        return false;
    }
    let wait = Wait::on(sys::WAIT_EVENT_CLIENT_READ).polling();
    wait.at_most(LAST_OUTCOME).until_quietly(|| false);
    true
}
