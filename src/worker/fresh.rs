//! `replication_consistency = fresh`. A statement relies on its member's read lease, and a commit
//! waits for the members that have one (`src/core/locks/manager/promises.rs`).

use super::locks::ask;
use super::state;
use super::trips;
use crate::pg::guard::{Result, boundary_nofail};
use crate::pg::guc::{self, Reads};
use crate::pg::{backend, elog, latch, shmem, sys, transaction};
use crate::process::disks::is_stalled;
use crate::process::membership::{self, is_repairing, may_see_old_data};
use crate::process::wait::{self, RequiredState, Topic, Wait};
use crate::process::{answers, channel, left};
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::locks::request::Question;
use std::cell::Cell;
use std::ffi::c_void;
use std::sync::atomic::Ordering;
use std::time::Instant;

thread_local! {
    /// The GID whose invalidations this helper has announced, or 0.
    static ANNOUNCED: Cell<u64> = const { Cell::new(0) };
}

/// What statements of this session wait for now.
#[must_use]
pub fn reads() -> Reads {
    match is_repairing() {
        true => Reads::Eventual,
        false => guc::reads(),
    }
}

fn is_cut_off() -> bool {
    (shmem::group().state() == GroupState::NoQuorum || is_stalled())
        && backend::is_client()
        && membership::is_member()
}

/// Whether commits of this session wait until statements on all members see them.
#[must_use]
pub fn is_awaited() -> bool {
    shmem::lock_state().has_group()
        && backend::is_client()
        && (guc::reads() != Reads::Eventual || guc::consistent_after())
}

/// Returns whether the session was warned before.
fn set_warned(is_warned: bool) -> bool {
    state::session(|s| std::mem::replace(&mut s.is_warned, is_warned))
}

/// Notes whether the current statement sees all acknowledged commits. If it may not, the client
/// gets a WARNING, unless the previous statement was in the same case.
pub fn note(is_fresh: bool) {
    if !set_warned(!is_fresh) && !is_fresh {
        let message = "this member can't tell what its replication group has committed, and may show old data";
        elog::log(sys::WARNING, message);
    }
}

/// Whether the current statement must not read replicated rows, because they may be old.
#[must_use]
pub fn refuses_rows() -> bool {
    let is_old = match reads() {
        Reads::Fresh => state::session(|s| s.is_warned),
        Reads::Eventual => !may_see_old_data() && is_cut_off(),
        Reads::Before => false,
    };
    is_old && shmem::lock_state().has_group() || is_left_behind()
}

/// Whether it must not, because its server has left the group.
#[must_use]
pub fn is_left_behind() -> bool {
    left::has(backend::database())
        && backend::is_client()
        && !(guc::reads() == Reads::Eventual && may_see_old_data())
}

/// Called by a helper before it commits a GID that may invalidate caches. PostgreSQL sends the
/// invalidation messages, and releases the locks, only after the commit is visible. This
/// announcement lets a session that sees the commit wait for both in `await_invalidations`.
pub fn announce_invalidations(gid: Gid) -> Result<()> {
    thread_local!(static IS_WATCHED: Cell<bool> = const { Cell::new(false) });
    if !IS_WATCHED.get() {
        transaction::on_release(Some(on_release))?;
        IS_WATCHED.set(true);
    }
    end_invalidations();
    await_invalidations()?;
    ANNOUNCED.set(gid.0);
    shmem::order().invalidating.store(gid.0, Ordering::SeqCst);
    Ok(())
}

/// Ends the announcement once the helper's locks are gone, which NOWAIT would meet. That is before
/// the helper removes old files, for which sessions must not wait.
extern "C" fn on_release(
    phase: sys::ResourceReleasePhase,
    is_commit: bool,
    is_top_level: bool,
    _arg: *mut c_void,
) {
    if is_commit && is_top_level && phase == sys::RESOURCE_RELEASE_AFTER_LOCKS {
        boundary_nofail(end_invalidations);
    }
}

/// Called when a commit is visible, and the transaction still has its locks.
pub fn committed() {
    if ANNOUNCED.get() != 0 {
        latch::stop_point(c"replication-helper-unlocks");
    }
}

/// Withdraws the announcement of `announce_invalidations`. Called by a helper when its transaction
/// has ended, or when it exits.
pub fn end_invalidations() {
    if let gid @ 1.. = ANNOUNCED.take() {
        let _ = shmem::order().invalidating.compare_exchange(
            gid,
            0,
            Ordering::SeqCst,
            Ordering::SeqCst,
        );
        wait::notify(Topic::Invalidations);
    }
}

/// If a helper has just shown a schema change or TRUNCATE, waits until it has sent the invalidation
/// messages and released its locks, too.
pub fn await_invalidations() -> Result<()> {
    let are_told = || {
        let gid = shmem::order().invalidating.load(Ordering::SeqCst);
        gid == 0 || Gid(gid) > shmem::order().shown() || is_stalled()
    };
    if !are_told() {
        Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY)
            .woken_by(Topic::Invalidations)
            .until(|| Ok(are_told()))?;
    }
    Ok(())
}

fn is_acknowledged(gid: Gid) -> bool {
    shmem::lock_state().acknowledged() >= gid || !shmem::lock_state().has_group()
}

fn is_over(gid: Gid) -> bool {
    is_acknowledged(gid) || backend::is_terminated()
}

/// Waits until statements on all members see the session's commit. Returns false if that can't be
/// known, or the session is terminated. A cancel does not end the wait, which leases bound: its
/// client would be told of a commit that its next statement may miss.
pub fn await_commit(gid: Gid) -> bool {
    if gid == Gid::ZERO {
        return true;
    }
    let since = Instant::now();
    Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY)
        .while_member(RequiredState::Granting)
        .until_quietly(|| is_over(gid) || !channel::has_coordinator());
    trips::note_promises(since);
    is_acknowledged(gid)
}

/// Holds the session's output until statements on all members see a GID that this member has, if
/// its commits would wait for that.
pub fn spread(gid: Gid) {
    if is_awaited() {
        answers::hold_for(gid);
    }
}

/// Waits until statements on all members see a GID that this member has delivered. It waits for no
/// helper.
pub fn spread_delivered(gid: Gid, wait: Wait) {
    // Even if the others have promised it, this member must do so, too.
    ask::ask_quietly(Question::Spread { gid }, wait, backend::is_terminated);
}
