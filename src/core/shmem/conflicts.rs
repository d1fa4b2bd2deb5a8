//! Counters of the transactions of this server that lost to others of the group, by kind,
//! database and relation.

use super::sync::{Array, AtomicU64, Ordering};
use std::collections::BTreeMap;

/// Relations with counters of their own.
pub const RELATIONS: usize = 256;
/// Databases with counters for the rest of their conflicts.
const DATABASES: usize = 256;
/// Number of kinds.
pub const KINDS: usize = 5;

/// Outcome of a transaction that lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Aborted before its multicast, because an ordered transaction needed its locks.
    Victim = 0,
    /// Failed in certification.
    Certification = 1,
    /// Failed in certification because the certifier had dropped keys that it had to be compared
    /// with.
    BelowFloor = 2,
    /// Passed certification, but was rolled back here; a helper applied it.
    Replay = 3,
    /// Lost to another transaction, and was run again without an error for the client.
    Retry = 4,
}

#[derive(Debug, Default)]
#[repr(C)]
struct Row {
    /// The OIDs of the database and of the relation, or 0 while the row is free. Set once, by the
    /// first process that counts for them.
    key: AtomicU64,
    counts: Array<AtomicU64, KINDS>,
}

/// The counters. Any process adds to them (relaxed). A relation keeps its row until the server
/// restarts.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Conflicts {
    /// Start of counting, in microseconds since 2000-01-01 UTC. Written by the postmaster, before
    /// any fork.
    pub began: AtomicU64,
    relations: Array<Row, RELATIONS>,
    /// For conflicts without a relation, and for relations that have found no free row.
    databases: Array<Row, DATABASES>,
    /// For databases that have found no free row either.
    rest: Row,
}

/// Finds the row of a key, or takes a free one for it.
fn claim(rows: &[Row], database: u32, relation: u32) -> Option<&Row> {
    let key = u64::from(database) << 32 | u64::from(relation);
    let start = (database ^ relation).wrapping_mul(0x9E37_79B1) as usize >> 8;
    let mut all = (0..rows.len()).map(|i| &rows[(start + i) % rows.len()]);
    all.find(|row| {
        let claimed = (row.key).compare_exchange(0, key, Ordering::Relaxed, Ordering::Relaxed);
        claimed.is_ok() || claimed == Err(key)
    })
}

impl Conflicts {
    /// Adds one to the counter of a relation, or of relation 0 if none is known.
    pub fn count(&self, database: u32, relation: u32, kind: Kind) {
        let row = match (database, relation) {
            (0, _) => None,
            (_, 0) => claim(&self.databases[..], database, 0),
            _ => claim(&self.relations[..], database, relation)
                .or_else(|| claim(&self.databases[..], database, 0)),
        };
        row.unwrap_or(&self.rest).counts[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    fn all(&self) -> impl Iterator<Item = &Row> {
        (self.relations.iter().chain(&self.databases)).chain([&self.rest])
    }

    /// Sum of one kind over all databases and relations.
    pub fn total(&self, kind: Kind) -> u64 {
        let of = |row: &Row| row.counts[kind as usize].load(Ordering::Relaxed);
        self.all().map(of).sum()
    }

    /// The relations with conflicts in one database, or in all together, and their counts by
    /// [`Kind`]. Relation 0 stands for all others.
    #[must_use]
    pub fn rows(&self, database: Option<u32>) -> BTreeMap<u32, [u64; KINDS]> {
        let mut found = BTreeMap::<u32, [u64; KINDS]>::new();
        for row in self.all() {
            let key = row.key.load(Ordering::Relaxed);
            let is_meant = database.is_none_or(|database| key >> 32 == u64::from(database));
            if is_meant && (key != 0 || std::ptr::eq(row, &self.rest)) {
                let sums = found.entry(key as u32).or_default();
                for (sum, count) in sums.iter_mut().zip(&row.counts) {
                    *sum += count.load(Ordering::Relaxed);
                }
            }
        }
        found.retain(|_, counts| *counts != [0; KINDS]);
        found
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_counted_on_its_relation() {
        let conflicts = Conflicts::default();
        conflicts.count(5, 16384, Kind::Victim);
        conflicts.count(5, 16384, Kind::Retry);
        conflicts.count(5, 16384, Kind::Retry);
        conflicts.count(5, 0, Kind::BelowFloor);
        conflicts.count(5, 16390, Kind::Replay);
        conflicts.count(5, 16390, Kind::Certification);
        assert_eq!(
            Vec::from_iter(conflicts.rows(Some(5))),
            [
                (0, [0, 0, 1, 0, 0]),
                (16384, [1, 0, 0, 0, 2]),
                (16390, [0, 1, 0, 1, 0])
            ]
        );
        conflicts.count(5, 16390, Kind::Victim);
        assert_eq!(conflicts.total(Kind::Victim), 2);
        assert_eq!(conflicts.total(Kind::Retry), 2);
    }

    #[test]
    fn databases_with_equal_oids_of_relations_are_counted_apart() {
        let conflicts = Conflicts::default();
        for (database, relation) in [(5, 16384), (6, 16384), (6, 16384), (6, 0), (0, 0)] {
            conflicts.count(database, relation, Kind::Victim);
        }
        let victims = |database| {
            let rows = conflicts.rows(database).into_iter();
            Vec::from_iter(rows.map(|(relation, counts)| (relation, counts[0])))
        };
        assert_eq!(victims(Some(5)), [(16384, 1)]);
        assert_eq!(victims(Some(6)), [(0, 1), (16384, 2)]);
        assert_eq!(victims(Some(7)), []);
        assert_eq!(victims(None), [(0, 2), (16384, 3)]);
    }

    #[test]
    fn what_finds_no_room_is_counted_together() {
        let conflicts = Conflicts::default();
        let relations = RELATIONS as u32 + 7;
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for relation in 1..=relations {
                        conflicts.count(5, relation, Kind::Victim);
                    }
                });
            }
        });
        let rows = conflicts.rows(Some(5));
        assert_eq!(rows.len(), 1 + RELATIONS);
        assert_eq!(rows[&0][0], 7 * 4);
        assert_eq!(conflicts.total(Kind::Victim), u64::from(relations) * 4);
        assert!(rows.iter().all(|(r, c)| *r == 0 || c[0] == 4), "{rows:?}");

        (1..=2 * DATABASES as u32).for_each(|database| conflicts.count(database, 0, Kind::Retry));
        assert_eq!(conflicts.total(Kind::Retry), 2 * DATABASES as u64);
    }
}
