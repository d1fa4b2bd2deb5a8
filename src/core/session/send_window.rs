//! How many fragments of a transaction may be on their way.
//!
//! They share their connections with heartbeats and locks. On a thin link, a full window would hold
//! those back for so long that this member seems silent. So it opens only while fragments are
//! ordered quickly.

use std::collections::VecDeque;
use std::time::Duration;

/// The window grows with a fragment that is ordered within the first time, and closes with one that
/// takes longer than the second.
const QUICK: Duration = Duration::from_millis(500);
const SLOW: Duration = Duration::from_secs(1);

/// The fragments of one transaction that are not ordered yet.
#[derive(Debug)]
pub struct SendWindow {
    /// When they were sent.
    sent: VecDeque<Duration>,
    size: usize,
    size_max: usize,
}

impl SendWindow {
    /// A window for one fragment, which can grow to `size_max`.
    #[must_use]
    pub fn new(size_max: usize) -> SendWindow {
        SendWindow {
            sent: VecDeque::new(),
            size: 1,
            size_max,
        }
    }

    /// Their number.
    #[must_use]
    pub fn unordered(&self) -> usize {
        self.sent.len()
    }

    /// Whether another one may be sent.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.sent.len() < self.size
    }

    /// Counts one that is sent.
    pub fn sent(&mut self, now: Duration) {
        self.sent.push_back(now);
    }

    /// Counts the oldest as ordered. Unless the session `has_waited` for that, it may have been
    /// ordered much earlier.
    pub fn ordered(&mut self, has_waited: bool, now: Duration) {
        match self.sent.pop_front().map(|at| now.saturating_sub(at)) {
            Some(time) if time <= QUICK => self.size = self.size_max.min(self.size + 1),
            Some(time) if time > SLOW && has_waited => self.size = 1,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most that are on their way in each round, if the fragments of a round take so many ms.
    fn sizes(rounds: &[(u64, bool)]) -> Vec<usize> {
        let (mut window, mut now) = (SendWindow::new(4), Duration::ZERO);
        let round = |&(ms, has_waited): &(u64, bool)| {
            while window.is_open() {
                window.sent(now);
            }
            let count = window.unordered();
            now += Duration::from_millis(ms);
            (0..count).for_each(|_| window.ordered(has_waited, now));
            count
        };
        rounds.iter().map(round).collect()
    }

    #[test]
    fn the_window_opens_only_while_fragments_are_ordered_quickly() {
        assert_eq!(sizes(&[(20, true); 4]), [1, 2, 4, 4]);
        assert_eq!(sizes(&[(900, true); 3]), [1, 1, 1]);
        let slows_down = [
            (20, true),
            (20, true),
            (5000, false),
            (5000, true),
            (20, true),
        ];
        assert_eq!(sizes(&slows_down), [1, 2, 4, 4, 1]);
    }
}
