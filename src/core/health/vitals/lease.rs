//! Decides whether this member has earned its read lease, from the tallies of all origins.
//!
//! It has not if its promises keep coming late, and far more often than those of a majority. So
//! noise or load that all members share costs none of them the lease.

use super::lag::Time;
use super::promise_times::Tally;
use crate::ids::MemberId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A way of being late.
struct Symptom {
    count: fn(&Tally) -> u64,
    /// It must show in the first number of periods, among the second number of the last ones that
    /// had commits. Two bursts reach either too few periods, or too small a share.
    periods: (usize, usize),
    /// A period with a larger share of such promises has a burst, and does not count.
    burst: f64,
    /// Whether it counts only while packets get lost, because jitter looks the same.
    needs_losses: bool,
    /// The least share of promises, and the least number beyond what is usual in the group.
    share: f64,
    surplus: f64,
}

impl Symptom {
    fn share_of(&self, tally: Tally) -> f64 {
        (self.count)(&tally) as f64 / tally.timed.max(1) as f64
    }
}

const SYMPTOMS: [Symptom; 4] = [
    // Distance, or a slow disk.
    Symptom {
        count: |tally| tally.late,
        periods: (5, 7),
        burst: 1.0,
        needs_losses: false,
        share: 0.5,
        surplus: 4.0,
    },
    // Lost packets. Under a steady load, the next packet soon reveals a loss.
    Symptom {
        count: |tally| tally.late,
        periods: (6, 9),
        burst: 0.25,
        needs_losses: true,
        share: 0.015,
        surplus: 8.0,
    },
    // A busy processor, or losses that only a timeout reveals.
    Symptom {
        count: |tally| tally.very_late,
        periods: (7, 8),
        burst: 1.0,
        needs_losses: false,
        share: 0.02,
        surplus: 8.0,
    },
    // The same, if it takes longer to tell from chance.
    Symptom {
        count: |tally| tally.very_late,
        periods: (14, 24),
        burst: 1.0,
        needs_losses: false,
        share: 0.01,
        surplus: 10.0,
    },
];
/// A member stands out if it is late so many times as often as a majority.
const FACTOR: f64 = 4.0;
/// Half of these thresholds make it suspect, and keep it from getting its lease again.
const SUSPICION: f64 = 0.5;
/// A suspect promises without waiting for its helpers, for so long. That may be all that it takes.
const EARLY_TIME: Duration = Duration::from_secs(60);
const SUSPICION_PERIODS: (usize, usize) = (2, 3);
/// A member is also late if others have revoked its lease so often in this time.
const REVOCATIONS: usize = 3;
const REVOCATION_TIME: Duration = Duration::from_secs(30);
/// Packets get lost if they did in so many ticks of this time.
const LOSSES: usize = 5;
const LOSS_TIME: Duration = Duration::from_secs(10);
/// A member must be quick for so long. That doubles if it loses the lease again within `RELAPSE`.
const PROBATION: Duration = Duration::from_secs(10);
const PROBATION_MAX: Duration = Duration::from_secs(320);
const RELAPSE: Duration = Duration::from_secs(600);
/// Without commits of others for so many probations, its lease costs nobody anything.
const IDLE_PROBATIONS: u32 = 6;
/// The view shows the commits of this time.
const SHOWN: Duration = Duration::from_secs(10);

/// A member's promises to this one, and to the others.
#[derive(Clone, Copy, Debug, Default)]
struct Promises {
    to_me: Tally,
    to_others: Tally,
}

type Period = BTreeMap<MemberId, Promises>;

fn total<'a>(periods: impl Iterator<Item = &'a Period>, member: MemberId) -> Promises {
    let of_member = periods.filter_map(|period| period.get(&member));
    of_member.fold(Promises::default(), |sum, one| Promises {
        to_me: sum.to_me.plus(one.to_me),
        to_others: sum.to_others.plus(one.to_others),
    })
}

#[derive(Debug)]
pub(super) struct Lease {
    me: MemberId,
    current: Period,
    /// Those with commits, each with its end. The newest is first.
    periods: VecDeque<(Time, Period)>,
    early_until: Time,
    revocations: Vec<Time>,
    losses: Vec<Time>,
    /// When the member has last lost or got its lease, if it ever has.
    changed: Option<Time>,
    probation: Duration,
    pub is_late: bool,
}

impl Lease {
    pub fn new(me: MemberId) -> Lease {
        Lease {
            me,
            current: Period::new(),
            periods: VecDeque::new(),
            early_until: Time::ZERO,
            revocations: Vec::new(),
            losses: Vec::new(),
            changed: None,
            probation: PROBATION,
            is_late: false,
        }
    }

    /// Adds promises of a member that an origin has timed.
    pub fn add(&mut self, origin: MemberId, member: MemberId, tally: Tally) {
        if tally.timed > 0 {
            let promises = self.current.entry(member).or_default();
            let sum = match origin == self.me {
                true => &mut promises.to_me,
                false => &mut promises.to_others,
            };
            *sum = sum.plus(tally);
        }
    }

    /// Counts that others have taken the lease away.
    pub fn revoked(&mut self, now: Time) {
        self.revocations.push(now);
    }

    /// Counts a tick in which the member's connections have lost packets.
    pub fn lost_packets(&mut self, now: Time) {
        self.losses.push(now);
    }

    /// Whether promises should not wait for this member's helpers.
    pub fn promises_early(&self, now: Time) -> bool {
        self.is_late || now < self.early_until
    }

    /// A member's recent promises to all origins.
    pub fn shown(&self, member: MemberId, now: Time) -> Tally {
        let recent = self.periods.iter().take_while(|(at, _)| now - *at < SHOWN);
        let promises = total(recent.map(|(_, period)| period), member);
        promises.to_me.plus(promises.to_others)
    }

    /// Whether these periods show a symptom, with this part of its thresholds.
    fn shows(
        &self,
        symptom: &Symptom,
        part: f64,
        periods: &[&Period],
        voters: &[MemberId],
    ) -> bool {
        let share = |tally| symptom.share_of(tally);
        // If this member's own link is bad, all others seem late to it.
        let share_of = |member: &MemberId| match total(periods.iter().copied(), *member) {
            Promises { to_others, .. } if to_others.timed > 0 => share(to_others),
            Promises { to_me, .. } => share(to_me),
        };
        let mut shares = Vec::from_iter(voters.iter().map(share_of));
        shares.sort_by(f64::total_cmp);
        let usual = shares.get(voters.len() / 2).copied().unwrap_or(1.0);
        let own = total(periods.iter().copied(), self.me).to_others;
        let surplus = (share(own) - usual * FACTOR * part) * own.timed as f64;
        share(own) >= symptom.share * part
            && surplus >= symptom.surplus * part
            && (!symptom.needs_losses || self.losses.len() >= LOSSES)
    }

    /// Whether it keeps showing.
    fn persists(
        &self,
        symptom: &Symptom,
        part: f64,
        (showing, among): (usize, usize),
        voters: &[MemberId],
    ) -> bool {
        let periods = Vec::from_iter(self.own_periods().take(among).map(|(_, period)| period));
        let has_it = |period: &&&Period| {
            let share = symptom.share_of(period[&self.me].to_others);
            (symptom.share * part / 2.0..=symptom.burst).contains(&share)
        };
        periods.iter().filter(has_it).count() >= showing
            && self.shows(symptom, part, &periods, voters)
    }

    /// The periods in which other members have waited for this one.
    fn own_periods(&self) -> impl Iterator<Item = &(Time, Period)> {
        (self.periods.iter()).filter(|(_, period)| period.contains_key(&self.me))
    }

    fn has_recovered(&self, voters: &[MemberId], is_close: bool, now: Time) -> bool {
        let within = |time| {
            self.own_periods()
                .take_while(move |(at, _)| now - *at < time)
        };
        let periods = Vec::from_iter(within(self.probation).map(|(_, period)| period));
        // Only if most of that time had commits can these tell more than round trips and flushes.
        let is_proven = periods.len() as u64 * 2 > self.probation.as_secs();
        let is_idle = within(self.probation * IDLE_PROBATIONS).next().is_none();
        self.changed.is_some_and(|at| now - at >= self.probation)
            && (is_proven || is_close || is_idle)
            && !(SYMPTOMS.iter()).any(|symptom| self.shows(symptom, SUSPICION, &periods, voters))
    }

    /// Ends a period. `voters` has all of them. `is_close` says that this member's round trips and
    /// flushes are about as quick as those of a majority.
    pub fn end_period(&mut self, voters: &[MemberId], is_close: bool, now: Time) {
        (self.revocations).retain(|at| now - *at < REVOCATION_TIME && !self.is_late);
        self.losses.retain(|at| now - *at < LOSS_TIME);
        let is_unreliable = self.revocations.len() >= REVOCATIONS;
        let has_news = self.current.contains_key(&self.me) || is_unreliable;
        if !self.current.is_empty() {
            (self.periods).push_front((now, std::mem::take(&mut self.current)));
            self.periods.truncate(PROBATION_MAX.as_secs() as usize);
        }
        if self.is_late {
            if self.has_recovered(voters, is_close, now) {
                (self.is_late, self.changed) = (false, Some(now));
                self.early_until = now + EARLY_TIME;
                for (_, period) in &mut self.periods {
                    period.remove(&self.me);
                }
            }
        } else if has_news {
            let any = |is_there: &dyn Fn(&Symptom) -> bool| SYMPTOMS.iter().any(is_there);
            let is_suspect = any(&|s| self.persists(s, SUSPICION, SUSPICION_PERIODS, voters));
            self.is_late = is_unreliable || any(&|s| self.persists(s, 1.0, s.periods, voters));
            if is_suspect {
                self.early_until = now + EARLY_TIME;
            }
            if self.is_late {
                self.probation = match self.changed.replace(now) {
                    Some(at) if now - at < RELAPSE => PROBATION_MAX.min(self.probation * 2),
                    _ => PROBATION,
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The very late ones among 100 promises of a member to an origin, in a second.
    type Lateness<'a> = &'a dyn Fn(u64, u16, u16) -> Option<u64>;

    /// The seconds in which a member loses its lease, or gets it again.
    fn changes(members: u16, me: u16, is_close: bool, lateness: Lateness<'_>) -> Vec<u64> {
        let (mut lease, voters) = (Lease::new(MemberId(me)), (1..=members).map(MemberId));
        let voters = Vec::from_iter(voters);
        let has_changed = |second: &u64| {
            let pairs = (1..=members).flat_map(|a| (1..=members).map(move |b| (a, b)));
            for (origin, member) in pairs.filter(|(a, b)| a != b) {
                let Some(late) = lateness(*second, origin, member) else {
                    continue;
                };
                let tally = Tally {
                    timed: 100,
                    late,
                    very_late: late,
                    ..Tally::default()
                };
                lease.add(MemberId(origin), MemberId(member), tally);
            }
            let was_late = lease.is_late;
            lease.end_period(&voters, is_close, Duration::from_secs(*second));
            lease.is_late != was_late
        };
        (1..=400).filter(has_changed).collect()
    }

    #[test]
    fn a_late_member_gives_its_lease_back_until_it_has_been_quick_for_a_while() {
        let far = |second, _, member| Some(100 * u64::from(member == 3 && second <= 50));
        assert_eq!(changes(3, 3, false, &far), [5, 60]);
        assert_eq!(changes(3, 1, true, &far), []);
        let two = |_, origin, member| Some(100 * u64::from(member > 3 && origin <= 3));
        let of_five = [3, 4, 5].map(|me| changes(5, me, false, &two));
        assert_eq!(of_five, [vec![], vec![5], vec![5]]);
    }

    #[test]
    fn lost_packets_count_against_the_member_that_all_bad_links_have_in_common() {
        let lossy = |_, origin, member| Some(3 * u64::from(origin == 3 || member == 3));
        let all = [1, 2, 3].map(|me| changes(3, me, true, &lossy));
        assert_eq!(all, [vec![], vec![], vec![7]]);
        let rare = |_, _, member| Some(u64::from(member == 3));
        assert_eq!(changes(3, 3, true, &rare), [14]);
    }

    fn changes_with_scattered_delays(are_losses: bool) -> Vec<u64> {
        // Of 60 promises a second, about so many are late if 2 % of the packets are lost.
        const LATE: [u64; 10] = [3, 0, 4, 2, 1, 5, 0, 2, 3, 2];
        let (mut lease, voters) = (Lease::new(MemberId(3)), [1, 2, 3].map(MemberId));
        let has_changed = |second: &u64| {
            for member in [2, 3] {
                let late = LATE[*second as usize % 10] * u64::from(member == 3 && *second <= 100);
                let tally = Tally {
                    timed: 60,
                    late,
                    very_late: late / 4,
                    ..Tally::default()
                };
                lease.add(MemberId(1), MemberId(member), tally);
            }
            let quick = Tally {
                timed: 30,
                ..Tally::default()
            };
            lease.add(MemberId(2), MemberId(1), quick);
            if are_losses {
                lease.lost_packets(Duration::from_secs(*second));
            }
            let was_late = lease.is_late;
            lease.end_period(&voters, true, Duration::from_secs(*second));
            lease.is_late != was_late
        };
        Vec::from_iter((1..=200).filter(has_changed))
    }

    #[test]
    fn losses_that_are_soon_repaired_cost_the_lease_while_they_last_and_jitter_does_not() {
        assert_eq!(changes_with_scattered_delays(true), [8, 109]);
        assert_eq!(changes_with_scattered_delays(false), []);
    }

    #[test]
    fn what_all_share_and_what_passes_costs_no_lease() {
        let followers_pause =
            |_, origin, member| (origin != 1).then_some(30 * u64::from(member != 1));
        let hiccup = |second: u64, _, member| Some(100 * u64::from(member == 3 && second % 20 < 4));
        for me in 1..=3 {
            assert_eq!(changes(3, me, true, &followers_pause), []);
            assert_eq!(changes(3, me, true, &hiccup), []);
        }
    }

    #[test]
    fn a_lease_that_is_revoked_again_and_again_is_given_back() {
        let is_late_after = |seconds: [u64; 3]| {
            let mut lease = Lease::new(MemberId(1));
            for now in seconds.map(Duration::from_secs) {
                lease.revoked(now);
                lease.end_period(&[1, 2, 3].map(MemberId), true, now);
            }
            lease.is_late
        };
        assert!(is_late_after([1, 3, 5]) && !is_late_after([1, 3, 50]));
    }

    #[test]
    fn each_relapse_doubles_the_probation() {
        let swings =
            |second: u64, _, member| Some(100 * u64::from(member == 3 && second % 40 < 10));
        assert_eq!(changes(3, 3, true, &swings), [5, 19, 44, 69, 84]);
    }

    #[test]
    fn without_commits_its_distance_decides_at_first() {
        let stops = |second, _, member| (second <= 20).then_some(100 * u64::from(member == 3));
        assert_eq!(changes(3, 3, true, &stops), [5, 30]);
        assert_eq!(changes(3, 3, false, &stops), [5, 80]);
    }
}
