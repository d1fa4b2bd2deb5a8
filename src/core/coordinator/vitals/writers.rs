//! Finds the member that does nearly all writes.

use super::lag::Time;
use crate::ids::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Commits are counted in periods of this length.
const PERIOD: Duration = Duration::from_secs(1);
/// A member must make nine tenths of them in so many periods in a row, and at least so many in
/// each.
const PERIODS: u32 = 2;
const COMMITS_MIN: u64 = 4;
/// After an election, the lead follows no writer for so long. Each move pauses all commits.
pub(super) const REST: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Writers {
    since: Time,
    commits: BTreeMap<MemberId, u64>,
    /// The member that has made nearly all commits of the last periods, and their number.
    run: Option<(MemberId, u32)>,
    rests_until: Time,
}

impl Writers {
    /// Called when there is a new leader. `has_moved`: there was one before.
    pub fn begin_term(&mut self, has_moved: bool) {
        let rest = if has_moved { PERIOD + REST } else { Time::ZERO };
        *self = Writers {
            since: self.since,
            rests_until: self.since + rest,
            ..Writers::default()
        };
    }

    pub fn count(&mut self, origin: MemberId) {
        *self.commits.entry(origin).or_default() += 1;
    }

    pub fn tick(&mut self, now: Time) {
        if now - self.since < PERIOD {
            return;
        }
        self.since = now;
        let all: u64 = self.commits.values().sum();
        let mut counts = std::mem::take(&mut self.commits).into_iter();
        let main = counts.find(|(_, count)| *count >= COMMITS_MIN && count * 10 >= all * 9);
        self.run = main.map(|(id, _)| match self.run {
            Some((before, periods)) if before == id => (id, periods.saturating_add(1)),
            _ => (id, 1),
        });
    }

    pub fn main(&self) -> Option<MemberId> {
        let (id, periods) = self.run?;
        (periods >= PERIODS && self.since >= self.rests_until).then_some(id)
    }
}
