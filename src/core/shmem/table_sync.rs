//! Tables that several processes of this server copy from a member, each one at a time.

use super::members::Text;
use super::sync::{AtomicU32, Ordering};

/// How far the copy is.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Copying {
    /// OID of the database, 0 for none. Written by the session that runs ACCEPT REPLICATION.
    database: AtomicU32,
    /// Name of the snapshot at the provider. Written by the same session.
    snapshot: Text,
    /// Processes that are at work, or about to begin.
    processes: AtomicU32,
    /// Whether one of them has failed.
    failed: AtomicU32,
    /// The last table that a process has taken. They take them in the order of OIDs.
    last: AtomicU32,
}

/// A table is not copied, because its process has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Incomplete;

impl Copying {
    /// Begins a copy by so many processes.
    pub fn begin(&self, database: u32, snapshot: &str, processes: u32) {
        self.snapshot.set(snapshot);
        self.last.store(0, Ordering::SeqCst);
        self.failed.store(0, Ordering::SeqCst);
        self.processes.store(processes, Ordering::SeqCst);
        self.database.store(database, Ordering::SeqCst);
    }

    /// Ends it. Processes that are at work give up.
    pub fn end(&self) {
        self.database.store(0, Ordering::SeqCst);
    }

    /// The database, and the name of the snapshot.
    pub fn current(&self) -> Option<(u32, String)> {
        let database = self.database.load(Ordering::SeqCst);
        (database != 0).then(|| (database, self.snapshot.get()))
    }

    /// Whether the copy goes on.
    pub fn is_active(&self) -> bool {
        self.database.load(Ordering::SeqCst) != 0
    }

    /// The last table that a process has taken.
    pub fn last(&self) -> u32 {
        self.last.load(Ordering::SeqCst)
    }

    /// Takes the table `next`, which follows `last`. Returns false if another process was faster.
    pub fn take(&self, last: u32, next: u32) -> bool {
        let taken = (self.last).compare_exchange(last, next, Ordering::SeqCst, Ordering::SeqCst);
        taken.is_ok()
    }

    /// Called when a process ends, with whether it has found no more tables to take.
    pub fn leave(&self, is_done: bool) {
        if !is_done {
            self.failed.store(1, Ordering::SeqCst);
        }
        self.processes.fetch_sub(1, Ordering::SeqCst);
    }

    /// Whether all tables are copied.
    pub fn is_complete(&self) -> Result<bool, Incomplete> {
        let processes = self.processes.load(Ordering::SeqCst);
        match self.failed.load(Ordering::SeqCst) {
            0 => Ok(processes == 0),
            _ => Err(Incomplete),
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn each_table_is_taken_once_and_all_are_needed() {
        let copying = Copying::default();
        assert_eq!(copying.current(), None);
        copying.begin(5, "a snapshot", 3);
        assert_eq!(copying.current(), Some((5, "a snapshot".into())));
        assert!(copying.take(0, 16384) && !copying.take(0, 16384) && copying.take(16384, 16390));
        assert!(copying.last() == 16390 && copying.is_active());
        copying.leave(true);
        copying.leave(true);
        assert_eq!(copying.is_complete(), Ok(false));
        copying.leave(true);
        assert_eq!(copying.is_complete(), Ok(true));
        copying.begin(5, "another", 2);
        copying.leave(false);
        assert_eq!(copying.is_complete(), Err(Incomplete));
        copying.end();
        assert!(!copying.is_active());
        assert_eq!(copying.current(), None);
    }
}
