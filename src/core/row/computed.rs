//! Values of a table's rows for those of its indexes that have expressions or a predicate, as one
//! tuple.
//!
//! In another session, an expression may have another result, or may not be allowed. So it is
//! computed once, on the member where the transaction runs, and the result is replicated. Indexes
//! are identified by their definitions. Their OIDs don't help, because REINDEX CONCURRENTLY changes
//! them on one member only. Indexes with equal definitions share their values.

use super::layout::{Attr, Attrs};
use crate::writeset::hash::Digest;

/// Type of the value that says whether a row meets a predicate. It is null if the row does not.
const MET: Attr = Attr {
    len: 1,
    align: 1,
    by_value: true,
    dropped: false,
};

/// The expressions and the predicate of an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Definition {
    /// Digest of their texts.
    pub digest: u64,
    /// Whether the index has a predicate.
    pub has_predicate: bool,
    /// Storage of the expressions' results.
    pub expressions: Vec<Attr>,
}

/// Position of an index's values in the tuple.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValuePositions {
    /// Position of the predicate's value, which is null if the row does not meet the predicate.
    pub predicate: Option<usize>,
    /// Position of the first expression.
    pub first: usize,
    /// Number of expressions.
    pub count: usize,
}

/// The layout of the tuple with the values for all definitions of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shape {
    /// Digest of all definitions. It is the same on all members.
    pub digest: u32,
    /// Storage of all values.
    pub attrs: Attrs,
    /// Position of the values of each definition, by ascending digest.
    places: Vec<(u64, ValuePositions)>,
}

impl Shape {
    /// The layout for a table with these definitions, in any order. Some may be equal. `None` if
    /// there are no values.
    #[must_use]
    pub fn of<'a>(definitions: impl IntoIterator<Item = &'a Definition>) -> Option<Shape> {
        let mut all: Vec<&Definition> = definitions.into_iter().collect();
        all.sort_by_key(|d| d.digest);
        all.dedup_by_key(|d| d.digest);
        let (mut attrs, mut places) = (Vec::new(), Vec::new());
        let mut digest = Digest::new();
        for definition in all {
            digest = digest.number(definition.digest);
            let predicate = definition.has_predicate.then_some(attrs.len());
            attrs.extend(predicate.map(|_| MET));
            let place = ValuePositions {
                predicate,
                first: attrs.len(),
                count: definition.expressions.len(),
            };
            attrs.extend(&definition.expressions);
            places.push((definition.digest, place));
        }
        (!attrs.is_empty()).then(|| Shape {
            digest: digest.finish() as u32,
            attrs: attrs.into(),
            places,
        })
    }

    /// Number of a definition in the order of the values, and the position of its values.
    #[must_use]
    pub fn place(&self, digest: u64) -> Option<(usize, ValuePositions)> {
        let at = self.places.binary_search_by_key(&digest, |p| p.0).ok()?;
        Some((at, self.places[at].1))
    }

    /// Digest of the definition with this number.
    #[must_use]
    pub fn digest_of(&self, nth: usize) -> u64 {
        self.places[nth].0
    }

    /// Position of the values of each definition.
    pub fn places(&self) -> impl ExactSizeIterator<Item = ValuePositions> {
        self.places.iter().map(|p| p.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const INT4: Attr = Attr {
        len: 4,
        align: 4,
        ..MET
    };

    fn definition(digest: u64, has_predicate: bool, expressions: usize) -> Definition {
        Definition {
            digest,
            has_predicate,
            expressions: vec![INT4; expressions],
        }
    }

    #[test]
    fn a_table_without_such_indexes_has_no_values() {
        assert_eq!(Shape::of(&[]), None);
    }

    #[test]
    fn a_predicate_has_a_value_in_front_of_those_of_expressions() {
        let all = [definition(9, true, 1), definition(3, false, 2)];
        let shape = Shape::of(&all).expect("values");
        assert_eq!(shape.attrs[..], [INT4, INT4, MET, INT4]);
        let place = |predicate, first, count| ValuePositions {
            predicate,
            first,
            count,
        };
        assert_eq!(shape.place(3), Some((0, place(None, 0, 2))));
        assert_eq!(shape.place(9), Some((1, place(Some(2), 3, 1))));
        assert_eq!(shape.place(4), None);
    }

    proptest! {
        /// REINDEX CONCURRENTLY creates a second index beside the first, and the order of OIDs
        /// changes.
        #[test]
        fn neither_order_nor_copies_count(
            digests in prop::collection::btree_set(any::<u64>(), 1..6),
            copies in prop::collection::vec(any::<prop::sample::Index>(), 0..4),
            by: u64,
        ) {
            let one = |d: &u64| definition(*d, d.is_multiple_of(2), 1 + (d % 3) as usize);
            let all: Vec<_> = digests.iter().map(one).collect();
            let mut other = all.clone();
            other.extend(copies.iter().map(|i| all[i.index(all.len())].clone()));
            other.sort_by_key(|d| d.digest.rotate_left((by % 64) as u32) ^ by);
            prop_assert_eq!(Shape::of(&all), Shape::of(&other));
        }
    }
}
