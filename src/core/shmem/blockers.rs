//! Counts how often local work has been in the way of a helper. With the defaults and without
//! faults, it never is.

use super::sync::{AtomicU64, Ordering};
use crate::ids::Gid;

/// What was in the way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names explain them")]
pub enum Blocker {
    Session,
    Maintenance,
    Autovacuum,
    Prepared,
}

const NAMES: [&str; 4] = [
    "session",
    "maintenance",
    "autovacuum",
    "prepared transaction",
];

#[derive(Debug, Default)]
#[repr(C)]
struct Row {
    waits: AtomicU64,
    aborts: AtomicU64,
    last_gid: AtomicU64,
}

/// The counters since the server started.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Blockers([Row; NAMES.len()]);

impl Blockers {
    /// Counts a wait of the helper that applies this GID.
    pub fn waited(&self, blocker: Blocker, gid: Gid) {
        let row = &self.0[blocker as usize];
        row.waits.fetch_add(1, Ordering::Relaxed);
        if gid != Gid::UNPLACED {
            row.last_gid.store(gid.0, Ordering::Relaxed);
        }
    }

    /// Counts a wait that the helper has ended by force.
    pub fn aborted(&self, blocker: Blocker) {
        self.0[blocker as usize]
            .aborts
            .fetch_add(1, Ordering::Relaxed);
    }

    /// Each kind with its waits, its aborts, and the GID of the last wait.
    pub fn rows(&self) -> impl Iterator<Item = (&'static str, [u64; 3])> {
        let read =
            |row: &Row| [&row.waits, &row.aborts, &row.last_gid].map(|n| n.load(Ordering::Relaxed));
        NAMES.into_iter().zip(self.0.iter().map(read))
    }
}
