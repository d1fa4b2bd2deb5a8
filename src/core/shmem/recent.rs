//! The XIDs of recent commits. A commit is *recent* until all members with a read lease have
//! promised it.
//!
//! A commit is published before its record passes the turn on. So one process writes at a time,
//! GIDs rise, and whoever sees a commit finds it here. No answer is too low: XIDs that share a
//! place get the latest GID among them.

use crate::ids::Gid;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU32, AtomicU64};

const PLACES: usize = 16 << 10;

/// Consecutive commits.
#[repr(C)]
#[derive(Debug, Default)]
struct Generation {
    /// Written before `last`.
    oldest_xid: AtomicU32,
    last: AtomicU64,
}

impl Generation {
    fn last(&self) -> Gid {
        Gid(self.last.load(SeqCst))
    }
}

/// The recent commits of a server.
#[repr(C)]
#[derive(Debug)]
pub struct Recent {
    /// [`Recent::horizon`] as of the last commit; 0 before the first. No older XID is recent.
    pub oldest_xid: AtomicU32,
    /// The earlier one begins anew when none of its commits is recent any more.
    generations: [Generation; 2],
    gids: [AtomicU64; PLACES],
}

impl Default for Recent {
    fn default() -> Recent {
        Recent {
            oldest_xid: AtomicU32::default(),
            generations: Default::default(),
            gids: [const { AtomicU64::new(0) }; PLACES],
        }
    }
}

fn older(a: u32, b: u32) -> u32 {
    match a.wrapping_sub(b).cast_signed() < 0 {
        true => a,
        false => b,
    }
}

impl Recent {
    /// Adds the commit of a transaction with its subtransactions.
    pub fn publish(&self, gid: Gid, xid: u32, children: &[u32], acknowledged: Gid) {
        for xid in [xid].iter().chain(children) {
            self.gids[*xid as usize % PLACES].store(gid.0, SeqCst);
        }
        let mut generations = self.generations.each_ref();
        generations.sort_unstable_by_key(|generation| generation.last());
        let (generation, oldest) = match generations {
            [earlier, _] if earlier.last() <= acknowledged => (earlier, xid),
            [_, later] => (later, older(xid, later.oldest_xid.load(SeqCst))),
        };
        generation.oldest_xid.store(oldest, SeqCst);
        generation.last.store(gid.0, SeqCst);
        (self.oldest_xid).store(self.horizon(acknowledged).unwrap_or(xid), SeqCst);
    }

    /// If an XID is of a recent commit, that has this GID or a lower one.
    #[must_use]
    pub fn gid_of(&self, xid: u32) -> Gid {
        Gid(self.gids[xid as usize % PLACES].load(SeqCst))
    }

    /// An XID that no recent commit precedes. `None` if there is no such commit.
    #[must_use]
    pub fn horizon(&self, acknowledged: Gid) -> Option<u32> {
        let recent = self.generations.iter().filter(|g| g.last() > acknowledged);
        recent.map(|g| g.oldest_xid.load(SeqCst)).reduce(older)
    }

    /// Forgets the GIDs of an earlier group. Nothing may commit meanwhile.
    pub fn clear(&self) {
        self.oldest_xid.store(0, SeqCst);
        let lasts = self.generations.iter().map(|generation| &generation.last);
        lasts.chain(&self.gids).for_each(|gid| gid.store(0, SeqCst));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// XIDs commit out of their order, share places, and wrap around.
        #[test]
        fn no_recent_commit_is_missed(
            steps in prop::collection::vec((0..40_000u32, 0..3u64), 1..200),
        ) {
            let (recent, mut acknowledged) = (Box::<Recent>::default(), Gid::ZERO);
            let xids = Vec::from_iter(steps.iter().map(|s| s.0.wrapping_sub(20_000) & !1 | 4));
            for (gid, (_, promised)) in (1..).zip(&steps) {
                let xid = xids[gid as usize - 1];
                recent.publish(Gid(gid), xid, &[xid + 1], acknowledged);
                acknowledged = Gid(gid.min(acknowledged.0 + promised));
                let horizon = recent.horizon(acknowledged);
                prop_assert_eq!(horizon.is_none(), acknowledged.0 == gid);
                for earlier in acknowledged.0 + 1..=gid {
                    let xid = xids[earlier as usize - 1];
                    prop_assert!(recent.gid_of(xid).min(recent.gid_of(xid + 1)).0 >= earlier);
                    for bound in [horizon.unwrap(), recent.oldest_xid.load(SeqCst)] {
                        prop_assert_eq!(older(bound, xid), bound);
                    }
                }
            }
        }
    }

    #[test]
    fn the_horizon_moves_on_although_some_commit_is_always_recent() {
        let recent = Box::<Recent>::default();
        for n in 10..1000 {
            recent.publish(Gid(n), n as u32, &[], Gid(n - 10));
        }
        assert!(recent.horizon(Gid(990)) >= Some(970));
    }
}
