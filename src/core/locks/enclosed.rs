//! Row locks that travel with their changeset. `manager/enclosed.rs` says why that is safe.

use super::directory::Directory;
use crate::codec::variants;

/// What the leader has done with the locks that a changeset encloses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Nothing: it can't grant them all by itself, or has not looked at them.
    Open {},
    /// It has granted them all.
    Granted {
        /// Version of its directory at that time.
        version: u64,
    },
    /// Another member has one of them.
    Refused {
        /// OID of its relation.
        relation: u32,
    },
}

variants!(Decision {
    0 => Open {},
    1 => Granted { version },
    2 => Refused { relation },
});

impl Decision {
    /// Whether the changeset has its locks, if it is delivered with this directory. Any change may
    /// have given them another home, which knows nothing of them.
    #[must_use]
    pub fn holds_in(self, directory: &Directory) -> bool {
        let version = directory.version;
        self == Decision::Granted { version }
    }
}
