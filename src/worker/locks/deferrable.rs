//! Values of deferrable unique indexes.
//!
//! Helpers don't check such an index, so certification must find duplicates between members. Each
//! new value gets a key, which is checked against all commits since the group granted the value's
//! lock. That grant comes before PostgreSQL looks for duplicates.
//!
//! A duplicate that has come and gone before PostgreSQL's last look must fail nobody, and neither
//! must another value with the same hash. So two things make the key's window begin later:
//!
//! - A deferred check looks twice. The first look waits for the earlier writers of the value, and
//!   only the commits since then count.
//! - Another session of this member commits the key, while this one has its lock. PostgreSQL has
//!   compared the rows of the two, and that lock has kept out other members until then. The note of
//!   such a commit goes when the member loses its locks.
//!
//! A transaction that has removed a value as often as it has added it makes no duplicate, and a key
//! for that value could only fail other transactions. So the keys are added only at COMMIT, when
//! the balance is known, unless there are too many changes to remember.

use crate::capture::row_locks::{DEFERRABLE, Value};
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
    /// PostgreSQL looks for duplicates again, after the member has shown this GID.
    Checked(Gid),
}

#[derive(Clone, Copy)]
pub(super) struct Change {
    pub value: Value,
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
    /// Whether the lock of a value was put off until COMMIT, so that it has kept out nobody.
    pub has_put_off: bool,
    /// The keys of values that the changeset has got at COMMIT.
    pub certified: Vec<key::Key>,
}

impl Values {
    pub const fn new() -> Values {
        Values {
            changes: Vec::new(),
            marks: Savepoints::new(),
            rechecks: false,
            has_put_off: false,
            certified: Vec::new(),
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
        Some(key_of(change.value, balance.lock_gid?))
    }

    /// The keys that the changeset still lacks. `committed_at` tells when another session of this
    /// member has committed a key.
    pub fn last_keys(&mut self, committed_at: impl Fn(key::Key) -> Gid) -> Vec<Key> {
        let mut values: BTreeMap<Value, Balance> = BTreeMap::new();
        for change in &self.changes {
            values.entry(change.value).or_default().add(change.event);
        }
        let is_complete = self.changes.len() < bounds::KEYS_EXACT_MAX.get();
        values.retain(|_, balance| balance.rows > 0 || !is_complete);
        let mut keys = Vec::new();
        self.certified.clear();
        for (value, balance) in values {
            let Some(lock_gid) = balance.lock_gid else {
                continue;
            };
            let later = (!self.has_put_off).then(|| committed_at(value.key));
            keys.push(key_of(value, lock_gid.max(later.unwrap_or_default())));
            self.certified.push(value.key);
        }
        keys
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

fn key_of(value: Value, lock_gid: Gid) -> Key {
    Key {
        hash: value.key.id,
        lock_gid,
        relation: value.key.space.0,
        mode: DEFERRABLE.mode,
        flags: DEFERRABLE.flags,
    }
}
