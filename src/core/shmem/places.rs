//! The places in this server's WAL of the positions that sessions have last got as the current LSN.
//! They let SQL relate such a value to the LSNs of this server.
//!
//! Used under a lock of the server.

use super::sync::Ordering::Relaxed;
use super::sync::{Array, AtomicU64};
use crate::failover::position::{self, Lsn};
use crate::limits::LSN_READINGS_KEPT;

#[repr(C)]
#[derive(Debug, Default)]
struct Entry {
    /// 0 while the entry is free.
    position: AtomicU64,
    lsn: AtomicU64,
}

/// A ring of places.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Places {
    count: AtomicU64,
    entries: Array<Entry, LSN_READINGS_KEPT>,
}

impl Places {
    fn entry(&self, position: u64) -> Option<&Entry> {
        position::gid(position)?;
        (self.entries.iter()).find(|entry| entry.position.load(Relaxed) == position)
    }

    /// Notes that a position stands for an LSN. WAL also grows without a GID, so the last LSN
    /// counts. The oldest position makes room.
    pub fn add(&self, position: u64, lsn: Lsn) {
        if let Some(entry) = self.entry(position) {
            entry.lsn.fetch_max(lsn, Relaxed);
            return;
        }
        let entry = &self.entries[self.count.fetch_add(1, Relaxed) as usize % LSN_READINGS_KEPT];
        entry.position.store(position, Relaxed);
        entry.lsn.store(lsn, Relaxed);
    }

    /// The LSN of a position that is known.
    #[must_use]
    pub fn find(&self, position: u64) -> Option<Lsn> {
        Some(self.entry(position)?.lsn.load(Relaxed))
    }

    /// Two operands as LSNs, if each is one or has a place. Otherwise they stay as they are. So they
    /// do beside `0/0`, which turns a value into its number, and if two positions would change
    /// their order.
    #[must_use]
    pub fn relate(&self, values: [u64; 2]) -> [u64; 2] {
        let lsn = |value| match position::gid(value) {
            Some(_) => self.find(value),
            None => Some(value).filter(|value| *value != 0),
        };
        let are_positions = values.iter().all(|value| position::gid(*value).is_some());
        match values.map(lsn) {
            [Some(a), Some(b)] if !are_positions || a.cmp(&b) == values[0].cmp(&values[1]) => {
                [a, b]
            }
            _ => values,
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;
    use crate::ids::Gid;

    fn after(gid: u64) -> u64 {
        position::after(Gid(gid))
    }

    #[test]
    fn a_position_has_its_last_lsn_until_new_ones_displace_it() {
        let places = Places::default();
        assert_eq!([places.find(0), places.find(after(1))], [None; 2]);
        (0..2 * LSN_READINGS_KEPT as u64).for_each(|more| places.add(after(1), 900 + more % 2));
        places.add(after(1), 800);
        (2..=LSN_READINGS_KEPT as u64).for_each(|gid| places.add(after(gid), 1000));
        assert_eq!(places.find(after(1)), Some(901));
        places.add(after(1 << 20), 2000);
        assert_eq!(places.find(after(1)), None);
    }

    #[test]
    fn operands_become_lsns_only_together_and_keep_their_order() {
        let places = Places::default();
        for (gid, lsn) in [(1, 800), (2, 900), (3, 900)] {
            places.add(after(gid), lsn);
        }
        assert_eq!(places.relate([after(1), 850]), [800, 850]);
        assert_eq!(places.relate([850, after(2)]), [850, 900]);
        assert_eq!(places.relate([after(2), after(1)]), [900, 800]);
        for kept in [
            [after(1), 0],
            [after(4), 850],
            [after(1), after(4)],
            [after(3), after(2)],
        ] {
            assert_eq!(places.relate(kept), kept);
        }
    }
}
