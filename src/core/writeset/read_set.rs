//! The read set of a SERIALIZABLE transaction, as keys.
//!
//! A search also depends on the rows that it did not find. So a key stands for all rows that the
//! search could have found. ROLLBACK TO SAVEPOINT removes no keys, because the client has seen the
//! results.

use super::hash::{KeyHash, What};
use super::key::KEY_BYTES_MAX;
use super::key::{KEY_READ, KEY_RELATION};
use super::key::{Key, LockMode};
use super::range::SEARCH;
use crate::bounds;
use crate::ids::Gid;
use crate::limits::{CHANGESET_BYTES_MAX, KEYS_EXACT_MAX, READ_KEYS_MAX};
use std::collections::btree_map::{BTreeMap, Entry};

const _: () = assert!(READ_KEYS_MAX * KEY_BYTES_MAX < CHANGESET_BYTES_MAX / 16);
const _: () = assert!(KEYS_EXACT_MAX * KEY_BYTES_MAX < CHANGESET_BYTES_MAX / 16);

/// Precision of the keys with which writers must name new index entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Detail {
    /// Only that there are new entries.
    #[default]
    Some,
    /// The values of their leading columns.
    Prefixes,
    /// Also the range of the next column, if that is sorted like integers.
    Ranges,
    /// Also its path, if it is sorted like bytes, and the entries of GIN indexes.
    All,
}

/// The read set: the keys of each relation that was read.
#[derive(Debug)]
pub struct ReadSet {
    snapshot_gid: Gid,
    relations: BTreeMap<u32, Reads>,
    /// Number of keys, without relations that were read completely.
    count: usize,
    /// The keys that were added since [`ReadSet::clear_news`], if anybody wants to know.
    news: Option<Vec<Key>>,
}

/// The read set of one relation.
#[derive(Debug)]
struct Reads {
    /// Hash of the relation's own key.
    own: u64,
    /// The whole relation was read. Then `keys` is empty.
    whole: bool,
    /// Precision that writers need to avoid a conflict.
    detail: Detail,
    keys: BTreeMap<u64, LockMode>,
}

impl Reads {
    /// The keys of the relation itself.
    fn own_keys(&self, relation: u32, lock_gid: Gid) -> impl Iterator<Item = Key> + use<> {
        // UPDATE conflicts with every write of the relation. KEY SHARE conflicts only with writes
        // that name no rows.
        let (mode, lacking) = match self.detail {
            _ if self.whole => (LockMode::Update, &[][..]),
            Detail::Some => (LockMode::KeyShare, &[][..]),
            Detail::Prefixes => (SEARCH, &[][..]),
            Detail::Ranges => (SEARCH, &[What::Unranged][..]),
            Detail::All => (SEARCH, &[What::Unranged, What::Unnamed][..]),
        };
        let lacking = (lacking.iter()).map(move |what| KeyHash::new(relation, *what).finish());
        let hashes = std::iter::once(self.own).chain(lacking);
        hashes.map(move |hash| read(relation, (hash, mode), lock_gid, KEY_RELATION))
    }
}

fn read(relation: u32, (hash, mode): (u64, LockMode), lock_gid: Gid, flags: u8) -> Key {
    Key {
        hash,
        lock_gid,
        relation,
        mode,
        flags: KEY_READ | flags,
    }
}

impl ReadSet {
    /// An empty read set. `lock_gid` is a GID that the transaction's snapshot shows.
    #[must_use]
    pub const fn new(snapshot_gid: Gid) -> ReadSet {
        ReadSet {
            snapshot_gid,
            relations: BTreeMap::new(),
            count: 0,
            news: None,
        }
    }

    /// The keys that were added since [`ReadSet::clear_news`].
    #[must_use]
    pub fn news(&self) -> &[Key] {
        self.news.as_deref().unwrap_or_default()
    }

    /// Begins to collect [`ReadSet::news`], or begins again.
    pub fn clear_news(&mut self) {
        self.news.get_or_insert_default().clear();
    }

    /// Whether the whole relation was read, so that no more keys are needed.
    #[must_use]
    pub fn has_whole(&self, relation: u32) -> bool {
        self.relations.get(&relation).is_some_and(|r| r.whole)
    }

    /// Whether the transaction may have looked for this key: alone, with the whole relation, or by
    /// a search for index entries.
    #[must_use]
    pub fn covers(&self, relation: u32, key: Option<u64>) -> bool {
        let is_in = |r: &Reads| {
            r.whole || r.detail > Detail::Some || key.is_some_and(|k| r.keys.contains_key(&k))
        };
        self.relations.get(&relation).is_some_and(is_in)
    }

    /// Adds a search of the whole relation. `own` is the hash of its key.
    pub fn whole(&mut self, relation: u32, own: u64) {
        let reads = self.widen(relation, own, true, Detail::Some);
        let gone = std::mem::take(&mut reads.keys).len();
        self.count -= gone;
    }

    /// Adds a search for a key. It conflicts with all writes of the key whose mode conflicts with
    /// `mode`.
    pub fn key(&mut self, relation: u32, own: u64, hash: u64, mode: LockMode) {
        let reads = self.widen(relation, own, false, Detail::Some);
        if reads.whole || reads.keys.get(&hash).is_some_and(|known| *known >= mode) {
            return;
        }
        let is_new = reads.keys.insert(hash, mode).is_none();
        self.count += usize::from(is_new);
        if let Some(news) = &mut self.news {
            news.push(read(relation, (hash, mode), self.snapshot_gid, 0));
        }
        if is_new && bounds::READ_KEYS_MAX.is_exceeded_by(self.count) {
            self.coarsen();
        }
    }

    /// Adds a search for index entries; its keys follow. Writers don't conflict with the search if
    /// they name their entries with this precision and have none of its keys.
    pub fn entries(&mut self, relation: u32, own: u64, detail: Detail) {
        self.widen(relation, own, false, detail);
    }

    /// The keys for the writeset.
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        let lock_gid = self.snapshot_gid;
        self.relations.iter().flat_map(move |(&relation, reads)| {
            let keys = reads.keys.iter();
            let keys = keys.map(move |(hash, mode)| read(relation, (*hash, *mode), lock_gid, 0));
            reads.own_keys(relation, lock_gid).chain(keys)
        })
    }

    /// The reads of a relation, whose own keys then say at least this much.
    fn widen(&mut self, relation: u32, own: u64, whole: bool, detail: Detail) -> &mut Reads {
        let entry = self.relations.entry(relation);
        let is_new = matches!(entry, Entry::Vacant(_));
        let reads = entry.or_insert(Reads {
            own,
            whole,
            detail,
            keys: BTreeMap::new(),
        });
        if is_new || !reads.whole && (whole || detail > reads.detail) {
            (reads.whole, reads.detail) = (whole, detail.max(reads.detail));
            if let Some(news) = &mut self.news {
                news.extend(reads.own_keys(relation, self.snapshot_gid));
            }
        }
        reads
    }

    /// Replaces the keys of the relation that has most of them by one for the whole relation.
    fn coarsen(&mut self) {
        let most = self.relations.iter().max_by_key(|(_, r)| r.keys.len());
        if let Some((&relation, reads)) = most {
            let own = reads.own;
            self.whole(relation, own);
        }
    }
}

/// The precision that writers need to avoid a conflict with this read key. `None` if the key does
/// not say it.
#[must_use]
pub fn searched(key: &Key) -> Option<Detail> {
    const FLAGS: u8 = KEY_READ | KEY_RELATION;
    (key.flags & FLAGS == FLAGS && key.mode == SEARCH).then(|| {
        let is = |what| key.hash == KeyHash::new(key.relation, what).finish();
        match (is(What::Unnamed), is(What::Unranged)) {
            (true, _) => Detail::All,
            (_, true) => Detail::Ranges,
            _ => Detail::Prefixes,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use LockMode::{KeyShare, Share, Update};

    fn keys(set: &ReadSet) -> Vec<(u32, u64, LockMode)> {
        let keys: Vec<_> = set.keys().collect();
        for key in &keys {
            assert_eq!(key.lock_gid, Gid(7));
            assert_ne!(key.flags & KEY_READ, 0);
            assert_eq!(key.flags & KEY_RELATION != 0, key.hash >= 1000);
        }
        keys.iter().map(|k| (k.relation, k.hash, k.mode)).collect()
    }

    #[test]
    fn rows_are_read_with_their_relation_and_once() {
        let mut set = ReadSet::new(Gid(7));
        set.key(1, 1001, 5, KeyShare);
        set.key(1, 1001, 5, Share);
        set.key(1, 1001, 5, KeyShare);
        set.key(2, 1002, 5, Share);
        let expected = [
            (1, 1001, KeyShare),
            (1, 5, Share),
            (2, 1002, KeyShare),
            (2, 5, Share),
        ];
        assert_eq!(keys(&set), expected);
        assert!(set.covers(1, Some(5)) && !set.covers(1, Some(6)) && !set.covers(1, None));
        assert_eq!(set.count, 2);
        set.entries(1, 1001, Detail::Prefixes);
        assert!(set.covers(1, Some(6)) && !set.covers(2, Some(6)));
    }

    #[test]
    fn a_relation_read_as_a_whole_needs_no_rows() {
        let mut set = ReadSet::new(Gid(7));
        set.key(1, 1001, 5, Share);
        set.whole(1, 1001);
        set.key(1, 1001, 6, Share);
        assert_eq!(keys(&set), [(1, 1001, Update)]);
        assert!(set.has_whole(1) && !set.has_whole(2));
        assert!(set.covers(1, None) && set.covers(1, Some(6)) && !set.covers(2, Some(6)));
        assert_eq!(set.count, 0);
    }

    #[test]
    fn searches_say_what_writers_have_to_name() {
        let mut set = ReadSet::new(Gid(7));
        set.entries(1, 1001, Detail::Prefixes);
        set.key(1, 1001, 5, SEARCH);
        set.key(1, 1001, 6, KeyShare);
        assert_eq!(
            keys(&set),
            [(1, 1001, SEARCH), (1, 5, SEARCH), (1, 6, KeyShare)]
        );
        let unranged = KeyHash::new(1, What::Unranged).finish();
        set.entries(1, 1001, Detail::Ranges);
        set.entries(1, 1001, Detail::Prefixes);
        assert_eq!(keys(&set)[..2], [(1, 1001, SEARCH), (1, unranged, SEARCH)]);
        let details: Vec<_> = set.keys().filter_map(|k| searched(&k)).collect();
        assert_eq!(details, [Detail::Prefixes, Detail::Ranges]);
        set.whole(1, 1001);
        assert_eq!(keys(&set), [(1, 1001, Update)]);
        assert_eq!(set.keys().filter_map(|k| searched(&k)).count(), 0);
    }

    #[test]
    fn each_key_is_news_once() {
        let mut set = ReadSet::new(Gid(7));
        set.clear_news();
        let steps: [fn(&mut ReadSet); 5] = [
            |set| set.key(1, 1001, 5, KeyShare),
            |set| set.key(1, 1001, 5, Share),
            |set| set.entries(1, 1001, Detail::Prefixes),
            |set| set.entries(1, 1001, Detail::All),
            |set| set.whole(1, 1001),
        ];
        let mut told = Vec::new();
        for step in steps {
            step(&mut set);
            told.extend_from_slice(set.news());
            assert!(set.keys().all(|key| told.contains(&key)));
            set.clear_news();
            step(&mut set);
            assert_eq!(set.news(), []);
        }
    }

    #[test]
    fn many_rows_become_their_relation_and_others_stay() {
        let mut set = ReadSet::new(Gid(7));
        set.key(1, 1001, 5, Share);
        for row in 0..1000 * READ_KEYS_MAX as u64 / 500 {
            set.key(2, u64::MAX, row, Share);
            assert!(set.count <= READ_KEYS_MAX);
        }
        assert!(set.has_whole(2) && !set.has_whole(1));
        assert_eq!(set.keys().count(), 3);
    }
}
