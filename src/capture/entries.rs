//! Keys for new index entries, with which SERIALIZABLE searches conflict.
//!
//! A search has keys for the rows that it found, by their identity. For rows that it did not find,
//! it has the keys that their index entries would have. A writer that adds index entries either
//! names their keys, or only says that it has added some (`table_mode::COMER`). The latter
//! conflicts with every such search of the relation. So this choice affects cost only, and each
//! writer makes it alone.

use super::evaluate::Evaluated;
use super::relation::{EntrySource, Inverted, Relation, Sorted};
use super::transaction::{self, KeyUse};
use super::{serializable, table_lock};
use crate::pg::guard::{Result, internal};
use crate::pg::relation::HashProc;
use crate::pg::search;
use crate::pg::{heap, shmem, sys, tuple};
use pgr_core::bounds;
use pgr_core::row::layout::Span;
use pgr_core::writeset::hash::{Hashing, KeyHash, What};
use pgr_core::writeset::narrowing::Order;
use pgr_core::writeset::range::{Bucket, ENTRY};
use pgr_core::writeset::read_set::Detail;
use pgr_core::writeset::table_mode::{COMER, UNNAMED, UNRANGED};
use pgr_core::writeset::trie;

/// Whether new index entries of the relation need keys.
pub fn needs_index_keys(relation: &Relation) -> bool {
    // Writers of an exclusive relation conflict with all of its readers anyway.
    !(relation.sorted.is_empty() && relation.inverted.is_empty() || relation.exclusive)
}

/// How precisely the next index entries are named.
pub fn detail(relation: &Relation) -> Detail {
    if bounds::ENTRY_KEYS_MAX.is_exceeded_by(transaction::keys_count() as usize)
        || serializable::is_plain()
    {
        return Detail::Some;
    }
    shmem::sessions()
        .search_hints
        .detail(relation.oid, transaction::now())
}

/// Adds keys for the new index entries of a row. `values` has the places and the bytes of the row's
/// values. `computed` has its entries in indexes with expressions or a predicate. `changed` marks
/// the columns that an update changed; it is `None` for a new row, which gets an entry in every
/// index.
pub(super) fn add_index_keys(
    relation: &Relation,
    computed: Option<&Evaluated<'_>>,
    values: (&[Span], &[u8]),
    changed: Option<&[bool]>,
) -> Result<()> {
    if !needs_index_keys(relation) || transaction::keeps(relation.comer.get()) {
        return Ok(());
    }
    let comes = |sorted: &&Sorted| match (&sorted.source, changed) {
        // Columns that no key covers count too: an index scan filters by them without fetching the
        // row, so no read of that row is recorded.
        (EntrySource::Columns(_), Some(changed)) => {
            (sorted.columns.iter()).any(|column| changed[usize::from(*column)])
        }
        (EntrySource::Computed { definition, .. }, Some(changed)) => {
            let mut columns = sorted.columns.iter();
            let definitions = relation.definitions.as_ref();
            columns.any(|column| changed[usize::from(*column)])
                || definitions.is_some_and(|d| d.is_affected(*definition, changed))
        }
        (_, None) => true,
    };
    // Likewise, a search in a GIN index has the entries of only one column.
    let is_new = |inverted: &&Inverted| {
        changed.is_none_or(|changed| {
            let computed = inverted.computed.zip(relation.definitions.as_ref());
            (inverted.columns.iter()).any(|column| changed[usize::from(*column)])
                || computed.is_some_and(|((_, digest), all)| all.is_affected(digest, changed))
        })
    };
    let mut inverted = relation.inverted.iter().filter(is_new).peekable();
    if !relation.sorted.iter().any(|s| comes(&s)) && inverted.peek().is_none() {
        return Ok(());
    }
    let detail = detail(relation);
    if detail == Detail::Some {
        return leave_unnamed(relation);
    }
    if detail == Detail::All {
        inverted.try_for_each(|inverted| name_inverted(relation, inverted, computed, values))?;
    } else if !transaction::keeps(relation.unnamed.get()) && has_further_kinds(relation) {
        table_lock::writes(relation.oid, UNNAMED)?;
        relation.unnamed.set(transaction::place());
    }
    if detail == Detail::Prefixes && !transaction::keeps(relation.unranged.get()) {
        table_lock::writes(relation.oid, UNRANGED)?;
        relation.unranged.set(transaction::place());
    }
    for sorted in relation.sorted.iter().filter(comes) {
        let mut namer = Namer::new(relation.oid, sorted, detail);
        match &sorted.source {
            EntrySource::Columns(columns) => {
                let (spans, data) = values;
                let values = columns.values(&relation.attrs, spans, data);
                for (value, hash) in values.zip(columns.hashes()) {
                    if !namer.name(value, hash)? {
                        break;
                    }
                }
            }
            EntrySource::Computed {
                info,
                definition,
                columns,
            } => {
                let computed = computed.ok_or_else(|| internal("an entry was not computed"))?;
                let Some(entry) = computed.entry(*definition, *info)? else {
                    continue;
                };
                for (i, hash) in columns.iter().enumerate() {
                    if !namer.name((!entry.nulls[i]).then_some(entry.values[i]), *hash)? {
                        break;
                    }
                }
            }
        }
    }
    Ok(())
}

/// Says that the transaction adds index entries without naming them.
fn leave_unnamed(relation: &Relation) -> Result<()> {
    table_lock::writes(relation.oid, COMER)?;
    relation.comer.set(transaction::place());
    Ok(())
}

/// Whether [`Detail::All`] says more of a relation's entries than [`Detail::Ranges`].
fn has_further_kinds(relation: &Relation) -> bool {
    let mut orders = relation.sorted.iter().flat_map(|sorted| &sorted.orders);
    !relation.inverted.is_empty() || orders.any(|order| matches!(order, Some(Order::Bytes(_))))
}

/// Appends the keys of a row's entries in a column of a GIN index. No search by entries finds a
/// null.
fn name_inverted(
    relation: &Relation,
    inverted: &Inverted,
    computed: Option<&Evaluated<'_>>,
    (spans, data): (&[Span], &[u8]),
) -> Result<()> {
    let number = inverted.column.number;
    let value = match (inverted.computed, inverted.attribute.map(usize::from)) {
        (None, Some(at)) => {
            (spans[at].of(data)).map(|bytes| tuple::datum(relation.attrs[at], bytes))
        }
        (index, _) => {
            let found = index.zip(computed);
            let ((info, digest), all) =
                found.ok_or_else(|| internal("an entry was not computed"))?;
            let entry = all
                .entry(digest, info)?
                .filter(|entry| !entry.nulls[number]);
            entry.map(|entry| entry.values[number])
        }
    };
    let entries = value.map_or(Ok(&[][..]), |value| inverted.column.entries(value))?;
    if bounds::ENTRY_KEYS_MAX.is_exceeded_by(entries.len()) {
        return leave_unnamed(relation);
    }
    let mut keys = entries
        .iter()
        .map(|entry| inverted.key(relation.oid, *entry));
    keys.try_for_each(|key| add_key(relation.oid, key))
}

fn add_key(relation: u32, hash: u64) -> Result<()> {
    let (mode, flags) = (ENTRY, 0);
    transaction::key(relation, hash, KeyUse { mode, flags })
}

/// Appends the keys of one index entry, column by column.
struct Namer<'a> {
    relation: u32,
    sorted: &'a Sorted,
    detail: Detail,
    column: usize,
    prefix: KeyHash,
    bucket: KeyHash,
}

impl<'a> Namer<'a> {
    fn new(relation: u32, sorted: &'a Sorted, detail: Detail) -> Namer<'a> {
        Namer {
            relation,
            sorted,
            detail,
            column: 0,
            prefix: KeyHash::new(relation, What::Prefix(sorted.digest)),
            bucket: KeyHash::new(relation, What::Bucket(sorted.digest)),
        }
    }

    /// Adds the keys for the next column's value. Returns false if the entry needs no more keys.
    /// That is so after a null, because no search by equality finds one.
    fn name(
        &mut self,
        value: Option<sys::Datum>,
        (function, collation): (HashProc, u32),
    ) -> Result<bool> {
        let Some(value) = value else {
            if self.detail >= Detail::Ranges {
                self.key(Bucket::NULL.key(self.bucket))?;
            }
            return Ok(false);
        };
        match self.sorted.orders[self.column] {
            Some(Order::Integers(image)) if self.detail >= Detail::Ranges => {
                let mut buckets = image.buckets(image.of(value));
                buckets.try_for_each(|bucket| self.key(bucket.key(self.bucket)))?;
            }
            Some(Order::Bytes(kind)) if self.detail == Detail::All => {
                let path = kind.alphabet().path(&search::sort_bytes(kind, value)?);
                trie::prefixes(self.bucket, &path).try_for_each(|key| self.key(key))?;
            }
            _ => {}
        }
        self.column += 1;
        let hash = heap::hash(function, collation, value, Hashing::Stock)?;
        (self.prefix, self.bucket) = (self.prefix.add(hash), self.bucket.add(hash));
        if self.column <= self.sorted.prefix {
            self.key(self.prefix.finish())?;
        }
        Ok(self.column < self.sorted.orders.len())
    }

    fn key(&self, hash: u64) -> Result<()> {
        add_key(self.relation, hash)
    }
}
