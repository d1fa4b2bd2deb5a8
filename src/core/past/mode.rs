//! The modes that a group could have up to release 0.6.0.

use super::verdicts;
use crate::codec::Codec;
use crate::ids::Gid;
use crate::locks::directory::Directory;
use crate::release;

/// The last edition of the defaults, which came with 0.6.0. Before 0.4.0, the edition was 0.
const LAST_EDITION: u8 = 3;

/// It depends on the total order alone. The default is the mode of release 0.1.0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mode {
    has_locks: bool,
    edition: u8,
    has_rules: bool,
}

impl Mode {
    /// The only mode in which this release serves clients.
    pub const CURRENT: Mode = Mode {
        has_locks: true,
        edition: LAST_EDITION,
        has_rules: true,
    };

    /// Whether locks span the group. Otherwise the directory is empty, and claims mean nothing.
    #[must_use]
    pub const fn has_locks(self) -> bool {
        self.has_locks
    }

    /// Whether the rules of 0.6.0 hold: the certifier has a summary, schema changes widen what was
    /// read, and open transactions prevent no checkpoint.
    #[must_use]
    pub const fn has_rules(self) -> bool {
        self.has_rules
    }

    /// Whether a SERIALIZABLE writer whose reads are outdated fails only for a second conflict.
    #[must_use]
    pub fn passes_late_writers(self) -> bool {
        self == Mode::CURRENT
    }

    /// The level of a group whose order names none. Only 0.6.0 has ordered its rules, and only when
    /// all members had that release.
    #[must_use]
    pub const fn level(self) -> u8 {
        match self.has_rules {
            true => release::PREVIOUS,
            false => verdicts::FIRST_LEVEL,
        }
    }

    /// Lets the rules of 0.6.0 hold.
    pub fn adopt_rules(&mut self) {
        self.has_rules = true;
    }

    /// Lets locks span the group after `last_gid`, or no longer.
    pub fn switch(&mut self, has_locks: bool, directory: &mut Directory, last_gid: Gid) {
        if std::mem::replace(&mut self.has_locks, has_locks) != has_locks {
            *directory = Directory {
                version: directory.version + 1,
                expelled: directory.expelled,
                revoked: directory.revoked,
                uncovered: last_gid,
                ..Directory::default()
            };
        }
    }

    /// Gives a group that has locks a newer edition of the defaults.
    pub fn update(&mut self, edition: u8, directory: &mut Directory) {
        if self.has_locks && edition > self.edition {
            self.edition = edition;
            directory.version += 1;
        }
    }

    /// Makes this the current mode after `last_gid`.
    pub fn leave_behind(&mut self, directory: &mut Directory, last_gid: Gid) {
        self.switch(true, directory, last_gid);
        self.update(LAST_EDITION, directory);
        self.adopt_rules();
    }

    /// Appends the end of a checkpoint, which has this mode among the fields of the directory. A
    /// group that has never had locks has neither.
    pub fn put_with(self, directory: &Directory, out: &mut Vec<u8>) {
        if directory.version != 0 {
            (directory.version, self.has_locks).put(out);
            directory.fencing_tokens.put(out);
            directory.default.put(out);
            directory.homes.put(out);
            ((directory.expelled, directory.revoked), directory.uncovered).put(out);
            out.extend((self.edition != 0).then_some(self.edition));
        }
    }

    /// Reverses [`Mode::put_with`]. The mode lacks the rules, which another part tells.
    #[must_use]
    pub fn get_with_directory(mut bytes: &[u8]) -> Option<(Mode, Directory)> {
        if bytes.is_empty() {
            return Some(Default::default());
        }
        let from = &mut bytes;
        let (version, has_locks) = Codec::get(from)?;
        let directory = Directory {
            version,
            fencing_tokens: Codec::get(from)?,
            default: Codec::get(from)?,
            homes: Codec::get(from)?,
            expelled: Codec::get(from)?,
            revoked: Codec::get(from)?,
            uncovered: Codec::get(from)?,
        };
        let edition = match **from {
            [] => 0,
            [edition] if edition != 0 => edition,
            _ => return None,
        };
        let mode = Mode {
            has_locks,
            edition,
            has_rules: false,
        };
        Some((mode, directory))
    }
}
