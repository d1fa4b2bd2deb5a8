//! Work that each member does on its own copy of a table, while readers and writers go on.

use super::key::{Key, RELATIONS, Space, object};
use crate::codec::{fields, variants};

/// What is to be done. Relations are given by their OIDs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Work {
    /// Fills the index of a CREATE INDEX CONCURRENTLY.
    Build { table: u32, index: u32 },
    /// REINDEX INDEX CONCURRENTLY.
    Rebuild { table: u32, index: u32 },
    /// Drops what a failed one has left behind.
    Tidy { table: u32, index: u32 },
    /// Drops one such leftover, on the member that has it under this OID.
    Discard { table: u32, leftover: u32 },
    /// Plain VACUUM, or ANALYZE.
    Vacuum { table: u32, options: VacuumOptions },
    /// Updates the XID horizons of the database. It sorts behind all other work.
    Horizons {},
}

variants!(Work {
    1 => Build { table, index },
    2 => Rebuild { table, index },
    3 => Tidy { table, index },
    4 => Vacuum { table, options },
    5 => Horizons {},
    6 => Discard { table, leftover },
});

impl Work {
    /// The index or leftover that the work is on, or else its table; 0 for none.
    #[must_use]
    pub const fn relation(self) -> u32 {
        match self {
            Work::Build { index, .. } | Work::Rebuild { index, .. } | Work::Tidy { index, .. } => {
                index
            }
            Work::Discard { leftover, .. } => leftover,
            Work::Vacuum { .. } | Work::Horizons {} => self.table(),
        }
    }

    /// The table that the work is on; 0 for none.
    #[must_use]
    pub const fn table(self) -> u32 {
        match self {
            Work::Build { table, .. }
            | Work::Rebuild { table, .. }
            | Work::Tidy { table, .. }
            | Work::Discard { table, .. }
            | Work::Vacuum { table, .. } => table,
            Work::Horizons {} => 0,
        }
    }
}

/// The fields of `VacuumParams` that a statement chooses.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[expect(missing_docs, reason = "PostgreSQL's names")]
pub struct VacuumOptions {
    pub flags: u32,
    pub index_cleanup: u8,
    pub truncate: u8,
    pub nworkers: i32,
}

fields!(VacuumOptions {
    flags,
    index_cleanup,
    truncate,
    nworkers
});

/// Work that a session has maintenance workers do on the other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Job {
    /// A random number.
    pub id: u64,
    /// Number of the database.
    pub database: u32,
    /// The work.
    pub work: Work,
    /// The session's values of the settings that `pg::maintenance_worker::SETTINGS` names.
    pub settings: [u32; 3],
}

fields!(Job {
    id,
    database,
    work,
    settings
});

impl Job {
    /// The job lasts no longer than its session has a remote strong lock on this key.
    #[must_use]
    pub const fn key(&self) -> Key {
        Key {
            space: Space::REMOTE_LOCKS.of(self.database),
            id: object(RELATIONS, self.work.table()),
        }
    }
}

/// Why a job has failed on a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The SQLSTATE, as PostgreSQL packs it.
    pub sqlstate: u32,
    /// The message.
    pub message: Vec<u8>,
}

fields!(Failure { sqlstate, message });
