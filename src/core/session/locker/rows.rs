//! Locks of rows and unique keys.

use super::Locker;
use super::asking::Outcome;
use super::backend::{Backend, Failure, Result};
use super::state::Asker;
use crate::ids::Gid;
use crate::locks::key::{Lock, Mode};
use crate::locks::request::{Acquire, KEYS_MAX, Locks, WaitPolicy};
use crate::locks::table::Table;

/// Whether the session with this slot need not ask for a lock.
type Holds = fn(&Table<'_>, u32, Lock) -> bool;

enum Step {
    /// The transaction has the first lock.
    Held,
    /// The session must lock the whole relation first.
    Overflow,
    /// The session asks for these first locks, and records them or not.
    Ask(Locks, bool),
}

fn whole(of: Lock) -> Lock {
    Lock::new(of.key.space, 0, Mode::Whole)
}

impl<B: Backend> Locker<B> {
    /// The number of the transaction's row locks.
    pub fn row_count(&self) -> u32 {
        self.with(|s| s.transaction.rows)
    }

    /// Whether the lock table no longer has each of the transaction's row locks.
    pub fn has_overflowed(&self) -> bool {
        self.with(|s| s.transaction.has_overflowed)
    }

    /// Whether the transaction has asked for a row.
    pub fn has_asked_for_rows(&self) -> bool {
        self.with(|s| s.transaction.round.is_some())
    }

    /// Notes that the next locks are of a row that the heap may not lock after all.
    pub fn begin_try(&self) {
        self.with(|s| s.transaction.tried = s.transaction.tried.or(Some(s.transaction.rows)));
    }

    /// The last commit under a rival of the locks since [`Locker::begin_try`], once the heap has
    /// locked the row. Locks exclude only members, so the grant may have come before that commit.
    pub fn last_rival(&self) -> Gid {
        match self.with(|s| s.transaction.tried) {
            _ if self.has_overflowed() => self.0.visible(),
            Some(kept) if kept < self.row_count() => {
                (self.0).with_table(|table| table.last_gid_after(self.0.slot(), kept))
            }
            _ => Gid::ZERO,
        }
    }

    /// Notes that the locks since [`Locker::begin_try`] stay.
    pub fn keep_tried(&self) {
        self.with(|s| s.transaction.tried = None);
    }

    /// Releases these locks. One server has no lock on a row that is gone or was skipped.
    pub async fn release_tried(&self) {
        if let Some(kept) = self.with(|s| s.transaction.tried.take()) {
            self.release_rows(kept);
            self.flush().await;
        }
    }

    /// Releases the newest row locks, until `kept` are left, and ends a try.
    pub fn release_rows(&self, kept: u32) {
        self.release_newest(kept);
        self.with(|s| s.transaction.tried = None);
    }

    /// Releases the newest row locks at once, until `kept` are left. A try goes on.
    pub async fn give_back_rows(&self, kept: u32) {
        self.release_newest(kept);
        self.flush().await;
    }

    fn release_newest(&self, kept: u32) {
        if self.has_asked_for_rows() {
            self.release(|table, me, gid| table.release_rows(me, kept, gid));
        }
        self.with(|s| s.transaction.rows = kept.min(s.transaction.rows));
    }

    /// Whether the transaction may have the row of one of these locks, in any mode.
    pub fn may_have_any_row(&self, locks: &[Lock]) -> bool {
        let me = self.0.slot();
        let mut weakest = (locks.iter()).map(|l| Lock::new(l.key.space, l.key.id, Mode::KeyShare));
        self.has_overflowed() || (self.0).with_table(|t| weakest.any(|lock| t.holds(me, lock)))
    }

    /// Waits for the lock of a row, and then has it as a prefetched one.
    pub async fn await_turn(&self, lock: Lock, asker: Asker) -> Result<(), B> {
        let before = self.row_count();
        (self.acquire_rows(&[lock], WaitPolicy::Wait {}, true)).await?;
        if self.row_count() > before && self.set_aside(asker, lock).await? {
            self.with(|s| s.transaction.rows -= 1);
        }
        Ok(())
    }

    /// Gets locks, waits for their GID, and returns that. `None` if one is not free and
    /// `wait_policy` doesn't wait. The session holds them afterwards if `keeps`.
    pub async fn acquire_rows(
        &self,
        locks: &[Lock],
        wait_policy: WaitPolicy,
        keeps: bool,
    ) -> Result<Option<Gid>, B> {
        let holds: Holds = |table, me, lock| table.holds(me, lock);
        self.acquire_missing(locks, wait_policy, keeps, holds).await
    }

    /// The same for a row that another transaction has made. This one may have its key as a new
    /// one, after a speculative insertion that has failed, or for another value with that hash.
    pub async fn acquire_old_row(
        &self,
        locks: &[Lock],
        wait_policy: WaitPolicy,
    ) -> Result<Option<Gid>, B> {
        let holds: Holds = |table, me, lock| table.holds_old(me, lock);
        self.acquire_missing(locks, wait_policy, true, holds).await
    }

    async fn acquire_missing(
        &self,
        locks: &[Lock],
        wait_policy: WaitPolicy,
        keeps: bool,
        holds: Holds,
    ) -> Result<Option<Gid>, B> {
        let (mut rest, mut gid) = (locks, Gid::ZERO);
        let held = self.row_count();
        // After each ordinary request, which may have waited, it asks for all the rest again.
        let is_many = locks.len() > KEYS_MAX && wait_policy != (WaitPolicy::Try {});
        let mut asks_ahead = is_many;
        while let Some(first) = rest.first() {
            let Some(fencing_token) = self.begin().await? else {
                return Ok(Some(gid));
            };
            let (locks, keeps, count) = match self.next_step(rest, fencing_token, keeps, holds) {
                Step::Held => {
                    rest = &rest[1..];
                    continue;
                }
                // On the home, a pass over the rest for every few locks would take quadratic time.
                Step::Ask(asked, true)
                    if asked.len() < rest.len() && asks_ahead && self.is_any_missing(&asked) =>
                {
                    asks_ahead = false;
                    gid = gid.max(self.prefetch_locks(Asker::Request, rest).await?);
                    continue;
                }
                Step::Overflow => (Locks::first_of(&[whole(*first)]), true, 0),
                Step::Ask(locks, keeps) => (locks, keeps, locks.len()),
            };
            let request = Acquire {
                locks,
                wait_policy,
                keeps,
            };
            let rows = self.row_count();
            let outcome = self.acquire(request, fencing_token).await;
            if let Ok(Outcome::Granted(granted)) = outcome {
                self.with(|s| s.transaction.rows += if keeps { locks.len() as u32 } else { 0 });
                (rest, gid, asks_ahead) = (&rest[count..], gid.max(granted), is_many);
                continue;
            }
            // The grant may have come just as the session gave up.
            self.release(|table, me, gid| table.release_rows(me, rows, gid));
            match outcome? {
                Outcome::Busy => return Ok(None),
                Outcome::Closed => return Err(self.0.error(Failure::Unavailable)),
                Outcome::Lost
                    if self.has_locks() && self.0.lock_state().has_lost(fencing_token) =>
                {
                    return Err(self.0.error(Failure::LocksLost));
                }
                _ => self.flush().await,
            }
        }
        if is_many {
            self.done(Asker::Request).await;
        }
        if wait_policy != (WaitPolicy::Claim {}) && !self.accept_grant(gid, wait_policy).await? {
            self.give_back_rows(held).await;
            return Ok(None);
        }
        Ok(Some(gid))
    }

    fn next_step(&self, locks: &[Lock], fencing_token: u64, keeps: bool, holds: Holds) -> Step {
        let (me, subtransaction) = (self.0.slot(), self.0.subtransaction());
        let first = Locks::first_of(locks);
        self.with(|s| {
            let t = &mut s.transaction;
            t.marks.before_capture(subtransaction, || t.rows);
            self.0.with_table(|table| {
                t.round.get_or_insert_with(|| table.next_round(me));
                let may_have = s.prefetch.asker.is_some() && table.fencing_token() == fencing_token;
                let is_new = |lock: &&Lock| {
                    !(holds(table, me, **lock) || may_have && table.has_prefetched(me, **lock))
                };
                let count = first.iter().take_while(is_new).count();
                if count == 0 {
                    if keeps && !holds(table, me, first[0]) && table.adopt(me, first[0]) {
                        t.rows += 1;
                    }
                    return Step::Held;
                }
                let new = Locks::first_of(&first[..count]);
                if !keeps || t.has_overflowed && table.holds(me, whole(first[0])) {
                    Step::Ask(new, false)
                } else if table.overflows(me) {
                    t.has_overflowed = true;
                    Step::Overflow
                } else {
                    Step::Ask(new, true)
                }
            })
        })
    }
}
