//! Tells from the clocks of the other members what time it can be.
//!
//! Commits carry the time of their origin, and times never fall. So one clock that is an hour ahead
//! would move the times of all commits for an hour. A member therefore corrects its own clock if a
//! majority of the group says that it is wrong, and only by as much as they prove.

use super::lag::Time;
use crate::codec::fields;
use crate::ids::MemberId;
use crate::shmem::clock::Bounds;

/// Clocks that run unattended part by less than one in so many microseconds.
const DRIFT_DIVISOR: i64 = 2000;

/// What another member's clock has shown, as a `TimestampTz`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub shown: i64,
    /// When this member got it.
    pub at: Time,
    /// It was on its way for no longer than this.
    pub delay_max: Option<Time>,
}

/// What a member knows of a third one's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Relayed {
    pub member: MemberId,
    /// That clock is at least so many microseconds ahead of the sender's.
    ahead: i64,
    /// It may be ahead by so many more.
    spread: u64,
}

fields!(Relayed {
    member,
    ahead,
    spread
});

impl Relayed {
    /// The reading that follows from that of the `sender` in the same frame. The error of the
    /// sender's clock cancels out.
    pub fn reading(self, sender: Reading) -> Reading {
        let spread = Time::from_micros(self.spread);
        Reading {
            shown: sender.shown.saturating_add(self.ahead),
            at: sender.at,
            delay_max: sender.delay_max.map(|delay| delay.saturating_add(spread)),
        }
    }
}

fn micros(time: Time) -> i64 {
    time.as_micros().try_into().unwrap_or(i64::MAX)
}

impl Reading {
    /// This reading of a member's clock, for a frame in which the own clock shows `own`.
    pub fn relay(self, member: MemberId, own: i64, now: Time) -> Option<Relayed> {
        self.delay_max?;
        let Bounds { low, high } = self.bounds(now);
        Some(Relayed {
            member,
            ahead: low.saturating_add(micros(now)).saturating_sub(own),
            spread: high.abs_diff(low),
        })
    }

    /// How far that clock is at least ahead of one that shows `own`.
    pub fn ahead_of(self, own: i64, now: Time) -> Time {
        let least = self.bounds(now).low.saturating_add(micros(now));
        Time::from_micros(least.saturating_sub(own).try_into().unwrap_or(0))
    }

    fn bounds(self, now: Time) -> Bounds {
        let drift = micros(now.saturating_sub(self.at)) / DRIFT_DIVISOR;
        let offset = self.shown.saturating_sub(micros(self.at));
        let delay = self.delay_max.map(micros);
        Bounds {
            low: offset.saturating_sub(drift),
            high: delay.map_or(i64::MAX, |delay| {
                offset.saturating_add(delay).saturating_add(drift)
            }),
        }
    }
}

/// The bounds on which a majority of `members` agrees without this one.
pub(super) fn agreed(others: impl Iterator<Item = Reading>, members: usize, now: Time) -> Bounds {
    shared_by(members / 2 + 1, others, now)
}

/// The bounds on which `count` of these clocks agree. With none, any time counts as reached.
pub(super) fn shared_by(count: usize, others: impl Iterator<Item = Reading>, now: Time) -> Bounds {
    let Some(place) = count.checked_sub(1) else {
        let (low, high) = (i64::MAX, i64::MAX);
        return Bounds { low, high };
    };
    let bounds = others.map(|reading| reading.bounds(now));
    let (mut lows, mut highs): (Vec<i64>, Vec<i64>) = bounds.map(|b| (b.low, b.high)).unzip();
    lows.sort_unstable_by(|a, b| b.cmp(a));
    highs.sort_unstable();
    Bounds {
        low: lows.get(place).copied().unwrap_or(i64::MIN),
        high: highs.get(place).copied().unwrap_or(i64::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HOUR: i64 = 3_600_000_000;
    const DELAY: i64 = 300;
    /// What a right clock shows when this member's monotonic one shows 0.
    const RIGHT: i64 = 1000 * HOUR;

    /// The time of a commit on a member, if the clocks are wrong by so much.
    fn time_with(own: i64, others: &[i64], members: usize) -> i64 {
        let reading = |error: &i64| Reading {
            shown: RIGHT + error - DELAY / 2,
            at: Time::ZERO,
            delay_max: Some(Time::from_micros(DELAY.cast_unsigned())),
        };
        agreed(others.iter().map(reading), members, Time::ZERO).correct(RIGHT + own, 0..=0) - RIGHT
    }

    #[test]
    fn a_right_clock_stays_as_it_is() {
        for others in [&[0, 0][..], &[0, HOUR], &[-HOUR, 0], &[HOUR], &[]] {
            assert_eq!(time_with(0, others, 3), 0, "{others:?}");
        }
        assert_eq!(time_with(0, &[HOUR, HOUR, 0, 0], 5), 0);
    }

    #[test]
    fn two_members_cannot_tell_who_is_right() {
        assert_eq!(time_with(HOUR, &[0], 2), HOUR);
    }

    #[test]
    fn no_single_clock_shows_that_a_time_is_reached() {
        let (at, delay_max) = (Time::ZERO, Some(Time::ZERO));
        let reached = |count, others: &[i64]| {
            let reading = |shown: &i64| Reading {
                shown: *shown,
                at,
                delay_max,
            };
            shared_by(count, others.iter().map(reading), at).low
        };
        assert_eq!(reached(0, &[]), i64::MAX);
        assert_eq!(reached(1, &[]), i64::MIN);
        assert_eq!(reached(1, &[RIGHT]), RIGHT);
        assert_eq!(reached(2, &[RIGHT + HOUR, RIGHT, 0]), RIGHT);
    }

    #[test]
    fn a_silent_member_still_counts_for_a_while() {
        let at = Time::ZERO;
        let reading = Reading {
            shown: RIGHT,
            at,
            delay_max: Some(at),
        };
        let bounds = agreed([reading; 2].into_iter(), 3, Time::from_secs(2000));
        assert_eq!(
            (bounds.low, bounds.high),
            (RIGHT - 1_000_000, RIGHT + 1_000_000)
        );
    }

    proptest! {
        #[test]
        fn a_relayed_reading_holds_whatever_the_senders_clock_shows(error in -HOUR..HOUR) {
            let (at, delay_max) = (Time::ZERO, Some(Time::ZERO));
            let (third, now) = (Reading { shown: RIGHT, at, delay_max }, Time::from_secs(2));
            let shown = RIGHT + micros(now) + error;
            let relayed = third.relay(MemberId(3), shown, now).expect("its delay is known");
            let reading = relayed.reading(Reading { shown, at: now, delay_max });
            prop_assert_eq!(reading.bounds(now), third.bounds(now));
        }

        #[test]
        fn a_minority_of_wrong_clocks_moves_no_time(own in -HOUR..HOUR, other in -HOUR..HOUR) {
            prop_assert!(time_with(own, &[0, 0], 3).abs() <= DELAY);
            prop_assert!(time_with(own, &[0, other, 0, 0], 5).abs() <= DELAY);
        }
    }
}
