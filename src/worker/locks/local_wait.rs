//! A wait in PostgreSQL's lock manager can close a cycle that leads through other members.

use super::locker::LOCKER;
use super::session::{TAKES_PART, with};
use super::{ask, rows};
use crate::pg::guard::Result;
use crate::pg::{backend, group_locks, shmem, sys, victim};
use crate::process::channel;
use pgr_core::locks::key::Mode;
use pgr_core::locks::request::{Answer, Question};
use pgr_core::session::locker::search_again;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::part::ProcessKind;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often the cancel of the index builder is repeated. The builder may miss one between two of
/// its transactions.
const CANCEL_AGAIN: Duration = Duration::from_millis(100);

/// Called before each sleep of a wait in PostgreSQL's lock manager. Has the group search for a
/// deadlock after `deadlock_timeout`, and cancels the index builder if that is in the way.
pub fn look(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    let is_brief = matches!(
        u32::from(tag.locktag_type),
        sys::LOCKTAG_RELATION_EXTEND | sys::LOCKTAG_PAGE
    );
    if is_brief
        || TAKES_PART.get() != Some(true)
        || !shmem::lock_state().has_group()
        || channel::phase() != Phase::Open
    {
        return Ok(());
    }
    LOCKER.give_back();
    let (number, now) = (group_locks::wait_start(), Instant::now());
    let mut next = match with(|s| s.local_wait).filter(|(known, _)| *known == number) {
        Some((_, next)) => next,
        // A new wait needs no timer here. That of PostgreSQL's own deadlock check wakes the process
        // after `deadlock_timeout`.
        None => {
            with(|s| s.local_wait = Some((number, now + victim::deadlock_timeout())));
            return cancel_builder(tag, mode);
        }
    };
    if let Some(Answer::Deadlock { member, pid }) = ask::answer(number) {
        backend::lock_error_cleanup();
        let error = ask::deadlock(Mode::of_lock(mode), Some(*tag), member, pid);
        return Err(match u32::from(tag.locktag_type) {
            sys::LOCKTAG_TRANSACTION | sys::LOCKTAG_TUPLE => rows::explain_order(error),
            _ => error,
        });
    }
    if now >= next {
        ask::send(number, Question::Search {});
        next = now + search_again(victim::deadlock_timeout());
        with(|s| s.local_wait = Some((number, next)));
    }
    wake_in(next - now)?;
    cancel_builder(tag, mode)
}

fn wake_in(time: Duration) -> Result<()> {
    victim::look_again_in(i32::try_from(time.as_millis() + 1).unwrap_or(i32::MAX))
}

fn cancel_builder(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    if u32::from(tag.locktag_type) != sys::LOCKTAG_RELATION
        || Mode::of_lock(mode).is_weak()
        || backend::is_autovacuum()
        || shmem::chores().rebuilding.load(Ordering::Relaxed) == 0
    {
        return Ok(());
    }
    let is_builder = |holder: &victim::Local| {
        shmem::shared()
            .slot(SlotNo(holder.process.cast_unsigned()))
            .part()
            == Some(ProcessKind::Builder)
    };
    victim::blockers(tag, mode)?
        .running
        .into_iter()
        .filter(is_builder)
        .for_each(victim::cancel);
    wake_in(CANCEL_AGAIN)
}
