//! Ranges of values that are sorted like strings of bytes, as sets of prefixes.
//!
//! Each value has a *path*, and a higher value never has a lower one. No path begins with another.
//! A writer names all prefixes of its value's path. A reader names prefixes that cover its range.
//! So a writer of a value in the range always shares a prefix with the reader.

use super::hash::KeyHash;

/// Values that agree in so many bytes have the same path.
const PATH_BYTES_MAX: usize = 32;

/// How values become paths.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Alphabet {
    /// They have any length, and no byte 0.
    Text,
    /// All have the same length.
    Fixed,
}

impl Alphabet {
    /// The path of a value.
    #[must_use]
    pub fn path(self, value: &[u8]) -> Vec<u8> {
        let end = (self == Alphabet::Text).then_some(&0);
        let all = value.iter().chain(end).take(PATH_BYTES_MAX);
        all.copied().collect()
    }
}

/// The paths from the first that begins with `low` to the last that begins with `high`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PathRange {
    low: Vec<u8>,
    high: Vec<u8>,
}

impl Default for PathRange {
    fn default() -> PathRange {
        PathRange {
            low: vec![0],
            high: vec![u8::MAX],
        }
    }
}

impl PathRange {
    /// Lets it begin with this value.
    pub fn begin_at(&mut self, value: &[u8]) {
        if !value.is_empty() {
            self.low = value[..value.len().min(PATH_BYTES_MAX)].to_vec();
        }
    }

    /// Lets it end with this value, or before it if that `is_excluded`.
    pub fn end_at(&mut self, alphabet: Alphabet, value: &[u8], is_excluded: bool) {
        self.high = match value {
            // This makes the range of LIKE 'abc%' a single prefix.
            [most @ .., last @ 1..=u8::MAX]
                if is_excluded && alphabet == Alphabet::Text && most.len() < PATH_BYTES_MAX =>
            {
                [most, &[last - 1]].concat()
            }
            _ => alphabet.path(value),
        };
    }

    /// The keys of at most `most` prefixes that cover the range, and as little else as possible.
    /// `None` if so few can't. `start` stands for the index and its previous columns.
    #[must_use]
    pub fn cover(&self, start: KeyHash, most: usize) -> Option<Vec<u64>> {
        let deepest = self.low.len().max(self.high.len());
        let covers = (1..=deepest).map(|depth| self.siblings(depth));
        let count = |all: &Vec<Siblings<'_>>| all.iter().map(|(_, last)| last.len()).sum::<usize>();
        let cover = covers.take_while(|cover| count(cover) <= most).last()?;
        let keys = cover.into_iter().flat_map(|(parent, last)| {
            let parent = parent.iter().fold(start, |hash, byte| below(hash, *byte));
            last.map(move |byte| below(parent, byte as u8).finish())
        });
        Some(keys.collect())
    }

    /// Covers the range with prefixes of at most `depth` bytes.
    fn siblings(&self, depth: usize) -> Vec<Siblings<'_>> {
        let [low, high] = [&self.low, &self.high].map(|end| &end[..end.len().min(depth)]);
        let byte = |end: &[u8], at: usize| u16::from(end[at]);
        let common = low.iter().zip(high).take_while(|(l, h)| l == h).count();
        if common == low.len().min(high.len()) {
            let last = byte(low, common - 1);
            return vec![(&low[..common - 1], last..last + 1)];
        }
        // The last byte of each end belongs to the range. Before that, a deeper level has its part.
        let from = |at| byte(low, at) + u16::from(at + 1 < low.len());
        let to = |at| byte(high, at) + u16::from(at + 1 == high.len());
        let mut all = vec![(&low[..common], from(common)..to(common))];
        all.extend((common + 1..low.len()).map(|at| (&low[..at], from(at)..256)));
        all.extend((common + 1..high.len()).map(|at| (&high[..at], 0..to(at))));
        all
    }
}

/// Prefixes that differ only in their last byte.
type Siblings<'a> = (&'a [u8], std::ops::Range<u16>);

fn below(hash: KeyHash, byte: u8) -> KeyHash {
    hash.add(byte.into())
}

/// The keys of all prefixes of a path. `start` is that of [`PathRange::cover`].
pub fn prefixes(start: KeyHash, path: &[u8]) -> impl Iterator<Item = u64> {
    path.iter().scan(start, |hash, byte| {
        *hash = below(*hash, *byte);
        Some(hash.finish())
    })
}

#[cfg(test)]
mod tests {
    use super::super::hash::What;
    use super::*;
    use proptest::prelude::*;

    const START: KeyHash = KeyHash::new(16384, What::Bucket(1));

    fn between(alphabet: Alphabet, low: &[u8], high: &[u8], is_excluded: bool) -> PathRange {
        let mut range = PathRange::default();
        range.begin_at(low);
        range.end_at(alphabet, high, is_excluded);
        range
    }

    fn meets(range: &PathRange, alphabet: Alphabet, value: &[u8]) -> bool {
        let cover = range.cover(START, 256).expect("a byte has 256 values");
        assert!(cover.len() <= 256);
        prefixes(START, &alphabet.path(value)).any(|key| cover.contains(&key))
    }

    #[test]
    fn a_prefix_of_text_is_one_key_that_no_neighbour_has() {
        let range = between(Alphabet::Text, b"2000/", b"20000", true);
        assert_eq!(range.cover(START, 256).map(|keys| keys.len()), Some(1));
        for (value, is_in) in [
            ("2000/", true),
            ("2000/x", true),
            ("2000", false),
            ("20000", false),
        ] {
            assert_eq!(
                meets(&range, Alphabet::Text, value.as_bytes()),
                is_in,
                "{value}"
            );
        }
    }

    #[test]
    fn an_open_end_needs_a_key_for_each_first_byte() {
        assert_eq!(PathRange::default().cover(START, 255), None);
        let mut range = PathRange::default();
        range.begin_at(b"m");
        assert!(meets(&range, Alphabet::Text, b"\xff") && !meets(&range, Alphabet::Text, b"lz"));
    }

    fn values(
        letters: &'static [u8],
        lengths: std::ops::Range<usize>,
    ) -> impl Strategy<Value = Vec<Vec<u8>>> {
        let value = prop::collection::vec(prop::sample::select(letters), lengths);
        (0..40_usize, prop::collection::vec(value, 6)).prop_map(|(shared, mut all)| {
            let shared = if shared < 25 { 0 } else { shared };
            all.iter_mut()
                .for_each(|one| drop(one.splice(..0, vec![b'x'; shared])));
            all.sort();
            all
        })
    }

    proptest! {
        #[test]
        fn text_in_a_range_meets_it(all in values(&[1, 2, b'a', 254, 255], 0..5), is_excluded: bool) {
            let range = between(Alphabet::Text, &all[0], &all[5], is_excluded);
            for value in all.iter().filter(|value| !is_excluded || **value != all[5]) {
                prop_assert!(meets(&range, Alphabet::Text, value), "{:?} {:?}", range, value);
                prop_assert!(meets(&PathRange::default(), Alphabet::Text, value));
            }
        }

        #[test]
        fn fixed_values_in_a_range_meet_it(all in values(&[0, 1, 100, 254, 255], 4..5), is_excluded: bool) {
            let range = between(Alphabet::Fixed, &all[0], &all[5], is_excluded);
            for value in &all {
                prop_assert!(meets(&range, Alphabet::Fixed, value), "{:?} {:?}", range, value);
            }
        }
    }
}
