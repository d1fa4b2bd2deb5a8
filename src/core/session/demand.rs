//! Decides how many values of a sequence a session requests from the group, depending on its speed.

use std::time::{Duration, Instant};

/// A session that uses most of its values within this time requests twice as many.
const FAST: Duration = Duration::from_millis(250);
/// A session that needs longer than this requests the initial number again.
const SLOW: Duration = Duration::from_secs(2);
/// Limit for this growth. Values that a session leaves behind are used out of order, or never.
const MOST: u32 = 1 << 16;

/// A session's last request for values of a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    want: u32,
    at: Instant,
    /// Number of values that the session has taken since.
    taken: u32,
}

impl Demand {
    /// Determines the next request. `least` is the configured number; 1 means that the values must
    /// be taken one by one.
    #[must_use]
    pub fn next(before: Option<Demand>, least: u32, now: Instant) -> Demand {
        let want = match before {
            Some(Demand { want, at, taken }) if least > 1 => {
                // A quarter is enough, because other sessions of the server may have taken the
                // rest.
                let is_most = taken >= want / 4;
                match now.saturating_duration_since(at) {
                    passed if passed < FAST && is_most => want.saturating_mul(2).min(MOST),
                    passed if passed < SLOW => want,
                    _ => least,
                }
            }
            _ => least,
        };
        Demand {
            want: want.max(least),
            at: now,
            taken: 0,
        }
    }

    /// Counts a value that the session has taken.
    pub fn take(&mut self) {
        self.taken = self.taken.saturating_add(1);
    }

    /// Number of requested values.
    #[must_use]
    pub fn want(self) -> u32 {
        self.want
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_session_asks_for_more_each_time_and_a_slow_one_for_the_least() {
        let start = Instant::now();
        let mut demand = Demand::next(None, 32, start);
        let mut asked = vec![demand.want()];
        for n in 1..13 {
            demand.taken = demand.want / 4;
            demand = Demand::next(Some(demand), 32, start + n * FAST / 2);
            asked.push(demand.want());
        }
        assert_eq!(asked[..4], [32, 64, 128, 256]);
        assert_eq!(asked[11..], [MOST, MOST]);
        let later = demand.at + SLOW / 2;
        assert_eq!(Demand::next(Some(demand), 32, later).want(), MOST);
        let later = demand.at + SLOW;
        assert_eq!(Demand::next(Some(demand), 32, later).want(), 32);
        // If setval caused the next request, the session has not used its values.
        let few = Demand::next(None, 32, start);
        assert_eq!(Demand::next(Some(few), 32, start).want(), 32);
    }

    #[test]
    fn what_is_configured_is_the_least_and_one_stays_one() {
        let now = Instant::now();
        let many = Demand::next(None, MOST * 2, now);
        assert_eq!(Demand::next(Some(many), MOST * 2, now).want(), MOST * 2);
        let one = Demand::next(None, 1, now);
        assert_eq!(Demand::next(Some(one), 1, now).want(), 1);
    }
}
