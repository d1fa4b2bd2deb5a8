//! Turns a change of a row into keys and an entry of the changeset.

use super::catalog::{self, Change};
use super::evaluate::{Evaluated, Evaluator};
use super::relation::{self, Aside, Kind, Relation, Unique};
use super::row_keys::{KeyOf, evaluate, lock_keys, unique_keys, unique_values};
use super::scratch::{Scratch, whole, with_scratch};
use super::transaction::{self, KeyUse};
use super::{
    catalog_locks, entries, frozen, roles, row_hashes, row_locks, schema, serializable, state,
    subscription, table_lock, trigger,
};
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::large_object::{self, METADATA};
use crate::pg::relation::{Handle, Tuple};
use crate::pg::tuple::{self, Row};
use crate::pg::{backend, heap, sys, xact_log};
use crate::process::left;
use pgr_core::changeset::LockMode;
use pgr_core::changeset::entry::{IndexEntries, Update};
use pgr_core::ids::Oid;
use pgr_core::locks::key::Mode;
use pgr_core::row::layout::{self, Span, Writer};
use pgr_core::row::tuple::{Bitmap, TupleBytes};
use pgr_core::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_ORDER, KEY_RELATION};
use pgr_core::writeset::read_set::Detail;
use pgr_core::writeset::table_mode::{ACCESS_SHARE, COMER, WRITER};
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

thread_local! {
    /// The last transaction failed because a unique index is being built. The next one waits for
    /// it.
    static AWAITS_INDEX: Cell<bool> = const { Cell::new(false) };
}

fn is_catalog(rel: Handle) -> bool {
    relation::is_catalog(crate::pg::relation::oid(rel))
}

/// Whether this is a change of a catalog that belongs to this server.
fn is_local(rel: Handle, change: Change) -> Result<bool> {
    if !is_catalog(rel) {
        return Ok(false);
    }
    with_scratch(|s| {
        let changed = |old, new| {
            let relation = relation::lookup(rel)?;
            let (_, old) = whole(rel, &relation, old, &mut s.old)?;
            let (_, new) = whole(rel, &relation, new, &mut s.new)?;
            s.compare(old.data, new.data);
            Ok(s.changed.clone())
        };
        Ok(!catalog::is_sent(rel, change, changed)?)
    })
}

/// Returns the relation if its rows are captured, after adding the relation's key to the writeset.
/// `new` says that all of its indexes get an entry.
fn begin(rel: Handle, new: bool) -> Result<Option<Rc<Relation>>> {
    let relation = relation::lookup(rel)?;
    match relation.kind {
        Kind::Ignored => return Ok(None),
        Kind::Local | Kind::Unlogged => {
            let unlogged = relation.kind == Kind::Unlogged;
            if unlogged && serializable::is_tracked() {
                return Err(unjudged(&relation.name));
            }
            if !(unlogged && trigger::is_redone()) {
                transaction::local_effect();
            }
            return Ok(None);
        }
        // A helper is captured only inside a trigger, and a trigger must not change replicated
        // rows.
        Kind::Replicated if backend::is_helper() => {
            return Err(trigger::refused_table(&relation.name));
        }
        Kind::Replicated | Kind::Catalog => {}
    }
    left::check_writes()?;
    if let Some(aside) = &relation.aside {
        return Err(set_aside(&relation.name, aside));
    }
    transaction::enter()?;
    if !transaction::keeps(relation.intent.get()) {
        let comer = new
            && entries::needs_index_keys(&relation)
            && entries::detail(&relation) == Detail::Some;
        let how = if comer { COMER } else { WRITER };
        table_lock::writes(relation.oid, how)?;
        for row_type in &relation.row_types {
            table_lock::held(*row_type, ACCESS_SHARE)?;
            state::with(|t| t.has_unstable_keys = true);
        }
        if relation.exclusive {
            let mode = LockMode::Update;
            let check_from = if relation.unmet {
                KEY_CHECK_FROM_LOCK
            } else {
                0
            };
            let flags = KEY_RELATION | check_from;
            row_locks::turn(rel, &relation, KeyUse { mode, flags })?;
        }
        relation.intent.set(transaction::place());
        if comer {
            relation.comer.set(transaction::place());
        }
    }
    Ok(Some(relation))
}

/// Adds the key that orders a change of a row without an identity. The applying member finds the
/// row by its content, so all earlier writes of the table must be visible there.
fn order(relation: &Relation) -> Result<()> {
    if relation.is_keyless() && !transaction::keeps(relation.order.get()) {
        let (mode, flags) = (LockMode::Update, KEY_RELATION | KEY_ORDER);
        transaction::key(relation.oid, relation.own_key(), KeyUse { mode, flags })?;
        relation.order.set(transaction::place());
    }
    Ok(())
}

/// The `xmin` that is sent with a change of a row without an identity, so that all members change
/// the same one of several equal rows.
fn xmin_to_send(relation: &Relation, old: Tuple) -> Result<Option<u32>> {
    let is_needed =
        relation.is_keyless() && relation.kind == Kind::Replicated && xact_log::exists();
    is_needed.then(|| xact_log::sent_xmin(old)).transpose()
}

const WRITE: KeyUse = KeyUse {
    mode: LockMode::Update,
    flags: 0,
};

/// Captures an inserted row. `stored` is the row as it lies in the heap. `original` is the row
/// before any value was compressed or moved out of line.
pub fn insert(rel: Handle, stored: Tuple, original: Tuple) -> Result<()> {
    insert_many(rel, 1, |_| stored, |_| Ok(original))
}

/// Adds the keys of the constraints that helpers don't check, for a row that is about to be
/// inserted speculatively. It is captured only after PostgreSQL's checks, and the windows of these
/// keys must begin before them.
pub fn before_speculation(rel: Handle, tuple: Tuple) -> Result<()> {
    let Some(relation) = begin(rel, true)? else {
        return Ok(());
    };
    for unique in relation.uniques.iter().filter(|unique| unique.deferrable) {
        for value in row_locks::of_value(rel, &relation, unique.index, tuple)? {
            row_locks::deferrable_key(rel, &relation, value, Mode::Insert)?;
        }
    }
    Ok(())
}

/// Captures `n` inserted rows; see [`insert`].
pub fn insert_many(
    rel: Handle,
    n: usize,
    stored: impl Fn(usize) -> Tuple,
    original: impl Fn(usize) -> Result<Tuple>,
) -> Result<()> {
    if !is_catalog(rel) {
        return insert_rows(rel, 0..n, &stored, &original);
    }
    for i in 0..n {
        if !is_local(rel, Change::Insert(stored(i)))? {
            insert_rows(rel, i..i + 1, &stored, &original)?;
        }
    }
    Ok(())
}

fn insert_rows(
    rel: Handle,
    rows: Range<usize>,
    stored: impl Fn(usize) -> Tuple,
    original: impl Fn(usize) -> Result<Tuple>,
) -> Result<()> {
    let Some(relation) = begin(rel, true)? else {
        return Ok(());
    };
    let evaluator = Evaluator::new(rel, relation.definitions.as_ref())?;
    for i in rows {
        frozen::before_row(stored(i))?;
        let evaluator = evaluator.as_ref();
        with_scratch(|s| insert_row(rel, &relation, evaluator, stored(i), || original(i), s))?;
    }
    evaluator.map_or(Ok(()), Evaluator::free)
}

fn insert_row(
    rel: Handle,
    relation: &Relation,
    evaluator: Option<&Evaluator<'_>>,
    tuple: Tuple,
    original: impl FnOnce() -> Result<Tuple>,
    s: &mut Scratch,
) -> Result<()> {
    if relation.kind == Kind::Catalog
        && !schema::takes(rel, relation, tuple, LockMode::Update, true)?
    {
        return Ok(());
    }
    let (tuple, row) = whole(rel, relation, tuple, &mut s.new)?;
    let original = row.external.then(original).transpose()?;
    evaluator.map_or(Ok(()), Evaluator::reset)?;
    let computed = evaluate(evaluator, original.unwrap_or(tuple), false, |_| true)?;
    for key in relation.row_keys(&s.new, row.data)? {
        row_locks::key(rel, relation, key, WRITE, Mode::Insert)?;
    }
    for unique in &relation.uniques {
        for key in unique_keys(relation, unique, computed.as_ref(), (&s.new, row.data))? {
            if catalog_locks::is_named_by_oid(relation.oid, (&s.new, row.data)) {
                transaction::key(relation.oid, key, row_locks::UNIQUE)?;
            } else {
                row_locks::value_key(rel, relation, unique, (&s.new, row.data), key, Mode::Insert)?;
            }
        }
    }
    if relation.oid == METADATA {
        return large_object(rel, tuple, row.data);
    }
    entries::add_index_keys(relation, computed.as_ref(), (&s.new, row.data), None)?;
    roles::note(relation, &s.new, row.data, |_| true)?;
    row_hashes::inserted(relation.oid, 1);
    let bytes = if row.external {
        s.changed.clear();
        s.changed.resize(relation.attrs.len(), true);
        write_changed(rel, relation, row, original, s)?;
        TupleBytes {
            natts: row.natts as u16,
            bitmap: s.row.bitmap(),
            data: s.row.data(),
        }
    } else {
        row.bytes()
    };
    let indexes = computed.as_ref().map(|c| indexes(c, &mut s.indexes));
    transaction::entries(relation, |b| match &indexes {
        Some(indexes) => b.insert_indexed(&bytes, indexes),
        None => b.insert(&bytes),
    })?;
    computed.map_or(Ok(()), Evaluated::free)
}

/// The computed index entries as the changeset carries them.
fn indexes<'w>(computed: &Evaluated<'_>, row: &'w mut Writer) -> IndexEntries<'w> {
    let digest = computed.write(row);
    let values = TupleBytes {
        natts: row.natts() as u16,
        bitmap: row.bitmap(),
        data: row.data(),
    };
    IndexEntries { digest, values }
}

/// Captures an updated row. For `new` and `original`, see [`insert`]. `key_intact` says that no
/// column that a foreign key could refer to has changed.
pub fn update(
    rel: Handle,
    old: Tuple,
    new: Tuple,
    original: Tuple,
    key_intact: bool,
) -> Result<()> {
    if is_local(rel, Change::Update(old, new))? {
        return Ok(());
    }
    let Some(relation) = begin(rel, false)? else {
        return Ok(());
    };
    order(&relation)?;
    let evaluator = Evaluator::new(rel, relation.definitions.as_ref())?;
    let computes = evaluator.as_ref();
    with_scratch(|s| {
        update_row(
            rel,
            &relation,
            computes,
            old,
            (new, original),
            key_intact,
            s,
        )
    })?;
    evaluator.map_or(Ok(()), Evaluator::free)
}

fn update_row(
    rel: Handle,
    relation: &Relation,
    evaluator: Option<&Evaluator<'_>>,
    old: Tuple,
    (new, original): (Tuple, Tuple),
    key_intact: bool,
    s: &mut Scratch,
) -> Result<()> {
    let is_catalog = relation.kind == Kind::Catalog;
    if is_catalog && !schema::takes(rel, relation, new, LockMode::NoKeyUpdate, true)? {
        return Ok(());
    }
    if relation.oid == sys::SharedDependRelationId {
        schema::replaces(rel, old)?;
    }
    let is_exclusive = key_intact && tuple::is_locked_exclusively(old);
    let xmin = xmin_to_send(relation, old)?;
    let (old, old_row) = whole(rel, relation, old, &mut s.old)?;
    let (new, new_row) = whole(rel, relation, new, &mut s.new)?;
    s.compare(old_row.data, new_row.data);
    if relation.oid == sys::SubscriptionRelRelationId {
        subscription::check_state((&s.old, old_row.data), (&s.new, new_row.data))?;
    }
    if is_catalog && !catalog::keep_replicated(relation.oid, &mut s.changed) {
        return Ok(());
    }
    s.changed_bits.clear();
    s.changed_bits.extend(s.changed.chunks(8).map(|eight| {
        eight
            .iter()
            .enumerate()
            .fold(0, |bits, (i, c)| bits | u8::from(*c) << i)
    }));

    // Add the row's key under its old identity, and under the new one if the identity has changed.
    let identity_changed = relation
        .identity_columns
        .iter()
        .any(|c| s.changed[usize::from(*c)]);
    // If the row has no identity, an update changes its key. A transaction that locked the row by
    // the old key would not conflict with one that deletes it by the new key. So the update must
    // conflict with every lock of that key.
    if relation.is_keyless() && !key_intact {
        let (mode, flags) = (LockMode::Update, KEY_LOCK_ONLY);
        for key in unique_values(relation, (&s.old, old_row.data))? {
            row_locks::key(rel, relation, key, KeyUse { mode, flags }, Mode::Update)?;
        }
    }
    let mode = if key_intact && !identity_changed && !relation.is_keyless() {
        LockMode::NoKeyUpdate
    } else {
        LockMode::Update
    };
    let row_use = KeyUse { mode, flags: 0 };
    for key in relation.changed_keys(&s.old, old_row.data)? {
        let lock = if mode == LockMode::Update {
            Mode::Write
        } else {
            Mode::NoKeyWrite
        };
        row_locks::own_key(rel, relation, key, row_use, lock)?;
    }
    if identity_changed {
        for key in relation.row_keys(&s.new, new_row.data)? {
            row_locks::key(rel, relation, key, row_use, Mode::Insert)?;
        }
    }
    // Add keys for every unique index entry that was removed or added.
    let uniques = || (relation.uniques.iter()).filter(|u| relation.is_affected(u, &s.changed));
    let was = evaluate(evaluator, old, true, |digest| {
        uniques().any(|u| u.source.definition() == Some(digest))
    })?;
    let original = new_row.external.then_some(original);
    // Compute all index entries, whatever has changed: if the applying member has no room for a HOT
    // update, it inserts all of them.
    let is = evaluate(evaluator, original.unwrap_or(new), false, |_| true)?;
    for unique in uniques() {
        let before = unique_keys(relation, unique, was.as_ref(), (&s.old, old_row.data))?;
        let after = unique_keys(relation, unique, is.as_ref(), (&s.new, new_row.data))?;
        // Unequal values can share a key.
        let has_same_expressions = match (&was, &is, unique.source.definition()) {
            (Some(was), Some(is), Some(digest)) => was.agrees_with(is, digest),
            _ => true,
        };
        let has_same_columns = !unique.columns.iter().any(|c| s.changed[usize::from(*c)]);
        if before == after && has_same_columns && has_same_expressions {
            continue;
        }
        for key in before {
            let row = (&s.old[..], old_row.data);
            row_locks::value_key(rel, relation, unique, row, key, Mode::Write)?;
        }
        for key in after {
            let row = (&s.new[..], new_row.data);
            row_locks::value_key(rel, relation, unique, row, key, Mode::Insert)?;
        }
    }
    // A search that found the old row conflicts by its identity. Other searches conflict by the new
    // index entries.
    let values = (&s.new[..], new_row.data);
    entries::add_index_keys(relation, is.as_ref(), values, Some(&s.changed))?;
    roles::note(relation, &s.new, new_row.data, |i| s.changed[i])?;

    if relation.oid == METADATA {
        return large_object(rel, new, new_row.data);
    }
    write_identity(relation, &mut s.identity, &s.old, old_row.data)?;
    write_changed(rel, relation, new_row, original, s)?;
    let natts = relation.attrs.len() as u16;
    let identity = TupleBytes {
        natts,
        bitmap: s.identity.bitmap(),
        data: s.identity.data(),
    };
    let values = TupleBytes {
        natts,
        bitmap: s.row.bitmap(),
        data: s.row.data(),
    };
    count(relation, &old_row, [identity.data, values.data])?;
    let update = Update {
        identity,
        changed: Bitmap(&s.changed_bits),
        new: values,
        indexes: is.as_ref().map(|c| indexes(c, &mut s.indexes)),
        is_exclusive,
    };
    transaction::entries(relation, |b| {
        xmin.map_or(Ok(()), |xmin| b.xmin(xmin))?;
        b.update(&update)
    })?;
    for computed in [was, is].into_iter().flatten() {
        computed.free()?;
    }
    Ok(())
}

/// Captures a deleted row. `leaves` says that its new version is inserted into another partition.
pub fn delete(rel: Handle, old: Tuple, leaves: bool) -> Result<()> {
    if is_local(rel, Change::Delete(old))? {
        return Ok(());
    }
    let Some(relation) = begin(rel, false)? else {
        return Ok(());
    };
    order(&relation)?;
    let is_computed = |u: &Unique| u.source.definition().is_some();
    let evaluator = if relation.uniques.iter().any(is_computed) {
        Evaluator::new(rel, relation.definitions.as_ref())?
    } else {
        None
    };
    with_scratch(|s| {
        if relation.kind == Kind::Catalog
            && !schema::takes(rel, &relation, old, LockMode::Update, false)?
        {
            return Ok(());
        }
        let xmin = xmin_to_send(&relation, old)?;
        let (old, row) = whole(rel, &relation, old, &mut s.old)?;
        let was = evaluate(evaluator.as_ref(), old, true, |digest| {
            (relation.uniques.iter()).any(|u| u.source.definition() == Some(digest))
        })?;
        for key in relation.changed_keys(&s.old, row.data)? {
            row_locks::own_key(rel, &relation, key, WRITE, Mode::Write)?;
        }
        for unique in &relation.uniques {
            for key in unique_keys(&relation, unique, was.as_ref(), (&s.old, row.data))? {
                row_locks::value_key(rel, &relation, unique, (&s.old, row.data), key, Mode::Write)?;
            }
        }
        if relation.oid == METADATA {
            let oid = large_object_oid(row.data)?;
            return transaction::append(|b| b.large_object_gone(oid));
        }
        write_identity(&relation, &mut s.identity, &s.old, row.data)?;
        let natts = relation.attrs.len() as u16;
        let identity = TupleBytes {
            natts,
            bitmap: s.identity.bitmap(),
            data: s.identity.data(),
        };
        count(&relation, &row, [identity.data, &[]])?;
        transaction::entries(&relation, |b| {
            xmin.map_or(Ok(()), |xmin| b.xmin(xmin))?;
            if leaves {
                b.leave(&identity)
            } else {
                b.delete(&identity)
            }
        })?;
        was.map_or(Ok(()), Evaluated::free)
    })?;
    evaluator.map_or(Ok(()), Evaluator::free)
}

/// Counts a row that is replaced or deleted in the hashes that members compare.
fn count(relation: &Relation, old: &Row<'_>, change: [&[u8]; 2]) -> Result<()> {
    if relation.has_own_xid {
        return Ok(());
    }
    let hash = row_hashes::hash(relation.oid, &relation.attrs, change, || Ok(*old))?;
    row_hashes::replaced(relation.oid, hash);
    Ok(())
}

/// Captures a new large object, or a change of its owner or privileges. They travel by the names of
/// roles, whose OIDs can differ between members.
fn large_object(rel: Handle, tuple: Tuple, data: &[u8]) -> Result<()> {
    let oid = large_object_oid(data)?;
    schema::refer_to_roles(rel, tuple)?;
    let described = large_object::describe(rel, tuple)?;
    transaction::append(|b| b.large_object(oid, &described.owner, described.acl.as_deref()))
}

/// The OID is the first column of `pg_largeobject_metadata`.
fn large_object_oid(data: &[u8]) -> Result<Oid> {
    let first = data.first_chunk();
    let bytes = first.ok_or_else(|| internal("a large object has no OID"))?;
    Ok(Oid(u32::from_ne_bytes(*bytes)))
}

/// Captures a row lock, taken by SELECT FOR UPDATE or SHARE, a foreign-key check, ON CONFLICT and
/// the like.
pub fn lock(rel: Handle, tuple: Tuple, mode: LockMode) -> Result<()> {
    let relation = relation::lookup(rel)?;
    // Row locks taken by a trigger in a helper matter to this server only.
    if relation.kind != Kind::Replicated || backend::is_helper() {
        return Ok(());
    }
    left::check_locks()?;
    transaction::enter()?;
    if !transaction::keeps(relation.row_intent.get()) {
        table_lock::locks_rows(relation.oid)?;
        relation.row_intent.set(transaction::place());
    }
    with_scratch(|s| {
        let (_, row) = whole(rel, &relation, tuple, &mut s.old)?;
        lock_keys(&relation, (&s.old, row.data), mode, |key, of| {
            let of_relation = if of == KeyOf::Relation {
                KEY_RELATION
            } else {
                0
            };
            let flags = KEY_LOCK_ONLY | of_relation;
            if (mode, of) == (LockMode::KeyShare, KeyOf::Row) && relation.is_keyless() {
                state::with(|t| t.follows_updates.insert(relation.oid));
            }
            let add = match of {
                KeyOf::Row => row_locks::own_key,
                KeyOf::UniqueValue | KeyOf::Relation => row_locks::key,
            };
            add(
                rel,
                &relation,
                key,
                KeyUse { mode, flags },
                Mode::of_row(mode),
            )
        })
    })
}

/// Appends a value. A value that is stored out of line is fetched first.
fn push_inline(writer: &mut Writer, attr: layout::Attr, value: Option<&[u8]>) -> Result<()> {
    match value {
        Some(pointer) if layout::is_external(attr, pointer) => {
            writer.push(attr, Some(heap::detoast(pointer)?));
        }
        value => writer.push(attr, value),
    }
    Ok(())
}

/// Writes the changed columns of a new row, and the other columns as nulls. `original` is present
/// if a value is stored out of line.
fn write_changed(
    rel: Handle,
    relation: &Relation,
    row: Row<'_>,
    original: Option<Tuple>,
    s: &mut Scratch,
) -> Result<()> {
    let original = match original {
        Some(original) => Some(whole(rel, relation, original, &mut s.original)?.1),
        None => None,
    };
    s.row.clear();
    for (i, attr) in relation.attrs.iter().enumerate() {
        if s.changed[i] {
            let before = original.and_then(|o| s.original[i].of(o.data));
            push_new(&mut s.row, *attr, s.new[i].of(row.data), before)?;
        } else {
            s.row.push(*attr, None);
        }
    }
    Ok(())
}

/// Appends a value of a new row in its stored form, so that no member compresses it again. If the
/// value was moved out of line, it is taken from the row `before`, unless it was compressed on the
/// way.
fn push_new(
    writer: &mut Writer,
    attr: layout::Attr,
    stored: Option<&[u8]>,
    before: Option<&[u8]>,
) -> Result<()> {
    let external = stored.filter(|s| layout::is_external(attr, s));
    let before = before.filter(|b| !layout::is_external(attr, b));
    match (external, before) {
        (Some(pointer), Some(before))
            if layout::is_compressed(before) || !layout::is_compressed(pointer) =>
        {
            writer.push(attr, Some(before));
            Ok(())
        }
        _ => push_inline(writer, attr, stored),
    }
}

/// Writes the identity of a row, with all other columns null. A row without an identity is written
/// in full. Other members search for the identity by equality, so a null in it is an error.
fn write_identity(
    relation: &Relation,
    writer: &mut Writer,
    spans: &[Span],
    data: &[u8],
) -> Result<()> {
    writer.clear();
    for (i, attr) in relation.attrs.iter().enumerate() {
        let named = if relation.is_keyless() {
            !attr.dropped
        } else {
            relation.identity_columns.contains(&(i as u16))
        };
        if named && !relation.is_keyless() && spans[i].is_null() {
            let name = &relation.name;
            return Err(internal(format!(
                "null in the identity of table \"{name}\""
            )));
        }
        push_inline(writer, *attr, if named { spans[i].of(data) } else { None })?;
    }
    Ok(())
}

/// Whether the last transaction failed because an index is being built. Resets this information.
pub fn takes_index_wait() -> bool {
    AWAITS_INDEX.take()
}

fn set_aside(name: &str, Aside { index, is_new }: &Aside) -> PgError {
    if *is_new {
        AWAITS_INDEX.set(true);
        return PgError::new("40001", "could not serialize access due to a new index")
            .detail(format!(
                "Unique index \"{index}\" of table \"{name}\" is being built on this member."
            ))
            .hint("The transaction might succeed if retried.");
    }
    PgError::new(
        "55000",
        format!("cannot change table \"{name}\" on this member now"),
    )
    .detail(format!(
        "Index \"{index}\", which keeps its rows apart, is being rebuilt here."
    ))
    .hint("Use another member, or try again when it is rebuilt.")
}

/// Error for a change of an unlogged table. Its rows exist on one member only, and have no keys
/// that could be certified.
pub(super) fn unjudged(name: &str) -> PgError {
    PgError::new(
        "0A000",
        format!("cannot change unlogged table \"{name}\" in a SERIALIZABLE transaction of a replicated database"),
    )
    .hint("Use REPEATABLE READ, or a table that is replicated.")
}
