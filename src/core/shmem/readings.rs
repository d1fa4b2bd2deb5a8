//! The LSNs that sessions have last read from this server, as by `pg_current_wal_lsn()`. A consumer
//! may give one to a failover slot on any member, and only this one knows what it stands for.
//!
//! Used under a lock of the server.

use super::sync::Ordering::Relaxed;
use super::sync::{Array, AtomicU32, AtomicU64};
use crate::failover::position::{Lsn, Reading};
use crate::ids::Gid;
use crate::limits::LSN_READINGS_KEPT;

#[repr(C)]
#[derive(Debug, Default)]
struct Entry {
    /// 0 while the entry is free.
    lsn: AtomicU64,
    role: AtomicU32,
    seen: AtomicU64,
    passed: AtomicU64,
}

/// A ring of readings.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Readings {
    count: AtomicU64,
    entries: Array<Entry, LSN_READINGS_KEPT>,
}

impl Readings {
    /// Notes that a role has read an LSN. The oldest reading makes room.
    pub fn add(&self, role: u32, lsn: Lsn, reading: Reading) {
        // An idle server is asked for the same LSN again and again.
        if (self.find(role, lsn)).is_some_and(|known| known.earliest(reading) == known) {
            return;
        }
        let entry = &self.entries[self.count.fetch_add(1, Relaxed) as usize % LSN_READINGS_KEPT];
        entry.lsn.store(lsn, Relaxed);
        entry.role.store(role, Relaxed);
        entry.seen.store(reading.seen.0, Relaxed);
        entry.passed.store(reading.passed.0, Relaxed);
    }

    /// What an LSN stands for, if this role has read it.
    #[must_use]
    pub fn find(&self, role: u32, lsn: Lsn) -> Option<Reading> {
        let is_it = |e: &&Entry| (e.lsn.load(Relaxed), e.role.load(Relaxed)) == (lsn, role);
        let reading = |entry: &Entry| Reading {
            seen: Gid(entry.seen.load(Relaxed)),
            passed: Gid(entry.passed.load(Relaxed)),
        };
        let found = self.entries.iter().filter(is_it).map(reading);
        found.reduce(Reading::earliest).filter(|_| lsn != 0)
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    fn reading(seen: u64, passed: u64) -> Reading {
        let (seen, passed) = (Gid(seen), Gid(passed));
        Reading { seen, passed }
    }

    #[test]
    fn an_lsn_stands_for_its_earliest_reading_by_the_same_role() {
        let readings = Readings::default();
        assert_eq!(readings.find(0, 0), None);
        readings.add(10, 800, reading(7, 7));
        readings.add(10, 800, reading(5, 8));
        readings.add(11, 800, reading(1, 1));
        assert_eq!(readings.find(10, 800), Some(reading(5, 7)));
        assert_eq!([readings.find(12, 800), readings.find(10, 808)], [None; 2]);
    }

    #[test]
    fn only_new_lsns_take_the_place_of_old_ones() {
        let readings = Readings::default();
        readings.add(10, 1, reading(1, 1));
        (0..2 * LSN_READINGS_KEPT).for_each(|_| readings.add(10, 2, reading(2, 2)));
        (3..=LSN_READINGS_KEPT as u64).for_each(|lsn| readings.add(10, lsn, reading(3, 3)));
        assert_eq!(readings.find(10, 1), Some(reading(1, 1)));
        readings.add(10, u64::MAX, reading(4, 4));
        assert_eq!(readings.find(10, 1), None);
    }
}
