//! Turns a search in an index into the keys of everything that it could find.

use super::relation::{Relation, Sorted};
use crate::pg::guard::Result;
use crate::pg::heap;
use crate::pg::relation::HashProc;
use crate::pg::search::{ScanConditions, Searched};
use crate::pg::sys;
use pgr_core::bounds;
use pgr_core::changeset::LockMode;
use pgr_core::writeset::hash::{KeyHash, NULL_VALUE, VALUE_SEED, What};
use pgr_core::writeset::read_set::Detail;

/// `Image::cover` needs room for at least this many buckets.
const COVER_MIN: usize = 32;

/// The keys of a search.
pub enum Sought {
    /// The search can find nothing.
    Nothing,
    /// Entries of a unique index. All writers add these keys. The mode says how much of a row was
    /// read.
    Points(Vec<u64>, LockMode),
    /// Entries of another index. Only writers that name entries in this detail add these keys.
    Entries(Vec<u64>, Detail),
    /// Too much for keys: the whole relation counts as read.
    Whole,
}

/// Turns a search in an index of this relation into keys.
pub fn sought(relation: &Relation, index: u32, search: &ScanConditions<'_>) -> Result<Sought> {
    let ScanConditions { columns, range } = search;
    // Treat a small range of integers as a list of values.
    let list: Vec<sys::Datum> = match *range {
        Some((low, high))
            if !bounds::READ_POINTS_MAX.is_reached_by(high.abs_diff(low) as usize) =>
        {
            (low..=high).map(|value| value as sys::Datum).collect()
        }
        _ => Vec::new(),
    };
    let mut listed = columns.clone();
    if !list.is_empty() {
        listed.push(Searched {
            values: &list,
            hash: None,
        });
    }
    if let Some(entries) = entries(relation, index).filter(|e| e.hashes.len() <= listed.len()) {
        let start = KeyHash::new(relation.oid, entries.what);
        if let Some(keys) = combined(
            start,
            &entries.hashes,
            &listed,
            bounds::READ_POINTS_MAX.get(),
        )? {
            return Ok(Sought::Points(finished(keys), entries.mode));
        }
    }
    let Some(sorted) = (relation.sorted.iter())
        .find(|s| s.index == index)
        .filter(|_| !relation.exclusive)
    else {
        return Ok(Sought::Whole);
    };
    if list.is_empty() || sorted.prefix < listed.len() {
        if let Some(keys) = ranged(relation, sorted, search)? {
            return Ok(Sought::Entries(keys, Detail::Ranges));
        }
        listed.truncate(columns.len());
    }
    // If all columns together give too many keys, use fewer leading columns.
    let hashes = sorted.source.hashes();
    let start = KeyHash::new(relation.oid, What::Prefix(sorted.digest));
    for n in (1..=sorted.prefix.min(listed.len())).rev() {
        if let Some(keys) = combined(
            start,
            &hashes[..n],
            &listed[..n],
            bounds::READ_POINTS_MAX.get(),
        )? {
            return Ok(Sought::Entries(finished(keys), Detail::Prefixes));
        }
    }
    Ok(Sought::Whole)
}

/// Keys of the buckets that cover a range, behind columns with given values. `None` if the column
/// is not sorted by integers, or if there would be too many keys.
fn ranged(
    relation: &Relation,
    sorted: &Sorted,
    search: &ScanConditions<'_>,
) -> Result<Option<Vec<u64>>> {
    let n = search.columns.len();
    let (Some((low, high)), Some(Some(image))) = (search.range, sorted.integers.get(n)) else {
        return Ok(None);
    };
    let start = KeyHash::new(relation.oid, What::Bucket(sorted.digest));
    let (hashes, most) = (
        sorted.source.hashes(),
        bounds::READ_POINTS_MAX.get() / COVER_MIN,
    );
    let Some(prefixes) = combined(start, &hashes[..n], &search.columns, most)? else {
        return Ok(None);
    };
    let cover = image.cover(low, high, bounds::READ_POINTS_MAX.get() / prefixes.len());
    let keys = prefixes
        .iter()
        .flat_map(|prefix| cover.iter().map(|bucket| bucket.key(*prefix)));
    Ok(Some(keys.collect()))
}

/// Keys of all combinations of the columns' values. `None` if they are more than `most`.
fn combined(
    start: KeyHash,
    hashes: &[(HashProc, u32)],
    columns: &[Searched<'_>],
    most: usize,
) -> Result<Option<Vec<KeyHash>>> {
    let mut keys = vec![start];
    for ((hash, collation), column) in hashes.iter().zip(columns) {
        if keys.len() * column.values.len() > most {
            return Ok(None);
        }
        let mut longer = Vec::with_capacity(keys.len() * column.values.len());
        for value in column.values {
            let hash = column.hash.unwrap_or(*hash);
            let value = heap::hash(hash, *collation, *value, VALUE_SEED)?;
            longer.extend(keys.iter().map(|key| key.add(value)));
        }
        keys = longer;
    }
    Ok(Some(keys))
}

fn finished(keys: Vec<KeyHash>) -> Vec<u64> {
    keys.into_iter().map(KeyHash::finish).collect()
}

/// How a unique index identifies its entries.
struct Entries {
    what: What,
    hashes: Vec<(HashProc, u32)>,
    /// How much of the row a search for such an entry reads.
    mode: LockMode,
}

/// `None` if entries of this index have no keys of their own.
fn entries(relation: &Relation, index: u32) -> Option<Entries> {
    if let Some(columns) = relation
        .identity()
        .filter(|_| index == relation.identity_index)
    {
        return Some(Entries {
            what: What::Row,
            hashes: columns.hashes().collect(),
            mode: LockMode::Share,
        });
    }
    let unique = relation.uniques.iter().find(|u| u.index == index)?;
    Some(Entries {
        what: What::Unique(unique.digest),
        hashes: unique.source.hashes(),
        // Such a search reads only whether the entry exists. Rows that it finds are recorded by
        // their identity.
        mode: LockMode::KeyShare,
    })
}

/// Key of an entry of a unique index. `None` if its entries have no keys of their own.
pub fn entry(
    relation: &Relation,
    index: u32,
    values: &[sys::Datum],
    nulls: &[bool],
) -> Result<Option<u64>> {
    let Some(entries) = entries(relation, index) else {
        return Ok(None);
    };
    let mut key = KeyHash::new(relation.oid, entries.what);
    for ((hash, collation), (value, null)) in
        entries.hashes.into_iter().zip(values.iter().zip(nulls))
    {
        key = key.add(if *null {
            NULL_VALUE
        } else {
            heap::hash(hash, collation, *value, VALUE_SEED)?
        });
    }
    Ok(Some(key.finish()))
}
