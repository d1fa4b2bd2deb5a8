//! What a process is to the locks of the group.

use super::layout::ProcSlot;
use super::sync::Ordering;

/// How a process takes part in them. Helpers don't: they work for a session that has the locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProcessKind {
    /// A client's session, or the background worker of an extension.
    Session,
    /// A parallel worker of a session. Its weak locks pass the remote strong locks, like its
    /// leader's.
    Parallel,
    /// All its locks count as weak ones. Remote strong locks cancel it as a waiting lock does on
    /// one server.
    Autovacuum,
    /// It works under the lock of another member's session.
    MaintenanceWorker,
    /// The process that catches up on maintenance. It gives way to everybody at once.
    Builder,
    /// It holds an exported snapshot, for which a concurrent build of an index may wait.
    Keeper,
}

/// The kind of maintenance that a process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Upkeep {
    /// VACUUM FULL, CLUSTER and plain REINDEX keep writers out.
    Exclusive = 1,
    /// REINDEX CONCURRENTLY and maintenance workers keep them out only for a moment, to swap a
    /// file.
    Concurrent = 2,
    /// Plain VACUUM and ANALYZE do so only to truncate.
    Lazy = 3,
}

impl ProcSlot {
    /// How the process takes part, if it does.
    pub fn part(&self) -> Option<ProcessKind> {
        let all = [
            ProcessKind::Session,
            ProcessKind::Parallel,
            ProcessKind::Autovacuum,
            ProcessKind::MaintenanceWorker,
            ProcessKind::Builder,
            ProcessKind::Keeper,
        ];
        let word =
            (self.pid.load(Ordering::SeqCst) != 0).then(|| self.part.load(Ordering::SeqCst))?;
        all.into_iter().find(|part| *part as u32 == word)
    }

    /// Whether it runs maintenance that lets writers go on.
    pub fn maintains_concurrently(&self) -> bool {
        matches!(self.upkeep(), Some(Upkeep::Concurrent | Upkeep::Lazy))
    }

    /// The maintenance that it runs.
    pub fn upkeep(&self) -> Option<Upkeep> {
        let word = self.maintenance.load(Ordering::Relaxed);
        [Upkeep::Exclusive, Upkeep::Concurrent, Upkeep::Lazy]
            .into_iter()
            .find(|kind| *kind as u32 == word)
    }
}
