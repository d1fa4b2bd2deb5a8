//! Measures how long the group log takes to make appends durable.

use std::time::{Duration, Instant};

/// The times of the group log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Flushes {
    /// Moving average of a write with its flush.
    pub mean: Option<Duration>,
    /// For how long appends have waited while none has ended.
    pub waiting: Option<Duration>,
}

/// Follows the tickets of appends. The log has one write under way at a time.
#[derive(Debug, Default)]
pub struct FlushClock {
    newest: u64,
    since: Option<Instant>,
    mean: Option<Duration>,
}

impl FlushClock {
    /// Records an append.
    pub fn appended(&mut self, ticket: u64, now: impl FnOnce() -> Instant) {
        self.newest = ticket;
        self.since.get_or_insert_with(now);
    }

    /// Records that the appends up to `ticket` are durable.
    pub fn durable(&mut self, ticket: u64, now: Instant) {
        if let Some(since) = self.since {
            let took = now - since;
            self.mean = Some(self.mean.map_or(took, |mean| (mean * 7 + took) / 8));
        }
        self.since = (ticket < self.newest).then_some(now);
    }

    /// The current times.
    #[must_use]
    pub fn read(&self, now: Instant) -> Flushes {
        Flushes {
            mean: self.mean,
            waiting: self.since.map(|since| now.saturating_duration_since(since)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_goes_on_is_not_taken_for_one_that_stands_still() {
        let (start, mut clock) = (Instant::now(), FlushClock::default());
        let (at, ms) = (
            |n| start + Duration::from_millis(n),
            |n| Some(Duration::from_millis(n)),
        );
        clock.appended(1, || at(0));
        clock.appended(2, || at(5));
        assert_eq!(clock.read(at(6)).waiting, ms(6));
        clock.durable(1, at(8));
        assert_eq!(
            clock.read(at(9)),
            Flushes {
                mean: ms(8),
                waiting: ms(1)
            }
        );
        clock.durable(2, at(24));
        assert_eq!(
            clock.read(at(99)),
            Flushes {
                mean: ms(9),
                waiting: None
            }
        );
    }
}
