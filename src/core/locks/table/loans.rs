//! What sessions and their manager do with the table for loans (`loan.rs`).

use super::{Lists, NONE, Table, bit_of};
use crate::ids::Gid;
use crate::locks::ahead::Values;
use crate::locks::key::{Held, Lock, Space};
use crate::locks::loan::{Loan, Loans, Return};

impl Table<'_> {
    /// Whether this member is the home of a space, and has lent it.
    #[must_use]
    pub fn is_lent(&self, space: Space) -> bool {
        self.head.loans.is_lent(space)
    }

    /// Whether a question about a space costs a round trip, or waits for the end of a loan.
    #[must_use]
    pub fn is_slow(&self, space: Space) -> bool {
        !self.serves(space) || self.is_lent(space)
    }

    /// Whether this member has borrowed a table or sequence.
    #[must_use]
    pub fn is_borrowed(&self, space: Space) -> bool {
        self.head.loans.is_borrowed(space)
    }

    /// Whether a loan lets a session take this lock by itself.
    #[must_use]
    pub fn has_loan_for(&self, lock: Lock) -> bool {
        self.head.loans.covers(lock, self.filters)
    }

    /// Whether this member has borrowed values of a sequence, and some are left.
    pub fn has_borrowed_value(&mut self, sequence: Space) -> bool {
        self.borrowed_values(sequence).is_some_and(|v| v.count > 0)
    }

    /// Adds unused values to the borrowed ones, if they come right before those. Returns whether it
    /// has done so.
    pub fn put_back_borrowed(&mut self, unused: Values) -> bool {
        // The home has made sure that `last_value` has not shown its last draw before the loan. It
        // may have shown earlier ones.
        if self.head.loans.reaches_back(unused.sequence) {
            return false;
        }
        let follows = |next: &&mut Values| {
            (next.since, next.step, next.first)
                == (unused.since, unused.step, unused.nth(unused.count))
        };
        let Some(next) = self.borrowed_values(unused.sequence).filter(follows) else {
            return false;
        };
        (next.first, next.count) = (unused.first, next.count + unused.count);
        true
    }

    /// Drops all values of the sequences of a database, whose number a new one gets.
    pub fn forget_database(&mut self, database: u32) {
        self.stocks.forget_database(database);
        self.head.loans.drop_values_of(database);
    }

    pub(super) fn borrowed_values(&mut self, sequence: Space) -> Option<&mut Values> {
        (self.head.loans).values(sequence, self.stocks.last_set())
    }

    pub(super) fn take_borrowed(&mut self, slot: u32, locks: &[Lock], keeps: bool) -> Option<Gid> {
        if !locks.iter().all(|lock| self.has_loan_for(*lock)) {
            return None;
        }
        for lock in locks.iter().filter(|_| keeps) {
            self.link_unreported(slot, *lock, false);
        }
        Some(self.last_gid(locks))
    }

    /// Whether a loan covers this lock, and the session does not have it yet.
    #[must_use]
    pub fn would_borrow(&self, slot: u32, lock: Lock) -> bool {
        self.has_loan_for(lock) && !self.holds(slot, lock) && !self.has_prefetched(slot, lock)
    }

    /// Gives a session those of these locks that a loan covers, as prefetched ones, so that it has
    /// them even if the loan ends. Returns the GID that it must see.
    pub fn prefetch_borrowed(&mut self, slot: u32, locks: &[Lock]) -> Gid {
        let mut gid = Gid::ZERO;
        for lock in locks.iter().take(self.prefetch_room(slot)).copied() {
            if self.would_borrow(slot, lock) {
                self.link_unreported(slot, lock, true);
                self.lists[slot as usize].prefetched_idle = 0;
                gid = gid.max(self.last_gid(&[lock]));
            }
        }
        gid
    }

    pub(super) fn link_unreported(&mut self, slot: u32, lock: Lock, is_prefetched: bool) {
        debug_assert!(self.is_borrowed(lock.key.space), "{lock:?} is not borrowed");
        self.link(slot, lock, is_prefetched).is_unreported = true;
        self.lists[slot as usize].unreported += 1;
        self.head.loans.unreported += 1;
    }
}

/// What only the manager does.
impl Table<'_> {
    pub(in crate::locks) fn loans(&self) -> &Loans {
        &self.head.loans
    }

    pub(in crate::locks) fn loans_mut(&mut self) -> &mut Loans {
        &mut self.head.loans
    }

    /// Lets sessions use a loan. Returns false if there is no room for it.
    pub(in crate::locks) fn borrow(&mut self, loan: &Loan) -> bool {
        for table in &loan.tables {
            self.raise_floor_in(*table, loan.gid);
        }
        self.head.loans.borrow(loan, self.filters)
    }

    /// Ends all loans that this member has got. From now on, their homes count as told of the locks
    /// that sessions hold.
    pub(in crate::locks) fn end_borrowing(&mut self) -> Return {
        let (tables, values) = self.head.loans.take_borrowed();
        let mut held = Vec::with_capacity(std::mem::take(&mut self.head.loans.unreported));
        for (slot, lists) in (0..).zip(self.lists.iter_mut()) {
            // They are among the newest ones, so the older locks of a large transaction are not
            // read.
            let round = lists.round;
            for mut at in [lists.prefetch, lists.rows] {
                while lists.unreported > 0 && at != NONE {
                    let record = &mut self.records[at as usize];
                    if std::mem::take(&mut record.is_unreported) {
                        let lock = record.lock();
                        held.push(Held { slot, round, lock });
                        lists.unreported -= 1;
                    }
                    at = record.older;
                }
            }
        }
        debug_assert!(
            self.lists.iter().all(|lists| lists.unreported == 0),
            "a return omits locks that are still held"
        );
        let gid = tables.iter().map(|table| self.last_gid_in(*table)).max();
        Return {
            tables,
            held,
            gid: gid.unwrap_or_default(),
            values,
        }
    }

    /// The sessions that may have locks in a relation.
    fn users(&self, space: Space) -> impl Iterator<Item = &Lists> {
        (self.lists.iter()).filter(move |lists| lists.spaces & bit_of(space) != 0)
    }

    /// The number of all row locks of those sessions. It takes no pass over the locks.
    pub(in crate::locks) fn rows_of_users(&self, space: Space) -> usize {
        self.users(space)
            .map(|lists| lists.row_count as usize)
            .sum()
    }

    /// The ids of the keys that sessions of this member hold in a relation.
    pub(in crate::locks) fn keys_in(&self, space: Space) -> impl Iterator<Item = u64> {
        self.users(space)
            .flat_map(|lists| [lists.rows, lists.prefetch])
            .flat_map(|newest| self.listed(newest))
            .filter(move |record| record.space == space)
            .map(|record| record.id)
    }
}
