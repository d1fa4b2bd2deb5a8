//! The places of positions in this server's WAL. They let SQL relate a position to the LSNs of this
//! server.
//!
//! Used under a lock of the server, except for [`Places::logged`].

use super::sync::Ordering::{Acquire, Relaxed, Release};
use super::sync::{Array, AtomicU64};
use crate::failover::position::{self, Lsn};
use crate::ids::Gid;
use crate::limits::LSN_READINGS_KEPT;

/// Of the commits, each ring keeps one in so many. So the place of an older one is less exact.
const STRIDES: [u64; 4] = [1, 1 << 6, 1 << 12, 1 << 18];

#[repr(C)]
#[derive(Debug, Default)]
struct Entry {
    /// 0 while the entry is free.
    position: AtomicU64,
    lsn: AtomicU64,
}

/// The positions that sessions have last got as the current LSN, and those of commits.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Places {
    count: AtomicU64,
    entries: Array<Entry, LSN_READINGS_KEPT>,
    commits: Array<Entry, { STRIDES.len() * LSN_READINGS_KEPT }>,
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

    /// The LSN for which a session has lately got this position.
    #[must_use]
    pub fn find(&self, position: u64) -> Option<Lsn> {
        Some(self.entry(position)?.lsn.load(Relaxed))
    }

    /// Notes the end of a commit record. Only the process that has the turn calls this.
    pub fn logged(&self, gid: Gid, end: Lsn) {
        let strides = STRIDES.into_iter().enumerate();
        for (ring, stride) in strides.take_while(|(_, stride)| gid.0.is_multiple_of(*stride)) {
            let at = ring * LSN_READINGS_KEPT + (gid.0 / stride) as usize % LSN_READINGS_KEPT;
            // A reader may get the old position with the new LSN, which still lies after it.
            self.commits[at].lsn.store(end, Relaxed);
            (self.commits[at].position).store(position::after(gid), Release);
        }
    }

    /// Forgets the GIDs of an earlier group.
    pub fn clear(&self) {
        let all = self.entries.iter().chain(self.commits.iter());
        all.for_each(|entry| entry.position.store(0, Relaxed));
    }

    /// The lowest LSN that is known to follow all commits before a position.
    fn bound(&self, position: u64) -> Option<Lsn> {
        let wanted = position::after(position::gid(position)?);
        let follows = |entry: &&Entry| entry.position.load(Acquire) >= wanted;
        let later = self.commits.iter().filter(follows);
        later.map(|entry| entry.lsn.load(Relaxed)).min()
    }

    /// Two operands as LSNs. A position beside an LSN counts as its place, unless this server has
    /// not come that far, or the LSN is `0/0`, which turns a value into its number. Two positions
    /// count so only if sessions have got both here, and their order stays.
    #[must_use]
    pub fn relate(&self, values: [u64; 2]) -> [u64; 2] {
        let place = |value| self.find(value).or_else(|| self.bound(value));
        let [a, b] = values;
        let lsns = match values.map(|value| position::gid(value).is_some()) {
            _ if values.contains(&0) => None,
            [true, true] => (self.find(a).zip(self.find(b))).filter(|(x, y)| x.cmp(y) == a.cmp(&b)),
            [true, false] => place(a).map(|lsn| (lsn, b)),
            [false, true] => place(b).map(|lsn| (a, lsn)),
            [false, false] => None,
        };
        lsns.map_or(values, Into::into)
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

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
    fn the_place_of_any_position_follows_its_commit_by_a_share_of_its_age() {
        const LAST: u64 = 1_000_000;
        let places = Places::default();
        (1..=LAST).for_each(|gid| places.logged(Gid(gid), gid * 100));
        for age in (0..20).map(|bits| (1 << bits) - 1) {
            let [lsn, _] = places.relate([after(LAST - age), 1]);
            let end = (LAST - age) * 100;
            assert!((end..=end + age * 100 / 15).contains(&lsn), "{age}: {lsn}");
        }
        assert_eq!(places.relate([1, after(LAST + 1)]), [1, after(LAST + 1)]);
        places.clear();
        assert_eq!(places.relate([1, after(LAST)]), [1, after(LAST)]);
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
