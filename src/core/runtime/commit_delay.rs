//! Group commit for servers that are short of processor time.
//!
//! An entry of the log costs every member a flush and several wake-ups, however many changesets it
//! has. While processes wait for a processor anyway, it is quicker for all to let more sessions
//! reach their COMMIT first. With processor time to spare, or with few sessions, a delay would only
//! add latency, so there is none.

use crate::coordinator::event::Contention;
use crate::gcs::Backlog;
use std::time::{Duration, Instant};

/// The server is short of processor time if the coordinator waits for it for this part of the time,
/// or if this part of the periods of its CPU quota is throttled.
const STARVED_FROM: f64 = 0.1;
/// If this part of all transactions meets others, commits wait half as long. The sessions that are
/// missing may wait for their locks.
const CONTENDED_FROM: f64 = 0.05;
/// If a round trip takes as long as the delay, the sessions that are missing wait for the network.
/// Then commits wait only this part of the time, unless the server uses up its quota.
const DISTANT_PART: u32 = 5;
/// With fewer commits at a time, none is delayed.
const SIBLINGS_MIN: usize = 3;
/// From this size on, the cost of an entry is that of its bytes.
const BYTES_MAX: usize = 64 << 10;

/// Signs that processor time was short in a tick, each from 0 to 1.
#[derive(Clone, Copy, Debug)]
pub struct Shortage {
    /// Part of the time in which the coordinator waited for a processor.
    pub run_queue: f64,
    /// Part of the periods in which the server used up its CPU quota.
    pub throttled: f64,
}

/// Decides whether messages wait for others.
#[derive(Debug, Default)]
pub struct CommitDelay {
    /// Longest time for which a message waits.
    longest: Duration,
    /// Moving average of the stronger sign of a [`Shortage`].
    starved: f64,
    /// Moving average of [`Shortage::throttled`].
    throttled: f64,
    round_trip: Duration,
    /// Moving average of the part of all transactions that meets others.
    contended: f64,
    /// The counts at the last tick.
    counted: Contention,
    /// Most messages that were on their way at a time, in this tick and in the one before.
    peaks: [usize; 2],
    /// Until when the next batch is collected.
    until: Option<Instant>,
}

impl CommitDelay {
    /// Records the round trip to the nearest voter.
    pub fn set_round_trip(&mut self, time: Duration) {
        self.round_trip = time;
    }

    /// Counts a tick.
    pub fn tick(&mut self, setting: Duration, shortage: Shortage, counted: Contention) {
        let before = std::mem::replace(&mut self.counted, counted);
        let certified = (counted.certified - before.certified).max(1);
        let contended = (counted.contended - before.contended) as f64 / certified as f64;
        self.contended += (contended - self.contended) / 4.0;
        let starved = shortage.run_queue.max(shortage.throttled).min(1.0);
        self.starved += (starved - self.starved) / 4.0;
        self.throttled += (shortage.throttled - self.throttled) / 4.0;
        self.longest = if self.round_trip >= setting && self.throttled < STARVED_FROM {
            setting / DISTANT_PART
        } else if self.contended < CONTENDED_FROM {
            setting
        } else {
            setting / 2
        };
        self.peaks = [0, self.peaks[0]];
    }

    /// Whether a [`Shortage`] would matter: the setting allows a delay, and enough commits have
    /// been under way lately.
    #[must_use]
    pub fn may_wait(&self) -> bool {
        !self.longest.is_zero() && self.peak() >= SIBLINGS_MIN
    }

    fn peak(&self) -> usize {
        self.peaks[0].max(self.peaks[1])
    }

    /// Notes that a commit has waited for `age` already, while the coordinator slept.
    pub fn arrived(&mut self, age: Duration, now: Instant) {
        (self.until).get_or_insert(now + self.longest.saturating_sub(age));
    }

    /// How many more messages the next batch waits for, and for how long. `None` if it does not
    /// wait. An empty batch waits too, so that its first commit need not wake the coordinator.
    pub fn awaits(&mut self, backlog: Backlog, now: Instant) -> Option<(usize, Duration)> {
        self.peaks[0] = self.peaks[0].max(backlog.waiting + backlog.under_way);
        if backlog.waiting == 0 {
            self.until = None;
        }
        if self.starved < STARVED_FROM || !self.may_wait() || backlog.bytes >= BYTES_MAX {
            return None;
        }
        let missing = batch_size(self.peak(), backlog).saturating_sub(backlog.waiting);
        let until = self.until.unwrap_or(now + self.longest);
        self.until = (backlog.waiting > 0).then_some(until);
        let left = until.saturating_duration_since(now);
        (missing > 0 && !left.is_zero()).then_some((missing, left))
    }
}

/// Number of messages with which a batch goes, if `peak` of them have been on their way at a time.
fn batch_size(peak: usize, backlog: Backlog) -> usize {
    // The other sessions keep the processors busy while the entry is ordered.
    let entry = peak * 4 / 5;
    // A message that a follower holds back keeps the leader's entry waiting, and so the sessions of
    // all members. Holding it saves only one frame. Sessions whose messages are under way can't
    // send more.
    if backlog.is_forwarded {
        entry.div_ceil(2).min(peak - backlog.under_way).max(1)
    } else {
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: Duration = Duration::from_millis(5);

    fn backlog(waiting: usize, under_way: usize) -> Backlog {
        Backlog {
            waiting,
            under_way,
            bytes: 100,
            is_forwarded: false,
        }
    }

    fn queued(run_queue: f64) -> Shortage {
        Shortage {
            run_queue,
            throttled: 0.0,
        }
    }

    fn after_a_batch(messages: usize, longest: Duration, starved: f64) -> CommitDelay {
        let mut delay = CommitDelay::default();
        (0..10).for_each(|_| delay.tick(longest, queued(starved), Contention::default()));
        delay.awaits(backlog(0, messages), Instant::now());
        delay
    }

    #[test]
    fn a_batch_waits_for_most_sessions_and_for_a_bounded_time() {
        let (mut delay, now) = (after_a_batch(10, LONGEST, 0.5), Instant::now());
        assert_eq!(delay.awaits(backlog(1, 0), now), Some((7, LONGEST)));
        assert_eq!(
            delay.awaits(backlog(7, 0), now + LONGEST / 2),
            Some((1, LONGEST / 2))
        );
        assert_eq!(delay.awaits(backlog(8, 0), now), None);
        assert_eq!(delay.awaits(backlog(7, 0), now + LONGEST), None);
        assert_eq!(delay.awaits(backlog(0, 7), now), Some((8, LONGEST)));
        assert_eq!(
            delay.awaits(backlog(1, 7), now + LONGEST),
            Some((7, LONGEST))
        );
    }

    #[test]
    fn two_batches_of_a_follower_fill_an_entry_and_leave_sessions_at_work() {
        for sessions in 3..300 {
            let awaited = |is_forwarded| {
                let empty = Backlog {
                    is_forwarded,
                    ..backlog(0, 0)
                };
                let mut delay = after_a_batch(sessions, LONGEST, 0.5);
                delay.awaits(empty, Instant::now()).expect("a delay").0
            };
            let (forwarded, entry) = (awaited(true), awaited(false));
            assert!((entry..=entry + 1).contains(&(2 * forwarded)), "{sessions}");
            assert!(2 * forwarded < sessions || sessions == 4, "{sessions}");
        }
    }

    #[test]
    fn a_follower_does_not_wait_for_sessions_whose_commits_are_under_way() {
        let awaited = |waiting, under_way| {
            let backlog = Backlog {
                is_forwarded: true,
                ..backlog(waiting, under_way)
            };
            let awaited = after_a_batch(10, LONGEST, 0.5).awaits(backlog, Instant::now());
            awaited.map(|(missing, _)| missing)
        };
        assert_eq!([awaited(1, 6), awaited(1, 8)], [Some(3), Some(1)]);
        assert_eq!([awaited(2, 8), awaited(0, 10)], [None, Some(1)]);
    }

    #[test]
    fn commits_wait_half_as_long_while_transactions_meet() {
        let (mut delay, mut counted) = (CommitDelay::default(), Contention::default());
        let mut longest_after = |contended_of_100| {
            for _ in 0..10 {
                counted.certified += 100;
                counted.contended += contended_of_100;
                delay.tick(LONGEST, queued(0.5), counted);
            }
            delay
                .awaits(backlog(0, 10), Instant::now())
                .expect("a delay")
                .1
        };
        let longest = [1, 30, 1].map(&mut longest_after);
        assert_eq!(longest, [LONGEST, LONGEST / 2, LONGEST]);
    }

    #[test]
    fn commits_of_distant_members_wait_briefly_unless_a_quota_is_used_up() {
        let longest = |round_trip, throttled| {
            let (mut delay, run_queue) = (CommitDelay::default(), 0.5);
            delay.set_round_trip(round_trip);
            (0..10).for_each(|_| {
                delay.tick(
                    LONGEST,
                    Shortage {
                        run_queue,
                        throttled,
                    },
                    Contention::default(),
                )
            });
            delay
                .awaits(backlog(0, 10), Instant::now())
                .expect("a delay")
                .1
        };
        assert_eq!(longest(LONGEST / 2, 0.0), LONGEST);
        assert_eq!(longest(LONGEST * 2, 0.0), LONGEST / 5);
        assert_eq!(longest(LONGEST * 2, 0.5), LONGEST);
    }

    #[test]
    fn a_quota_that_is_used_up_delays_commits() {
        let waits = |messages, setting, throttled| {
            let mut delay = CommitDelay::default();
            let shortage = Shortage {
                throttled,
                ..queued(0.0)
            };
            for _ in 0..10 {
                delay.tick(setting, shortage, Contention::default());
            }
            delay.awaits(backlog(0, messages), Instant::now()).is_some()
        };
        assert!(waits(10, LONGEST, 0.15));
        assert!(!waits(10, LONGEST, 0.05));
        assert!(!waits(2, LONGEST, 0.5));
        assert!(!waits(10, Duration::ZERO, 0.5));
    }

    #[test]
    fn the_time_counts_from_a_commit_that_came_during_a_sleep() {
        let (mut delay, now) = (after_a_batch(10, LONGEST, 0.5), Instant::now());
        delay.arrived(LONGEST / 5, now);
        delay.arrived(Duration::ZERO, now);
        assert_eq!(delay.awaits(backlog(2, 0), now), Some((6, LONGEST * 4 / 5)));
        delay.awaits(backlog(0, 2), now);
        delay.arrived(LONGEST * 2, now);
        assert_eq!(delay.awaits(backlog(1, 0), now), None);
    }

    #[test]
    fn nothing_waits_without_a_reason() {
        let (one, now) = (backlog(1, 0), Instant::now());
        assert_eq!(after_a_batch(2, LONGEST, 0.5).awaits(one, now), None);
        assert_eq!(after_a_batch(10, LONGEST, 0.05).awaits(one, now), None);
        assert_eq!(
            after_a_batch(10, Duration::ZERO, 0.5).awaits(one, now),
            None
        );
        let mut delay = after_a_batch(10, LONGEST, 0.5);
        assert_eq!(
            delay.awaits(
                Backlog {
                    bytes: BYTES_MAX,
                    ..one
                },
                now
            ),
            None
        );
        (0..2).for_each(|_| delay.tick(LONGEST, queued(0.5), Contention::default()));
        assert_eq!(delay.awaits(one, now), None, "the others have gone");
    }
}
