//! Whether a database has readers of snapshots, for whom its writers get their ids early.
//!
//! Such a reader takes the rows whose `xmin` is below that of its snapshot. It misses none only if
//! ids follow the order of first writes. A *late* writer has begun without an id, and gets one that
//! is too high. So snapshots report the floor as their `xmin` until they are past all late writers.

use super::id::Number;
use crate::codec::variants;
use crate::ids::Gid;

/// The state of a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Readers {
    /// Writers get their ids with their commits.
    #[default]
    None,
    /// They get them early since this GID. Late ones may still be running.
    Come(Gid),
    /// No late writer has a number above this one.
    After(Number),
}

/// What the total order does to that state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A reader has come.
    Begin,
    /// Each member has shown the GID of [`Readers::Come`], and had no late writer afterwards.
    Settle(Gid),
    /// An administrator ends the early ids.
    End,
}

variants!(Step { 1 => Begin, 2 => Settle(since), 3 => End });

impl Readers {
    /// The state after a step with this GID, when `last` is the last number. Repeating a step
    /// changes nothing.
    #[must_use]
    pub fn after(self, step: Step, gid: Gid, last: Number) -> Readers {
        match (step, self) {
            (Step::End, _) => Readers::None,
            (Step::Begin, Readers::None | Readers::Come(_)) => Readers::Come(gid),
            (Step::Settle(seen), Readers::Come(since)) if seen == since => Readers::After(last),
            _ => self,
        }
    }

    /// Whether a snapshot may report its own `xmin`.
    #[must_use]
    pub fn trusts(self, xmin: Number) -> bool {
        matches!(self, Readers::After(late) if late < xmin)
    }

    pub(super) const fn to_word(self) -> u64 {
        match self {
            Readers::None => 0,
            Readers::Come(gid) => gid.0 << 2 | 1,
            Readers::After(number) => number << 2 | 2,
        }
    }

    pub(super) const fn from_word(word: u64) -> Readers {
        match word & 3 {
            1 => Readers::Come(Gid(word >> 2)),
            2 => Readers::After(word >> 2),
            _ => Readers::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(steps: &[Step]) -> Readers {
        let take = |readers: Readers, (gid, step): (u64, &Step)| {
            let once = readers.after(*step, Gid(gid), 10 * gid);
            assert_eq!(once.after(*step, Gid(gid), 10 * gid), once, "a crash");
            Readers::from_word(once.to_word())
        };
        (1..).zip(steps).fold(Readers::None, take)
    }

    #[test]
    fn only_a_snapshot_beyond_all_late_writers_is_trusted() {
        assert!(!after(&[]).trusts(100) && !after(&[Step::Begin]).trusts(100));
        let settled = after(&[Step::Begin, Step::Settle(Gid(1)), Step::Begin]);
        assert_eq!([20, 21].map(|xmin| settled.trusts(xmin)), [false, true]);
    }

    #[test]
    fn a_look_from_before_an_end_settles_nothing() {
        let late = Step::Settle(Gid(1));
        assert_eq!(after(&[Step::Begin, Step::End, late]), Readers::None);
        let again = after(&[Step::Begin, Step::End, Step::Begin, late]);
        assert_eq!(again, Readers::Come(Gid(3)));
    }
}
