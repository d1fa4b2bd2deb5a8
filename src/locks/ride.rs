//! Locks that travel with their changeset (`worker/locks/ride.rs`).
//!
//! The leader takes them as it puts the changeset into the order, and says so in a stamp. They are
//! free again when it delivers the changeset, whatever the verdict.

use super::directory::Directory;
use super::key::Lock;
use crate::codec::{fields, variants};

/// A changeset has at most so many. A longer statement would lose too much if one is not free.
pub const RIDING_MAX: usize = 1024;

/// What the leader has done with the locks of a changeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stamp {
    /// Nothing: it is not their home, or has not looked at them.
    Missing {},
    /// It has taken them all.
    Granted {
        /// Version of its directory at that time.
        version: u64,
    },
    /// One is not free.
    Refused {
        /// OID of its relation.
        relation: u32,
    },
}

variants!(Stamp {
    0 => Missing {},
    1 => Granted { version },
    2 => Refused { relation },
});

impl Stamp {
    /// Whether the locks still count with this directory. Any change may have given them another
    /// home, which knows nothing of them.
    #[must_use]
    pub fn is_valid(self, directory: &Directory) -> bool {
        self == Stamp::Granted {
            version: directory.version,
        }
    }

    /// The relation in which a lock was not free; otherwise 0.
    #[must_use]
    pub const fn relation(self) -> u32 {
        match self {
            Stamp::Refused { relation } => relation,
            Stamp::Missing {} | Stamp::Granted { .. } => 0,
        }
    }
}

/// What precedes such a changeset. The leader replaces the locks by its stamp.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ride {
    /// The stamp.
    pub stamp: Stamp,
    /// The locks, sorted.
    pub locks: Vec<Lock>,
}

fields!(Ride { stamp, locks });
