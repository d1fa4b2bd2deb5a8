//! Finds the leader that would serve the writers clearly better than the present one.
//!
//! Each commit adds to a candidate's credit what it would have saved, less a margin, or takes away
//! what it would have lost. This is a cumulative sum test, so a few commits move the lead only if
//! they lose much. A move pauses all commits. So each makes the next one wait longer, and much
//! longer if the same writers ask for it: then the lead itself may be what slows a member.

use super::distances::Distances;
use super::lag::Time;
use crate::ids::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A candidate gains only what it saves below this part of the present time.
const MARGIN: f64 = 0.8;
/// It needs this credit, in the times of its own commits, and can't hoard more than the second.
const CREDIT_NEEDED: f64 = 30.0;
const CREDIT_MAX: f64 = 4.0 * CREDIT_NEEDED;
/// What is left of a credit after a period.
const DECAY: f64 = 0.9;
/// A candidate must gain in so many periods in a row, and in one more for each recent move.
const PERIODS_MIN: u32 = 2;
const RECENT: Duration = Duration::from_secs(60);
/// Round trips drift. So it needs so many more, unless the leader is late, or it has this part of
/// the commits more than the leader, or it would make commits so many times as quick.
const DRIFT_PERIODS: u32 = 60;
const CLEAR_SHARE: f64 = 0.25;
const CLEAR_SPEEDUP: f64 = 4.0;
/// If the last move was for the same writers, it needs so many more. They double with each such
/// move, so often.
const REPEAT_PERIODS: u32 = 8;
const DOUBLINGS_MAX: u32 = 9;
/// A move counts as right when no candidate has clearly gained in so many periods in a row.
const CALM_PERIODS: u32 = 10;
/// So many periods without a commit end all credits.
const IDLE_PERIODS: u32 = 2;

/// Commits by their origin.
type Commits = BTreeMap<MemberId, u64>;

/// The mean of a value over these commits.
fn mean(commits: &Commits, of: impl Fn(MemberId) -> f64) -> f64 {
    let values = commits
        .iter()
        .map(|(origin, count)| of(*origin) * *count as f64);
    values.sum::<f64>() / commits.values().sum::<u64>() as f64
}

fn share(commits: &Commits, member: MemberId) -> f64 {
    mean(commits, |origin| f64::from(origin == member))
}

/// Whether most of these commits have the same origins.
fn are_alike(one: &Commits, other: &Commits) -> bool {
    let common = one.keys().map(|id| share(one, *id).min(share(other, *id)));
    common.sum::<f64>() > 0.5
}

fn in_a_row(periods: u32, goes_on: bool) -> u32 {
    if goes_on {
        periods.saturating_add(1)
    } else {
        0
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Candidate {
    credit: f64,
    /// Periods in a row in which it has gained, and in which it has done so for a clear reason.
    periods: u32,
    clear_periods: u32,
}

/// All members run this, so that a new leader knows of earlier moves.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// Those of this period, and of the last one that had any.
    commits: Commits,
    last_commits: Commits,
    idle_periods: u32,
    calm_periods: u32,
    candidates: BTreeMap<MemberId, Candidate>,
    better: Vec<MemberId>,
    /// The times of the recent moves.
    moves: Vec<Time>,
    /// If the leader has come by a move that has not proved right: its writers, and the moves in a
    /// row before it for these.
    moved_for: Option<(Commits, u32)>,
}

impl Placement {
    /// Counts a commit that would be quicker if its member led.
    pub fn count(&mut self, origin: MemberId) {
        *self.commits.entry(origin).or_default() += 1;
    }

    /// Called when there is a new leader.
    pub fn begin_term(&mut self, leader: MemberId, now: Time) {
        let is_move = self.candidates.get(&leader).is_some_and(|c| c.periods > 0);
        self.moves.extend(is_move.then_some(now));
        let repeats = self.repeats().map_or(0, |repeats| repeats + 1);
        self.moved_for = is_move.then(|| (self.last_commits.clone(), repeats));
        self.calm_periods = 0;
        self.commits.clear();
        self.candidates.clear();
        self.better.clear();
    }

    fn repeats(&self) -> Option<u32> {
        let (writers, repeats) = self.moved_for.as_ref()?;
        are_alike(writers, &self.last_commits).then_some((*repeats).min(DOUBLINGS_MAX))
    }

    /// Ends a period, in which the `fit` members could have led.
    pub fn end_period(
        &mut self,
        (leader, is_late): (MemberId, bool),
        fit: &[MemberId],
        distances: &Distances,
        now: Time,
    ) {
        self.better.clear();
        self.moves.retain(|at| now - *at < RECENT);
        if self.commits.is_empty() {
            self.idle_periods = self.idle_periods.saturating_add(1);
            self.candidates
                .retain(|_, _| self.idle_periods < IDLE_PERIODS);
            return;
        }
        (self.last_commits, self.idle_periods) = (std::mem::take(&mut self.commits), 0);
        let patience = PERIODS_MIN
            + self.moves.len() as u32
            + self
                .repeats()
                .map_or(0, |repeats| REPEAT_PERIODS << repeats);
        let commits = &self.last_commits;
        let seconds = |time: Duration| time.max(Duration::from_micros(1)).as_secs_f64();
        let time = |origin, leader| seconds(distances.transaction(origin, leader));
        let (count, mut better) = (commits.values().sum::<u64>() as f64, Vec::new());
        self.candidates.retain(|id, _| fit.contains(id));
        for &id in fit.iter().filter(|id| **id != leader) {
            let saved = mean(commits, |origin| {
                time(origin, leader) * MARGIN - time(origin, id)
            });
            let is_clear = is_late
                || share(commits, id) - share(commits, leader) >= CLEAR_SHARE
                || mean(commits, |origin| time(origin, leader) / time(origin, id)) >= CLEAR_SPEEDUP;
            let c = self.candidates.entry(id).or_default();
            let gain = saved * count / seconds(distances.quorum(id));
            c.credit = (c.credit * DECAY + gain).clamp(0.0, CREDIT_MAX);
            c.periods = in_a_row(c.periods, saved > 0.0);
            c.clear_periods = in_a_row(c.clear_periods, saved > 0.0 && is_clear);
            if c.credit >= CREDIT_NEEDED
                && (c.clear_periods >= patience || c.periods >= patience + DRIFT_PERIODS)
            {
                better.push((saved, id));
            }
        }
        let is_calm = self.candidates.values().all(|c| c.clear_periods == 0);
        self.calm_periods = in_a_row(self.calm_periods, is_calm);
        self.moved_for
            .take_if(|_| self.calm_periods >= CALM_PERIODS);
        better.sort_by(|a, b| b.0.total_cmp(&a.0));
        self.better = better.into_iter().map(|(_, id)| id).collect();
    }

    /// The members to which the lead should move, beginning with the best.
    pub fn better(&self) -> &[MemberId] {
        &self.better
    }
}

#[cfg(test)]
mod tests {
    use super::super::distances::tests::{ms, three};
    use super::*;
    use proptest::prelude::*;

    const ALL: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

    fn even() -> Distances {
        three([ms(2); 3], [ms(1); 3])
    }

    /// Member 1 leads at first. Returns the second and the new leader of each move.
    fn moves(
        seconds: u64,
        mut at: impl FnMut(u64, u16) -> ([u64; 3], Distances),
    ) -> Vec<(u64, u16)> {
        let (mut placement, mut leader, mut moves) = (Placement::default(), ALL[0], Vec::new());
        for second in 1..=seconds {
            let ((commits, distances), now) = (at(second, leader.0), Duration::from_secs(second));
            for (origin, count) in ALL.into_iter().zip(commits) {
                (0..count).for_each(|_| placement.count(origin));
            }
            placement.end_period((leader, false), &ALL, &distances, now);
            if let Some(&next) = placement.better().first() {
                leader = next;
                placement.begin_term(leader, now);
                moves.push((second, leader.0));
            }
        }
        moves
    }

    #[test]
    fn the_lead_follows_a_lone_writer_within_seconds() {
        let hops = |second, _| (if second <= 10 { [0, 50, 0] } else { [0, 0, 50] }, even());
        assert_eq!(moves(100, hops), [(2, 2), (13, 3)]);
        assert_eq!(moves(100, |_, _| ([0, 1, 0], even())), []);
        assert_eq!(moves(100, |_, _| ([40, 60, 0], even())), []);
    }

    #[test]
    fn the_lead_leaves_a_distant_member_or_a_slow_disk_unless_the_writers_are_there() {
        let far = || three([60, 60, 2].map(ms), [ms(1); 3]);
        assert_eq!(moves(100, |_, _| ([1, 1, 2], far())), [(2, 3)]);
        assert_eq!(moves(100, |_, _| ([90, 5, 5], far())), []);
        let a_bit_far = || three([5, 5, 2].map(ms), [ms(1); 3]);
        assert_eq!(moves(100, |_, _| ([30, 31, 30], a_bit_far())), [(62, 2)]);
        let slow = || three([ms(2); 3], [20, 1, 1].map(ms));
        assert_eq!(moves(100, |_, _| ([30, 31, 30], slow())), [(2, 2)]);
    }

    #[test]
    fn a_lead_that_makes_its_member_slow_moves_ever_more_rarely() {
        let burdened = |_, leader| {
            let link = |ends: [u16; 2]| ms(if ends.contains(&leader) { 30 } else { 2 });
            let links = [[1, 2], [1, 3], [2, 3]].map(link);
            ([100; 3], three(links, [ms(1); 3]))
        };
        let seconds = Vec::from_iter(moves(3600, burdened).into_iter().map(|(second, _)| second));
        assert!(seconds.len() <= 9, "{seconds:?}");
    }

    proptest! {
        #[test]
        fn few_commits_on_random_members_move_nothing(origins in prop::collection::vec(0..3_usize, 600)) {
            let of = |second: u64, _| {
                let own = &origins[(second as usize - 1) * 4..][..4];
                ([0, 1, 2].map(|at| own.iter().filter(|origin| **origin == at).count() as u64), even())
            };
            prop_assert_eq!(moves(150, of), []);
        }
    }
}
