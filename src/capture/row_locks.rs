//! The locks that a transaction needs from the group for its rows. They have the keys that
//! certification checks.
//!
//! Capture waits for nobody. So it only collects the keys, and the worker appends them when it has
//! their locks. A new row has no index entries until then, so no helper can meet it.

use super::evaluate::{Evaluated, Evaluator};
use super::relation::{self, Kind, Relation, Unique};
use super::row_keys::{evaluate, lock_keys, unique_keys, unique_values};
use super::scratch::{Scratch, whole, with_scratch};
use super::transaction::{self, KeyUse};
use super::{catalog_locks, hashing};
use crate::pg::group_locks::{self, HeapRow};
use crate::pg::guard::Result;
use crate::pg::names::Name;
use crate::pg::relation::{Handle, Tuple};
use crate::pg::{heap, sequence, sys};
use crate::process::membership;
use pgr_core::changeset::LockMode;
use pgr_core::locks::ahead::SerialKey;
use pgr_core::locks::key::{Key, Lock, Mode, Space};
use pgr_core::row::image;
use pgr_core::row::layout::Span;
use pgr_core::writeset::database::is_of_server;
use pgr_core::writeset::hash::{Digest, Hashing, KeyHash, What};
use pgr_core::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_NEW, KEY_RELATION, KEY_UNIQUE};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::rc::Rc;

/// The locks of one row.
pub type Locks = SmallVec<Lock, 4>;

/// A key that waits for its lock.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// That lock.
    pub lock: Lock,
    /// How the writeset has the key.
    pub usage: KeyUse,
    /// Whether it is a turn at a relation whose constraints no key of a row can express.
    pub is_turn: bool,
    /// Whether equal rows share the key, so that two sessions of this member may have it.
    pub has_twins: bool,
    /// Its value, if it belongs to a deferrable unique index.
    pub deferrable: Option<Value>,
}

/// A value of a deferrable unique index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Value {
    /// The key of its lock. Unequal values can share it.
    pub key: Key,
    /// The digest of its bytes.
    image: u64,
}

impl Value {
    /// Its lock in this mode.
    #[must_use]
    pub fn lock(self, mode: Mode) -> Lock {
        Lock::new(self.key.space, self.key.id, mode)
    }
}

/// How the writeset has the key of a unique value.
pub(super) const UNIQUE: KeyUse = KeyUse {
    mode: LockMode::Update,
    flags: KEY_UNIQUE,
};

/// The same, if the index is deferrable.
pub const DEFERRABLE: KeyUse = KeyUse {
    mode: LockMode::Update,
    flags: KEY_UNIQUE | KEY_CHECK_FROM_LOCK,
};

thread_local! {
    /// Set while keys are collected.
    static WANTED: RefCell<Option<Vec<Wanted>>> = const { RefCell::new(None) };
}

/// Runs `capture`, and returns the keys of rows that it has left out of the writeset. `wanted` is
/// empty, and only lends its memory.
pub fn collect(wanted: Vec<Wanted>, capture: impl FnOnce() -> Result<()>) -> Result<Vec<Wanted>> {
    // The function of an index may capture changes of its own.
    let outer = WANTED.replace(Some(wanted));
    let captured = capture();
    let wanted = WANTED.replace(outer).unwrap_or_default();
    captured.map(|()| wanted)
}

/// The space of a relation's rows.
#[must_use]
pub fn space(relation: &Relation) -> Space {
    Space(
        relation.oid,
        if is_of_server(relation.oid) {
            0
        } else {
            membership::number()
        },
    )
}

/// Whether other members can reach the rows of a relation. They can't if this transaction has made
/// its storage.
#[must_use]
pub fn is_shared(rel: Handle, relation: &Relation) -> bool {
    relation.kind == Kind::Replicated && !sequence::is_new(rel)
}

/// Appends the key of a row to the writeset, or collects it.
pub(super) fn key(
    rel: Handle,
    relation: &Relation,
    hash: u64,
    mut usage: KeyUse,
    mode: Mode,
) -> Result<()> {
    if (mode, relation.kind) == (Mode::Insert, Kind::Replicated) {
        usage.flags |= KEY_NEW;
    }
    let is_locked = match relation.kind {
        Kind::Catalog => mode == Mode::Insert && catalog_locks::is_contested(relation.oid, usage),
        _ => is_shared(rel, relation),
    };
    add(relation, (hash, usage), is_locked.then_some(mode), false)
}

/// Like [`key`], for the value that a row has in a unique index.
pub(super) fn value_key(
    rel: Handle,
    relation: &Relation,
    unique: &Unique,
    row: (&[Span], &[u8]),
    hash: u64,
    mode: Mode,
) -> Result<()> {
    match unique.deferrable {
        true => deferrable_key(rel, relation, value(relation, unique, row, hash)?, mode),
        false => key(rel, relation, hash, UNIQUE, mode),
    }
}

/// Like [`key`], for a value of a deferrable unique index.
pub(super) fn deferrable_key(
    rel: Handle,
    relation: &Relation,
    value: Value,
    mode: Mode,
) -> Result<()> {
    let wanted = is_shared(rel, relation).then(|| Wanted {
        lock: value.lock(mode),
        usage: DEFERRABLE,
        is_turn: false,
        has_twins: false,
        deferrable: Some(value),
    });
    want_or_append(wanted, relation, value.key.id, DEFERRABLE)
}

/// The value of a row in a deferrable unique index, which has only columns.
fn value(
    relation: &Relation,
    unique: &Unique,
    (spans, data): (&[Span], &[u8]),
    hash: u64,
) -> Result<Value> {
    let columns = unique.columns.iter().map(|column| usize::from(*column));
    let attrs: SmallVec<_, 4> = columns.clone().map(|i| relation.attrs[i]).collect();
    let spans: SmallVec<_, 4> = columns.map(|i| spans[i]).collect();
    let values = image::Values {
        spans: &spans,
        data,
    };
    Ok(Value {
        key: Key {
            space: space(relation),
            id: hash,
        },
        image: image::digest(Digest::new(), &attrs, values, usize::MAX, heap::flat)?,
    })
}

/// Like [`key`], for the key by which an existing row is known. That may be its content.
pub(super) fn own_key(
    rel: Handle,
    relation: &Relation,
    hash: u64,
    usage: KeyUse,
    mode: Mode,
) -> Result<()> {
    if relation.is_keyless() && !relation.exclusive && is_shared(rel, relation) {
        add(relation, (hash, usage), Some(mode), true)
    } else {
        key(rel, relation, hash, usage, mode)
    }
}

/// Like [`want_or_append`], for a key that may need a `lock`.
fn add(
    relation: &Relation,
    (hash, usage): (u64, KeyUse),
    lock: Option<Mode>,
    has_twins: bool,
) -> Result<()> {
    let wanted = lock.map(|mode| Wanted {
        lock: Lock::new(space(relation), hash, mode),
        usage,
        is_turn: usage.flags & KEY_RELATION != 0,
        has_twins,
        deferrable: None,
    });
    want_or_append(wanted, relation, hash, usage)
}

/// Like [`key`], for the turn to write an exclusive relation.
pub(super) fn turn(rel: Handle, relation: &Relation, usage: KeyUse) -> Result<()> {
    let wanted = is_shared(rel, relation).then(|| Wanted {
        lock: turn_of(relation),
        usage,
        is_turn: true,
        has_twins: false,
        deferrable: None,
    });
    want_or_append(wanted, relation, relation.own_key(), usage)
}

/// Collects a key that is `wanted`, if keys are collected. Otherwise appends it to the writeset.
fn want_or_append(
    wanted: Option<Wanted>,
    relation: &Relation,
    hash: u64,
    usage: KeyUse,
) -> Result<()> {
    let want = |wanted| WANTED.with_borrow_mut(|all| all.as_mut().map(|all| all.push(wanted)));
    match wanted.and_then(want) {
        Some(()) => Ok(()),
        None => transaction::key(relation.oid, hash, usage),
    }
}

fn turn_of(relation: &Relation) -> Lock {
    Lock::new(space(relation), relation.own_key(), Mode::Update)
}

/// What is about to happen to an existing row.
#[derive(Clone, Copy, Debug)]
pub enum Use {
    /// It is locked.
    Lock(LockMode),
    /// It is replaced by this one.
    Update(Tuple),
    /// It is deleted.
    Delete,
    /// It keeps a new row out.
    Duplicate,
}

impl Use {
    /// It is locked in this mode of the heap.
    #[must_use]
    pub fn lock(mode: sys::LockTupleMode) -> Use {
        Use::Lock(lock_mode(mode))
    }
}

/// A mode of the heap, as writesets have it.
#[must_use]
pub fn lock_mode(mode: sys::LockTupleMode) -> LockMode {
    match mode {
        sys::LockTupleKeyShare => LockMode::KeyShare,
        sys::LockTupleShare => LockMode::Share,
        sys::LockTupleNoKeyExclusive => LockMode::NoKeyUpdate,
        _ => LockMode::Update,
    }
}

/// The relation, if other members can reach its rows.
pub fn shared(rel: Handle) -> Result<Option<Rc<Relation>>> {
    Ok(Some(relation::lookup(rel)?).filter(|relation| is_shared(rel, relation)))
}

/// An existing row that the heap is going to mark.
pub struct OldRow {
    /// The locks that must be had before.
    pub locks: Locks,
    /// Whether this transaction has made the version.
    pub is_own: bool,
}

/// The row at a place. `None` if this version is not current any more.
pub fn of_old_row(
    rel: Handle,
    relation: &Relation,
    place: HeapRow,
    usage: Use,
) -> Result<Option<OldRow>> {
    with_scratch(|s| {
        let is_key_share = matches!(usage, Use::Lock(LockMode::KeyShare));
        let Some(tuple) = group_locks::live_row(rel, place, is_key_share)? else {
            return Ok(None);
        };
        let is_own = group_locks::is_own_row(tuple);
        let (_, row) = whole(rel, relation, tuple, &mut s.old)?;
        let mut locks = Locks::new();
        if relation.exclusive && matches!(usage, Use::Update(_) | Use::Delete) {
            locks.push(turn_of(relation));
        }
        let mode = match usage {
            Use::Lock(mode) => Mode::of_row(mode),
            Use::Update(new)
                if !relation.is_keyless() && keeps_keys(rel, relation, row.data, new, s)? =>
            {
                Mode::NoKeyWrite
            }
            Use::Update(_) | Use::Delete => Mode::Write,
            Use::Duplicate => Mode::Insert,
        };
        let mut add = |hash| locks.push(Lock::new(space(relation), hash, mode));
        let values = (&s.old[..], row.data);
        match usage {
            Use::Lock(mode) => lock_keys(relation, values, mode, |hash, _| {
                add(hash);
                Ok(())
            })?,
            _ => relation
                .changed_keys(&s.old, row.data)?
                .into_iter()
                .for_each(&mut add),
        }
        if matches!(usage, Use::Delete) {
            unique_values(relation, values)?.into_iter().for_each(add);
        }
        Ok(Some(OldRow { locks, is_own }))
    })
}

/// The locks of [`of_old_row`], or none.
pub fn for_guess(rel: Handle, relation: &Relation, place: HeapRow, usage: Use) -> Result<Locks> {
    let row = of_old_row(rel, relation, place, usage)?;
    Ok(row.map(|row| row.locks).unwrap_or_default())
}

/// The locks that must be had before a row of a catalog or a page of a large object is used so.
/// `None` if it needs none.
pub fn of_catalog_row(rel: Handle, tid: sys::ItemPointerData, usage: Use) -> Result<Option<Locks>> {
    let relation = relation::lookup(rel)?;
    // With the last command, the transaction sees all that it has done.
    let command = u32::MAX;
    let place = HeapRow { tid, command };
    if relation.kind != Kind::Ignored
        && with_scratch(|_| catalog_locks::is_shared(rel, &relation, place))?
    {
        Ok(of_old_row(rel, &relation, place, usage)?.map(|row| row.locks))
    } else {
        Ok(None)
    }
}

/// Whether an update leaves all columns alone that a foreign key could refer to. `s.old` describes
/// `old`.
fn keeps_keys(
    rel: Handle,
    relation: &Relation,
    old: &[u8],
    new: Tuple,
    s: &mut Scratch,
) -> Result<bool> {
    let (_, new) = whole(rel, relation, new, &mut s.new)?;
    let plain = relation
        .uniques
        .iter()
        .filter(|u| u.source.definition().is_none());
    let columns = plain
        .flat_map(|unique| &unique.columns)
        .chain(&relation.identity_columns);
    Ok((columns.map(|c| usize::from(*c))).all(|i| s.old[i].of(old) == s.new[i].of(new.data)))
}

/// The locks of a row that is about to be inserted speculatively. It gets its index entries before
/// it is captured.
pub fn of_new_row(rel: Handle, relation: &Relation, tuple: Tuple) -> Result<Locks> {
    let is_computed = relation
        .uniques
        .iter()
        .any(|u| u.source.definition().is_some());
    let evaluator = Evaluator::new(rel, relation.definitions.as_ref().filter(|_| is_computed))?;
    let mut locks = Locks::from_iter(relation.exclusive.then(|| turn_of(relation)));
    with_scratch(|s| {
        let (tuple, row) = whole(rel, relation, tuple, &mut s.new)?;
        let is_unique = |digest| {
            relation
                .uniques
                .iter()
                .any(|u| u.source.definition() == Some(digest))
        };
        let computed = evaluate(evaluator.as_ref(), tuple, false, is_unique)?;
        let insert = |hash| Lock::new(space(relation), hash, Mode::Insert);
        locks.extend(relation.row_keys(&s.new, row.data)?.into_iter().map(insert));
        for unique in relation.uniques.iter().filter(|unique| !unique.deferrable) {
            let keys = unique_keys(relation, unique, computed.as_ref(), (&s.new, row.data))?;
            locks.extend(keys.into_iter().map(insert));
        }
        computed.map_or(Ok(()), Evaluated::free)
    })?;
    evaluator.map_or(Ok(()), Evaluator::free)?;
    Ok(locks)
}

/// The value that a row has in a deferrable unique index, once for each of its keys.
pub fn of_value(
    rel: Handle,
    relation: &Relation,
    index: u32,
    tuple: Tuple,
) -> Result<SmallVec<Value, 2>> {
    let Some(unique) = relation.uniques.iter().find(|unique| unique.index == index) else {
        return Ok(SmallVec::new());
    };
    with_scratch(|s| {
        let (_, row) = whole(rel, relation, tuple, &mut s.new)?;
        let row = (&s.new[..], row.data);
        let keys = unique_keys(relation, unique, None, row)?.into_iter();
        keys.map(|hash| value(relation, unique, row, hash))
            .collect()
    })
}

/// The keys of a row that are made of plain columns, and checked at once.
fn plain_keys(rel: Handle, relation: &Relation, tuple: Tuple) -> Result<SmallVec<u64, 4>> {
    with_scratch(|s| {
        let (_, row) = whole(rel, relation, tuple, &mut s.new)?;
        let mut keys = unique_values(relation, (&s.new, row.data))?;
        // A trigger or a sequence is still to fill such a column.
        if !(relation.identity_columns.iter()).any(|c| s.new[usize::from(*c)].is_null()) {
            keys.extend(relation.row_keys(&s.new, row.data)?);
        }
        Ok(keys)
    })
}

/// The locks for the keys that a row is going to lose and to get, as far as no function of an index
/// must run for that.
pub fn of_new_version(
    rel: Handle,
    relation: &Relation,
    old: Option<Tuple>,
    new: Tuple,
) -> Result<Locks> {
    let before = old.map_or(Ok(SmallVec::new()), |old| plain_keys(rel, relation, old))?;
    let after = plain_keys(rel, relation, new)?;
    let lock = |mode| move |hash: &u64| Lock::new(space(relation), *hash, mode);
    let lost = before.iter().filter(|hash| !after.contains(hash));
    let got = after.iter().filter(|hash| !before.contains(hash));
    Ok(lost
        .map(lock(Mode::Write))
        .chain(got.map(lock(Mode::Insert)))
        .collect())
}

/// The key that consists of just this integer column, which counts from 0.
#[must_use]
pub fn serial_key(relation: &Relation, column: u16) -> Option<SerialKey> {
    let is_it =
        |u: &&Unique| u.columns == [column] && u.source.definition().is_none() && !u.deferrable;
    let what = match relation.identity_columns == [column] {
        true => What::Row,
        false => What::Unique(relation.uniques.iter().find(is_it)?.digest),
    };
    Some(SerialKey {
        space: space(relation),
        prefix: KeyHash::new(relation.oid, what),
    })
}

/// The lock of a new name in a schema. `index` is the catalog's unique index on these two.
pub fn of_name(catalog: Handle, index: u32, name: &Name, schema: u32) -> Result<Option<Lock>> {
    let relation = relation::lookup(catalog)?;
    let Some(unique) = relation.uniques.iter().find(|unique| unique.index == index) else {
        return Ok(None);
    };
    let start = KeyHash::new(relation.oid, What::Unique(unique.digest));
    let values = [name.datum(), schema as sys::Datum].map(Some);
    let entry = values.into_iter().zip(unique.source.hashes());
    let key = hashing::key(start, entry, false, Hashing::Exact)?;
    Ok(key.map(|key| Lock::new(space(&relation), key, Mode::Insert)))
}
