//! The locks and sequence values that a session gets ahead of their use
//! (`src/core/locks/ahead.rs`).
//!
//! Prefetching rests on guesses. So the session gives back what it has not used before it waits for
//! any lock, and at the end of the outermost statement that has prefetched.

use super::Locker;
use super::backend::{Awaited, Backend, Failure, Result};
use super::state::Asker;
use crate::bounds;
use crate::ids::Gid;
use crate::locks::ahead::{Ahead, Grant};
use crate::locks::key::{Lock, Space};
use crate::locks::request::Question;
use crate::locks::table::{Released, Table};
use crate::shmem::trips::Purpose;
use smallvec::SmallVec;
use std::collections::BTreeSet;

/// After so many statements without a round trip, the next one is unlikely to need any.
const STATEMENTS_AT_HOME: u32 = 8;

impl<B: Backend> Locker<B> {
    /// Counts a statement on one row of a table. Returns whether it is likely to take no round
    /// trip: the table is borrowed, or has its home here as all that the last statements needed.
    pub fn count_one_row(&self, table: Space) -> bool {
        if self.is_away(table) {
            return self.has_loan(table);
        }
        self.with(|s| {
            s.at_home = s.at_home.saturating_add(1);
            s.at_home > STATEMENTS_AT_HOME
        })
    }

    /// Whether the session can prefetch, and there are other members to ask.
    pub fn prefetches(&self) -> bool {
        let lock_state = self.0.lock_state();
        lock_state.has_peers()
            && lock_state.fencing_token() != 0
            && self.0.may_prefetch()
            && self.0.is_granting()
    }

    /// Whether the session may have any prefetched locks or values.
    pub(super) fn has_prefetched(&self) -> bool {
        self.with(|s| s.prefetch.asker.is_some())
    }

    /// A counter that changes whenever the session gives back what it has prefetched.
    pub fn generation(&self) -> u64 {
        self.with(|s| s.prefetch.generation)
    }

    fn is_missing(&self, table: &Table<'_>, lock: Lock) -> bool {
        !table.serves(lock.key.space)
            && !table.has_loan_for(lock)
            && !table.holds(self.0.slot(), lock)
            && !table.has_prefetched(self.0.slot(), lock)
    }

    /// For each of these locks, whether it would still cost a round trip.
    pub fn missing(&self, locks: impl Iterator<Item = Lock>) -> Vec<bool> {
        (self.0).with_table(|table| locks.map(|lock| self.is_missing(table, lock)).collect())
    }

    /// Whether one of these locks would still cost a round trip.
    pub(super) fn is_any_missing(&self, locks: &[Lock]) -> bool {
        (self.0).with_table(|table| locks.iter().any(|lock| self.is_missing(table, *lock)))
    }

    /// Keeps only the locks that would still cost a round trip.
    pub fn keep_missing(&self, locks: &mut SmallVec<Lock, 4>) {
        (self.0).with_table(|table| locks.retain(|lock| self.is_missing(table, *lock)));
    }

    /// Whether the session would take one of these locks under a loan.
    pub fn is_any_borrowed(&self, locks: &[Lock]) -> bool {
        let me = self.0.slot();
        (self.0).with_table(|table| locks.iter().any(|lock| table.would_borrow(me, *lock)))
    }

    /// Prefetches those of the given locks that would cost a round trip. Returns the GID of the
    /// answer, or 0 if there is none.
    pub async fn prefetch_locks(&self, asker: Asker, locks: &[Lock]) -> Result<Gid, B> {
        let request = Ahead {
            locks: locks[..bounds::PREFETCH_MAX.cap(locks.len())].to_vec(),
            ..Ahead::default()
        };
        let grant = self.prefetch(asker, request).await?;
        Ok(grant.map_or(Gid::ZERO, |grant| grant.gid))
    }

    /// Prefetches locks and values of sequences. The GID of the answer is visible when this
    /// returns. `None` if no request was sent, or no answer came.
    pub async fn prefetch(&self, asker: Asker, request: Ahead) -> Result<Option<Grant>, B> {
        // Prefetching a single lock saves no round trip.
        self.prefetch_at_least(2, asker, request).await
    }

    /// Like [`Locker::prefetch`], for a statement that wants all its locks before it uses one. So
    /// it also prefetches those that a loan covers, because the loan may end at any time.
    pub async fn prefetch_all(&self, asker: Asker, request: Ahead) -> Result<Option<Grant>, B> {
        if request.locks.len() < 2 {
            return Ok(None);
        }
        let locks = request.locks.clone();
        self.take_borrowed(asker, &locks).await?;
        let grant = self.prefetch_at_least(1, asker, request).await?;
        // A loan may have come with the answer.
        self.take_borrowed(asker, &locks).await?;
        Ok(grant)
    }

    async fn take_borrowed(&self, asker: Asker, locks: &[Lock]) -> Result<(), B> {
        if !self.prefetches() || !self.is_any_borrowed(locks) {
            return Ok(());
        }
        let Some(fencing_token) = self.begin_for(asker).await? else {
            return Ok(());
        };
        let gid = self.0.with_table(|t| {
            (t.fencing_token() == fencing_token).then(|| t.prefetch_borrowed(self.0.slot(), locks))
        });
        self.0.await_visible(gid.unwrap_or_default()).await
    }

    /// Notes that a statement is going to prefetch. Returns the fencing token under which it does.
    async fn begin_for(&self, asker: Asker) -> Result<Option<u64>, B> {
        let (me, subtransaction) = (self.0.slot(), self.0.subtransaction());
        Ok(self.begin().await?.inspect(|_| {
            self.with(|s| {
                s.prefetch.asker.get_or_insert(asker);
                s.prefetch.subtransaction = s.prefetch.subtransaction.max(subtransaction);
                let round = &mut s.transaction.round;
                round.get_or_insert_with(|| self.0.with_table(|table| table.next_round(me)));
            });
        }))
    }

    async fn prefetch_at_least(
        &self,
        fewest: usize,
        asker: Asker,
        mut request: Ahead,
    ) -> Result<Option<Grant>, B> {
        if !self.prefetches() {
            return Ok(None);
        }
        self.trim(&mut request);
        if request.locks.len() < fewest && request.draws.is_empty() {
            return Ok(None);
        }
        let Some(fencing_token) = self.begin_for(asker).await? else {
            return Ok(None);
        };
        self.with(|s| {
            let has_none = s.prefetch.values.iter().all(|values| values.count == 0);
            if has_none && !request.draws.is_empty() {
                s.prefetch.last_set = self.0.with_table(|table| table.stocks.last_set());
                s.prefetch.version = self.0.lock_state().version();
            }
        });
        self.before_request(&request);
        let Some(grant) = self.ask_ahead(&request, fencing_token).await? else {
            // Some locks may have been granted all the same, and the session doesn't know which GID
            // it must see for them.
            self.give_back();
            return Ok(None);
        };
        self.with(|s| s.prefetch.values.extend(&grant.values));
        if !self.await_grant(grant.gid).await? {
            self.give_back();
            return Ok(None);
        }
        Ok(Some(grant))
    }

    /// Leaves the locks that would cost a round trip, as far as there is room for them.
    fn trim(&self, request: &mut Ahead) {
        let room = self.0.with_table(|table| {
            request.locks.retain(|lock| self.is_missing(table, *lock));
            (table.prefetch_room(self.0.slot())).min(bounds::PREFETCH_MAX.get())
        });
        let mut seen = BTreeSet::new();
        request.locks.retain(|lock| seen.insert(*lock));
        let mut room = if self.has_overflowed() { 0 } else { room };
        for draw in &mut request.draws {
            draw.key = draw.key.filter(|_| draw.count as usize <= room);
            room -= draw.key.map_or(0, |_| draw.count as usize);
        }
        request.locks.truncate(room);
    }

    /// `None` if the request can't be served now. The ordinary ones that follow will tell why.
    async fn ask_ahead(&self, request: &Ahead, fencing_token: u64) -> Result<Option<Grant>, B> {
        let (fetches, number) = (self.fetched(request), self.0.next_number());
        let patience = request.choice.and_then(|_| self.patience());
        if request.choice.is_some() && self.0.refusal().is_some() {
            if patience.is_none() {
                return Ok(None);
            }
            self.doubt(number, false);
        }
        if !self.begin_asking(number, fencing_token) || !self.0.send_ahead(number, request, fetches)
        {
            return Ok(None);
        }
        let mut sequences = request.draws.iter().map(|draw| draw.sequence);
        let (_trip, awaited) = match request.locks.first() {
            Some(first) => (self.trip_for_lock(first.key.space), Awaited::Prefetch),
            None => (
                sequences.find_map(|sequence| self.trip_to(sequence, Purpose::Values)),
                Awaited::Values,
            ),
        };
        let look = || match self.0.grant(number) {
            None if self.0.must_abort() => Err(self.0.error(Failure::Aborted)),
            None if self.0.lock_state().fencing_token() != fencing_token => Ok(Some(None)),
            grant => Ok(grant),
        };
        let grant = self.0.wait(awaited, patience, look).await;
        if patience.is_some() && matches!(grant, Ok(None)) {
            self.lose_patience();
        }
        let grant = grant.map(Option::flatten);
        if !matches!(grant, Ok(Some(_))) {
            self.give_up();
        }
        grant
    }

    /// The table whose home should move to this member, if any. That is the first table of the
    /// request, once the statement has asked for as many locks as two full requests hold, or the
    /// session has taken many round trips.
    fn fetched(&self, request: &Ahead) -> Option<Space> {
        let draws = request.draws.iter();
        let serials = draws.filter_map(|draw| Some((draw.key?.space, draw.count as usize)));
        let mut all = serials
            .chain(request.locks.iter().map(|lock| (lock.key.space, 1)))
            .peekable();
        let space = all.peek()?.0;
        let count = all.filter(|(of, _)| *of == space).map(|(_, n)| n).sum();
        let asked = self.with(|s| s.prefetch.asked.add(self.0.statement(), count));
        (asked >= 2 * bounds::PREFETCH_MAX.get() || self.fetches()).then_some(space)
    }

    /// Turns a prefetched lock into one that the session uses. This is not for row locks. Returns
    /// false if the session has not prefetched the lock under this fencing token.
    pub(super) fn adopt(&self, lock: Lock, fencing_token: u64) -> bool {
        let me = self.0.slot();
        self.has_prefetched()
            && (self.0).with_table(|t| t.fencing_token() == fencing_token && t.adopt(me, lock))
    }

    /// Turns the newest row lock of the session into a prefetched one. Returns false if that is
    /// another.
    pub(super) async fn set_aside(&self, asker: Asker, lock: Lock) -> Result<bool, B> {
        let me = self.0.slot();
        let is_set_aside = |fencing_token| {
            (self.0).with_table(|t| t.fencing_token() == fencing_token && t.set_aside(me, lock))
        };
        Ok(self.begin_for(asker).await?.is_some_and(is_set_aside))
    }

    /// Releases the prefetched locks and values. The manager learns of that with the next question.
    pub(super) fn release_prefetched(&self) {
        let (asker, values) = self.with(|s| {
            let prefetch = &mut s.prefetch;
            (prefetch.subtransaction, prefetch.generation) = (0, prefetch.generation + 1);
            (prefetch.asker.take(), std::mem::take(&mut prefetch.values))
        });
        if asker.is_some() {
            self.release(|table, me, gid| table.release_prefetched(me, gid));
        }
        // A home takes back only the last values that it has handed out.
        for values in values.into_iter().rev().filter(|v| v.count > 0) {
            if !self.0.with_table(|table| table.put_back_borrowed(values)) {
                // If the queue is full, they leave a gap.
                let version = self.with(|s| s.prefetch.version);
                self.0.hint(Question::PutBack { values, version });
            }
        }
    }

    /// Gives back all prefetched locks and values, without waiting until their homes know.
    pub fn give_back(&self) {
        if self.has_prefetched() {
            self.release_prefetched();
            self.wake_manager();
        }
    }

    /// Called when a statement needs no more locks. If it is the outermost one that has prefetched,
    /// gives back all prefetched locks and values.
    pub async fn done(&self, asker: Asker) {
        if self.with(|s| s.prefetch.asker != Some(asker)) {
            return;
        }
        // No client can meet the lock of a name or of a catalog's row, so a schema change that has
        // only such locks left need not wait for their release.
        let is_seen = asker != Asker::Schema
            || self.0.with_table(|table| {
                let mut locks = table.prefetched_locks(self.0.slot());
                locks.any(|lock| !lock.key.space.is_relation())
            });
        let before = self.with(|s| s.released);
        self.release_prefetched();
        if !is_seen {
            self.with(|s| s.released = before.max(s.released.min(Released::Awaited)));
        }
        self.flush().await;
    }
}
