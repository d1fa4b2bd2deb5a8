//! When the keys of each table have last changed.
//!
//! A reader may have given up its lock with a subtransaction, and some schema changes don't wait
//! for readers at all. Later writers then have other keys than its searches. So it counts as a
//! reader of the whole table. Like the certifier, this state depends on the total order alone.

use crate::changeset::Key;
use crate::codec::Codec;
use crate::ids::Gid;
use crate::limits::RESHAPES_MAX;
use crate::writeset::footprint::{Access, is_read};
use crate::writeset::key::{KEY_RELATION, LockMode};
use std::collections::BTreeMap;

/// The latest changes of keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reshapes {
    /// By the hash of the table's own key.
    last: BTreeMap<u64, Gid>,
    /// Any table may have changed up to this GID.
    forgotten: Gid,
}

impl Reshapes {
    /// Whether no table has ever changed.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Reshapes::default()
    }

    /// Notes that a table has other keys from this GID on.
    pub fn note(&mut self, whole: Access, gid: Gid) {
        self.last.insert(whole.hash, gid);
        if self.last.len() > RESHAPES_MAX {
            let mut gids = Vec::from_iter(self.last.values().copied());
            self.forgotten = *gids.select_nth_unstable(RESHAPES_MAX / 2).1;
            self.last.retain(|_, gid| *gid > self.forgotten);
        }
    }

    /// Reads of the whole tables that a changeset has searched, and whose keys have changed since.
    pub fn widened(&self, database: u32, keys: impl Iterator<Item = Key>) -> Vec<Key> {
        let is_outdated = |key: &Key| {
            let last = self.last.get(&key.hash).copied();
            key.lock_gid < last.unwrap_or(self.forgotten)
                && key.hash == Access::whole(database, key.relation).hash
        };
        // Each read of a table has the key of that.
        let is_narrow = |key: &Key| key.flags & KEY_RELATION != 0 && key.mode != LockMode::Update;
        let outdated = keys.filter(|key| is_read(key) && is_narrow(key) && is_outdated(key));
        let mode = LockMode::Update;
        outdated.map(|key| Key { mode, ..key }).collect()
    }
}

impl Codec for Reshapes {
    fn put(&self, out: &mut impl bytes::BufMut) {
        self.forgotten.put(out);
        Vec::from_iter(self.last.clone()).put(out);
    }

    fn get(bytes: &mut &[u8]) -> Option<Reshapes> {
        Some(Reshapes {
            forgotten: Codec::get(bytes)?,
            last: BTreeMap::from_iter(Vec::<(u64, Gid)>::get(bytes)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::FIRST_NORMAL_OID;
    use crate::writeset::read_set::ReadSet;

    fn is_widened(reshapes: &Reshapes, table: u32, snapshot: u64) -> bool {
        let mut reads = ReadSet::new(Gid(snapshot));
        reads.key(table, Access::whole(0, table).hash, 7, LockMode::Share);
        !reshapes.widened(0, reads.keys()).is_empty()
    }

    #[test]
    fn an_older_search_is_widened_also_when_its_table_is_forgotten() {
        let (mut reshapes, table) = (Reshapes::default(), FIRST_NORMAL_OID);
        reshapes.note(Access::whole(0, table), Gid(5));
        assert!(is_widened(&reshapes, table, 4));
        assert!(!is_widened(&reshapes, table, 5));
        assert!(!is_widened(&reshapes, table + 1, 4));

        let last = 5 + RESHAPES_MAX as u32;
        (6..=last).for_each(|n| reshapes.note(Access::whole(0, table + n), Gid(n.into())));
        assert!(reshapes.last.len() <= RESHAPES_MAX / 2);
        assert!(is_widened(&reshapes, table, 4));
        assert!(!is_widened(&reshapes, table, u64::from(last) - 1));
        assert!(is_widened(&reshapes, table + last, u64::from(last) - 1));

        let mut bytes = Vec::new();
        reshapes.put(&mut bytes);
        assert_eq!(Reshapes::get(&mut &bytes[..]), Some(reshapes));
    }
}
