//! An ordered map for GIDs that mostly come at the end and go from the front. Both take constant
//! time.

use crate::ids::Gid;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// Room for so many values is kept after a backlog has gone.
const CAPACITY_KEPT: usize = 1024;

#[derive(Clone, Debug)]
pub struct GidMap<T>(VecDeque<(Gid, T)>);

impl<T> GidMap<T> {
    pub fn new() -> Self {
        GidMap(VecDeque::new())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn first(&self) -> Option<(Gid, &T)> {
        self.0.front().map(|(gid, value)| (*gid, value))
    }

    pub fn pop_first(&mut self) -> Option<(Gid, T)> {
        let first = self.0.pop_front();
        if self.0.is_empty() {
            self.0.shrink_to(CAPACITY_KEPT);
        }
        first
    }

    pub fn get(&self, gid: Gid) -> Option<&T> {
        Some(&self.0[self.search(gid).ok()?].1)
    }

    pub fn get_mut(&mut self, gid: Gid) -> Option<&mut T> {
        let at = self.search(gid).ok()?;
        Some(&mut self.0[at].1)
    }

    /// # Panics
    /// If the map has this GID.
    pub fn insert(&mut self, gid: Gid, value: T) {
        match self.search(gid) {
            Ok(_) => panic!("GID {gid} is there twice"),
            Err(at) => self.0.insert(at, (gid, value)),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (Gid, &T)> {
        self.0.iter().map(|(gid, value)| (*gid, value))
    }

    /// Removes the values of these GIDs.
    pub fn drain(&mut self, gids: RangeInclusive<Gid>) -> impl Iterator<Item = (Gid, T)> {
        let start = self.0.partition_point(|(gid, _)| gid < gids.start());
        let end = self.0.partition_point(|(gid, _)| gid <= gids.end());
        self.0.drain(start..end.max(start))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Gid, &mut T)> {
        self.0.iter_mut().map(|(gid, value)| (*gid, value))
    }

    fn search(&self, gid: Gid) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some((first, _)), _) if *first == gid => Ok(0),
            (_, Some((last, _))) if *last < gid => Err(self.0.len()),
            _ => self.0.binary_search_by_key(&gid, |(gid, _)| *gid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn it_is_an_ordered_map(steps in prop::collection::vec((0..4, (0..20u64).prop_map(Gid)), 0..100)) {
            let (mut map, mut model) = (GidMap::new(), BTreeMap::new());
            for (value, (step, gid)) in steps.into_iter().enumerate() {
                match step {
                    0 => prop_assert_eq!(map.pop_first(), model.pop_first()),
                    1 => {
                        let gids = gid..=Gid(gid.0 + value as u64 % 3);
                        prop_assert!(map.drain(gids.clone()).eq(model.extract_if(gids, |_, _| true)));
                    }
                    _ if model.contains_key(&gid) => prop_assert_eq!(map.get(gid), model.get(&gid)),
                    _ => {
                        map.insert(gid, value);
                        model.insert(gid, value);
                    }
                }
                prop_assert!(map.iter_mut().eq(model.iter_mut().map(|(gid, value)| (*gid, value))));
            }
        }
    }
}
