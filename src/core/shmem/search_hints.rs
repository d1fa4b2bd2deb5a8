//! Which index entries the writers of a relation should name in their writesets.
//!
//! SERIALIZABLE transactions of any member search by parts of an index (`capture::read`). A writer
//! that does not name its new entries conflicts with all such searches. A writer that names them
//! pays with more keys. So each member remembers for a while how relations are searched, from its
//! own reads and from ordered changesets. This is only a hint: each writeset says what it names.
//! Relations that share a place overwrite each other.

use super::sync::{Array, AtomicU64, Ordering};
use crate::ids::Gid;
use crate::writeset::read_set::Detail;

/// Entries of each table; relations are hashed to them.
const PLACES: usize = 256;
/// Time for which a search is remembered, in units of 1024 GIDs.
const MEMORY: u32 = 1024;

/// Searched relations, by the detail that the searches need. Any process reads and writes them
/// (relaxed). Each word has the relation in its upper half and the time in its lower half.
#[derive(Debug, Default)]
#[repr(C)]
pub struct SearchHints {
    /// In the order of [`DETAILS`].
    places: [Array<AtomicU64, PLACES>; DETAILS.len()],
}

const DETAILS: [Detail; 3] = [Detail::All, Detail::Ranges, Detail::Prefixes];

impl SearchHints {
    /// Records that a relation was searched. `now` is a recent GID.
    pub fn want(&self, relation: u32, detail: Detail, now: Gid) {
        let word = u64::from(relation) << 32 | u64::from(epoch(now));
        for (least, places) in DETAILS.into_iter().zip(&self.places) {
            let place = &places[place(relation)];
            // Most searches are recorded already, so this saves a store.
            if detail >= least && place.load(Ordering::Relaxed) != word {
                place.store(word, Ordering::Relaxed);
            }
        }
    }

    /// The detail with which a writer of the relation should name its index entries.
    pub fn detail(&self, relation: u32, now: Gid) -> Detail {
        let is_in = |places: &[AtomicU64; PLACES]| {
            let word = places[place(relation)].load(Ordering::Relaxed);
            word >> 32 == u64::from(relation) && epoch(now).wrapping_sub(word as u32) <= MEMORY
        };
        let mut all = DETAILS.into_iter().zip(&self.places);
        let found = all.find(|(_, places)| is_in(places));
        found.map_or(Detail::Some, |(detail, _)| detail)
    }
}

fn place(relation: u32) -> usize {
    relation.wrapping_mul(0x9E37_79B1) as usize >> 8 & (PLACES - 1)
}

fn epoch(gid: Gid) -> u32 {
    (gid.0 >> 10) as u32
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn what_was_searched_is_wanted_for_a_time() {
        let hints = SearchHints::default();
        let now = Gid(5 << 40);
        assert_eq!(hints.detail(16384, now), Detail::Some);
        hints.want(16384, Detail::Prefixes, now);
        assert_eq!(hints.detail(16384, now), Detail::Prefixes);
        hints.want(16384, Detail::Ranges, now);
        hints.want(16384, Detail::Prefixes, Gid(now.0 + (1000 << 10)));
        assert_eq!(
            hints.detail(16384, Gid(now.0 + (1024 << 10))),
            Detail::Ranges
        );
        assert_eq!(
            hints.detail(16384, Gid(now.0 + (1025 << 10))),
            Detail::Prefixes
        );
        assert_eq!(hints.detail(16384, Gid(now.0 + (2025 << 10))), Detail::Some);
        assert_eq!(hints.detail(16385, now), Detail::Some);
    }

    #[test]
    fn relations_of_one_place_are_told_apart() {
        let hints = SearchHints::default();
        let (a, b) = (
            16384,
            (16385..).find(|r| place(*r) == place(16384)).expect("one"),
        );
        hints.want(a, Detail::Ranges, Gid(1));
        assert_eq!(hints.detail(b, Gid(1)), Detail::Some);
        hints.want(b, Detail::Ranges, Gid(1));
        assert_eq!(hints.detail(a, Gid(1)), Detail::Some);
    }
}
