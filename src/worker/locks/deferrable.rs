//! Values of deferrable unique indexes.
//!
//! Helpers don't check such an index, so certification must find duplicates between members. Each
//! new value gets a key, which is checked against all commits since the group granted the value's
//! lock. That grant comes before PostgreSQL looks for duplicates.
//!
//! A transaction that has removed a value as often as it has added it makes no duplicate, and a key
//! for that value could only fail other transactions. So the keys are added only at COMMIT, when
//! the balance is known, unless there are too many changes to remember.

use crate::capture::row_locks::DEFERRABLE;
use pgr_core::bounds;
use pgr_core::changeset::Key;
use pgr_core::ids::Gid;
use pgr_core::locks::key;
use pgr_core::session::savepoints::Savepoints;
use std::collections::BTreeMap;

/// What has happened to a value.
#[derive(Clone, Copy)]
pub(super) struct Change {
    pub value: key::Key,
    /// By how much the number of rows with this value has changed.
    pub rows: i32,
    /// The lock GID of the value, if the transaction has got the value's lock with this change.
    pub lock_gid: Option<Gid>,
}

/// The values of a transaction.
pub(super) struct Values {
    changes: Vec<Change>,
    marks: Savepoints<usize>,
    /// Whether the lock of a value was put off until its check.
    pub rechecks: bool,
}

impl Values {
    pub const fn new() -> Values {
        Values {
            changes: Vec::new(),
            marks: Savepoints::new(),
            rechecks: false,
        }
    }

    /// Remembers a change. If there is no room for it, returns the key that the writeset must get
    /// at once.
    pub fn note(&mut self, subtransaction: u32, change: Change) -> Option<Key> {
        let count = self.changes.len();
        self.marks.before_capture(subtransaction, || count);
        if !bounds::KEYS_EXACT_MAX.is_reached_by(count) {
            self.changes.push(change);
            return None;
        }
        key_of(change.value, change.lock_gid)
    }

    /// The keys that the changeset still lacks.
    pub fn last_keys(&self) -> Vec<Key> {
        let mut values: BTreeMap<key::Key, (i32, Option<Gid>)> = BTreeMap::new();
        for change in &self.changes {
            let (rows, first) = values.entry(change.value).or_default();
            (*rows, *first) = (*rows + change.rows, first.or(change.lock_gid));
        }
        let is_complete = self.changes.len() < bounds::KEYS_EXACT_MAX.get();
        values.retain(|_, (rows, _)| *rows > 0 || !is_complete);
        let key = |(value, (_, first))| key_of(value, first);
        values.into_iter().filter_map(key).collect()
    }

    pub fn subtransaction_committed(&mut self, ended: u32, parent: u32) {
        self.marks.released(ended, parent);
    }

    pub fn subtransaction_aborted(&mut self, ended: u32) {
        if let Some(kept) = self.marks.rolled_back(ended) {
            self.changes.truncate(kept);
        }
    }
}

fn key_of(value: key::Key, lock_gid: Option<Gid>) -> Option<Key> {
    Some(Key {
        hash: value.id,
        lock_gid: lock_gid?,
        relation: value.space.0,
        mode: DEFERRABLE.mode,
        flags: DEFERRABLE.flags,
    })
}
