//! The versions of columns, which PostgreSQL has from 18.7 on.
//!
//! A composite value carries the version of its last column, and the server refuses to read it by
//! columns with another one. So a relation must never have one version for two layouts, even if one
//! of them was rolled back, and its versions must rise from column to column.
//!
//! PostgreSQL takes its position in WAL, but members have different positions. So the total order
//! counts the versions of a group. It counts on from the founder's position, in small steps. Only
//! changes that other members roll back can take it past a member's WAL, which then fills the gap.
//! So PostgreSQL's own rule works again on data that has left the group.
//!
//! The lowest bits say where a version is from:
//!
//! | version | from |
//! |---|---|
//! | 2 modulo 4 | a group |
//! | 4 modulo 8 | a server of Postgres-R, for a relation that no other server has |
//! | 0 modulo 8 | stock PostgreSQL, whose records of WAL are aligned |
//! | the lower half is all ones | an earlier minor release, which has copied the value |

use std::collections::HashMap;

/// The first minor release of PostgreSQL that has versions.
pub const FIRST_MINOR: u8 = 7;

/// The largest gap that a member fills. It has a larger one only if its data began as no copy.
pub const FILLER_BYTES_MAX: u64 = 16 << 20;

const STEP: u64 = 4;
/// How many versions a session gets at once. A statement needs one for each column that it adds to
/// a relation, or changes there.
const RANGE_VERSIONS: u64 = 8;
/// A session asks again when it has used its range for so many relations.
const RELATIONS_MAX: usize = 4096;
/// More WAL than a server writes.
const LAP: u64 = 1 << 48;

/// Whether a value has this version from a server that did not give it to its columns here. Minor
/// releases without versions overwrite its lower half when they copy the value, and their
/// pg_upgrade drops the versions of columns. Postgres-R gives no such version, so the value can't
/// be of a change that was rolled back.
#[must_use]
pub fn is_foreign(version: u64) -> bool {
    version.is_multiple_of(8) || version as u32 == u32::MAX
}

/// The version that a server gives by itself at this position in its WAL. If the relation has come
/// with a `highest` one from a server with more WAL, whole laps are added.
#[must_use]
pub fn local(position: u64, highest: u64) -> u64 {
    let version = position - STEP;
    version + (highest + 1).saturating_sub(version).next_multiple_of(LAP)
}

/// The last version that a group has handed out. It belongs to the state of the total order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counter(pub u64);

impl Counter {
    /// Hands out a range above `highest` and above all earlier ranges. Returns its first version.
    pub fn take(&mut self, highest: u64) -> u64 {
        let first = (self.0.max(highest).saturating_add(2) & !(STEP - 1)) | 2;
        self.0 = first.saturating_add((RANGE_VERSIONS - 1) * STEP);
        first
    }
}

/// The versions that a session has got. All relations can share them.
#[derive(Debug, Default)]
pub struct Range {
    /// The first version; 0 if there is none.
    first: u64,
    /// The last version that each relation has got. A rollback does not give it back.
    used: HashMap<u32, u64>,
    is_of_this_statement: bool,
}

impl Range {
    /// The range that begins with this version.
    #[must_use]
    pub fn new(first: u64) -> Range {
        Range {
            first,
            used: HashMap::new(),
            is_of_this_statement: true,
        }
    }

    /// Before the next statement, other members can give later versions to its relations, and roll
    /// them back. So the range now serves only new relations.
    pub fn statement_begins(&mut self) {
        self.is_of_this_statement = false;
    }

    /// Whether it can serve another new relation.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.first != 0 && self.used.len() < RELATIONS_MAX
    }

    /// A version above `highest` for a relation, unless the session must ask for another range.
    pub fn take(&mut self, relation: u32, is_new: bool, highest: u64) -> Option<u64> {
        let serves = is_new || self.is_of_this_statement;
        if !serves || !self.has_room() {
            return None;
        }
        let highest = highest.max(self.used.get(&relation).copied().unwrap_or(0));
        let mut versions = (0..RANGE_VERSIONS).map(|nth| self.first + nth * STEP);
        let version = versions.find(|version| *version > highest)?;
        self.used.insert(relation, version);
        Some(version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_stock_servers_and_copies_of_earlier_releases_are_foreign() {
        assert!(is_foreign(0x0603_6d80) && is_foreign(0xffff_ffff) && is_foreign(0x3_ffff_ffff));
        assert!(!is_foreign(local(0x0603_6d80, 0)) && !is_foreign(Counter(0).take(0)));
    }

    #[test]
    fn a_statement_asks_once_for_all_partitions_and_again_for_many_columns() {
        let mut range = Range::new(Counter(100).take(0));
        assert!((1..=600).all(|partition| range.take(partition, false, 50) == Some(102)));
        let further = std::iter::from_fn(|| range.take(1, false, 50));
        assert_eq!(Vec::from_iter(further), [106, 110, 114, 118, 122, 126, 130]);
    }

    #[test]
    fn the_range_of_an_earlier_statement_serves_only_new_relations() {
        assert_eq!(Range::default().take(1, true, 0), None);
        let mut range = Range::new(102);
        range.statement_begins();
        assert_eq!(range.take(1, false, 0), None);
        assert_eq!(range.take(2, true, 0), Some(102));
        // Its OID has come round again.
        assert_eq!(range.take(2, true, 0), Some(106));
        let served = (3..).take_while(|oid| range.take(*oid, true, 0).is_some());
        assert_eq!(served.count(), RELATIONS_MAX - 1);
    }

    proptest! {
        #[test]
        fn ranges_rise_and_stay_close(start in 0..1_u64 << 40, highests: Vec<u32>) {
            let (mut counter, mut last) = (Counter(start), start);
            for highest in highests.into_iter().map(u64::from) {
                let mut range = Range::new(counter.take(highest));
                let floor = last.max(highest);
                while let Some(version) = range.take(1, false, highest) {
                    prop_assert!(version > last.max(highest) && version % STEP == 2);
                    last = version;
                }
                prop_assert!(last > floor && last <= floor + RANGE_VERSIONS * STEP);
            }
        }

        #[test]
        fn a_local_version_rises_and_tells_its_position(
            words in 1..LAP / 8,
            highest in prop_oneof![0..1_u64 << 32, 0..1_u64 << 56],
        ) {
            let (position, version) = (words * 8, local(words * 8, highest));
            prop_assert!(version > highest && !is_foreign(version));
            prop_assert_eq!(version % LAP, position - STEP);
            prop_assert!(version < position || highest >= position - STEP);
        }
    }
}
