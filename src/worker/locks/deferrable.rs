//! Values of deferrable unique indexes.
//!
//! Helpers don't check such an index, so certification must find duplicates between members. Each
//! new value gets a key, which is checked against all commits since the group granted the value's
//! lock. That grant comes before PostgreSQL looks for duplicates. If PostgreSQL looks again, as it
//! does after it has found one, only the commits since then count.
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
pub(super) enum Event {
    Removed,
    /// A row has got it, or may get it next. There is a GID if the transaction has got the value's
    /// lock, or has put that off.
    Added {
        is_tentative: bool,
        lock_gid: Option<Gid>,
    },
    /// PostgreSQL looks for duplicates again, when the member shows this GID.
    Checked(Gid),
}

#[derive(Clone, Copy)]
pub(super) struct Change {
    pub value: key::Key,
    pub event: Event,
}

/// What some events of a value come to.
#[derive(Clone, Copy, Default)]
struct Balance {
    /// By how much the number of rows with this value has changed.
    rows: i32,
    lock_gid: Option<Gid>,
}

impl Balance {
    fn add(&mut self, event: Event) {
        match event {
            Event::Removed => self.rows -= 1,
            Event::Added {
                is_tentative,
                lock_gid,
            } => {
                self.rows += i32::from(!is_tentative);
                self.lock_gid = self.lock_gid.or(lock_gid);
            }
            Event::Checked(gid) => self.lock_gid = Some(gid),
        }
    }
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
        let mut balance = Balance::default();
        balance.add(change.event);
        key_of(change.value, balance.lock_gid)
    }

    /// The keys that the changeset still lacks.
    pub fn last_keys(&self) -> Vec<Key> {
        let mut values: BTreeMap<key::Key, Balance> = BTreeMap::new();
        for change in &self.changes {
            values.entry(change.value).or_default().add(change.event);
        }
        let is_complete = self.changes.len() < bounds::KEYS_EXACT_MAX.get();
        values.retain(|_, balance| balance.rows > 0 || !is_complete);
        let key = |(value, balance): (_, Balance)| key_of(value, balance.lock_gid);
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
