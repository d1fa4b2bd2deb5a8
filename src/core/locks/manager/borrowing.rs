//! This member as a borrower (`loan.rs`). It asks for loans along with the requests of the sessions
//! that want them, and returns all its loans together.
//!
//! No session takes part in a return. So whoever waits for one is in no deadlock, and a session
//! that hangs holds up nobody.

use super::Manager;
use crate::ids::MemberId;
use crate::limits::READ_LEASE;
use crate::locks::frame::Message;
use crate::locks::key::Space;
use crate::locks::loan::{Loan, LoanRequest, Return};
use crate::locks::server::Server;
use crate::locks::table::Table;
use std::collections::BTreeMap;
use std::time::Duration;

/// A loan is recalled only when it has lasted for so many round trips. Otherwise borrowers that
/// take turns would spend most of their time on handing it over.
const TRIPS_MIN: u32 = 2;
/// A loan ends after so many ticks at the latest. A recall could be stuck behind a change of the
/// directory that this member is slow to deliver.
const TICKS_MAX: u32 = 5;

/// A session that works asks again after each loan. One that has not for so many ticks is idle in
/// its transaction, or hangs.
const IDLE_TICKS: u32 = 2 * TICKS_MAX;

/// What a session wants to borrow.
#[derive(Debug, Default)]
struct Wanted {
    /// The value says whether it is a sequence.
    spaces: BTreeMap<Space, bool>,
    /// Ticks since the session's last request.
    ticks: u32,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// What the sessions want to borrow, by slot.
    requests: BTreeMap<u32, Wanted>,
    /// When the last loan request was sent.
    asked: Duration,
    term: Option<Term>,
}

/// The time from a first loan until all are returned.
#[derive(Debug)]
struct Term {
    /// Until then it may be younger than [`TRIPS_MIN`].
    young_until: Duration,
    /// The recalls that were turned down. The home repeats each, so they count round trips.
    extensions: u32,
    ticks: u32,
}

impl State {
    /// The sessions for which loans are worth keeping.
    fn users(&self) -> impl Iterator<Item = (&u32, &Wanted)> {
        self.requests
            .iter()
            .filter(|(_, wanted)| wanted.ticks < IDLE_TICKS)
    }

    pub fn is_idle(&self) -> bool {
        self.term.is_none()
    }
}

impl<S: Server> Manager<S> {
    /// Notes that a session wants to borrow a table or sequence, from its next request on.
    pub(super) fn want_loan(&mut self, slot: u32, space: Space, is_sequence: bool) {
        if space.is_relation() {
            let requests = self.borrowing.requests.entry(slot).or_default();
            requests.spaces.insert(space, is_sequence);
        }
    }

    /// Notes that a session needs no more loans.
    pub(super) fn end_loan_requests(&mut self, slot: u32) {
        self.borrowing.requests.remove(&slot);
        self.return_unwanted();
    }

    fn return_unwanted(&mut self) {
        let is_wanted = |space| {
            self.borrowing
                .users()
                .any(|(_, w)| w.spaces.contains_key(&space))
        };
        if !(self.server).with_table(|table| table.loans().borrowed().any(is_wanted)) {
            self.return_loans();
        }
    }

    /// Whether a session can take a borrowed value of a sequence now.
    pub(super) fn may_take_value(&self, sequence: Space) -> bool {
        self.borrowing.term.is_some()
            && (self.server.lock_state()).is_confirmed(self.server.now(), READ_LEASE)
            && self.server.with_table(|t| t.has_borrowed_value(sequence))
    }

    /// Called before a request goes to a home. A home hands out no values of a sequence while some
    /// are lent, and lends no further keys until it has got the last ones back.
    pub(super) fn make_way_for(&mut self, mut sequences: impl Iterator<Item = Space>) {
        if self.borrowing.term.is_some()
            && self.server.with_table(|table| {
                let loans = table.loans();
                loans.is_full() || sequences.any(|sequence| loans.is_borrowed(sequence))
            })
        {
            self.return_loans();
        }
    }

    /// Called after a request of a session has gone to a home. A loan then comes with the answer.
    pub(super) fn send_loan_requests(&mut self, slot: u32) {
        let Some(wanted) = self.borrowing.requests.get_mut(&slot) else {
            return;
        };
        wanted.ticks = 0;
        let mut requests = BTreeMap::<MemberId, LoanRequest>::new();
        for (space, is_sequence) in &wanted.spaces {
            let request = requests.entry(self.directory.home(*space).member);
            match (request.or_default(), is_sequence) {
                (request, true) => request.sequences.push(*space),
                (request, false) => request.tables.push(*space),
            }
        }
        let last_set = self.server.with_table(|table| {
            requests.retain(|_, request| {
                !request
                    .spaces()
                    .all(|space| table.loans().is_borrowed(space))
            });
            table.stocks.last_set()
        });
        self.borrowing.asked = self.server.now();
        for (home, request) in requests {
            let request = LoanRequest {
                last_set,
                ..request
            };
            self.send(home, Message::Borrow { slot, request });
        }
    }

    /// Handles a loan that was made for this version of the directory.
    pub(super) fn borrowed(&mut self, home: MemberId, version: u64, mut loan: Loan) {
        // A new home knows nothing of the loan, and has got this member's report already.
        let is_current = |space| version >= self.directory.home(space).epoch;
        loan.tables.retain(|table| is_current(*table));
        let moved = loan.values.extract_if(.., |v| !is_current(v.sequence));
        self.unused.extend(moved);
        if !self.server.with_table(|table| table.borrow(&loan)) {
            let unused = Return {
                tables: loan.tables,
                values: loan.values,
                ..Return::default()
            };
            self.send(home, Message::Return { loan: unused });
            return self.return_loans();
        }
        let now = self.server.now();
        self.borrowing.term.get_or_insert(Term {
            young_until: now + now.saturating_sub(self.borrowing.asked) * TRIPS_MIN,
            extensions: 0,
            ticks: 0,
        });
        self.return_unwanted();
    }

    /// Handles a home at which requests wait for a loan.
    pub(super) fn recalled(&mut self, home: MemberId) {
        let waits = |slot: &u32| self.pending.contains_key(slot) || self.prefetch.is_open(*slot);
        let is_in_use = !self.borrowing.users().all(|(slot, _)| waits(slot));
        let now = self.server.now();
        match &mut self.borrowing.term {
            Some(term) if is_in_use && now < term.young_until && term.extensions < TRIPS_MIN => {
                term.extensions += 1;
                self.send(home, Message::Extend {});
            }
            _ => self.return_loans(),
        }
    }

    pub(super) fn tick_borrowing(&mut self) {
        for wanted in self.borrowing.requests.values_mut() {
            wanted.ticks = wanted.ticks.saturating_add(1);
        }
        if let Some(term) = &mut self.borrowing.term {
            term.ticks += 1;
            if term.ticks >= TICKS_MAX {
                self.return_loans();
            }
        }
    }

    /// Asserts that all that is borrowed has a term, which ticks will end.
    pub(super) fn audit_borrowing(&self, table: &Table<'_>) {
        for space in table.loans().borrowed() {
            let term = self.borrowing.term.as_ref();
            assert!(
                term.is_some_and(|t| t.ticks < TICKS_MAX),
                "the loan of {space:?} has no end"
            );
            assert!(!self.is_home_of(space), "{space:?} is borrowed on its home");
        }
    }

    pub(super) fn return_loans(&mut self) {
        self.end_loans(|_| false);
    }

    /// Ends all loans if the home of one has moved. Called before the reports to the new homes.
    pub(super) fn end_moved_loans(&mut self, has_moved: impl Fn(Space) -> bool + Copy) {
        if (self.server).with_table(|table| table.loans().borrowed().any(has_moved)) {
            self.end_loans(has_moved);
        }
    }

    /// Ends all loans, and tells those homes of it that have not moved.
    fn end_loans(&mut self, has_moved: impl Fn(Space) -> bool) {
        if self.borrowing.term.take().is_none() {
            return;
        }
        // The withdrawal of an abandoned question would otherwise release a key that its session
        // has taken under the loan since.
        self.flush_all();
        let all = self.server.with_table(|table| table.end_borrowing());
        let mut parts = BTreeMap::<MemberId, Return>::new();
        let home = |space| (!has_moved(space)).then(|| self.directory.home(space).member);
        for table in all.tables {
            if let Some(home) = home(table) {
                parts.entry(home).or_default().tables.push(table);
            }
        }
        for held in all.held {
            if let Some(home) = home(held.lock.key.space) {
                parts.entry(home).or_default().held.push(held);
            }
        }
        for values in all.values {
            match home(values.sequence) {
                Some(home) => parts.entry(home).or_default().values.push(values),
                None => self.unused.push(values),
            }
        }
        for (home, part) in parts {
            let gid = all.gid;
            let loan = Return { gid, ..part };
            self.send(home, Message::Return { loan });
        }
    }
}
