//! Certification in a group that locks across members.
//!
//! The verdicts stay those of the certifier, so lost locks cost an error and never a wrong commit.
//! But a key of a whole relation meets every transaction that has used the relation since it was
//! locked. If all of these had the group's locks, none of them is a real conflict.

use super::event::{Effect, GroupParameters};
use super::replicated::Replicated;
use super::step::Coordinator;
use crate::changeset::Key;
use crate::changeset::header::{FLAG_DETACHED, FLAG_SCHEMA, Header};
use crate::ids::{Gid, MemberId};
use crate::locks::directory::{Claim, Directory};
use crate::writeset::key::{KEY_READ, KEY_RELATION};

/// The first checkpoint of a group that locks across members from its beginning.
#[must_use]
pub fn birth_with_locks(parameters: &GroupParameters) -> Vec<u8> {
    let mut state = Replicated::genesis(parameters);
    state.directory = Directory::switched_on();
    state.encode()
}

/// Whether the group's locks stand for all keys of a changeset. Rows of catalogs have none.
fn is_covered(header: &Header, claim: Option<Claim>) -> bool {
    header.flags & FLAG_SCHEMA == 0 && claim.is_some_and(|c| c.is_covered && c.tenure != 0)
}

impl Coordinator {
    /// Returns how the keys of a changeset are certified. If locks have kept all others away from a
    /// key, its window may begin at the snapshot GID. That is done only where the longer window
    /// would fail without a conflict. Two writes are compared in any case.
    pub(super) fn narrowing(
        &self,
        header: &Header,
        claim: Option<Claim>,
    ) -> impl Fn(Key) -> Key + Clone + use<> {
        let directory = &self.replicated.directory;
        let has_waited =
            directory.is_on && is_covered(header, claim) && claim.is_some_and(|c| c.has_waited);
        let from = if has_waited {
            directory.uncovered
        } else {
            Gid::UNPLACED
        };
        let (floor, snapshot) = (self.replicated.floor(), header.snapshot_gid);
        move |key| {
            let is_narrowed = key.lock_gid >= from
                && key.flags & KEY_READ == 0
                && (key.flags & KEY_RELATION != 0 || key.lock_gid < floor);
            let lock_gid = if is_narrowed { snapshot } else { key.lock_gid };
            Key { lock_gid, ..key }
        }
    }

    /// Tells the lock manager of a changeset that has passed.
    pub(super) fn passed(
        &mut self,
        (gid, origin): (Gid, MemberId),
        header: &Header,
        claim: Option<Claim>,
        out: &mut Vec<Effect>,
    ) {
        let directory = &mut self.replicated.directory;
        if directory.is_on {
            if header.flags & FLAG_DETACHED == 0 && !is_covered(header, claim) {
                directory.uncovered = gid;
            }
            out.push(Effect::Passed { gid, origin, claim });
        }
    }

    /// Tells the lock manager of the directory, if that has another version than `before`.
    pub(super) fn show_directory(&self, before: u64, out: &mut Vec<Effect>) {
        let directory = &self.replicated.directory;
        if directory.version != before {
            let copy = Box::new(directory.clone());
            out.push(Effect::Directory(copy, self.replicated.last_gid()));
        }
    }
}
