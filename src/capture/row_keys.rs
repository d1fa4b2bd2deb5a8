//! The keys of a row, which certification checks and the group locks.

use super::evaluate::{Evaluated, Evaluator};
use super::hashing::{self, Keys};
use super::relation::{EntrySource, Relation, Unique};
use crate::pg::guard::{Result, internal};
use crate::pg::relation::Tuple;
use pgr_core::changeset::LockMode;
use pgr_core::row::layout::Span;
use pgr_core::writeset::hash::{KeyHash, What};
use smallvec::SmallVec;

/// Computes the row's entries in indexes with expressions or a predicate. `wanted` selects the
/// indexes by the digests of their definitions. `goes` is explained in [`Computer::compute`].
///
/// [`Computer::compute`]: crate::pg::index::Computer::compute
pub(super) fn evaluate<'r>(
    evaluator: Option<&Evaluator<'r>>,
    tuple: Tuple,
    goes: bool,
    wanted: impl Fn(u64) -> bool,
) -> Result<Option<Evaluated<'r>>> {
    (evaluator.map(|e| e.row(tuple, goes, wanted))).transpose()
}

/// Keys of a row in a unique index. None if the row has no entry there that could conflict.
pub(super) fn unique_keys(
    relation: &Relation,
    unique: &Unique,
    computed: Option<&Evaluated<'_>>,
    row: (&[Span], &[u8]),
) -> Result<Keys> {
    let hash = KeyHash::new(relation.oid, What::Unique(unique.digest));
    let nulls_count = unique.nulls_not_distinct;
    match &unique.source {
        EntrySource::Columns(columns) => columns.keys(hash, &relation.attrs, row, nulls_count),
        EntrySource::Computed {
            info,
            definition,
            columns,
        } => {
            let computed = computed.ok_or_else(|| internal("an entry was not computed"))?;
            let Some(entry) = computed.entry(*definition, *info)? else {
                return Ok(Keys::new());
            };
            let value = |i: usize| (!entry.nulls[i]).then(|| entry.values[i]);
            let entry = || (0..columns.len()).map(value).zip(columns.iter().copied());
            hashing::keys(|hashing| hashing::key(hash, entry(), nulls_count, hashing))
        }
    }
}

/// The keys of a row in the unique indexes that a foreign key can refer to, but for the identity.
pub(super) fn unique_values(
    relation: &Relation,
    row: (&[Span], &[u8]),
) -> Result<SmallVec<u64, 4>> {
    let plain = relation
        .uniques
        .iter()
        .filter(|u| u.source.definition().is_none() && !u.deferrable);
    let mut keys = SmallVec::new();
    for unique in plain {
        keys.extend(unique_keys(relation, unique, None, row)?);
    }
    Ok(keys)
}

/// What a key of a locked row is made of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum KeyOf {
    Row,
    UniqueValue,
    Relation,
}

/// Visits the keys of a row that is only locked.
///
/// A row without an identity is also locked by its unique values. Unlike its content, they outlast
/// updates of other columns. All that conflicts with FOR KEY SHARE has these keys: a delete writes
/// them, and FOR UPDATE and an update of a key column lock them.
pub(super) fn lock_keys(
    relation: &Relation,
    row: (&[Span], &[u8]),
    mode: LockMode,
    mut visit: impl FnMut(u64, KeyOf) -> Result<()>,
) -> Result<()> {
    // A foreign key may refer to a unique index without a hash function, which has no keys.
    let needs_no_more = mode == LockMode::KeyShare && !relation.exclusive;
    if relation.is_keyless() && (mode == LockMode::Update || needs_no_more) {
        let values = unique_values(relation, row)?;
        values
            .iter()
            .try_for_each(|hash| visit(*hash, KeyOf::UniqueValue))?;
        if needs_no_more && !values.is_empty() {
            return Ok(());
        }
    }
    let keys = relation.changed_keys(row.0, row.1)?;
    if keys.is_empty() {
        // The identity has no hash function. Writers of such a relation exclude each other by its
        // key.
        return visit(relation.own_key(), KeyOf::Relation);
    }
    keys.iter().try_for_each(|hash| visit(*hash, KeyOf::Row))
}
