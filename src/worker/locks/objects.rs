//! The group's side of the locks in PostgreSQL's lock manager: those of relations and other
//! objects, and advisory ones. In this file, "the lock manager" is PostgreSQL's.

use super::locker::{self, LOCKER, run};
use super::session::{Rollback, check_alone, puts_off, takes_part, with};
use super::{advisory, prepared, refusals};
use crate::capture::prepare;
use crate::capture::scope::{self, Scope};
use crate::pg::group_locks::{self, is_held};
use crate::pg::guard::Result;
use crate::pg::victim::{self, Local};
use crate::pg::{backend, relation, shmem, sys, transaction};
use crate::process::channel::{self, slot};
use crate::process::wait::RequiredState;
use crate::process::{answers, databases};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::part::ProcessKind;
use pgr_core::shmem::{ProcSlot, SlotNo};
use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;

pub(super) fn lock_of(tag: &sys::LOCKTAG, mode: c_int) -> Option<Lock> {
    let lock = (group_locks::has_key(tag, backend::database()) && takes_part()).then(|| Lock {
        key: group_locks::key_of(tag, databases::number(backend::database())),
        mode: Mode::of_lock(mode),
    })?;
    // Only the databases of a group that has several have the same OIDs on all members.
    let is_shared = || databases::are_several() && databases::is_replicated(tag.locktag_field3);
    (!is_database(lock) || is_shared()).then_some(lock)
}

pub(super) fn wait_policy(waits: bool) -> WaitPolicy {
    if waits {
        WaitPolicy::Wait {}
    } else {
        WaitPolicy::Try {}
    }
}

fn is_database(lock: Lock) -> bool {
    lock.key.space.is(Space::OBJECTS) && lock.key.is_database()
}

/// Called before the lock manager takes a lock. Returns false if the session doesn't wait, and a
/// lock of another member is in the way.
pub fn before_lock(tag: &sys::LOCKTAG, mode: c_int, is_session: bool, waits: bool) -> Result<bool> {
    let Some(lock) = lock_of(tag, mode).filter(|_| channel::phase() == Phase::Open) else {
        return Ok(true);
    };
    let wait_policy = wait_policy(waits);
    if let Some(part) = slot().part().filter(|part| *part != ProcessKind::Session) {
        return beside_sessions(part, tag, lock, wait_policy);
    }
    let is_advisory = lock.key.space.is_advisory();
    if !shmem::lock_state().has_group() {
        if is_advisory {
            check_alone()?;
        }
        if lock.mode != Mode::AccessShare && !is_advisory {
            LOCKER.break_cover();
        }
        Ok(true)
    } else if is_advisory {
        let (has_it, subtransaction) = (is_held(tag, mode), transaction::current_subtransaction());
        with(|s| {
            // An earlier attempt may have failed.
            if !has_it {
                s.transaction.advisory.remove(&lock);
            }
            if !is_session {
                s.transaction.advisory.entry(lock).or_insert(subtransaction);
            }
        });
        Ok(has_it || acquire_advisory(lock, wait_policy)?)
    } else if lock.mode.is_weak() {
        if !waits {
            run(LOCKER.await_holders(&[lock]))?;
        }
        let has_passed = passes_prepared(lock, waits)?
            && weak(lock.as_remote_lock(), wait_policy, || is_held(tag, mode))?;
        let released = shmem::lock_state().last_remote_lock(lock.key.id);
        if released > shmem::lock_state().acknowledged() {
            answers::meet_grant(released.min(shmem::order().shown()));
        }
        Ok(has_passed)
    } else if is_held(tag, mode) || !concerns_others(tag, lock, wait_policy)? {
        Ok(true)
    } else {
        // The holders of this member may end between the group's grant and the lock manager's.
        answers::meet_shown();
        if !waits {
            refusals::await_weak_holders(tag, mode)?;
        }
        match is_maintenance() || scope::current() == Scope::Local {
            true => maintain(lock, wait_policy),
            false => Ok(strong(lock, wait_policy)? && passes_prepared(lock, waits)?),
        }
    }
}

/// Waits for the prepared transactions whose pins conflict with what this lock is taken for.
fn passes_prepared(lock: Lock, waits: bool) -> Result<bool> {
    let (catalog, oid) = ((lock.key.id >> 32) as u32, lock.key.id as u32);
    match (catalog, lock.mode) {
        (sys::RelationRelationId, Mode::RowExclusive) if oid >= FIRST_NORMAL_OID && !puts_off() => {
            prepared::before_table(oid, waits)
        }
        (sys::RelationRelationId, mode)
            if oid >= FIRST_NORMAL_OID
                && (!mode.is_weak()
                    || matches!(scope::current(), Scope::Schema | Scope::Implicit)) =>
        {
            prepared::before_unlogged(oid, mode, waits)
        }
        (sys::AuthIdRelationId, Mode::AccessExclusive) => {
            prepared::before_role_goes(oid).map(|()| true)
        }
        _ => Ok(true),
    }
}

/// Whether a lock that the session would not wait for, as with NOWAIT, is held only by helpers that
/// stream a large transaction. The session should wait after all then: such helpers give way to any
/// waiter, and on a single server nobody would hold the lock.
pub fn meets_only_streams(tag: &sys::LOCKTAG, mode: c_int) -> Result<bool> {
    let streams = |slot: &ProcSlot| slot.streams.load(SeqCst) != 0;
    let is_session = slot().part() == Some(ProcessKind::Session) && !is_maintenance();
    if !is_session || !shmem::shared().slots().iter().any(streams) {
        return Ok(false);
    }
    let blockers = victim::blockers(tag, mode)?;
    let is_stream =
        |holder: &Local| streams(shmem::shared().slot(SlotNo(holder.process.cast_unsigned())));
    Ok(
        !blockers.prepared
            && !blockers.running.is_empty()
            && blockers.running.iter().all(is_stream),
    )
}

pub(super) fn is_maintenance() -> bool {
    channel::in_maintenance() || transaction::in_vacuum()
}

pub(super) fn can_ask() -> bool {
    shmem::lock_state().fencing_token() != 0 && RequiredState::Granting.holds()
}

/// Takes the group's lock for work on this member's own files, such as VACUUM. If the group can't
/// be asked, the work goes on without that lock.
fn maintain(lock: Lock, wait_policy: WaitPolicy) -> Result<bool> {
    Ok(!can_ask() || strong(lock, wait_policy)?)
}

/// Does the work of [`before_lock`] for a process that is not a session, such as a parallel worker,
/// autovacuum or the index builder.
fn beside_sessions(
    part: ProcessKind,
    tag: &sys::LOCKTAG,
    lock: Lock,
    wait_policy: WaitPolicy,
) -> Result<bool> {
    if !can_ask() || lock.key.space.is_advisory() {
        return Ok(true);
    }
    let pass = || {
        weak(lock.as_remote_lock(), wait_policy, || {
            is_in_lock_manager(lock)
        })
    };
    match part {
        ProcessKind::Parallel if lock.mode.is_weak() => pass(),
        ProcessKind::Autovacuum if !lock.mode.is_against_weak() && !is_database(lock) => pass(),
        ProcessKind::Builder
            if lock.mode.is_against_weak() && concerns_others(tag, lock, wait_policy)? =>
        {
            strong(lock, wait_policy)
        }
        _ => Ok(true),
    }
}

/// Whether sessions of other members can be in the way of a strong lock.
fn concerns_others(tag: &sys::LOCKTAG, lock: Lock, wait_policy: WaitPolicy) -> Result<bool> {
    // A session that already has ACCESS EXCLUSIVE needs nothing more. That includes the creator of
    // an object, which has this mode from the beginning.
    if is_held(tag, sys::AccessExclusiveLock as c_int) {
        return Ok(false);
    }
    if u32::from(tag.locktag_type) != sys::LOCKTAG_RELATION {
        return Ok(is_database(lock) || !matches!(scope::current(), Scope::Open | Scope::Local));
    }
    let (persistence, kind) = relation::persistence_and_kind(tag.locktag_field2)?;
    let is_brief = lock.mode == Mode::AccessExclusive
        && scope::current() == Scope::Local
        && slot().maintains_concurrently()
        && (kind == b'i' || wait_policy == WaitPolicy::Try {});
    Ok(matches!(persistence, b'p' | b'u') && !is_brief)
}

/// Waits until no remote strong lock keeps out a weak lock, unless the session already `has_it`.
/// Returns false if one does, and `wait_policy` doesn't wait. Reads go on without the group if it
/// can't be asked.
pub(super) fn weak(lock: Lock, wait_policy: WaitPolicy, has_it: impl Fn() -> bool) -> Result<bool> {
    run(LOCKER.pass(lock, wait_policy, lock.mode != Mode::AccessShare, has_it))
}

/// Gets a strong lock. Returns false if it is not free, and `wait_policy` doesn't wait.
pub(super) fn strong(lock: Lock, wait_policy: WaitPolicy) -> Result<bool> {
    run(LOCKER.strong(lock, wait_policy))
}

/// Called when the lock manager has released a lock.
pub fn unlocked(tag: &sys::LOCKTAG, mode: c_int) {
    let Some(lock) = lock_of(tag, mode) else {
        return;
    };
    slot().backend_state.withdraw_if(lock);
    if lock.key.space.is_advisory() || !lock.mode.is_weak() && !outlasts_checks(lock) {
        LOCKER.release_object(lock);
    }
    // `flush` may wait for an answer, and a certified transaction must not read its queue of
    // messages. It tells the group's lock manager of the release when it ends.
    if channel::phase() == Phase::Open {
        if !with(|s| s.unlocks_all || s.transaction.rollback != Rollback::Nothing) {
            locker::flush();
        }
    } else if slot().backend_state.take_watch() {
        LOCKER.wake_manager();
    }
}

/// Called before and after the session releases all its advisory locks, one by one. A single
/// message at the end tells the group of all these releases.
pub fn unlocks_all(begins: bool) {
    with(|s| s.unlocks_all = begins);
    if !begins && takes_part() {
        locker::flush();
    }
}

/// Whether the group's lock stays until the transaction ends, although the local one is released. A
/// statement about a database runs its checks and then rolls them back, because the helper that
/// carries the statement out needs the local lock.
fn outlasts_checks(lock: Lock) -> bool {
    is_database(lock) && scope::current() == Scope::Local
}

pub(super) fn is_in_lock_manager(Lock { key, mode }: Lock) -> bool {
    group_locks::tag_of(key, backend::database()).is_some_and(|tag| {
        // On a catalog, the group's EXCLUSIVE also stands for ACCESS EXCLUSIVE.
        let may_be_stronger = mode == Mode::Exclusive && group_locks::is_of_catalog(&tag);
        is_held(&tag, mode.lock_number())
            || may_be_stronger && is_held(&tag, Mode::AccessExclusive.lock_number())
    })
}

/// Called when the lock manager has released many locks, as at the end of a transaction.
pub fn unlocked_all() {
    if !takes_part() {
        return;
    }
    slot().only_locks_catalogs.store(0, SeqCst);
    run(LOCKER.unlocked_all(is_in_lock_manager));
}

/// Whether the group's lock stays when a subtransaction is rolled back.
pub(super) fn stays(lock: Lock) -> bool {
    is_in_lock_manager(lock) || outlasts_checks(lock)
}

/// Waits for the transactions of other members whose weak locks conflict with this lock now.
pub fn wait_for_lockers(tag: &sys::LOCKTAG, mode: c_int) -> Result<()> {
    // Local work concerns no other member. The exception is that of a CONCURRENTLY statement, which
    // runs under a lock of the group.
    let is_own = scope::current() == Scope::Local && !(can_ask() && LOCKER.has_locks())
        || group_locks::is_of_catalog(tag);
    let Some(lock) = lock_of(tag, mode).filter(|_| shmem::lock_state().has_group() && !is_own)
    else {
        return Ok(());
    };
    // The lock manager looks for this member's lockers only after the wait for the others.
    if lock.mode == Mode::AccessExclusive {
        for holder in victim::blockers(tag, mode)?.running {
            let slot = shmem::shared().slot(SlotNo(holder.process.cast_unsigned()));
            slot.backend_state.set_awaited(holder.id, lock);
        }
    }
    if run(LOCKER.drain(lock))? && lock.mode == Mode::AccessExclusive {
        prepare::await_former_lockers(tag.locktag_field2)?;
    }
    Ok(())
}

/// Gets an advisory lock from the group. Returns false if it is not free and `wait_policy` doesn't
/// wait.
fn acquire_advisory(lock: Lock, wait_policy: WaitPolicy) -> Result<bool> {
    let is_granted = run(LOCKER.advisory(lock, wait_policy))?;
    if let Some(fencing_token) = LOCKER.token_of(lock) {
        advisory::guard(fencing_token)?;
    } else {
        // The lock is not the group's. The server may have left its group meanwhile.
        check_alone()?;
    }
    Ok(is_granted)
}
