//! Counts the round trips of sessions to other members, and the time in them.

use super::sync::{AtomicU64, Ordering};
use std::time::Duration;

/// What a round trip is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Locks of rows, keys and names, with the sequence values that come in the same answer.
    Rows,
    /// Strong locks of tables and other objects, and advisory locks.
    Objects,
    /// Values of sequences.
    Values,
    /// The release of locks that no changeset releases.
    Release,
    /// A commit.
    Commit,
    /// The commit of a late writer: its changeset, the answers, and its changeset again.
    LateCommit,
    /// Versions of columns.
    Columns,
}

impl Purpose {
    /// All purposes, by number.
    pub const ALL: [Purpose; 7] = [
        Purpose::Rows,
        Purpose::Objects,
        Purpose::Values,
        Purpose::Release,
        Purpose::Commit,
        Purpose::LateCommit,
        Purpose::Columns,
    ];

    /// The name in the view.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Purpose::Rows => "rows",
            Purpose::Objects => "objects",
            Purpose::Values => "sequences",
            Purpose::Release => "release",
            Purpose::Commit => "commit",
            Purpose::LateCommit => "late commit",
            Purpose::Columns => "columns",
        }
    }
}

/// For each purpose, the number of round trips and their microseconds.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Trips([[AtomicU64; 2]; Purpose::ALL.len()]);

impl Trips {
    /// Counts round trips.
    pub fn add(&self, purpose: Purpose, count: u64, time: Duration) {
        let [trips, microseconds] = &self.0[purpose as usize];
        trips.fetch_add(count, Ordering::Relaxed);
        microseconds.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// The round trips so far, and the time in them.
    #[must_use]
    pub fn of(&self, purpose: Purpose) -> (u64, Duration) {
        let read = |n: &AtomicU64| n.load(Ordering::Relaxed);
        let [trips, microseconds] = self.0[purpose as usize].each_ref().map(read);
        (trips, Duration::from_micros(microseconds))
    }
}
