//! The background workers beside the helpers. All have the main function of a helper.

use super::guard::{self, Result};
use super::sys;
use std::ffi::CStr;

/// A kind of process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Background {
    /// Builds indexes.
    IndexBuilder,
    /// Completes an upgrade, in all databases.
    Upgrader,
    /// Creates the views of Postgres-R in one more database.
    ViewMaker,
    /// Looks which collations a database uses.
    CollationSurvey,
    /// Compares rows with other members.
    RowChecker,
    /// Sends a new copy of the data.
    Sender,
    /// Stores one.
    Receiver,
    /// Looks what a new copy would delete.
    Inspector,
    /// Keeps the copies of failover slots.
    SlotKeeper,
    /// Makes one.
    SlotCopier,
    /// Checks whether a database can be replicated.
    DatabaseChecker,
    /// Adds it to the group.
    DatabaseAdder,
    /// Lists its unlogged tables.
    UnloggedLister,
    /// Does maintenance for a session of another member.
    MaintenanceWorker,
    /// Holds a snapshot that a session of another member has exported.
    SnapshotKeeper,
    /// Copies a template ahead of CREATE DATABASE.
    TemplateCopier,
    /// Builds the indexes that restored data lacks.
    RestoredIndexer,
}

impl Background {
    const ALL: [Background; 17] = [
        Self::IndexBuilder,
        Self::Upgrader,
        Self::ViewMaker,
        Self::CollationSurvey,
        Self::RowChecker,
        Self::Sender,
        Self::Receiver,
        Self::Inspector,
        Self::SlotKeeper,
        Self::SlotCopier,
        Self::DatabaseChecker,
        Self::DatabaseAdder,
        Self::UnloggedLister,
        Self::MaintenanceWorker,
        Self::SnapshotKeeper,
        Self::TemplateCopier,
        Self::RestoredIndexer,
    ];

    /// The argument of its main function. No helper has such a number.
    pub(super) const fn number(self) -> u32 {
        u32::MAX - self as u32
    }

    /// The kind with this argument; `None` for a helper.
    #[must_use]
    pub fn of(number: u32) -> Option<Background> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }

    /// Its `backend_type`.
    pub(super) const fn title(self) -> &'static CStr {
        match self {
            Self::IndexBuilder | Self::RestoredIndexer => c"replication index rebuild",
            Self::Upgrader => c"replication upgrade",
            Self::ViewMaker => c"replication view creation",
            Self::CollationSurvey => c"replication collation survey",
            Self::RowChecker => c"replication comparison",
            Self::Sender | Self::Receiver | Self::Inspector => c"replication copy",
            Self::MaintenanceWorker => c"replication deputy",
            Self::SnapshotKeeper => c"replication snapshot keeper",
            Self::TemplateCopier => c"replication template copy",
            Self::SlotKeeper => c"replication slot keeper",
            Self::SlotCopier => c"replication slot copy",
            Self::DatabaseChecker | Self::DatabaseAdder | Self::UnloggedLister => {
                c"replication start"
            }
        }
    }

    /// Starts a process, which gets `argument` from `databases::of_worker`. Returns false if no
    /// worker slot is free.
    pub fn start(self, argument: u32) -> Result<bool> {
        // SAFETY: a C string; any process may register workers.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_start_background(self.title().as_ptr(), self.number(), argument, out, e)
        })
    }

    /// Starts a process for this background worker and waits for its end.
    pub fn run(self, argument: u32) -> Result<bool> {
        // SAFETY: as above.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_visit(self.title().as_ptr(), self.number(), argument, out, e)
        })
    }
}

/// Lets a new background worker be terminated, and read the settings again.
pub fn take_signals() {
    // SAFETY: sets handlers of this process.
    unsafe { sys::pgr_shim_take_signals() };
}
