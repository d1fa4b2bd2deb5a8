//! Changesets of release 0.4.0 whose row locks travelled with them.
//!
//! A statement without BEGIN of that release did not ask for its locks. The leader took them as it
//! ordered the changeset, and replaced them by a *stamp*. Such changesets are still in stored logs,
//! and members of 0.4.0 send them during an upgrade. All members must reach the same verdict.
//!
//! This release sends none, and as the leader it stamps none. The changeset then fails on all
//! members, and its origin runs the statement again with its locks, unseen by the client.

use crate::codec::variants;
use crate::locks::directory::Directory;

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
}
