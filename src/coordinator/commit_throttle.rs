//! Slows commits a little while a member falls behind.
//!
//! A commit needs a majority. So a member that applies changes more slowly than the others make
//! them would fall ever further behind, until it needs a new copy. While its backlog grows, the
//! sessions of all members pause after each commit, when they hold nothing. The pause grows slowly,
//! and is never longer than the commit took. So no member can stop the others.

use crate::gcs::TICK_MS;
use crate::ids::{Gid, MemberId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Ticks between two looks at the members.
const LOOK_TICKS: u32 = (1000 / TICK_MS) as u32;
/// A backlog of fewer looks is no reason for a pause. Reports of idle members are that old.
const LOOKS_BEHIND: u64 = 2;
const SHORTEST: Duration = Duration::from_micros(100);
/// Longest pause after a commit.
const LONGEST: Duration = Duration::from_millis(10);

/// What a member had at the last look.
#[derive(Clone, Copy, Debug)]
struct Seen {
    shown: Gid,
    behind: u64,
}

/// The pause after each commit of this member's sessions.
#[derive(Debug, Default)]
pub struct Pressure {
    ticks: u32,
    seen: BTreeMap<MemberId, Seen>,
    pause: Duration,
}

impl Pressure {
    /// The current pause.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Counts a tick. `members` returns what each member shows.
    pub fn tick(&mut self, ordered: Gid, members: impl Iterator<Item = (MemberId, Gid)>) {
        self.ticks += 1;
        if self.ticks < LOOK_TICKS {
            return;
        }
        self.ticks = 0;
        let (mut is_late, mut grows) = (false, false);
        let mut seen = BTreeMap::new();
        for (member, shown) in members {
            let behind = ordered.0.saturating_sub(shown.0);
            seen.insert(member, Seen { shown, behind });
            let Some(last) = self.seen.get(&member) else {
                continue;
            };
            let done = shown.0.saturating_sub(last.shown.0);
            // A member that stands still gains nothing if the others are slow.
            if done > 0 && behind > LOOKS_BEHIND * done {
                is_late = true;
                grows |= behind > last.behind;
            }
        }
        self.seen = seen;
        self.pause = match (is_late, grows) {
            (true, true) => (self.pause * 3 / 2).clamp(SHORTEST, LONGEST),
            (true, false) => self.pause,
            (false, _) if self.pause > SHORTEST => self.pause / 2,
            (false, _) => Duration::ZERO,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs for some seconds. Each second `made` GIDs are ordered, and member 2 shows `shown` more.
    fn run(pressure: &mut Pressure, state: &mut [u64; 2], seconds: u32, made: u64, shown: u64) {
        for _ in 0..seconds {
            state[0] += made;
            state[1] = (state[1] + shown).min(state[0]);
            let members = [(MemberId(1), Gid(state[0])), (MemberId(2), Gid(state[1]))];
            for _ in 0..LOOK_TICKS {
                pressure.tick(Gid(state[0]), members.into_iter());
            }
        }
    }

    #[test]
    fn the_pause_grows_while_a_member_falls_behind_and_ends_when_it_is_back() {
        let (mut pressure, mut state) = (Pressure::default(), [0, 0]);
        run(&mut pressure, &mut state, 5, 1000, 1000);
        assert_eq!(pressure.pause(), Duration::ZERO);
        run(&mut pressure, &mut state, 6, 1000, 400);
        let first = pressure.pause();
        assert!(first >= SHORTEST && first < LONGEST, "{first:?}");
        run(&mut pressure, &mut state, 60, 1000, 400);
        assert_eq!(pressure.pause(), LONGEST);
        // It gains, but has much left to do.
        run(&mut pressure, &mut state, 5, 300, 400);
        assert_eq!(pressure.pause(), LONGEST);
        run(&mut pressure, &mut state, 20, 300, 30_000);
        assert_eq!(pressure.pause(), Duration::ZERO);
    }

    #[test]
    fn nobody_waits_for_a_member_that_stands_still() {
        let (mut pressure, mut state) = (Pressure::default(), [0, 0]);
        run(&mut pressure, &mut state, 5, 1000, 1000);
        run(&mut pressure, &mut state, 60, 1000, 0);
        assert_eq!(pressure.pause(), Duration::ZERO);
    }
}
