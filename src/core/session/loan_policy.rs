//! Decides when a session asks for loans, and of what (`src/core/locks/loan.rs`).

use crate::bounds;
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
/// A transaction borrows from this round trip on, even if its client sends one statement at a time.
const FIRST_TRANSACTION_TRIP: u32 = 6;
/// It stops when it has had so many more round trips than uses of loans. A slow client's loans end
/// before its next statement comes, and only delay others.
const VAIN_TRIPS_MAX: u32 = 24;
/// A loan with so many uses is worth repeating.
const REPEATED_USES: u32 = 8;
/// A session names at most so many before one round trip, because its queue of messages is short.
const NAMED_MAX: usize = 6;
/// A session that wants as many spaces as a home can lend begins anew after so many round trips for
/// further ones. A job over all tables has left the first ones behind by then, and a batch that
/// alternates between many partitions still saves nearly all that loans can save.
const UNWANTED_TRIPS_MAX: u32 = 1024;

/// A table, or a sequence if the flag is set.
pub type Lendable = (Space, bool);

/// What a session has needed since it last did without loans.
#[derive(Debug)]
struct Demand {
    trips: u32,
    large_trips: u32,
    uses: u32,
    /// The first tables and sequences of those round trips and uses, in their order.
    needed: Vec<Lendable>,
    /// All that the session wants if it borrows. Each of its round trips carries them to their
    /// homes, so they are no more than a home can lend.
    wanted: BTreeSet<Lendable>,
    /// How often a round trip was for one that had no room among them.
    unwanted_trips: u32,
    /// Those of them that the lock manager does not know of yet.
    untold: Vec<Lendable>,
    is_borrowing: bool,
    /// Whether the loan began with a request for which alone it was not worth it.
    spans_requests: bool,
}

impl Demand {
    const NONE: Demand = Demand {
        trips: 0,
        large_trips: 0,
        uses: 0,
        needed: Vec::new(),
        wanted: BTreeSet::new(),
        unwanted_trips: 0,
        untold: Vec::new(),
        is_borrowing: false,
        spans_requests: false,
    };

    fn need(&mut self, one: Lendable) {
        if self.needed.len() < NAMED_MAX && !self.needed.contains(&one) {
            self.needed.push(one);
        }
    }

    fn want(&mut self, one: Lendable) {
        if self.wanted.contains(&one) {
            return;
        }
        if bounds::LOANS_MAX.is_reached_by(self.wanted.len()) {
            self.unwanted_trips = self.unwanted_trips.saturating_add(1);
        } else {
            self.wanted.insert(one);
            self.untold.push(one);
        }
    }
}

/// When a session borrows. Any choice is safe, and only changes who waits for a round trip.
#[derive(Debug)]
pub struct LoanPolicy {
    demand: Demand,
    transaction_trips: u32,
    transaction_uses: u32,
    /// What the last request needed whose loan was worth repeating. A request that begins with the
    /// same table or sequence is likely to be the same function or batch, and borrows at once.
    last_needed: Vec<Lendable>,
}

impl LoanPolicy {
    /// That of a new session.
    pub const NEW: LoanPolicy = LoanPolicy {
        demand: Demand::NONE,
        transaction_trips: 0,
        transaction_uses: 0,
        last_needed: Vec::new(),
    };

    /// Counts a round trip for so many keys and values. Returns what the session now wants to
    /// borrow, beside what earlier calls have returned. Catalogs are never borrowed.
    pub fn before_trip(
        &mut self,
        keys: usize,
        spaces: impl Iterator<Item = Lendable>,
    ) -> Vec<Lendable> {
        let mut of_users = spaces.filter(|(s, _)| s.0 >= FIRST_NORMAL_OID).peekable();
        match of_users.peek().map(|first| (keys, *first)) {
            Some((..MANY_KEYS, first)) => self.count_small_trip(first),
            Some((MANY_KEYS..VERY_MANY_KEYS, _)) => self.demand.large_trips += 1,
            _ => {}
        }
        let demand = &mut self.demand;
        for one in of_users {
            demand.need(one);
            demand.want(one);
        }
        demand.is_borrowing |= demand.trips >= FIRST_TRIP || demand.large_trips >= FIRST_LARGE_TRIP;
        match demand.is_borrowing {
            true => (demand.untold).split_off(demand.untold.len().saturating_sub(NAMED_MAX)),
            false => Vec::new(),
        }
    }

    fn count_small_trip(&mut self, first: Lendable) {
        self.demand.trips += 1;
        self.transaction_trips = self.transaction_trips.saturating_add(1);
        self.demand.is_borrowing |= self.is_long_transaction();
        if self.demand.needed.is_empty() && self.last_needed.first() == Some(&first) {
            self.demand.is_borrowing = true;
            // They are remembered again only if this loan is worth it, too.
            self.last_needed
                .drain(..)
                .for_each(|one| self.demand.want(one));
        }
    }

    fn is_long_transaction(&self) -> bool {
        let end = self.transaction_uses.saturating_add(VAIN_TRIPS_MAX);
        (FIRST_TRANSACTION_TRIP..end).contains(&self.transaction_trips)
    }

    /// Counts locks or a value that were taken under a loan.
    pub fn count_use(&mut self, of: Lendable) {
        self.transaction_uses = self.transaction_uses.saturating_add(1);
        if self.demand.is_borrowing {
            self.demand.uses = self.demand.uses.saturating_add(1);
            self.demand.need(of);
        }
    }

    /// Whether the session asks for loans.
    #[must_use]
    pub fn is_borrowing(&self) -> bool {
        self.demand.is_borrowing
    }

    /// Whether the session should give back its loans, to make room for what it needs now.
    #[must_use]
    pub fn has_moved_on(&self) -> bool {
        self.demand.unwanted_trips >= UNWANTED_TRIPS_MAX
    }

    /// Notes the end of a client's request. Returns whether the loans stay for the next one.
    pub fn keeps_after_request(&mut self) -> bool {
        let keeps = self.is_borrowing() && self.is_long_transaction();
        self.demand.spans_requests |= keeps && self.demand.uses < REPEATED_USES;
        keeps
    }

    /// Notes that the transaction has taken its last lock.
    pub fn end_transaction(&mut self) {
        (self.transaction_trips, self.transaction_uses) = (0, 0);
    }

    /// Notes that the lock manager borrows nothing for this session any more.
    pub fn end_borrowing(&mut self) {
        let demand = std::mem::replace(&mut self.demand, Demand::NONE);
        if demand.uses >= REPEATED_USES && !demand.spans_requests {
            self.last_needed = demand.needed;
        }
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
        let mut loan_policy = LoanPolicy::NEW;
        let mut trip = |space| loan_policy.before_trip(1, [space].into_iter());
        assert_eq!(trip(SEQUENCE), []);
        assert_eq!(trip(TABLE), []);
        assert_eq!(trip(SEQUENCE), [SEQUENCE, TABLE]);
        assert_eq!(trip(TABLE), []);
        assert_eq!(trip(PARENT), [PARENT]);
    }

    /// Runs a request that is a transaction. Returns what each round trip has named.
    fn call(policy: &mut LoanPolicy, trips: &[Lendable], uses: &[Lendable]) -> Vec<Vec<Lendable>> {
        let named = trips
            .iter()
            .map(|one| policy.before_trip(1, [*one].into_iter()));
        let named = named.collect();
        uses.iter().for_each(|one| policy.count_use(*one));
        policy.end_transaction();
        policy.end_borrowing();
        named
    }

    #[test]
    fn a_loan_is_repeated_at_once_with_what_was_needed_as_long_as_it_is_used() {
        let (mut policy, uses) = (LoanPolicy::NEW, [SEQUENCE; REPEATED_USES as usize]);
        call(&mut policy, &[TABLE, PARENT, SEQUENCE], &uses);
        assert_eq!(call(&mut policy, &[PARENT, TABLE], &[]), [[], []]);
        assert_eq!(
            call(&mut policy, &[TABLE], &uses),
            [[TABLE, PARENT, SEQUENCE]]
        );
        assert_eq!(call(&mut policy, &[TABLE], &[]), [[TABLE, SEQUENCE]]);
        assert_eq!(call(&mut policy, &[TABLE], &[]), [[]]);
    }

    #[test]
    fn a_long_transaction_keeps_its_loans_between_statements_while_it_uses_them() {
        for (uses, last) in [(0, VAIN_TRIPS_MAX - 1), (1, 99)] {
            let mut policy = LoanPolicy::NEW;
            let keeping = (1..100).filter(|_| {
                policy.before_trip(1, [TABLE].into_iter());
                (0..uses).for_each(|_| policy.count_use(TABLE));
                let keeps = policy.keeps_after_request();
                if !keeps {
                    policy.end_borrowing();
                }
                keeps
            });
            assert!(keeping.eq(FIRST_TRANSACTION_TRIP..=last));
            call(&mut policy, &[], &[]);
            assert_eq!(call(&mut policy, &[TABLE], &[]), [[]]);
        }
    }

    #[test]
    fn many_are_named_over_several_trips_and_the_newest_first() {
        let mut loan_policy = LoanPolicy::NEW;
        let all = Vec::from_iter((0..8).map(|n| (Space(20_000 + n, 0), false)));
        let mut trip = || loan_policy.before_trip(8, all.iter().copied());
        assert_eq!([trip(), trip()], [[], []]);
        assert_eq!((trip(), trip()), (all[2..].to_vec(), all[..2].to_vec()));
    }

    #[test]
    fn a_job_over_all_tables_wants_no_more_than_a_home_lends_and_then_moves_on() {
        let mut policy = LoanPolicy::NEW;
        let mut tables = (20_000..).map(|oid| (Space(oid, 0), false));
        let mut named = 0;
        while !policy.has_moved_on() {
            named += policy.before_trip(1, tables.next().into_iter()).len();
            assert!(named <= crate::limits::LOANS_MAX);
        }
        assert_eq!(named, crate::limits::LOANS_MAX);
        policy.end_borrowing();
        assert!(!policy.has_moved_on());
        let next = tables.next().expect("a further table");
        assert_eq!(policy.before_trip(1, [next].into_iter()), []);
        assert_eq!(policy.before_trip(1, [next].into_iter()), []);
        assert_eq!(policy.before_trip(1, [next].into_iter()), [next]);
    }

    #[test]
    fn catalogs_and_very_large_requests_do_not_count_and_large_ones_count_less() {
        let mut loan_policy = LoanPolicy::NEW;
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
