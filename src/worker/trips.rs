//! The round trips of this session, for EXPLAIN and `pg_stat_replication_round_trips`.

use super::state;
use crate::pg::{plan_rows, shmem};
use pgr_core::shmem::trips::{Purpose, Trips};
use std::time::{Duration, Instant};

thread_local! {
    static OWN: Trips = Trips::default();
}

/// Counts round trips that have just ended. A member that is alone makes none.
pub fn note(purpose: Purpose, count: u64, since: Instant) {
    if shmem::lock_state().has_peers() {
        let time = since.elapsed();
        state::session(|s| s.last_trip = Some(purpose));
        OWN.with(|own| own.add(purpose, count, time));
        shmem::sessions().trips.add(purpose, count, time);
        plan_rows::add_trips(count, time.as_micros() as u64);
    }
}

/// Counts the wait of a commit for the promises of the members with a read lease. On the leader,
/// that wait is part of the commit's one round trip. On other members it is a second one, unless
/// the release of the transaction's locks has just been counted, which shares it.
pub fn note_promises(since: Instant) {
    let is_shared =
        shmem::lock_state().leads() || state::session(|s| s.last_trip == Some(Purpose::Release));
    note(Purpose::Commit, (!is_shared).into(), since);
}

/// How many round trips this session has made for any purpose.
pub(super) fn count() -> u64 {
    Purpose::ALL
        .iter()
        .map(|purpose| of_session(*purpose).0)
        .sum()
}

/// The round trips of this session so far, and the time in them.
#[must_use]
pub fn of_session(purpose: Purpose) -> (u64, Duration) {
    OWN.with(|own| own.of(purpose))
}
