//! A session that keeps asking for locks or values has its member borrow their tables and sequences
//! (`src/core/locks/loan.rs`). It then takes them in shared memory, as on their home.

use super::Locker;
use super::backend::{Backend, Note};
use crate::locks::ahead::Ahead;
use crate::locks::key::Space;
use crate::locks::request::Question;
use crate::locks::table::Table;
use crate::session::loan_policy::{Lendable, Trips};

impl<B: Backend> Locker<B> {
    /// Counts a round trip. Returns whether it should also ask for its home to move to this member.
    pub(super) fn fetches(&self) -> bool {
        self.0.note(Note::Trip);
        self.with(|s| s.trips.fetches())
    }

    /// Whether the session may ask for loans.
    pub(super) fn borrows(&self) -> bool {
        self.0.lock_state().has_group() && self.0.may_borrow()
    }

    /// Whether it does so now.
    pub fn is_borrowing(&self) -> bool {
        self.with(|s| s.loan_policy.is_borrowing())
    }

    /// Whether the session's member has borrowed a table or sequence for it.
    pub fn has_loan(&self, space: Space) -> bool {
        self.is_borrowing() && self.0.with_table(|table| table.is_borrowed(space))
    }

    /// Whether the next value of a sequence comes from a loan.
    pub fn has_borrowed_value(&self, sequence: Space) -> bool {
        (self.0).with_table(|table| table.has_borrowed_value(sequence))
    }

    /// Called before a request for prefetched locks and values.
    pub(super) fn before_request(&self, request: &Ahead) {
        let values: usize = request.draws.iter().map(|draw| draw.count as usize).sum();
        let sequences = request.draws.iter().map(|draw| (draw.sequence, true));
        let serials = request.draws.iter().filter_map(|d| Some(d.key?.space));
        let tables = serials.chain(request.locks.iter().map(|lock| lock.key.space));
        // SKIP LOCKED offers many more rows than it takes.
        let locks = (request.choice).map_or(request.locks.len(), |choice| choice.limit as usize);
        let spaces = sequences.chain(tables.map(|table| (table, false)));
        self.before_trip(values.max(locks), spaces);
    }

    /// Called before a question for so many keys and values, which costs a round trip or waits for
    /// the end of a loan. Asks for loans if the session has made enough such trips.
    pub(super) fn before_trip(&self, keys: usize, spaces: impl Iterator<Item = Lendable>) {
        if !self.borrows() {
            return;
        }
        self.0.note(Note::Trip);
        if self.with(|s| s.loan_policy.has_moved_on()) {
            self.return_loans();
        }
        for (space, is_sequence) in self.with(|s| s.loan_policy.before_trip(keys, spaces)) {
            // If the queue is full, the session goes on without that loan.
            self.0.hint(Question::Borrow { space, is_sequence });
        }
    }

    /// Called when the session has taken locks or a value of this space without a question.
    pub(super) fn count_use(&self, table: &Table<'_>, space: Space, is_sequence: bool) {
        if !table.serves(space) {
            self.with(|s| {
                s.trips.count_use();
                s.loan_policy.count_use((space, is_sequence));
            });
            self.0.note(Note::LoanUse);
        }
    }

    /// Called when a transaction has taken its last lock. Returns false if the manager can't be
    /// told yet.
    pub fn end_loans(&self) -> bool {
        // A background worker has no requests, so each transaction counts as one.
        let ends_request = !self.0.has_client();
        self.with(|s| {
            if ends_request {
                s.trips = Trips::NONE;
            }
            s.loan_policy.end_transaction();
        });
        self.return_loans()
    }

    fn return_loans(&self) -> bool {
        // If the queue is full, the next call tries again.
        let is_told = !self.is_borrowing() || self.0.hint(Question::Return {});
        if is_told {
            self.with(|s| s.loan_policy.end_borrowing());
        }
        is_told
    }

    /// Called when the client's request is done.
    pub fn request_done(&self) {
        self.with(|s| s.trips = Trips::NONE);
        if !(self.borrows() && self.with(|s| s.loan_policy.keeps_after_request())) {
            self.return_loans();
        }
    }
}
