//! Numbers whose transaction has ended without a word, as by a crash. Such a number holds back the
//! `xmin` of all snapshots until somebody ends it.

use super::entry::State;
use super::id::Number;
use super::log::{Log, Store};
use crate::ids::MemberId;

/// A member must be away at so many looks in a row, before its numbers are ended.
pub const LOOKS_AWAY: u32 = 5;

/// What a session tells its member about its number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hold {
    /// It has none.
    Nothing,
    /// It has asked for one, which will be higher than this.
    Above(Number),
    /// It has this one.
    Exactly(Number),
}

impl Hold {
    /// The form for shared memory.
    #[must_use]
    pub const fn to_bits(self) -> u64 {
        match self {
            Hold::Nothing => 0,
            Hold::Above(number) => number << 1 | 1,
            Hold::Exactly(number) => number << 1,
        }
    }

    /// Reverses [`Hold::to_bits`].
    #[must_use]
    pub const fn from_bits(bits: u64) -> Hold {
        match (bits >> 1, bits & 1) {
            (0, 0) => Hold::Nothing,
            (number, 0) => Hold::Exactly(number),
            (number, _) => Hold::Above(number),
        }
    }

    /// Whether the number may be the session's.
    #[must_use]
    pub fn covers(self, number: Number) -> bool {
        self == Hold::Exactly(number) || matches!(self, Hold::Above(bound) if number > bound)
    }
}

/// What a member knows of the transaction of an open number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sighting {
    /// It may be running.
    Running,
    /// Its member is away.
    Away,
    /// It has ended.
    Gone,
}

/// Follows the open numbers, and reads each of the others once.
#[derive(Debug, Default)]
pub struct Watch {
    seen: Number,
    /// With the looks at which their member was away.
    open: Vec<(Number, MemberId, u32)>,
}

impl Watch {
    /// Whether a number was open at the last look.
    #[must_use]
    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The numbers that should be ended now.
    pub fn look<S: Store>(
        &mut self,
        log: &Log<S>,
        sight: impl Fn(Number, MemberId) -> Sighting,
    ) -> Result<Vec<Number>, S::Error> {
        let head = log.head()?;
        let new = log.open_among(head.first_open.max(self.seen + 1)..head.last + 1)?;
        (self.open).extend(new.into_iter().map(|(number, member)| (number, member, 0)));
        self.seen = head.last;
        let (mut open, mut orphans) = (Vec::new(), Vec::new());
        for &(number, member, away) in &self.open {
            // A session lets go of its number after its commit, so the state is read last.
            let away = match sight(number, member) {
                Sighting::Running => 0,
                Sighting::Away => away + 1,
                Sighting::Gone => LOOKS_AWAY,
            };
            if matches!(log.state(number)?, State::Open(_)) {
                open.push((number, member, away));
                orphans.extend((away >= LOOKS_AWAY).then_some(number));
            }
        }
        self.open = open;
        Ok(orphans)
    }
}
