//! The locks and sequence values that a session has got ahead of their use
//! (`src/core/locks/ahead.rs`).
//!
//! Prefetching rests on guesses. So the session gives back what it has not used before it waits for
//! any lock, and at the end of the outermost statement that has prefetched.

use super::ask::{self, StatementCount};
use super::loans;
use super::session::{Asker, Session, begin, me, takes_part, with};
use crate::capture::row_locks::Locks;
use crate::pg::group_locks::with_table;
use crate::pg::guard::Result;
use crate::pg::{plan_rows, shmem, transaction};
use crate::process::channel;
use crate::process::wait::RequiredState;
use pgr_core::bounds;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::{Ahead, Grant};
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::table::{Released, Table};
use pgr_core::session::phase::Phase;
use std::collections::BTreeSet;

thread_local! {
    /// The number of locks that the statement has asked to prefetch.
    static ASKED: StatementCount = const { StatementCount::new() };
}

/// Whether the session can prefetch, and there are other members to ask.
#[must_use]
pub fn is_on() -> bool {
    let lock_state = shmem::lock_state();
    lock_state.mode().prefetches_locks()
        && lock_state.has_peers()
        && lock_state.fencing_token() != 0
        && takes_part()
        && channel::phase() == Phase::Open
        && RequiredState::Granting.holds()
}

fn is_missing(table: &Table<'_>, lock: Lock) -> bool {
    !table.serves(lock.key.space)
        && !table.has_loan_for(lock)
        && !table.holds(me(), lock)
        && !table.has_prefetched(me(), lock)
}

/// For each of these locks, whether it would still cost a round trip.
pub fn missing(locks: impl Iterator<Item = Lock>) -> Vec<bool> {
    with_table(|table| locks.map(|lock| is_missing(table, lock)).collect())
}

/// Whether one of these locks would still cost a round trip.
#[must_use]
pub fn is_any_missing(locks: &[Lock]) -> bool {
    with_table(|table| locks.iter().any(|lock| is_missing(table, *lock)))
}

/// Keeps only the locks that would still cost a round trip.
pub fn keep_missing(locks: &mut Locks) {
    with_table(|table| locks.retain(|lock| is_missing(table, *lock)));
}

/// Prefetches those of the given locks that would cost a round trip. Returns the GID of the answer,
/// or 0 if there is none.
pub fn ask_for_locks(asker: Asker, locks: &[Lock]) -> Result<Gid> {
    let request = Ahead {
        locks: locks[..bounds::PREFETCH_MAX.cap(locks.len())].to_vec(),
        ..Ahead::default()
    };
    Ok(ask(asker, request)?.map_or(Gid::ZERO, |grant| grant.gid))
}

/// Prefetches locks and values of sequences. [`next_value`] then returns these values. The GID of
/// the answer is visible when this returns. `None` if no request was sent, or no answer came.
pub fn ask(asker: Asker, request: Ahead) -> Result<Option<Grant>> {
    // Prefetching a single lock saves no round trip.
    ask_for_at_least(2, asker, request)
}

/// Like [`ask()`], for a statement that wants all its locks before it uses one. So it also
/// prefetches those that a loan covers, because the loan may end at any time.
pub fn ask_for_all(asker: Asker, request: Ahead) -> Result<Option<Grant>> {
    if request.locks.len() < 2 {
        return Ok(None);
    }
    let locks = request.locks.clone();
    take_borrowed(asker, &locks)?;
    let grant = ask_for_at_least(1, asker, request)?;
    // A loan may have come with the answer.
    take_borrowed(asker, &locks)?;
    Ok(grant)
}

/// Whether the session would take one of these locks under a loan.
#[must_use]
pub fn is_any_borrowed(locks: &[Lock]) -> bool {
    with_table(|table| locks.iter().any(|lock| table.would_borrow(me(), *lock)))
}

fn take_borrowed(asker: Asker, locks: &[Lock]) -> Result<()> {
    if !is_on() || !is_any_borrowed(locks) {
        return Ok(());
    }
    let Some(fencing_token) = begin_for(asker)? else {
        return Ok(());
    };
    let gid = with_table(|t| {
        (t.fencing_token() == fencing_token).then(|| t.prefetch_borrowed(me(), locks))
    });
    ask::await_grant(gid.unwrap_or_default())
}

/// Notes that a statement is going to prefetch. Returns the fencing token under which it does.
fn begin_for(asker: Asker) -> Result<Option<u64>> {
    let subtransaction = transaction::current_subtransaction();
    Ok(begin()?.inspect(|_| {
        with(|s| {
            s.prefetch.asker.get_or_insert(asker);
            s.prefetch.subtransaction = s.prefetch.subtransaction.max(subtransaction);
            let round = &mut s.transaction.round;
            round.get_or_insert_with(|| with_table(|table| table.next_round(me())));
        });
    }))
}

fn ask_for_at_least(fewest: usize, asker: Asker, mut request: Ahead) -> Result<Option<Grant>> {
    if !is_on() {
        return Ok(None);
    }
    let room = with_table(|table| {
        request.locks.retain(|lock| is_missing(table, *lock));
        table.prefetch_room(me()).min(bounds::PREFETCH_MAX.get())
    });
    let mut seen = BTreeSet::new();
    request.locks.retain(|lock| seen.insert(*lock));
    let has_overflowed = with(|s| s.transaction.has_overflowed);
    let mut room = if has_overflowed { 0 } else { room };
    for draw in &mut request.draws {
        draw.key = draw.key.filter(|_| draw.count as usize <= room);
        room -= draw.key.map_or(0, |_| draw.count as usize);
    }
    request.locks.truncate(room);
    if request.locks.len() < fewest && request.draws.is_empty() {
        return Ok(None);
    }
    let Some(fencing_token) = begin_for(asker)? else {
        return Ok(None);
    };
    with(|s| {
        if s.prefetch.values.iter().all(|values| values.count == 0) && !request.draws.is_empty() {
            s.prefetch.last_set = with_table(|table| table.stocks.last_set());
        }
    });
    loans::before_request(&request);
    let Some(grant) = ask::ask_ahead(&request, fetched(&request), fencing_token)? else {
        // Some locks may have been granted all the same, and the session doesn't know which GID it
        // must see for them.
        give_back();
        return Ok(None);
    };
    with(|s| s.prefetch.values.extend(&grant.values));
    ask::await_grant(grant.gid)?;
    Ok(Some(grant))
}

/// The table whose home should move to this member, if any. That is the first table of the request,
/// once the statement has asked for as many locks as two full requests hold, or the session has
/// taken many round trips.
fn fetched(request: &Ahead) -> Option<Space> {
    let serials = request
        .draws
        .iter()
        .filter_map(|draw| Some((draw.key?.space, draw.count as usize)));
    let mut all = serials
        .chain(request.locks.iter().map(|lock| (lock.key.space, 1)))
        .peekable();
    let space = all.peek()?.0;
    let count: usize = all
        .filter(|(of, _)| *of == space)
        .map(|(_, count)| count)
        .sum();
    (ASKED.with(|asked| asked.add(count)) >= 2 * bounds::PREFETCH_MAX.get() || loans::fetches())
        .then_some(space)
}

/// Notes the locks that a deferred check is going to take.
pub fn expect_at_commit(locks: impl Iterator<Item = Lock>) {
    with(|s| {
        let deferred = &mut s.transaction.deferred;
        deferred.extend(locks.take(bounds::PREFETCH_MAX.get() - deferred.len()));
    });
}

/// Called before a row is locked. The first deferred check of a COMMIT prefetches the locks that
/// all deferred checks are expected to take.
pub(super) fn before_row() -> Result<()> {
    if plan_rows::has_statement() {
        return Ok(());
    }
    let locks = Vec::from_iter(with(|s| std::mem::take(&mut s.transaction.deferred)));
    if !locks.is_empty() {
        ask_for_locks(Asker::Commit, &locks)?;
    }
    Ok(())
}

/// Turns a prefetched lock into one that the session uses. This is not for row locks. Returns false
/// if the session has not prefetched the lock under this fencing token.
pub(super) fn adopt(lock: Lock, fencing_token: u64) -> bool {
    with(|s| s.prefetch.is_asked())
        && with_table(|t| t.fencing_token() == fencing_token && t.adopt(me(), lock))
}

/// Turns the newest row lock of the session into a prefetched one. Returns false if that is
/// another.
pub(super) fn set_aside(asker: Asker, lock: Lock) -> Result<bool> {
    let is_set_aside = |fencing_token| {
        with_table(|t| t.fencing_token() == fencing_token && t.set_aside(me(), lock))
    };
    Ok(begin_for(asker)?.is_some_and(is_set_aside))
}

/// Takes the next prefetched value of a sequence.
#[must_use]
pub fn next_value(sequence: Space) -> Option<i64> {
    with(|s| {
        let values = &mut s.prefetch.values;
        values.retain(|values| values.count > 0);
        values.iter_mut().find(|v| v.sequence == sequence)?.take()
    })
}

/// Gives everything back if the sequence may have been set since its prefetched values were drawn.
pub fn forget_if_set(sequence: Space) {
    let is_set = with(|s| {
        let last_set = s.prefetch.last_set;
        let first = s.prefetch.values.iter().find(|v| v.sequence == sequence);
        first.is_some_and(|values| with_table(|t| t.stocks.may_be_set(values, last_set)))
    });
    if is_set {
        give_back();
    }
}

/// Whether the session has a prefetched value of a sequence.
#[must_use]
pub fn has_value(sequence: Space) -> bool {
    with(|s| (s.prefetch.values.iter()).any(|v| v.sequence == sequence && v.count > 0))
}

/// The values that [`next_value`] is going to return.
#[must_use]
pub fn values(sequence: Space) -> Vec<i64> {
    with(|s| {
        let own = s.prefetch.values.iter().filter(|v| v.sequence == sequence);
        own.flat_map(|v| (0..v.count).map(|n| v.nth(n))).collect()
    })
}

/// Forgets the prefetched values of a sequence, because it is being set.
pub fn drop_values(sequence: Space) {
    with(|s| {
        s.prefetch
            .values
            .retain(|values| values.sequence != sequence)
    });
}

/// A counter that changes whenever the session gives back what it has prefetched.
#[must_use]
pub fn generation() -> u64 {
    with(|s| s.prefetch.generation)
}

/// Gives back all prefetched locks and values, without waiting until their homes know.
pub fn give_back() {
    if with(|s| s.prefetch.is_asked()) {
        with(Session::give_back_prefetched);
        ask::wake_manager();
    }
}

/// Called when a statement needs no more locks. If it is the outermost one that has prefetched,
/// gives back all prefetched locks and values.
pub fn done(asker: Asker) {
    if with(|s| s.prefetch.asker != Some(asker)) {
        return;
    }
    // The session waits for a release only so that a later NOWAIT does not fail (`ask::flush`). No
    // NOWAIT can meet the lock of a name or of a catalog's row, so a schema change that has only
    // such locks left need not wait.
    let is_seen = asker != Asker::Schema
        || with_table(|table| {
            table
                .prefetched_locks(me())
                .any(|lock| !lock.key.space.is_relation())
        });
    with(|s| {
        let before = s.released;
        s.give_back_prefetched();
        if !is_seen {
            s.released = before.max(s.released.min(Released::Awaited));
        }
    });
    ask::flush();
}
