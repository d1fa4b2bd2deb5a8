//! Decides when a session asks for loans, and of what (`src/core/locks/loan.rs`).

use crate::ids::FIRST_NORMAL_OID;
use crate::locks::key::Space;
use std::collections::BTreeSet;

/// The round trip with which a session begins to borrow. An ordinary statement takes fewer, and a
/// loan would only delay the other members.
const FIRST_TRIP: u32 = 3;
/// A round trip for so many keys is nearly worth its time. Only the eighth of those begins a loan.
const MANY_KEYS: usize = 64;
const FIRST_LARGE_TRIP: u32 = 8;
/// A round trip for so many keys does not count.
const VERY_MANY_KEYS: usize = 512;
/// A session names at most so many before one round trip, because its queue of messages is short.
const NAMED_MAX: usize = 6;

/// A table, or a sequence if the flag is set.
pub type Lendable = (Space, bool);

/// The round trips that a session has taken for one request of its client, in one transaction.
#[derive(Default, Debug)]
pub struct LoanPolicy {
    trips: u32,
    large_trips: u32,
    /// What they were for.
    used: BTreeSet<Lendable>,
    /// Those of them that the lock manager does not know of yet.
    untold: Vec<Lendable>,
}

impl LoanPolicy {
    /// No round trip so far.
    #[must_use]
    pub const fn new() -> LoanPolicy {
        LoanPolicy {
            trips: 0,
            large_trips: 0,
            used: BTreeSet::new(),
            untold: Vec::new(),
        }
    }

    /// Counts a round trip for so many keys and values. Returns what the session now wants to
    /// borrow, beside what earlier calls have returned. Catalogs are never borrowed.
    pub fn before_trip(
        &mut self,
        keys: usize,
        spaces: impl Iterator<Item = Lendable>,
    ) -> Vec<Lendable> {
        let mut of_users = spaces.filter(|(s, _)| s.0 >= FIRST_NORMAL_OID).peekable();
        match of_users.peek().map(|_| keys) {
            Some(..MANY_KEYS) => self.trips += 1,
            Some(MANY_KEYS..VERY_MANY_KEYS) => self.large_trips += 1,
            _ => {}
        }
        self.untold
            .extend(of_users.filter(|new| self.used.insert(*new)));
        match self.is_borrowing() {
            true => (self.untold).split_off(self.untold.len().saturating_sub(NAMED_MAX)),
            false => Vec::new(),
        }
    }

    /// Whether the session has taken enough round trips to borrow.
    #[must_use]
    pub fn is_borrowing(&self) -> bool {
        self.trips >= FIRST_TRIP || self.large_trips >= FIRST_LARGE_TRIP
    }
}

/// The round trips of one request of a client that loans have not saved, over all its transactions.
#[derive(Clone, Copy, Debug)]
pub struct Trips {
    count: u32,
    /// The uses of loans since the last round trip.
    uses: u32,
}

impl Trips {
    /// No round trip so far.
    pub const NONE: Trips = Trips { count: 0, uses: 0 };
    /// From this round trip on, the request asks for homes to move to its member. Loans leave so
    /// many only where they can't help, as for rows of others.
    const FETCH: u32 = 64;
    /// A round trip after so many uses of a loan only renews it, and does not count.
    const GOOD_USES: u32 = 16;

    /// Counts locks or a value that were taken under a loan.
    pub fn count_use(&mut self) {
        self.uses = self.uses.saturating_add(1);
    }

    /// Counts a round trip. Returns whether it should also ask for its home to move.
    pub fn fetches(&mut self) -> bool {
        let counts = std::mem::take(&mut self.uses) < Trips::GOOD_USES;
        self.count = self.count.saturating_add(counts.into());
        counts && self.count >= Trips::FETCH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: Lendable = (Space(20_000, 0), false);
    const SEQUENCE: Lendable = (Space(20_001, 0), true);
    const PARENT: Lendable = (Space(20_002, 0), false);
    const CATALOG: Lendable = (Space(1259, 0), false);

    #[test]
    fn trips_that_only_renew_a_loan_fetch_no_home() {
        let mut trips = Trips::NONE;
        assert!(!(1..Trips::FETCH).any(|_| trips.fetches()));
        (0..Trips::GOOD_USES).for_each(|_| trips.count_use());
        assert_eq!([trips.fetches(), trips.fetches()], [false, true]);
    }

    #[test]
    fn the_third_trip_names_all_so_far_and_later_ones_name_what_is_new() {
        let mut loan_policy = LoanPolicy::new();
        let mut trip = |space| loan_policy.before_trip(1, [space].into_iter());
        assert_eq!(trip(SEQUENCE), []);
        assert_eq!(trip(TABLE), []);
        assert_eq!(trip(SEQUENCE), [SEQUENCE, TABLE]);
        assert_eq!(trip(TABLE), []);
        assert_eq!(trip(PARENT), [PARENT]);
    }

    #[test]
    fn many_are_named_over_several_trips_and_the_newest_first() {
        let mut loan_policy = LoanPolicy::new();
        let all = Vec::from_iter((0..8).map(|n| (Space(20_000 + n, 0), false)));
        let mut trip = || loan_policy.before_trip(8, all.iter().copied());
        assert_eq!([trip(), trip()], [[], []]);
        assert_eq!((trip(), trip()), (all[2..].to_vec(), all[..2].to_vec()));
    }

    #[test]
    fn catalogs_and_very_large_requests_do_not_count_and_large_ones_count_less() {
        let mut loan_policy = LoanPolicy::new();
        for _ in 1..FIRST_LARGE_TRIP {
            assert_eq!(
                loan_policy.before_trip(VERY_MANY_KEYS, [TABLE].into_iter()),
                []
            );
            assert_eq!(loan_policy.before_trip(1, [CATALOG].into_iter()), []);
            assert_eq!(loan_policy.before_trip(MANY_KEYS, [TABLE].into_iter()), []);
        }
        assert!(!loan_policy.is_borrowing());
        assert_eq!(
            loan_policy.before_trip(MANY_KEYS, [TABLE].into_iter()),
            [TABLE]
        );
    }
}
