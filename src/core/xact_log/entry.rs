//! What the log has for each number. The XIDs are those of this member.

use crate::ids::MemberId;

/// Words of an entry.
pub(super) const WORDS: usize = 2;
const BACK_BITS: u32 = 29;
/// The distance if it is not known.
pub(super) const BACK_MAX: u32 = (1 << BACK_BITS) - 1;

/// How far a transaction has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The log has no entry, or no longer.
    Unknown,
    /// It runs on this member of the group.
    Open(MemberId),
    /// It is prepared on all members.
    Prepared,
    /// Its rows are there once this XID has committed.
    Committed(u32),
    /// It has committed without a change. This XID has noted that.
    Empty(u32),
    /// The transaction is rolled back. This XID has noted that.
    Aborted(u32),
}

impl State {
    /// Whether its end is still to be ordered.
    #[must_use]
    pub const fn is_undecided(self) -> bool {
        matches!(self, State::Open(_) | State::Prepared)
    }

    /// The XID with which it ends.
    #[must_use]
    pub const fn closer(self) -> Option<u32> {
        match self {
            State::Committed(xid) | State::Empty(xid) | State::Aborted(xid) => Some(xid),
            State::Unknown | State::Open(_) | State::Prepared => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    /// The XID that has committed the GID at which the number was counted.
    pub opener: u32,
    /// Tells that GID from its neighbours.
    pub mark: u32,
    /// All numbers that are lower by more than this were closed by then.
    pub back: u32,
    pub state: State,
}

impl Entry {
    pub fn to_words(self) -> [u64; WORDS] {
        let (kind, detail) = match self.state {
            State::Unknown => (0, 0),
            State::Open(member) => (1, member.0.into()),
            State::Prepared => (2, 0),
            State::Committed(xid) => (3, xid),
            State::Empty(xid) => (4, xid),
            State::Aborted(xid) => (5, xid),
        };
        let word = |low: u32, high: u32| u64::from(high) << 32 | u64::from(low);
        [
            word(self.opener, detail),
            word(self.mark, kind << BACK_BITS | self.back),
        ]
    }

    pub fn from_words([first, second]: [u64; WORDS]) -> Entry {
        let (detail, rest) = ((first >> 32) as u32, (second >> 32) as u32);
        Entry {
            opener: first as u32,
            mark: second as u32,
            back: rest & BACK_MAX,
            state: match rest >> BACK_BITS {
                1 => State::Open(MemberId(detail as u16)),
                2 => State::Prepared,
                3 => State::Committed(detail),
                4 => State::Empty(detail),
                5 => State::Aborted(detail),
                _ => State::Unknown,
            },
        }
    }
}
