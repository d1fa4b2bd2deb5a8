//! Loans: a home lets another member grant the keys of some tables, and hand out the next values of
//! some sequences, for a moment. So a session that locks row after row there pays no round trips.
//!
//! Why no key is granted twice: a loan lists the keys that anybody but its borrower holds or
//! awaits. The home goes on granting the listed keys, and the borrower asks for them as usual. The
//! borrower grants all other keys to its own sessions, and the home keeps back the requests of
//! everybody else for them. The loan ends in one of three ways. The borrower returns it, with the
//! keys that it still holds. Or the home changes, and then the borrower reports those keys like any
//! others. Or the borrower's fencing token expires, and then its changesets fail.
//! A filter (`filter.rs`) may stand for a long list. All keys in it then count as listed.
//!
//! Why the values of a sequence keep rising: the home hands out none while some are lent. The
//! borrower hands them out only under its lease, which the home outlasts if the borrower is lost.

use super::ahead::Values;
use super::filter::{self, Filter};
use super::key::{Held, Lock, Mode, Space};
use crate::bounds;
use crate::codec::fields;
use crate::ids::Gid;
use crate::limits::{LISTED_KEYS_MAX, LOANS_MAX};

/// The tables and sequences that a session wants to borrow from one home.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct LoanRequest {
    /// The tables.
    pub tables: Vec<Space>,
    /// The sequences.
    pub sequences: Vec<Space>,
    /// The last setval of any sequence that the session's member has applied.
    pub last_set: Gid,
}

impl LoanRequest {
    pub(super) fn spaces(&self) -> impl Iterator<Item = Space> {
        self.tables.iter().chain(&self.sequences).copied()
    }
}

/// What a home lends.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Loan {
    /// The tables.
    pub tables: Vec<Space>,
    /// The ids of their keys that stay with the home.
    pub listed: Vec<u64>,
    /// Further such keys, for the tables that have too many for that list.
    pub filters: Vec<Filter>,
    /// All that was done under their other keys is visible with this GID.
    pub gid: Gid,
    /// The next values of the sequences.
    pub values: Vec<Values>,
    /// As in the loan request. A later setval makes the values void.
    pub last_set: Gid,
}

impl Loan {
    pub(super) fn filter_words(&self) -> usize {
        self.filters.iter().map(|filter| filter.words.len()).sum()
    }
}

/// What a borrower gives back to one home.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Return {
    /// The tables.
    pub tables: Vec<Space>,
    /// The locks that its sessions have taken under the loan, and still hold.
    pub held: Vec<Held>,
    /// All that was done under those that they have released is visible with this GID.
    pub gid: Gid,
    /// For each sequence, the values that nobody has got. There may be none.
    pub values: Vec<Values>,
}

fields!(LoanRequest {
    tables,
    sequences,
    last_set
});
fields!(Loan {
    tables,
    listed,
    filters,
    gid,
    values,
    last_set
});
fields!(Return {
    tables,
    held,
    gid,
    values
});

/// A sorted set in shared memory. All bytes 0 are an empty one.
#[derive(Debug)]
#[repr(C)]
struct Set<T, const N: usize> {
    count: usize,
    items: [T; N],
}

impl<T: Copy + Default, const N: usize> Default for Set<T, N> {
    fn default() -> Self {
        Set {
            count: 0,
            items: [T::default(); N],
        }
    }
}

impl<T: Copy + Ord, const N: usize> Set<T, N> {
    fn all(&self) -> &[T] {
        &self.items[..self.count]
    }

    fn contains(&self, item: T) -> bool {
        self.all().binary_search(&item).is_ok()
    }

    fn room(&self) -> usize {
        N - self.count
    }

    fn extend(&mut self, new: &[T]) {
        self.items[self.count..][..new.len()].copy_from_slice(new);
        self.count += new.len();
        self.items[..self.count].sort_unstable();
    }

    fn remove(&mut self, item: T) {
        if let Ok(at) = self.all().binary_search(&item) {
            self.items.copy_within(at + 1..self.count, at);
            self.count -= 1;
        }
    }

    fn take(&mut self) -> &[T] {
        &self.items[..std::mem::take(&mut self.count)]
    }
}

/// The borrowed values of a sequence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[repr(C)]
struct Borrowed {
    /// The sequence is the first field of `Values`, so using values keeps the order of the set.
    values: Values,
    last_set: Gid,
    /// The first value that was lent.
    first: i64,
}

/// What this member has borrowed and lent, as its sessions see it. It is a part of the lock table.
#[derive(Default, Debug)]
#[repr(C)]
pub(super) struct Loans {
    /// What it has lent as a home.
    lent: Set<Space, LOANS_MAX>,
    tables: Set<Space, LOANS_MAX>,
    /// The listed keys of all these tables. An id that two of them share only costs a round trip.
    listed: Set<u64, LISTED_KEYS_MAX>,
    /// The tables that have a filter, each with the bounds of its words in `Table::filters`.
    filters: Set<(Space, usize, usize), LOANS_MAX>,
    sequences: Set<Borrowed, LOANS_MAX>,
    /// The number of locks that sessions hold, and that their homes don't know of.
    pub unreported: usize,
}

impl Loans {
    pub fn clear(&mut self) {
        (self.lent.count, self.unreported) = (0, 0);
        self.take_borrowed();
    }

    pub fn is_lent(&self, space: Space) -> bool {
        self.lent.contains(space)
    }

    pub fn lent(&self) -> &[Space] {
        self.lent.all()
    }

    /// The caller lends at most [`LOANS_MAX`] spaces at a time.
    pub fn lend(&mut self, space: Space) {
        debug_assert!(!self.is_lent(space), "{space:?} is lent twice");
        self.lent.extend(&[space]);
    }

    pub fn end_lending(&mut self, space: Space) {
        self.lent.remove(space);
    }

    /// Returns false if there is no room for the loan.
    pub fn borrow(&mut self, loan: &Loan, words: &mut [u64]) -> bool {
        debug_assert!(
            !loan.tables.iter().any(|table| self.is_borrowed(*table)),
            "a table is borrowed twice"
        );
        let mut end = self.filters.all().iter().map(|f| f.2).max().unwrap_or(0);
        let has_room = loan.filters.len() <= self.filters.room()
            && end + loan.filter_words() <= words.len()
            && loan.tables.len() <= self.tables.room()
            && loan.listed.len() <= self.listed.room()
            && loan.values.len() <= self.sequences.room();
        if has_room {
            let borrowed = |values: &Values| Borrowed {
                values: *values,
                last_set: loan.last_set,
                first: values.first,
            };
            self.tables.extend(&loan.tables);
            self.listed.extend(&loan.listed);
            for filter in &loan.filters {
                let start = end;
                end += filter.words.len();
                words[start..end].copy_from_slice(&filter.words);
                self.filters.extend(&[(filter.space, start, end)]);
            }
            (self.sequences).extend(&Vec::from_iter(loan.values.iter().map(borrowed)));
        }
        has_room
    }

    /// Ends all borrowing. Returns the tables, and the values that are left.
    pub fn take_borrowed(&mut self) -> (Vec<Space>, Vec<Values>) {
        self.listed.take();
        self.filters.take();
        let values = self.sequences.take().iter().map(|one| one.values);
        (self.tables.take().to_vec(), values.collect())
    }

    pub fn borrowed(&self) -> impl Iterator<Item = Space> {
        let sequences = self.sequences.all().iter().map(|one| one.values.sequence);
        self.tables.all().iter().copied().chain(sequences)
    }

    pub fn is_borrowed(&self, space: Space) -> bool {
        self.tables.contains(space) || self.place_of(space).is_some()
    }

    /// Whether a return would take more than one turn of the home, if it had any more locks.
    pub fn is_full(&self) -> bool {
        bounds::LOCKS_IN_SLICE.is_reached_by(self.unreported)
    }

    /// Whether a session may take a lock without its home. [`Mode::Whole`] must also keep others
    /// from the listed keys, so only the home can grant it.
    pub fn covers(&self, lock: Lock, words: &[u64]) -> bool {
        let has_key = |&(space, start, end): &(Space, usize, usize)| {
            space == lock.key.space && filter::contains(&words[start..end], lock.key.id)
        };
        self.tables.contains(lock.key.space)
            && lock.mode != Mode::Whole
            && !self.listed.contains(lock.key.id)
            && !self.filters.all().iter().any(has_key)
            && !self.is_full()
    }

    /// Drops the borrowed values of a database.
    pub fn drop_values_of(&mut self, database: u32) {
        let all = self.sequences.items[..self.sequences.count].iter_mut();
        for borrowed in all.filter(|one| one.values.sequence.1 == database) {
            borrowed.values.count = 0;
        }
    }

    fn place_of(&self, sequence: Space) -> Option<usize> {
        let all = self.sequences.all();
        (all.binary_search_by_key(&sequence, |one| one.values.sequence)).ok()
    }

    /// Whether the borrowed values of a sequence begin before the first one that was lent.
    pub fn reaches_back(&self, sequence: Space) -> bool {
        self.place_of(sequence).is_some_and(|at| {
            let Borrowed { values, first, .. } = self.sequences.items[at];
            first.cmp(&values.first) == values.step.cmp(&0)
        })
    }

    /// The borrowed values of a sequence, unless a setval may have made them void. `last_set` is
    /// the last one that this member has applied.
    pub fn values(&mut self, sequence: Space, last_set: Gid) -> Option<&mut Values> {
        let borrowed = &mut self.sequences.items[self.place_of(sequence)?];
        (borrowed.last_set >= last_set).then_some(&mut borrowed.values)
    }
}
