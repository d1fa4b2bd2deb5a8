//! What is left of the entries that the bound on the history has pushed below the floor, while old
//! transactions may still need them.
//!
//! An entry of a relation's key, of a catalog's key in a schema change, or of a reference to an
//! object in a catalog, stays as it is. The others are those of rows. If these become too many,
//! the entries of the relations and slots that have the most are merged, and so are their later
//! ones. A key is compared with all kinds, so the choice between them decides only how precise a
//! verdict is.

use super::index::Slot;
use crate::changeset::{Key, LockMode};
use crate::codec::{Codec, fields};
use crate::ids::{FIRST_NORMAL_OID, Gid, MemberId};
use crate::writeset::database::scoped_hash;
use crate::writeset::key::{KEY_LOCK_ONLY, KEY_RELATION};
use std::collections::BTreeMap;

/// Stands in a key for a relation that is not known.
pub(super) const UNKNOWN_RELATION: u32 = u32::MAX;
/// Stands for the hashes of all merged entries.
const MERGED: u64 = 0;
/// The entries of single rows are at most one in so many of those that a summary may have.
const ROWS_SHARE: usize = 16;

/// What the scopes of a changeset's keys depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Source {
    /// Number of its database.
    pub database: u32,
    /// Whether it is a schema change.
    pub is_schema: bool,
}

impl Source {
    /// Whether the entry of a key is never merged.
    pub(super) fn keeps_exact(self, key: &Key) -> bool {
        let is_reference = key.mode == LockMode::KeyShare && key.flags & KEY_LOCK_ONLY != 0;
        key.flags & KEY_RELATION != 0
            || key.relation < FIRST_NORMAL_OID && (self.is_schema || is_reference)
    }
}

/// The database and the relation of an entry, as a hash of 31 bits. The lowest bit says whether the
/// entry stays exact.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Scope(pub u32);

fields!(Scope { 0 });

impl Scope {
    const UNKNOWN: Scope = Scope(u32::MAX);

    pub(super) fn of(source: Source, key: &Key) -> Scope {
        if key.relation == UNKNOWN_RELATION {
            return Scope::UNKNOWN;
        }
        let relation = scoped_hash(source.database, key.relation, key.relation.into()) as u32;
        Scope(relation << 1 | u32::from(source.keeps_exact(key)))
    }

    fn is_exact(self) -> bool {
        self.0 & 1 != 0
    }

    fn with(self, is_exact: bool) -> Scope {
        Scope(self.0 & !1 | u32::from(is_exact))
    }
}

impl Codec for Slot {
    fn put(&self, out: &mut impl bytes::BufMut) {
        self.byte().put(out);
    }

    fn get(bytes: &mut &[u8]) -> Option<Slot> {
        Slot::from_byte(u8::get(bytes)?)
    }
}

/// An entry that a key may conflict with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub slot: Slot,
    pub gid: Gid,
    /// The member that made it, if it is known to be of the same key.
    pub origin: Option<MemberId>,
}

type Entries = BTreeMap<((Scope, u64), Slot), (Gid, MemberId)>;

/// It covers all entries between its own floor and that of the certifier.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    floor: Gid,
    /// Those that stay exact, and the merged ones.
    entries: Entries,
    /// Those that may be merged, and are not yet.
    rows: Entries,
}

fields!(Summary {
    floor,
    entries,
    rows
});

impl Summary {
    /// A summary that knows nothing up to this GID.
    pub(super) fn new(floor: Gid) -> Summary {
        Summary {
            floor,
            entries: Entries::new(),
            rows: Entries::new(),
        }
    }

    /// A window that begins below this GID can't be checked.
    pub(super) fn floor(&self) -> Gid {
        self.floor
    }

    /// Forgets everything, because no window begins below this GID any more.
    pub(super) fn clear(&mut self, floor: Gid) {
        self.floor = self.floor.max(floor);
        self.entries.clear();
        self.rows.clear();
    }

    /// Takes an entry over. GIDs must not fall. `most` is that of [`Summary::bound`].
    pub(super) fn add(&mut self, entry: (u64, Slot, Scope), by: (Gid, MemberId), most: usize) {
        let (hash, slot, scope) = entry;
        if scope == Scope::UNKNOWN {
            self.clear(by.0);
        } else if by.0 <= self.floor {
            // No window that can be checked includes it.
        } else if scope.is_exact() {
            self.entries.insert(((scope, hash), slot), by);
        } else if let Some(merged) = self.entries.get_mut(&((scope, MERGED), slot)) {
            *merged = by;
        } else {
            self.rows.insert(((scope, hash), slot), by);
            if self.rows.len() > most / ROWS_SHARE {
                self.merge_half();
            }
        }
    }

    /// Merges at least half of the entries of rows, in as few relations and slots as possible.
    fn merge_half(&mut self) {
        let mut groups = BTreeMap::new();
        for (&((scope, _), slot), &by) in &self.rows {
            let (count, last) = groups.entry((scope, slot)).or_insert((0_usize, by));
            (*count, *last) = (*count + 1, by.max(*last));
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_unstable_by_key(|&(group, (count, _))| (count, group));
        let mut left = self.rows.len();
        while left > self.rows.len() / 2
            && let Some(((scope, slot), (count, last))) = groups.pop()
        {
            self.entries.insert(((scope, MERGED), slot), last);
            left -= count;
        }
        let is_merged = |scope, slot| self.entries.contains_key(&((scope, MERGED), slot));
        (self.rows).retain(|&((scope, _), slot), _| !is_merged(scope, slot));
    }

    /// Drops the older half of the entries if there are more than `most`.
    pub(super) fn bound(&mut self, most: usize) {
        if self.entries.len() > most {
            let mut gids = Vec::from_iter(self.entries.values().map(|(gid, _)| *gid));
            let middle = gids.len() / 2;
            let floor = self.floor.max(*gids.select_nth_unstable(middle).1);
            self.entries.retain(|_, (gid, _)| *gid > floor);
            self.rows.retain(|_, (gid, _)| *gid > floor);
            self.floor = floor;
        }
    }

    /// The entries that may be of this key. That of a relation is never merged.
    pub(super) fn find(&self, source: Source, key: &Key) -> impl Iterator<Item = Found> {
        let scope = Scope::of(source, key);
        let (exact, of_rows) = (scope.with(true), scope.with(false));
        let places = [
            (&self.entries, (exact, key.hash), true),
            (&self.rows, (of_rows, key.hash), true),
            (&self.entries, (of_rows, MERGED), false),
        ];
        let count = if key.flags & KEY_RELATION == 0 { 3 } else { 1 };
        (places.into_iter().take(count)).flat_map(|(entries, place, is_same_key)| {
            let slots = entries.range((place, Slot::FIRST)..=(place, Slot::LAST));
            slots.map(move |(&(_, slot), &(gid, origin))| Found {
                slot,
                gid,
                origin: is_same_key.then_some(origin),
            })
        })
    }
}

#[cfg(test)]
mod tests;
