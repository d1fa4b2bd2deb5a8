//! A Bloom filter of the keys of one table. It stands for the list of a loan (`loan.rs`) that would
//! be too long, as beside a large load.
//!
//! The home and the borrower look at the same filter. So a key that is in it by chance stays with
//! the home like a listed one, and costs only a round trip. All bits of a key are in one word.

use super::key::Space;
use crate::codec::fields;

/// With so many keys in a word, about one other key in 200 is in the filter.
const KEYS_IN_WORD: usize = 4;
/// With so many, one in 30 is.
const KEYS_IN_WORD_MAX: usize = 8;
const BITS_OF_KEY: u32 = 5;

/// The keys of a table that stay with its home.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Filter {
    /// The table.
    pub space: Space,
    /// The bits.
    pub words: Vec<u64>,
}

fields!(Filter { space, words });

impl Filter {
    /// An empty filter for so many keys. `None` if `room` words are too few for them.
    pub(super) fn new(space: Space, keys: usize, room: usize) -> Option<Filter> {
        let length = (keys / KEYS_IN_WORD + 1).min(room);
        (keys < length * KEYS_IN_WORD_MAX).then(|| Filter {
            space,
            words: vec![0; length],
        })
    }

    pub(super) fn insert(&mut self, id: u64) {
        let (at, bits) = place(id, self.words.len());
        self.words[at] |= bits;
    }
}

/// Whether the filter with these words has a key. One without words has none.
pub(super) fn contains(words: &[u64], id: u64) -> bool {
    let (at, bits) = place(id, words.len());
    words.get(at).is_some_and(|word| word & bits == bits)
}

/// The index of a key's word, and its bits there. Members must agree on this.
fn place(id: u64, length: usize) -> (usize, u64) {
    // The finalizer of SplitMix64.
    let hash = (id ^ id >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    let hash = hash ^ hash >> 31;
    let bits = (0..BITS_OF_KEY).fold(0, |bits, n| bits | 1 << (hash >> (6 * n) & 63));
    ((((hash >> 32) * length as u64) >> 32) as usize, bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_all_its_keys_and_few_others() {
        for (room, most_others) in [(usize::MAX, 800), (12_501, 4000)] {
            let mut filter = Filter::new(Space::DEFAULT, 100_000, room).unwrap();
            (0..100_000).for_each(|id| filter.insert(id));
            assert!((0..100_000).all(|id| contains(&filter.words, id)));
            let others = (100_000..200_000).filter(|id| contains(&filter.words, *id));
            assert!(others.count() < most_others);
        }
        assert_eq!(Filter::new(Space::DEFAULT, 100_000, 12_500), None);
        assert!(!contains(&[], 1));
    }
}
