//! What a SERIALIZABLE transaction has read and written in the tables of users, for the rule on
//! late writers (`certifier/README.md`).

use super::database::scoped_hash;
use super::hash::{KeyHash, What};
use super::key::{KEY_BLIND, KEY_LOCK_ONLY, KEY_READ, KEY_RELATION, Key, LockMode};
use crate::codec::fields;
use crate::ids::{FIRST_NORMAL_OID, Gid};
use std::collections::BTreeSet;

/// OIDs of `pg_index` and `pg_constraint`. An index identifies rows once its columns are known to
/// have no nulls.
const KEY_CATALOGS: [u32; 2] = [2610, 2606];

/// The use of a key. Two uses meet if they have the same hash, and their modes conflict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Access {
    /// The hash, as certification has it.
    pub hash: u64,
    /// The mode of the key.
    pub mode: LockMode,
    /// OID of the relation.
    pub relation: u32,
}

fields!(Access {
    hash,
    mode,
    relation
});

impl Access {
    /// The use of this key. `None` if the rule ignores it.
    #[must_use]
    pub fn of(key: &Key) -> Option<Access> {
        (key.relation >= FIRST_NORMAL_OID && key.flags & KEY_BLIND == 0).then_some(Access {
            hash: key.hash,
            mode: key.mode,
            relation: key.relation,
        })
    }

    /// One that meets every use of a relation in the database with this number.
    #[must_use]
    pub fn whole(database: u32, relation: u32) -> Access {
        let own = KeyHash::new(relation, What::Relation).finish();
        Access {
            hash: scoped_hash(database, relation, own),
            mode: LockMode::Update,
            relation,
        }
    }

    /// Whether it meets one of these uses, which are in ascending order.
    #[must_use]
    pub fn meets_any(self, others: &[Access]) -> bool {
        let from = others.partition_point(|other| other.hash < self.hash);
        let mut same = others[from..]
            .iter()
            .take_while(|other| other.hash == self.hash);
        same.any(|other| other.mode.conflicts(self.mode))
    }

    /// The modes of the uses that it meets.
    pub fn rival_modes(self) -> impl Iterator<Item = LockMode> {
        (LockMode::ALL.into_iter()).filter(move |mode| mode.conflicts(self.mode))
    }
}

/// Whether this is a key of a read that may be outdated in a late writer.
#[must_use]
pub fn is_read(key: &Key) -> bool {
    key.flags & KEY_READ != 0 && Access::of(key).is_some()
}

/// The tables whose rows and index entries may have other keys after a changeset with these keys
/// has changed the schema. Later writers then no longer meet the keys of earlier searches.
pub fn reshaped(database: u32, keys: impl Iterator<Item = Key> + Clone) -> Vec<Access> {
    let changes_index =
        |key: Key| KEY_CATALOGS.contains(&key.relation) && key.flags & KEY_LOCK_ONLY == 0;
    let has_index = keys.clone().any(changes_index);
    // A concurrent DROP INDEX has no strong lock, and ANALYZE has the same one.
    let is_strong = |key: &Key| key.flags & KEY_RELATION != 0 && key.mode == LockMode::Update;
    let keys = keys.filter(|key| key.flags & KEY_READ == 0 && (has_index || is_strong(key)));
    let relations = BTreeSet::from_iter(keys.filter_map(|key| Some(Access::of(&key)?.relation)));
    let whole = |relation| Access::whole(database, relation);
    relations.into_iter().map(whole).collect()
}

/// The reads and writes of one transaction, each in ascending order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Footprint {
    /// A GID that its snapshot shows.
    pub snapshot: Gid,
    /// What it has read.
    pub read: Vec<Access>,
    /// What it has written.
    pub written: Vec<Access>,
}

fields!(Footprint {
    snapshot,
    read,
    written
});

impl Footprint {
    /// That of a changeset with these keys. `None` if it has read nothing.
    pub fn of(keys: impl Iterator<Item = Key> + Clone) -> Option<Footprint> {
        let sorted = |is_wanted: fn(&Key) -> bool| {
            let wanted = keys.clone().filter(is_wanted);
            let mut all = Vec::from_iter(wanted.filter_map(|key| Access::of(&key)));
            all.sort_unstable();
            all.dedup();
            all
        };
        Some(Footprint {
            snapshot: keys.clone().filter(is_read).map(|key| key.lock_gid).min()?,
            read: sorted(is_read),
            written: sorted(|key| key.flags & (KEY_READ | KEY_LOCK_ONLY) == 0),
        })
    }
}
