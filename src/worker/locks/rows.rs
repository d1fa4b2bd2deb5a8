//! Locks of rows and unique keys.

use super::deferrable::{Change, Event};
use super::locker::{LOCKER, run};
use super::session::{puts_off, takes_part, with};
use super::{ask, objects, prefetch, prepared, row_queue, turns};
use crate::capture::relation::{Relation, lookup as relation_of};
use crate::capture::row_locks::{self, OldRow, Use, Value, Wanted};
use crate::capture::{change, transaction as captured};
use crate::pg::group_locks::{self, HeapRow};
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::{backend, shmem, transaction};
use crate::process::answers;
use pgr_core::ids::Gid;
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::writeset::key::KEY_WRITES_ONLY;
use smallvec::SmallVec;
use std::cell::Cell;
use std::rc::Rc;

thread_local! {
    /// Memory for the keys of one capture, kept for the next one.
    static SPARE: Cell<Vec<Wanted>> = const { Cell::new(Vec::new()) };
}

/// What a session does if a row is locked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    /// The session waits.
    Wait,
    /// SKIP LOCKED.
    Skip,
    /// NOWAIT.
    Fail,
}

/// Whether the session gets the group's lock of a row before it touches that.
#[must_use]
pub fn waits() -> bool {
    shmem::lock_state().has_group() && takes_part() && !puts_off()
}

/// The relation, if the session waits for the group before it touches its rows.
fn awaited(rel: Handle) -> Result<Option<Rc<Relation>>> {
    if waits() {
        row_locks::shared(rel)
    } else {
        Ok(None)
    }
}

/// Called before the heap marks an existing row. Returns false if it is to be skipped.
pub fn before_old(rel: Handle, place: HeapRow, usage: Use, policy: Policy) -> Result<bool> {
    let wait_policy = objects::wait_policy(policy == Policy::Wait);
    let Some(relation) = awaited(rel)? else {
        return Ok(true);
    };
    prefetch::before_row()?;
    let Some(OldRow { locks, is_own }) = row_locks::of_old_row(rel, &relation, place, usage)?
    else {
        return Ok(true);
    };
    begin_try();
    let held = LOCKER.row_count();
    let granted = match is_own {
        true => acquire(&locks, wait_policy, true),
        false => run(LOCKER.acquire_old_row(&locks, wait_policy)),
    };
    let granted = granted.map_err(explain_order)?;
    if granted.is_some() && policy == Policy::Wait {
        row_queue::pass(rel, place, &locks, held).map_err(explain_order)?;
    }
    if granted.is_some() && prepared::before_row(&locks, policy == Policy::Wait)? {
        return Ok(true);
    }
    done(false)?;
    refuse(rel, policy)
}

/// Whether the heap may lock the later versions of a row whose updater has ended. They may have
/// another key. The session would then be in the way of a commit that has that key's lock. Without
/// these locks the heap still finds the last version, and calls [`before_old`] for it.
pub fn locks_ahead(rel: Handle, keys_updated: bool) -> Result<bool> {
    Ok(awaited(rel)?.is_none_or(|relation| !keys_updated && !relation.is_keyless()))
}

/// The outcome of [`before_old`] for a row that another member holds.
pub(super) fn refuse(rel: Handle, policy: Policy) -> Result<bool> {
    if policy == Policy::Fail {
        let name = relation::name(rel);
        return Err(PgError::new(
            "55P03",
            format!("could not obtain lock on row in relation \"{name}\""),
        ));
    }
    Ok(false)
}

/// Tells the victim of a deadlock if its member's order of rows may be the cause.
pub(super) fn explain_order(error: PgError) -> PgError {
    let detail = match &error {
        PgError::Raised(raised) if raised.sqlstate == "40P01" => raised.detail.clone(),
        _ => None,
    };
    match detail.filter(|_| count_locked(0) > 0) {
        Some(detail) => error.detail(format!(
            "{detail}\nEach member stores rows in its own order, so equal statements on many rows \
             may lock them in opposite orders. SELECT ... ORDER BY ... FOR UPDATE locks them in one."
        )),
        None => error,
    }
}

/// Called before a row is inserted speculatively. Returns false if the session must look for a
/// conflict again. Otherwise a unique index that is no arbiter could find it first, and fail.
pub fn before_new(rel: Handle, tuple: Tuple) -> Result<bool> {
    let relation = relation_of(rel)?;
    if waits() && row_locks::is_shared(rel, &relation) {
        let (locks, seen) = (
            row_locks::of_new_row(rel, &relation, tuple)?,
            shmem::order().shown(),
        );
        begin_try();
        if acquire(&locks, WaitPolicy::Wait {}, true)? > Some(seen) {
            done(false)?;
            return Ok(false);
        }
    }
    if relation.has_unmet_constraint() {
        lock_keys(|| change::before_speculation(rel, tuple), true)?;
    }
    Ok(true)
}

/// Waits for the writers of a row that keeps a new one out. Returns whether the row has changed.
pub fn await_duplicate(rel: Handle, place: HeapRow) -> Result<bool> {
    let Some(relation) = awaited(rel)? else {
        return Ok(false);
    };
    // A helper may have changed it since the executor has found it.
    let Some(row) = row_locks::of_old_row(rel, &relation, place, Use::Duplicate)? else {
        return Ok(true);
    };
    acquire(&row.locks, WaitPolicy::Wait {}, false)?;
    Ok(row_locks::of_old_row(rel, &relation, place, Use::Duplicate)?.is_none())
}

/// Waits for the writers of a row that an upsert is going to lock next, and returns whether the row
/// has changed. One server looks for the conflict only when its writers have ended, so a row that
/// one has deleted is no serialization failure.
pub fn await_conflict(rel: Handle, place: HeapRow, usage: Use) -> Result<bool> {
    let Some(relation) = awaited(rel)? else {
        return Ok(false);
    };
    // If the lock is free, there is no writer, and the heap needs no further round trip.
    let is_locked = before_old(rel, place, usage, Policy::Skip)?;
    if is_locked && row_locks::of_old_row(rel, &relation, place, usage)?.is_some() {
        return Ok(false);
    }
    done(false)?;
    await_duplicate(rel, place)
}

fn begin_try() {
    LOCKER.begin_try();
    group_locks::set_tries_row(true);
}

/// Adds to the rows that the client's request has changed or locked, and returns their number.
fn count_locked(more: usize) -> usize {
    with(|s| s.locked_rows.add(backend::statement_start(), more))
}

/// Called with the heap's result.
pub fn done(is_locked: bool) -> Result<()> {
    group_locks::set_tries_row(false);
    count_locked(is_locked.into());
    match is_locked {
        true => {
            answers::meet_grant(LOCKER.last_rival());
            LOCKER.keep_tried();
        }
        false => run(LOCKER.release_tried()),
    }
    row_queue::leave()
}

/// Runs `capture`, and gets the locks for its keys.
pub fn capture(capture: impl FnOnce() -> Result<()>) -> Result<()> {
    lock_keys(capture, false)
}

/// `is_tentative` says that these are keys of a row that is not inserted yet.
fn lock_keys(capture: impl FnOnce() -> Result<()>, is_tentative: bool) -> Result<()> {
    if !(shmem::lock_state().has_group() && takes_part()) {
        LOCKER.break_cover();
        return capture();
    }
    let mut wanted = row_locks::collect(SPARE.take(), capture)?;
    let puts_off = puts_off();
    for Wanted {
        lock, deferrable, ..
    } in &wanted
    {
        match *deferrable {
            Some(value) if lock.mode == Mode::Insert => add_value(value, puts_off, is_tentative)?,
            Some(value) => remove_value(value, puts_off)?,
            None => {}
        }
    }
    wanted.retain(|wanted| wanted.deferrable.is_none());
    if !wanted.is_empty() {
        let locks: SmallVec<Lock, 4> = wanted.iter().map(|w| w.lock).collect();
        if puts_off {
            with(|s| s.transaction.claims.extend(locks));
        } else {
            // The heap has changed, so what was tried stays.
            LOCKER.keep_tried();
            acquire(&locks, WaitPolicy::Wait {}, true).map_err(explain_order)?;
            prepared::before_keys(&locks)?;
        }
    }
    for Wanted {
        lock,
        mut usage,
        has_twins,
        is_turn,
        ..
    } in wanted.drain(..)
    {
        if is_turn {
            turns::begin(lock, usage)?;
            continue;
        }
        if has_twins {
            with(|s| s.transaction.has_twins = true);
        }
        if has_twins && !puts_off {
            // The group's lock keeps other members away. A lock of the same key on this member was
            // on another row.
            usage.flags |= KEY_WRITES_ONLY;
        }
        captured::key(lock.key.space.0, lock.key.id, usage)?;
    }
    SPARE.set(wanted);
    Ok(())
}

/// The lock that those share who remove a value of a deferrable unique index.
fn of_removal(value: Value, mode: Mode) -> Lock {
    Lock::new(value.key.space, !value.key.id, mode)
}

fn remove_value(value: Value, puts_off: bool) -> Result<()> {
    if !puts_off {
        LOCKER.keep_tried();
        let lock = of_removal(value, Mode::RowShared);
        acquire(&[lock], WaitPolicy::Wait {}, true)?;
    }
    note_value(value, Event::Removed)
}

/// Locks such a value that is added. As on one server, only its check waits for others.
/// `is_tentative` says that a row may get it next, and is captured again then.
fn add_value(value: Value, puts_off: bool, is_tentative: bool) -> Result<()> {
    let lock = value.lock(Mode::Insert);
    if puts_off {
        with(|s| {
            s.transaction.claims.push(lock);
            s.transaction.deferrable.has_put_off = true;
        });
    }
    let lock_gid = (puts_off || claim_value(lock)?).then(captured::now);
    let event = Event::Added {
        is_tentative,
        lock_gid,
    };
    note_value(value, event)
}

/// Returns false if another member has the lock. The value's check gets it then.
fn claim_value(lock: Lock) -> Result<bool> {
    LOCKER.keep_tried();
    let Some(gid) = acquire(&[lock], WaitPolicy::Claim {}, true)? else {
        with(|s| s.transaction.deferrable.rechecks = true);
        group_locks::set_rechecks_unique(true);
        return Ok(false);
    };
    ask::await_grant(gid).map(|()| true)
}

/// The value of a new row in such an index, if its check waits for other members.
fn checked_value(rel: Handle, index: u32, tuple: Tuple) -> Result<SmallVec<Value, 2>> {
    let relation = match with(|s| s.transaction.deferrable.rechecks) {
        true => Some(relation_of(rel)?),
        false => awaited(rel)?,
    };
    relation.map_or(Ok(SmallVec::new()), |r| {
        row_locks::of_value(rel, &r, index, tuple)
    })
}

/// Called before the value of a new row in such an index is checked.
pub fn before_check(rel: Handle, index: u32, tuple: Tuple) -> Result<()> {
    for value in checked_value(rel, index, tuple)? {
        if with(|s| s.transaction.deferrable.rechecks) {
            acquire(&[value.lock(Mode::Insert)], WaitPolicy::Wait {}, true)?;
        }
        let removal = of_removal(value, Mode::NoKeyUpdate);
        acquire(&[removal], WaitPolicy::Wait {}, false)?;
    }
    Ok(())
}

/// Called when that check has passed. Returns whether it must look again.
pub fn after_check(rel: Handle, index: u32, tuple: Tuple) -> Result<bool> {
    let values = checked_value(rel, index, tuple)?;
    for value in &values {
        note_value(*value, Event::Checked(captured::now()))?;
    }
    Ok(!values.is_empty())
}

fn note_value(value: Value, event: Event) -> Result<()> {
    let subtransaction = transaction::current_subtransaction();
    let change = Change { value, event };
    match with(|s| s.transaction.deferrable.note(subtransaction, change)) {
        Some(key) => captured::enter().and_then(|()| captured::add_key(key)),
        None => Ok(()),
    }
}

/// Gets locks, waits for their GID, and returns that. `None` if one is not free and `wait_policy`
/// doesn't wait. The session holds them afterwards if `keeps`.
pub(super) fn acquire(locks: &[Lock], wait_policy: WaitPolicy, keeps: bool) -> Result<Option<Gid>> {
    run(LOCKER.acquire_rows(locks, wait_policy, keeps))
}
