//! Decides whether this member is `lagging`.
//!
//! It compares itself with the fit voters. So a load or a disk that slows all members alike sends
//! no client away, and causes no election.

use super::lag::Time;
use crate::ids::Gid;
use std::time::Duration;

/// Apply stands still if no waiting transaction has become visible for so long.
const STANDSTILL: Duration = Duration::from_secs(2);
/// A disk crawls if a flush takes so long, and so many times as long as on another member.
const CRAWL: Duration = Duration::from_millis(100);
const CRAWL_FACTOR: u32 = 8;
/// It must do so for this time. One slow flush is not enough.
const CRAWL_TIME: Duration = Duration::from_millis(1200);
/// The member is well again when it has had no symptom for so long, and is less behind than that.
const RECOVERY: Duration = Duration::from_secs(1);

/// How far a member is, and how fast its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Form {
    pub committed: Gid,
    pub flush: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Fitness {
    /// The last visible GID, and since when it is that.
    progress: (Gid, Time),
    crawls_since: Option<Time>,
    /// Set while the member lags.
    last_symptom: Option<Time>,
}

impl Fitness {
    /// Counts a tick. Returns whether the member lags. Nobody slows down for one that `is_late`, so
    /// it lags if it is that far behind, even while it moves.
    pub fn judge(
        &mut self,
        own: Form,
        lag: Duration,
        is_late: bool,
        fit: &[Form],
        now: Time,
    ) -> bool {
        if own.committed != self.progress.0 {
            self.progress = (own.committed, now);
        }
        let stands_still = lag >= STANDSTILL
            && (is_late || now - self.progress.1 >= STANDSTILL)
            && fit.iter().any(|other| other.committed > own.committed);
        let best = fit.iter().filter_map(|other| other.flush).min();
        let is_slow = own
            .flush
            .zip(best)
            .is_some_and(|(own, best)| own >= CRAWL.max(best * CRAWL_FACTOR));
        self.crawls_since = self.crawls_since.or(Some(now)).filter(|_| is_slow);
        if stands_still
            || self
                .crawls_since
                .is_some_and(|since| now - since >= CRAWL_TIME)
        {
            self.last_symptom = Some(now);
        }
        self.last_symptom
            .take_if(|at| fit.is_empty() || now - *at >= RECOVERY && lag < RECOVERY);
        self.last_symptom.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    fn form(committed: u32, flush_ms: u64) -> Form {
        Form {
            committed: Gid(committed.into()),
            flush: Some(Duration::from_millis(flush_ms)),
        }
    }

    /// The first and last of 100 ticks at which the member lags. `at` gives its form, its lag in
    /// ticks, and the form of another one.
    fn lags(at: impl Fn(u32) -> (Form, u32, Form)) -> Option<(u32, u32)> {
        let mut fitness = Fitness::default();
        let ticks = Vec::from_iter((0..100).filter(|tick| {
            let (own, lag, other) = at(*tick);
            fitness.judge(own, TICK * lag, false, &[other], TICK * *tick)
        }));
        ticks.first().copied().zip(ticks.last().copied())
    }

    #[test]
    fn a_member_that_stands_still_lags_until_it_has_caught_up() {
        let shown = |tick: u32| (tick.saturating_sub(30) * 2).min(tick);
        assert_eq!(
            lags(|t| (form(shown(t), 1), t - shown(t), form(t, 1))),
            Some((20, 50))
        );
    }

    #[test]
    fn a_late_member_lags_when_it_is_far_behind() {
        let lags = |lag| Fitness::default().judge(form(5, 1), lag, true, &[form(9, 1)], TICK);
        assert_eq!([STANDSTILL / 2, STANDSTILL].map(lags), [false, true]);
    }

    #[test]
    fn a_disk_must_crawl_for_a_while() {
        let slow_until = |end| lags(|t| (form(t, if t < end { 200 } else { 1 }), 0, form(t, 1)));
        assert_eq!(slow_until(11), None);
        assert_eq!(slow_until(50), Some((12, 58)));
    }

    #[test]
    fn what_slows_all_members_or_still_moves_is_no_sickness() {
        assert_eq!(lags(|t| (form(0, 1), t, form(0, 1))), None);
        assert_eq!(lags(|t| (form(t, 300), 0, form(t, 100))), None);
        assert_eq!(lags(|t| (form(t / 2, 1), t / 2, form(t, 1))), None);
    }
}
