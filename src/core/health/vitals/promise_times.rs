//! An origin times a sample of its commits: when each member's promise comes, and when those of a
//! majority have.

use super::lag::Time;
use crate::codec::fields;
use crate::ids::{Gid, MemberId};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// At most one commit is timed in this time.
const SPACING: Duration = Duration::from_millis(5);
/// A promise that has not come in this time counts as if it came then.
const PATIENCE: Duration = Duration::from_secs(1);
/// A promise is late if it comes after a majority's by half of the commit's time, and this time.
const LATE: Duration = Duration::from_millis(5);
/// It is very late if it does so by all of the commit's time, and this time.
const VERY_LATE: Duration = Duration::from_millis(10);

/// The promises of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Tally {
    pub timed: u64,
    /// These include the very late ones.
    pub late: u64,
    pub very_late: u64,
    /// The sum of their times from the commit's place in the order, in µs.
    pub promise_us: u64,
    /// The part of that by which they came after a majority's.
    pub delay_us: u64,
}

fields!(Tally {
    timed,
    late,
    very_late,
    promise_us,
    delay_us
});

impl Tally {
    fn combine(self, other: Tally, with: fn(u64, u64) -> u64) -> Tally {
        Tally {
            timed: with(self.timed, other.timed),
            late: with(self.late, other.late),
            very_late: with(self.very_late, other.very_late),
            promise_us: with(self.promise_us, other.promise_us),
            delay_us: with(self.delay_us, other.delay_us),
        }
    }

    pub fn plus(self, other: Tally) -> Tally {
        self.combine(other, u64::saturating_add)
    }

    /// Nothing, if the origin has begun to count anew.
    pub fn since(self, earlier: Tally) -> Tally {
        match self.timed > earlier.timed {
            true => self.combine(earlier, u64::saturating_sub),
            false => Tally::default(),
        }
    }
}

/// The voters, as an origin needs them at a tick.
#[derive(Debug, Default)]
pub(super) struct Voters {
    /// The others that promise at once.
    pub promising: Vec<MemberId>,
    /// For the origin, witnesses and the rest: how long their promises would take.
    pub assumed: Vec<Duration>,
    pub majority: usize,
}

#[derive(Debug)]
struct Sample {
    gid: Gid,
    sent: Time,
    ordered: Time,
    promises: SmallVec<(MemberId, Time), 4>,
}

/// The timed commits of this member.
#[derive(Debug, Default)]
pub struct PromiseTimes {
    next_sample: Time,
    /// When the sessions in these slots have sent changesets that are timed.
    sent: BTreeMap<u32, Time>,
    /// In the order of their GIDs.
    open: VecDeque<Sample>,
    /// Of this incarnation.
    pub(super) tallies: BTreeMap<MemberId, Tally>,
}

impl PromiseTimes {
    /// Called when a session sends a changeset. It may not await the promises.
    pub fn sent(&mut self, slot: u32, is_awaited: bool, now: Time) {
        if is_awaited && now >= self.next_sample {
            self.next_sample = now + SPACING;
            self.sent.insert(slot, now);
        } else {
            self.sent.remove(&slot);
        }
    }

    /// Called when that has passed. Returns whether it is timed.
    pub fn ordered(&mut self, slot: u32, gid: Gid, now: impl FnOnce() -> Time) -> bool {
        let sample = self.sent.remove(&slot).map(|sent| Sample {
            gid,
            sent,
            ordered: now(),
            promises: SmallVec::new(),
        });
        sample.map(|sample| self.open.push_back(sample)).is_some()
    }

    /// Records what a member has promised by now.
    pub fn promised(&mut self, member: MemberId, gid: Gid, now: impl Fn() -> Time) {
        let covered = self.open.partition_point(|sample| sample.gid <= gid);
        for sample in self.open.range_mut(..covered).rev() {
            if sample.promises.iter().any(|(known, _)| *known == member) {
                break;
            }
            sample.promises.push((member, now()));
        }
    }

    /// Counts the commits whose promises have come.
    pub(super) fn tick(&mut self, voters: &Voters, now: Time) {
        while let Some(sample) = self.open.front() {
            let wait = |member: &MemberId| {
                let promise = sample.promises.iter().find(|(known, _)| known == member);
                let waited = promise.map_or(now, |(_, at)| *at) - sample.ordered;
                (promise.is_some() || waited >= PATIENCE).then_some(waited)
            };
            let Some(waits) = Option::<Vec<_>>::from_iter(voters.promising.iter().map(wait)) else {
                return;
            };
            let mut all = [&waits[..], &voters.assumed].concat();
            all.sort_unstable();
            let of_majority = all.get(voters.majority.saturating_sub(1)).or(all.last());
            let of_majority = of_majority.copied().unwrap_or_default();
            let commit = sample.ordered - sample.sent + of_majority;
            for (member, wait) in voters.promising.iter().zip(waits) {
                let delay = wait.saturating_sub(of_majority);
                let tally = self.tallies.entry(*member).or_default();
                *tally = tally.plus(Tally {
                    timed: 1,
                    late: (delay > commit / 2 + LATE).into(),
                    very_late: (delay > commit + VERY_LATE).into(),
                    promise_us: wait.as_micros() as u64,
                    delay_us: delay.as_micros() as u64,
                });
            }
            self.open.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::distances::tests::ms;
    use super::*;

    const TWO: MemberId = MemberId(2);
    const THREE: MemberId = MemberId(3);

    /// What one commit adds for member 3. All times are in ms from its sending.
    fn of_third(ordered: u64, second: u64, third: Option<u64>) -> (u64, u64, u64) {
        let mut times = PromiseTimes::default();
        times.sent(7, true, ms(0));
        times.sent(8, true, ms(1));
        assert!(!times.ordered(8, Gid(1), || ms(ordered)));
        assert!(times.ordered(7, Gid(2), || ms(ordered)));
        times.promised(THREE, Gid(1), || ms(ordered));
        times.promised(TWO, Gid(2), || ms(second));
        times.promised(TWO, Gid(3), || ms(900));
        third.inspect(|at| times.promised(THREE, Gid(5), || ms(*at)));
        let voters = Voters {
            promising: vec![TWO, THREE],
            assumed: vec![ms(0)],
            majority: 2,
        };
        times.tick(&voters, ms(950));
        assert_eq!(times.tallies.is_empty(), third.is_none());
        times.tick(&voters, ms(ordered) + PATIENCE);
        let tally = times.tallies[&THREE];
        (tally.late, tally.very_late, tally.delay_us / 1000)
    }

    #[test]
    fn a_promise_is_late_in_proportion_to_its_commit() {
        assert_eq!(of_third(3, 5, Some(4)), (0, 0, 0));
        assert_eq!(of_third(3, 4, Some(12)), (1, 0, 8));
        assert_eq!(of_third(3, 4, Some(62)), (1, 1, 58));
        assert_eq!(of_third(3, 4, None), (1, 1, 999));
        // Among equally distant members, the leader's promise is half a round trip later.
        assert_eq!(of_third(61, 91, Some(121)), (0, 0, 30));
    }
}
