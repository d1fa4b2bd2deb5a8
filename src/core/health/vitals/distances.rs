//! What the round trips and flushes that members measure mean for a commit.
//!
//! Measurements are noisy. So a link or a disk counts as a typical one of its group, unless it
//! clearly differs. Equal machines then have exactly equal figures, and nothing moves for noise.

use crate::ids::MemberId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A measurement is the median of the means of so many periods, or the last mean if that is lower.
/// The mean notices lost packets and a busy processor, and the rest passes over a burst.
const PERIODS: usize = 5;
/// Times that differ by less are equal.
const NOISE: Duration = Duration::from_micros(500);
/// Stands for the round trip between two members that don't reach each other.
const NO_LINK: Duration = Duration::from_secs(5);

/// A time that is measured again and again.
#[derive(Clone, Debug, Default)]
pub(super) struct Smoothed {
    sum: Duration,
    count: u32,
    means: VecDeque<Duration>,
}

impl Smoothed {
    pub fn add(&mut self, time: Option<Duration>) {
        if let Some(time) = time {
            self.sum = self.sum.saturating_add(time.min(NO_LINK));
            self.count = self.count.saturating_add(1);
        }
    }

    pub fn end_period(&mut self) {
        let (sum, count) = (
            std::mem::take(&mut self.sum),
            std::mem::take(&mut self.count),
        );
        self.means.extend(sum.checked_div(count));
        if self.means.len() > PERIODS {
            self.means.pop_front();
        }
    }

    pub fn get(&self) -> Option<Duration> {
        median(self.means.iter().copied()).min(self.means.back().copied())
    }
}

/// The lower one, if two are in the middle.
fn median(times: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

/// What one member has measured.
#[derive(Clone, Debug, Default)]
pub(super) struct Measured {
    pub votes: bool,
    pub flush: Option<Duration>,
    /// To the members that it hears.
    pub round_trips: BTreeMap<MemberId, Duration>,
}

/// The members that are present, as far apart as they are.
#[derive(Clone, Debug, Default)]
pub(super) struct Distances {
    /// Each pair is there in both orders.
    pub round_trips: BTreeMap<(MemberId, MemberId), Duration>,
    /// By how much the flush of each voter takes longer than a typical one.
    slower_flushes: BTreeMap<MemberId, Duration>,
    majority: usize,
}

impl Distances {
    /// `majority` is that of all voters, whether they are present or not.
    pub fn new(members: &BTreeMap<MemberId, Measured>, majority: usize) -> Distances {
        let told = |from: &Measured, to| from.round_trips.get(to).copied();
        let all = members.values().flat_map(|m| &m.round_trips);
        let all = Vec::from_iter(all.map(|(_, time)| *time));
        let typical = median(all.iter().copied()).unwrap_or_default();
        let mut round_trips = BTreeMap::new();
        for (a, one) in members {
            for (b, other) in members.iter().filter(|(b, _)| *b != a) {
                let time = match (told(one, b), told(other, a)) {
                    (Some(there), Some(back)) => (there + back) / 2,
                    (Some(time), None) | (None, Some(time)) => time,
                    (None, None) => NO_LINK,
                };
                let is_typical = time.abs_diff(typical) <= NOISE.max(time.min(typical) / 2);
                round_trips.insert((*a, *b), if is_typical { typical } else { time });
            }
        }
        let voters = members.iter().filter(|(_, m)| m.votes);
        let typical = median(voters.clone().filter_map(|(_, m)| m.flush)).unwrap_or_default();
        let slower = |m: &Measured| match m.flush {
            Some(flush) if flush > (typical + NOISE) * 2 => flush - typical,
            _ => Duration::ZERO,
        };
        Distances {
            round_trips,
            slower_flushes: voters.map(|(id, m)| (*id, slower(m))).collect(),
            majority,
        }
    }

    pub fn round_trip(&self, a: MemberId, b: MemberId) -> Duration {
        match a == b {
            true => Duration::ZERO,
            false => self.round_trips.get(&(a, b)).copied().unwrap_or(NO_LINK),
        }
    }

    /// The time in which a leader has an entry stored by itself and a majority, beyond a typical
    /// flush.
    pub fn quorum(&self, leader: MemberId) -> Duration {
        let stored = |(id, flush): (&MemberId, &Duration)| self.round_trip(leader, *id) + *flush;
        let mut times = Vec::from_iter(self.slower_flushes.iter().map(stored));
        times.sort_unstable();
        let of_majority = times.get(self.majority.saturating_sub(1)).copied();
        let own = self.slower_flushes.get(&leader).copied();
        of_majority.unwrap_or(NO_LINK).max(own.unwrap_or_default())
    }

    /// The time of a simple transaction, beyond a typical flush. It asks the leader for its locks,
    /// and for its place in the order.
    pub fn transaction(&self, origin: MemberId, leader: MemberId) -> Duration {
        self.round_trip(origin, leader) * 2 + self.quorum(leader)
    }

    /// Whether a voter is about as quick as a majority is.
    pub fn is_close(&self, voter: MemberId) -> bool {
        let mut all = Vec::from_iter(self.slower_flushes.keys().map(|id| self.quorum(*id)));
        all.sort_unstable();
        (all.get(self.majority.saturating_sub(1)))
            .is_none_or(|usual| self.quorum(voter) <= (*usual + NOISE) * 2)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Three voters. The round trips are those between 1 and 2, 1 and 3, and 2 and 3.
    pub fn three(round_trips: [Duration; 3], flushes: [Duration; 3]) -> Distances {
        let member = |id: u16| {
            let others = (1..=3).filter(|other| *other != id);
            let link = |other| (MemberId(other), round_trips[usize::from(id + other - 3)]);
            let measured = Measured {
                votes: true,
                flush: Some(flushes[usize::from(id - 1)]),
                round_trips: others.map(link).collect(),
            };
            (MemberId(id), measured)
        };
        Distances::new(&(1..=3).map(member).collect(), 2)
    }

    fn quorums(distances: &Distances) -> [Duration; 3] {
        [1, 2, 3].map(|id| distances.quorum(MemberId(id)))
    }

    #[test]
    fn only_clear_differences_count() {
        let noisy = three([18, 20, 27].map(ms), [1, 2, 4].map(ms));
        assert_eq!(quorums(&noisy), [ms(20); 3]);
        let far = three([2, 60, 60].map(ms), [ms(1); 3]);
        assert_eq!(quorums(&far), [2, 2, 60].map(ms));
        assert_eq!(far.transaction(MemberId(1), MemberId(3)), ms(180));
        let slow_disk = three([ms(2); 3], [1, 1, 21].map(ms));
        assert_eq!(quorums(&slow_disk), [2, 2, 20].map(ms));
        for uneven in [far, slow_disk] {
            assert_eq!(
                [1, 3].map(|id| uneven.is_close(MemberId(id))),
                [true, false]
            );
        }
    }

    #[test]
    fn a_link_that_nobody_tells_of_is_cut() {
        let member = |to: &[u16]| Measured {
            round_trips: to.iter().map(|id| (MemberId(*id), ms(2))).collect(),
            ..Measured::default()
        };
        let between = |second| {
            let members = [member(&[2, 3]), member(second), member(&[1])];
            let members = (1..).map(MemberId).zip(members).collect();
            Distances::new(&members, 2).round_trip(MemberId(2), MemberId(3))
        };
        assert_eq!([between(&[1]), between(&[1, 3])], [NO_LINK, ms(2)]);
    }

    #[test]
    fn a_burst_passes_and_steady_losses_count() {
        let after = |spikes: [u64; 5]| {
            let mut time = Smoothed::default();
            for spike in spikes {
                (0..9).for_each(|_| time.add(Some(ms(2))));
                time.add(Some(ms(2 + spike)));
                time.end_period();
            }
            time.get()
        };
        assert_eq!(after([0, 0, 0, 900, 900]), Some(ms(2)));
        assert_eq!(after([0, 900, 900, 900, 0]), Some(ms(2)));
        assert_eq!(after([30, 0, 30, 200, 30]), Some(ms(5)));
    }
}
