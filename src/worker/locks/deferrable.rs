//! Values of deferrable unique indexes.
//!
//! Helpers don't check such an index. So a new value has a key whose window begins when the group
//! has granted its lock, before PostgreSQL looks for duplicates. A transaction that has removed a
//! value as often as it has added it makes no duplicate, and its key could only fail others. So the
//! keys wait for COMMIT, as far as there is room.

use super::ask;
use super::rows::{self, acquire};
use super::session::with;
use crate::capture::relation::lookup as relation_of;
use crate::capture::row_locks::{self, DEFERRABLE};
use crate::capture::savepoints::Savepoints;
use crate::capture::transaction as captured;
use crate::changeset::Key;
use crate::ids::Gid;
use crate::locks::key::{self, Lock, Mode};
use crate::locks::request::Patience;
use crate::pg::guard::Result;
use crate::pg::relation::{Handle, Tuple};
use crate::pg::{group_locks, transaction};
use std::collections::BTreeMap;

/// Further values get their keys at once.
const CHANGES_MAX: usize = 4096;

/// What has happened to a value.
struct Change {
    value: key::Key,
    /// How many more rows have it.
    rows: i32,
    /// When the transaction got its lock, if it did so now.
    lock_gid: Option<Gid>,
}

/// The values of a transaction.
pub(super) struct Values {
    changes: Vec<Change>,
    marks: Savepoints<usize>,
    /// Whether the lock of a value was put off until its check.
    rechecks: bool,
}

impl Values {
    pub(super) const fn new() -> Values {
        Values {
            changes: Vec::new(),
            marks: Savepoints::new(),
            rechecks: false,
        }
    }

    pub(super) fn subtransaction_committed(&mut self, ended: u32, parent: u32) {
        self.marks.released(ended, parent);
    }

    pub(super) fn subtransaction_aborted(&mut self, ended: u32) {
        if let Some(kept) = self.marks.rolled_back(ended) {
            self.changes.truncate(kept);
        }
    }
}

fn key_of(value: key::Key, lock_gid: Gid) -> Key {
    Key {
        hash: value.id,
        lock_gid,
        relation: value.space.0,
        mode: DEFERRABLE.mode,
        flags: DEFERRABLE.flags,
    }
}

fn note(value: key::Key, rows: i32, lock_gid: Option<Gid>) -> Result<()> {
    let subtransaction = transaction::current_subtransaction();
    let is_noted = with(|s| {
        let Values { changes, marks, .. } = &mut s.transaction.deferrable;
        marks.before_capture(subtransaction, || changes.len());
        let has_room = changes.len() < CHANGES_MAX;
        changes.extend(has_room.then_some(Change {
            value,
            rows,
            lock_gid,
        }));
        has_room
    });
    match lock_gid {
        Some(gid) if !is_noted => {
            captured::enter().and_then(|()| captured::add_key(key_of(value, gid)))
        }
        _ => Ok(()),
    }
}

/// The keys that the changeset still lacks.
pub fn last_keys() -> Vec<Key> {
    with(|s| {
        let changes = &s.transaction.deferrable.changes;
        let mut values: BTreeMap<key::Key, (i32, Option<Gid>)> = BTreeMap::new();
        for change in changes {
            let (rows, first) = values.entry(change.value).or_default();
            (*rows, *first) = (*rows + change.rows, first.or(change.lock_gid));
        }
        let is_complete = changes.len() < CHANGES_MAX;
        values.retain(|_, (rows, _)| *rows > 0 || !is_complete);
        let key = |(value, (_, first)): (_, (_, Option<Gid>))| Some(key_of(value, first?));
        values.into_iter().filter_map(key).collect()
    })
}

/// The lock that those share who remove a value.
fn of_removal(value: Lock, mode: Mode) -> Lock {
    Lock::new(value.key.space, !value.key.id, mode)
}

/// Locks a value that is removed, or added. As on one server, only its check waits for others.
/// `is_tentative` says that a row may get it next, and is captured again then.
pub(super) fn change(value: Lock, is_tentative: bool) -> Result<()> {
    with(|s| s.transaction.tried = None);
    if value.mode != Mode::Insert {
        acquire(
            &[of_removal(value, Mode::RowShared)],
            Patience::Wait {},
            true,
        )?;
        return note(value.key, -1, None);
    }
    let granted = acquire(&[value], Patience::Claim {}, true)?;
    match granted {
        Some(gid) => ask::await_grant(gid)?,
        None => {
            with(|s| s.transaction.deferrable.rechecks = true);
            group_locks::set_rechecks_unique(true);
        }
    }
    note(
        value.key,
        (!is_tentative).into(),
        granted.map(|_| captured::now()),
    )
}

/// Called before the value of a new row in such an index is checked.
pub fn before_check(rel: Handle, index: u32, tuple: Tuple) -> Result<()> {
    let rechecks = with(|s| s.transaction.deferrable.rechecks);
    let relation = if rechecks {
        Some(relation_of(rel)?)
    } else {
        rows::awaited(rel)?
    };
    let value = relation.map(|relation| row_locks::of_value(rel, &relation, index, tuple));
    let Some(value) = value.transpose()?.flatten() else {
        return Ok(());
    };
    if rechecks {
        acquire(&[value], Patience::Wait {}, true)?;
        note(value.key, 0, Some(captured::now()))?;
    }
    acquire(
        &[of_removal(value, Mode::NoKeyUpdate)],
        Patience::Wait {},
        false,
    )
    .map(drop)
}
