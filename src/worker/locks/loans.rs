//! A session that keeps asking for locks or values has its member borrow their tables and sequences
//! (`src/core/locks/loan.rs`). It then takes them in shared memory, as on their home.

use super::session::{hint, with};
use crate::pg::group_locks::{self, with_table};
use crate::pg::{backend, guc, shmem};
use pgr_core::locks::ahead::Ahead;
use pgr_core::locks::key::Space;
use pgr_core::locks::request::Question;
use pgr_core::locks::table::Table;
use pgr_core::session::loan_policy::{Lendable, Trips};
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;

thread_local! {
    static TRIPS: RefCell<Trips> = const { RefCell::new(Trips::NONE) };
}

/// Counts a round trip. Returns whether it should also ask for its home to move to this member.
pub fn fetches() -> bool {
    group_locks::set_counts_trips(true);
    TRIPS.with_borrow_mut(Trips::fetches)
}

/// Whether sessions ask for loans.
#[must_use]
pub fn is_on() -> bool {
    shmem::lock_state().mode().lends_tables() && guc::enable_loans()
}

/// Called before a question for a lock, or for a value of a sequence, that costs a round trip or
/// waits for the end of a loan. Counts the trip, and asks for loans if the session has made enough
/// of them.
pub fn before_question(space: Space, is_sequence: bool) {
    before_trip(1, [(space, is_sequence)].into_iter());
}

/// Called before a request for prefetched locks and values.
pub(super) fn before_request(request: &Ahead) {
    let values: usize = request.draws.iter().map(|draw| draw.count as usize).sum();
    let sequences = request.draws.iter().map(|draw| (draw.sequence, true));
    let serials = request.draws.iter().filter_map(|d| Some(d.key?.space));
    let tables = serials.chain(request.locks.iter().map(|lock| lock.key.space));
    // SKIP LOCKED offers many more rows than it takes.
    let locks = request
        .choice
        .map_or(request.locks.len(), |choice| choice.limit as usize);
    before_trip(
        values.max(locks),
        sequences.chain(tables.map(|table| (table, false))),
    );
}

fn before_trip(keys: usize, spaces: impl Iterator<Item = Lendable>) {
    if !is_on() {
        return;
    }
    group_locks::set_counts_trips(true);
    if with(|s| s.loan_policy.has_moved_on()) {
        give_back();
    }
    for (space, is_sequence) in with(|s| s.loan_policy.before_trip(keys, spaces)) {
        // If the queue is full, the session goes on without that loan.
        hint(Question::Borrow { space, is_sequence });
    }
}

/// Called when the session has taken locks or a value of this space without a question.
pub fn count_use(table: &Table<'_>, space: Space, is_sequence: bool) {
    if !table.serves(space) {
        TRIPS.with_borrow_mut(Trips::count_use);
        with(|s| s.loan_policy.count_use((space, is_sequence)));
        shmem::sessions().counters.loan_uses.fetch_add(1, Relaxed);
    }
}

/// Whether the session asks for loans.
#[must_use]
pub fn is_borrowing() -> bool {
    with(|s| s.loan_policy.is_borrowing())
}

/// Whether the session's member has borrowed a table or sequence for it.
#[must_use]
pub fn has(space: Space) -> bool {
    is_borrowing() && with_table(|table| table.is_borrowed(space))
}

/// Whether the next value of a sequence comes from a loan.
#[must_use]
pub fn has_value(sequence: Space) -> bool {
    with_table(|table| table.has_borrowed_value(sequence))
}

/// Called when a transaction has taken its last lock. Returns false if the manager can't be told
/// yet.
pub fn end() -> bool {
    // A background worker has no requests, so each transaction counts as one.
    if !backend::is_client() {
        TRIPS.set(Trips::NONE);
    }
    with(|s| s.loan_policy.end_transaction());
    give_back()
}

fn give_back() -> bool {
    // If the queue is full, the next call tries again.
    let is_told = !is_borrowing() || hint(Question::Return {});
    if is_told {
        with(|s| s.loan_policy.end_borrowing());
    }
    is_told
}

/// Called when the client's request is done.
pub fn request_done() {
    TRIPS.set(Trips::NONE);
    if !(is_on() && with(|s| s.loan_policy.keeps_after_request())) {
        give_back();
    }
    group_locks::set_counts_trips(is_borrowing());
}
