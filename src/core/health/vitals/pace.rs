//! Slows commits down to the pace of a member that falls behind.
//!
//! A commit needs a majority. So a member that applies more slowly than the others write would fall
//! ever further behind. Each origin therefore limits its rate. The group may commit as fast as its
//! slowest voter applies, plus or minus what takes that voter's backlog to half of the bound. The
//! limit moves in small steps, and a member that stands still doesn't count.

use super::lag::Time;
use crate::ids::{Gid, MemberId};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Rates are measured over this time.
const WINDOW: Duration = Duration::from_millis(500);
/// A member that has shown nothing new for so long stands still.
const STILL: Duration = Duration::from_secs(1);
/// A shorter lag may be due to the network, and to the ticks by which it is measured.
pub(super) const LAG_MIN: Duration = Duration::from_millis(150);
/// A lower bound can't be held with news at each tick.
const BOUND_MIN: Duration = Duration::from_millis(500);
/// The limit changes by at most this factor in a tick.
const STEP: f64 = 1.3;
/// It is never below this part of the slowest member's rate.
const FLOOR: f64 = 0.5;
/// It ends when the group uses less than this part of it.
const UNUSED: f64 = 0.5;

/// A count that rises, at some times.
#[derive(Debug, Default)]
struct Counter(VecDeque<(Time, u64)>);

impl Counter {
    fn note(&mut self, now: Time, count: u64) {
        self.0.push_back((now, count));
        while self.0.get(1).is_some_and(|(at, _)| *at + WINDOW <= now) {
            self.0.pop_front();
        }
    }

    fn last(&self) -> Option<u64> {
        self.0.back().map(|(_, count)| *count)
    }

    /// Its rise in a second.
    fn rate(&self) -> f64 {
        match (self.0.front(), self.0.back()) {
            (Some(first), Some(last)) if first.0 < last.0 => {
                last.1.saturating_sub(first.1) as f64 / (last.0 - first.0).as_secs_f64()
            }
            _ => 0.0,
        }
    }
}

#[derive(Debug, Default)]
struct Member {
    shown: Counter,
    /// When it has last shown something new, or had nothing to do.
    moved: Time,
    /// GIDs that it lacked at its last report, and the age of the first.
    backlog: u64,
    lag: Duration,
}

impl Member {
    /// The rate of the group that it can bear; `None` for any.
    fn bears(&self, bound: Duration, is_limited: bool, now: Time) -> Option<f64> {
        let rate = self.shown.rate();
        if rate == 0.0 || now - self.moved >= STILL || self.lag < LAG_MIN {
            return None;
        }
        let filled = self.backlog as f64 / rate / bound.as_secs_f64();
        (is_limited || filled > 0.25).then(|| rate * FLOOR.max(1.5 - filled))
    }
}

/// The limit on this member's commits.
#[derive(Debug, Default)]
pub struct Pace {
    members: BTreeMap<MemberId, Member>,
    ordered: Counter,
    own: Counter,
    /// Commits a second of the whole group.
    limit: Option<f64>,
}

impl Pace {
    /// Records what another member shows, while this one has got `ordered`.
    pub fn heard(&mut self, id: MemberId, shown: Gid, ordered: Gid, lag: Duration, now: Time) {
        let member = self.members.entry(id).or_default();
        if member.shown.last() < Some(shown.0) || shown >= ordered {
            member.moved = now;
        }
        member.shown.note(now, shown.0);
        (member.backlog, member.lag) = (ordered.0.saturating_sub(shown.0), lag);
    }

    /// Counts a tick. `own` counts the commits of this member. Only the members that `matters`
    /// accepts are waited for. Returns the time between two commits here, if there is a limit.
    pub fn tick(
        &mut self,
        bound: Option<Duration>,
        (ordered, own): (Gid, u64),
        matters: impl Fn(MemberId) -> bool,
        now: Time,
    ) -> Option<Duration> {
        self.ordered.note(now, ordered.0);
        self.own.note(now, own);
        self.members.retain(|id, _| matters(*id));
        let Some(bound) = bound.map(|bound| bound.max(BOUND_MIN)) else {
            self.limit = None;
            return None;
        };
        let rate = self.ordered.rate();
        let borne =
            (self.members.values()).filter_map(|m| m.bears(bound, self.limit.is_some(), now));
        self.limit = match (borne.reduce(f64::min), self.limit) {
            (Some(wanted), limit) => {
                let last = limit.unwrap_or(rate.max(wanted));
                Some(wanted.clamp(last / STEP, last * STEP))
            }
            (None, limit) => limit
                .filter(|limit| rate > limit * UNUSED)
                .map(|limit| limit * STEP),
        };
        // A member that has hardly written so far gets an equal part.
        let equal = 1.0 / (self.members.len() + 1) as f64;
        let part = (self.own.rate() / rate).max(equal).min(1.0);
        let interval = 1.0 / (self.limit? * part);
        Some(Duration::from_secs_f64(interval.min(bound.as_secs_f64())))
    }
}

#[cfg(test)]
mod tests {
    use super::super::lag::History;
    use super::*;

    const TICK: Duration = Duration::from_millis(100);
    const BOUND: Duration = Duration::from_secs(1);

    /// One origin, and member 2, which applies its commits.
    #[derive(Default)]
    struct Group {
        pace: Pace,
        history: History,
        now: Time,
        ordered: f64,
        shown: f64,
        interval: Option<Duration>,
    }

    impl Group {
        /// Clients offer so many commits a second, and the member can apply so many. Returns the
        /// rate and the lag in each tick.
        fn run(&mut self, seconds: u32, offered: f64, applied: f64) -> Vec<(f64, Duration)> {
            let tick = |_| {
                let rate = self
                    .interval
                    .map_or(offered, |i| offered.min(1.0 / i.as_secs_f64()));
                self.now += TICK;
                self.ordered += rate / 10.0;
                self.shown = self.ordered.min(self.shown + applied / 10.0);
                let (ordered, shown) = (Gid(self.ordered as u64), Gid(self.shown as u64));
                self.history.ordered(ordered, self.now);
                let lag = self.history.lag(shown, self.now);
                self.pace.heard(MemberId(2), shown, ordered, lag, self.now);
                self.interval =
                    (self.pace).tick(Some(BOUND), (ordered, ordered.0), |_| true, self.now);
                (rate, lag)
            };
            (0..seconds * 10).map(tick).collect()
        }
    }

    #[test]
    fn the_lag_settles_below_the_bound_at_the_rate_of_the_slow_member() {
        for (offered, applied) in [(1200.0, 1000.0), (5000.0, 1000.0), (3000.0, 20.0)] {
            let mut group = Group::default();
            group.run(2, offered, offered);
            assert_eq!(group.interval, None);
            let ticks = group.run(300, offered, applied);
            for pair in ticks.windows(2) {
                assert!(pair[1].0 >= pair[0].0 / STEP - 10.0, "not smooth: {pair:?}");
            }
            for (rate, lag) in &ticks[2900..] {
                assert!(*lag < BOUND, "{lag:?} with {offered} for {applied}");
                assert!(
                    (0.8..1.25).contains(&(rate / applied)),
                    "{rate} for {applied}"
                );
            }
            group.run(5, offered, 2.0 * offered);
            assert_eq!(group.interval, None, "it is fast again");
        }
    }

    #[test]
    fn a_member_that_can_do_half_of_the_load_never_passes_the_bound() {
        let mut group = Group::default();
        group.run(2, 500.0, 1000.0);
        let worst = group
            .run(30, 2000.0, 1000.0)
            .into_iter()
            .map(|tick| tick.1)
            .max();
        assert!(worst < Some(BOUND), "{worst:?}");
    }

    #[test]
    fn nobody_waits_for_a_member_that_stands_still() {
        for applied_before in [1000.0, 100.0] {
            let mut group = Group::default();
            group.run(20, 1000.0, applied_before);
            let ticks = group.run(60, 1000.0, 0.0);
            assert!(ticks[30..].iter().all(|(rate, _)| *rate == 1000.0));
        }
    }
}
