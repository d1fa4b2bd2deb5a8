//! Turns a search in an index into the keys of everything that it could find.

use super::hashing;
use super::relation::{EntrySource, Relation};
use crate::pg::guard::Result;
use crate::pg::heap;
use crate::pg::relation::{self as pg_relation, Handle, HashProc};
use crate::pg::search::{self as pg_search, ScanConditions, ScanKeys, Searched};
use crate::pg::sys;
use pgr_core::bounds;
use pgr_core::changeset::LockMode;
use pgr_core::row::layout::Span;
use pgr_core::writeset::hash::{Hashing, KeyHash, What};
use pgr_core::writeset::narrowing::{BytesType, Order};
use pgr_core::writeset::range::{Bucket, Image};
use pgr_core::writeset::read_set::Detail;
use pgr_core::writeset::trie::PathRange;
use smallvec::SmallVec;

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

/// The values that a scan allows in the column after those that it compares for equality.
#[derive(Clone)]
pub struct Window {
    /// Number of that column in the index, from 0.
    pub column: usize,
    /// Whether a scan key bounds it, so that the scan finds no null.
    pub is_bounded: bool,
    /// Place of the index in [`Relation::sorted`].
    index: usize,
    /// One hash for each combination of values in the previous columns.
    starts: SmallVec<KeyHash, 1>,
    values: Values,
}

#[derive(Clone)]
enum Values {
    Integers(Image, i64, i64),
    Paths(BytesType, PathRange),
}

impl Window {
    /// `None` if the column is sorted in another way, or the previous ones have too many values.
    fn of(
        relation: &Relation,
        at: usize,
        (index, keys): (Handle, ScanKeys),
        search: &ScanConditions<'_>,
    ) -> Result<Option<Window>> {
        let (sorted, column) = (&relation.sorted[at], search.columns.len());
        let (values, is_bounded) = match sorted.orders.get(column) {
            Some(Some(Order::Integers(image))) => {
                let (low, high) = search.range.unwrap_or(image.bounds());
                (Values::Integers(*image, low, high), search.range.is_some())
            }
            Some(Some(Order::Bytes(kind))) => {
                let range = pg_search::path_range(*kind, index, column, keys)?;
                let is_bounded = range.is_some();
                (Values::Paths(*kind, range.unwrap_or_default()), is_bounded)
            }
            _ => return Ok(None),
        };
        let start = KeyHash::new(relation.oid, What::Bucket(sorted.digest));
        let (hashes, most) = (
            sorted.source.hashes(),
            bounds::READ_POINTS_MAX.get() / COVER_MIN,
        );
        let starts = combined(
            (start, Hashing::Stock),
            &hashes[..column],
            &search.columns,
            most,
        )?;
        Ok(starts.map(|starts| Window {
            column,
            is_bounded,
            index: at,
            starts: starts.into(),
            values,
        }))
    }

    /// The keys that cover its values, and perhaps null. `None` if they would be too many.
    pub fn sought(&self, has_nulls: bool) -> Option<Sought> {
        let most = bounds::READ_POINTS_MAX.get() / self.starts.len();
        let mut keys = Vec::new();
        for start in &self.starts {
            keys.extend(has_nulls.then(|| Bucket::NULL.key(*start)));
            match &self.values {
                Values::Integers(image, low, high) => {
                    let cover = image.cover(*low, *high, most);
                    keys.extend(cover.into_iter().map(|bucket| bucket.key(*start)));
                }
                Values::Paths(_, range) => keys.extend(range.cover(*start, most)?),
            }
        }
        let detail = match self.values {
            Values::Integers(..) => Detail::Ranges,
            Values::Paths(..) => Detail::All,
        };
        Some(Sought::Entries(keys, detail))
    }

    /// The part that a scan has passed when it finds this row. `None` if the row has a null there.
    pub fn up_to(
        &self,
        relation: &Relation,
        (spans, data): (&[Span], &[u8]),
        rises: bool,
    ) -> Result<Option<Window>> {
        let EntrySource::Columns(columns) = &relation.sorted[self.index].source else {
            return Ok(None);
        };
        let value = columns
            .values(&relation.attrs, spans, data)
            .nth(self.column);
        let Some(value) = value.flatten() else {
            return Ok(None);
        };
        let mut passed = self.clone();
        match &mut passed.values {
            Values::Integers(image, _, high) if rises => *high = image.of(value),
            Values::Integers(image, low, _) => *low = image.of(value),
            Values::Paths(kind, range) if rises => {
                range.end_at(
                    kind.alphabet(),
                    &pg_search::sort_bytes(*kind, value)?,
                    false,
                );
            }
            Values::Paths(kind, range) => range.begin_at(&pg_search::sort_bytes(*kind, value)?),
        }
        Ok(Some(passed))
    }

    /// Whether it reaches further than another result of [`Window::up_to`].
    pub fn exceeds(&self, other: &Window, rises: bool) -> bool {
        // Only one end differs.
        let order = match (&self.values, &other.values) {
            (Values::Integers(_, a, b), Values::Integers(_, c, d)) => (a, b).cmp(&(c, d)),
            (Values::Paths(_, own), Values::Paths(_, other)) => own.cmp(other),
            _ => unreachable!("both are of one scan"),
        };
        order.is_gt() == rises
    }
}

/// Turns a search in an index of this relation into keys. Also returns its window, if the search
/// reads less when it stops early. Unless it `may_narrow`, it uses only the keys that all writers
/// have.
pub fn sought(
    relation: &Relation,
    index: Handle,
    keys: ScanKeys,
    may_narrow: bool,
) -> Result<(Sought, Option<Window>)> {
    let Some(search) = pg_search::searched(index, keys)? else {
        return Ok((Sought::Nothing, None));
    };
    let oid = pg_relation::oid(index);
    let listed = match by_values(relation, oid, &search)? {
        Listed::All(sought) => return Ok((sought, None)),
        Listed::Leading(sought) => sought,
    };
    let Some(at) = relation.sorted.iter().position(|s| s.index == oid) else {
        let inverted = may_narrow.then(|| inverted(relation, index, keys));
        return Ok((inverted.transpose()?.flatten().unwrap_or(listed), None));
    };
    let window = Window::of(relation, at, (index, keys), &search)?;
    let window = window.filter(|w| may_narrow || matches!(w.values, Values::Integers(..)));
    let ranged = window.as_ref().filter(|w| w.is_bounded);
    let ranged = ranged.and_then(|window| window.sought(false));
    let window = window.filter(|window| may_narrow && window.starts.len() == 1);
    Ok((ranged.unwrap_or(listed), window))
}

/// The keys of a search in a GIN index.
fn inverted(relation: &Relation, index: Handle, keys: ScanKeys) -> Result<Option<Sought>> {
    let oid = pg_relation::oid(index);
    for inverted in relation.inverted.iter().filter(|one| one.index == oid) {
        if let Some(entries) = inverted.column.searched(index, keys)?
            && !bounds::READ_POINTS_MAX.is_exceeded_by(entries.len())
        {
            let keys = entries
                .iter()
                .map(|entry| inverted.key(relation.oid, *entry));
            return Ok(Some(Sought::Entries(keys.collect(), Detail::All)));
        }
    }
    Ok(None)
}

/// The keys of the values that a search lists.
enum Listed {
    /// No other keys can say more.
    All(Sought),
    /// They leave out what it says of the next column.
    Leading(Sought),
}

fn by_values(relation: &Relation, index: u32, search: &ScanConditions<'_>) -> Result<Listed> {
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
            values: list.into(),
            hash: None,
        });
    }
    if let Some(entries) = entries(relation, index).filter(|e| e.hashes.len() <= listed.len()) {
        let (start, most) = (
            KeyHash::new(relation.oid, entries.what),
            bounds::READ_POINTS_MAX.get(),
        );
        let keys = |hashing: &Hashing| combined((start, *hashing), &entries.hashes, &listed, most);
        let all: Result<Option<Vec<_>>> = hashing::current().iter().map(keys).collect();
        if let Some(all) = all? {
            let keys = finished(all.concat());
            return Ok(Listed::All(Sought::Points(keys, entries.mode)));
        }
    }
    if relation.exclusive {
        return Ok(Listed::All(Sought::Whole));
    }
    let Some(sorted) = relation.sorted.iter().find(|s| s.index == index) else {
        return Ok(Listed::Leading(Sought::Whole));
    };
    if sorted.prefix < listed.len() {
        listed.truncate(columns.len());
    }
    // If all columns together give too many keys, use fewer leading columns.
    let hashes = sorted.source.hashes();
    let start = KeyHash::new(relation.oid, What::Prefix(sorted.digest));
    for n in (1..=sorted.prefix.min(listed.len())).rev() {
        if let Some(keys) = combined(
            (start, Hashing::Stock),
            &hashes[..n],
            &listed[..n],
            bounds::READ_POINTS_MAX.get(),
        )? {
            let sought = Sought::Entries(finished(keys), Detail::Prefixes);
            return Ok(match n > columns.len() {
                true => Listed::All(sought),
                false => Listed::Leading(sought),
            });
        }
    }
    Ok(Listed::Leading(Sought::Whole))
}

/// Keys of all combinations of the columns' values. `None` if they are more than `most`.
fn combined(
    (start, hashing): (KeyHash, Hashing),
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
        for value in &*column.values {
            let hash = column.hash.unwrap_or(*hash);
            let value = heap::hash(hash, *collation, *value, hashing)?;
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
    let start = KeyHash::new(relation.oid, entries.what);
    let values = (values.iter().zip(nulls)).map(|(value, null)| (!null).then_some(*value));
    hashing::key(start, values.zip(entries.hashes), true, Hashing::Exact)
}
