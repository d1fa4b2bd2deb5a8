//! The queue of the sessions that wait for a row of a prepared transaction.
//!
//! That transaction has no lock of the group, so a waiter is granted the row's. But on one server,
//! whoever can pass the holder of a row passes its waiters too. So a waiter whose lock would stop
//! such a session gives it back. It keeps its place by a lock on another key, which only waiters
//! ask for, like PostgreSQL's lock of a tuple.

use super::locker::{LOCKER, run};
use super::prepared;
use super::session::with;
use crate::capture::prepare;
use crate::capture::row_locks::Locks;
use crate::pg::group_locks::{self, HeapRow};
use crate::pg::guard::Result;
use crate::pg::relation::Handle;
use crate::pg::{locks, sys, two_phase, victim};
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::writeset::table_mode::SHARE;

/// Called when the group has granted `wanted` for a row, on top of `held` row locks. The session
/// has them again when this returns.
pub(super) fn pass(rel: Handle, place: HeapRow, wanted: &[Lock], held: u32) -> Result<()> {
    let row = Row { rel, place };
    if !two_phase::has_any() || !row.is_kept_from(wanted)? {
        return Ok(());
    }
    let mut queue = Locks::from_iter(wanted.iter().map(in_queue));
    let rivals = Locks::from_iter(wanted.iter().map(weakest_rival));
    if row.is_kept_from(&rivals)? && is_empty(&queue)? {
        return Ok(());
    }
    run(LOCKER.give_back_rows(held));
    // Those in the queue are going to wait for a session that has the row in a weaker mode.
    if LOCKER.may_have_any_row(wanted) {
        queue.clear();
    }
    run(LOCKER.acquire_rows(&queue, WaitPolicy::Wait {}, true))?;
    // The group's locks exclude only the sessions of other members.
    for (tag, mode) in queue.iter().copied().filter_map(prepare::tagged) {
        locks::take_tag(&tag, mode, true)?;
        with(|s| s.transaction.queued.push((tag, mode)));
    }
    let held = LOCKER.row_count();
    loop {
        row.await_holders(wanted)?;
        run(LOCKER.acquire_old_row(wanted, WaitPolicy::Wait {}))?;
        if !row.is_kept_from(wanted)? {
            return Ok(());
        }
        run(LOCKER.give_back_rows(held));
    }
}

/// Lets the next waiter of this member go on. Until the heap has marked the row, it could overtake.
pub(super) fn leave() -> Result<()> {
    while let Some((tag, mode)) = with(|s| s.transaction.queued.pop()) {
        if group_locks::is_held(&tag, mode) {
            locks::release_tag(&tag, mode)?;
        }
    }
    Ok(())
}

/// The place in the queue for a lock. The group's lasts as long as the lock of the row, and stops
/// only those whom that stops.
fn in_queue(lock: &Lock) -> Lock {
    Lock::new(lock.key.space, !lock.key.id.swap_bytes(), lock.mode)
}

/// The first lock to pass a holder, of those that conflict with this one.
fn weakest_rival(lock: &Lock) -> Lock {
    let weaker = [Mode::KeyShare, Mode::RowShared, Mode::NoKeyUpdate];
    let mode = weaker.into_iter().find(|mode| mode.conflicts(lock.mode));
    Lock::new(lock.key.space, lock.key.id, mode.unwrap_or(Mode::Update))
}

fn is_empty(queue: &[Lock]) -> Result<bool> {
    for (tag, mode) in queue.iter().copied().filter_map(prepare::tagged) {
        if !victim::blockers(&tag, mode)?.running.is_empty() {
            return Ok(false);
        }
    }
    Ok(run(LOCKER.acquire_rows(queue, WaitPolicy::Claim {}, false))?.is_some())
}

#[derive(Clone, Copy)]
struct Row {
    rel: Handle,
    place: HeapRow,
}

impl Row {
    /// Whether a prepared transaction holds the row against these locks.
    fn is_kept_from(self, wanted: &[Lock]) -> Result<bool> {
        Ok(prepared::is_locked(wanted)? || self.writer(wanted)?.is_some())
    }

    fn await_holders(self, wanted: &[Lock]) -> Result<()> {
        prepared::before_row(wanted, true)?;
        if let Some(tag) = self.writer(wanted)? {
            locks::take_tag(&tag, SHARE, true)?;
            locks::release_tag(&tag, SHARE)?;
        }
        Ok(())
    }

    /// The lock of the prepared transaction whose change of the row conflicts with these locks.
    fn writer(self, wanted: &[Lock]) -> Result<Option<sys::LOCKTAG>> {
        let passes_update = wanted
            .iter()
            .all(|lock| !lock.mode.conflicts(Mode::NoKeyUpdate));
        let Some(tuple) = group_locks::live_row(self.rel, self.place, false)? else {
            return Ok(None);
        };
        Ok(match group_locks::writer_of(tuple, passes_update)? {
            Some(tag) => victim::blockers(&tag, SHARE)?.prepared.then_some(tag),
            None => None,
        })
    }
}
