//! Requests for the locks and sequence values that a statement is going to need.
//!
//! A lock that a home grants in this way is *prefetched*: the session has not used it yet, and
//! gives it back before it waits for any lock. So such a request never queues, and is in no
//! deadlock. A wrong guess changes no result, because the executor still takes each lock when it
//! needs it.

use super::key::{Lock, Mode, Space};
use crate::codec::fields;
use crate::ids::Gid;
use crate::writeset::hash::KeyHash;

/// A request of a session. Each home gets its part.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Ahead {
    /// The locks, in the order of their use. A home stops at the first one that is not free.
    pub locks: Vec<Lock>,
    /// Set for SKIP LOCKED, where the locks are those of candidates.
    pub choice: Option<Choice>,
    /// Values of sequences.
    pub draws: Vec<Draw>,
}

/// Lets the home pass over rows that are locked or have changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choice {
    /// The most locks that the home grants.
    pub limit: u32,
    /// The session has found the rows unchanged at this GID.
    pub seen: Gid,
}

/// A request for consecutive values of a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Draw {
    /// The sequence.
    pub sequence: Space,
    /// So many, or as many as the home has.
    pub count: u32,
    /// The home answers when it shows this GID.
    pub after: Gid,
    /// The key that each value becomes.
    pub key: Option<SerialKey>,
}

/// A key that consists of one integer. Its home must lock it, because anybody may insert that value
/// without the sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SerialKey {
    /// The table.
    pub space: Space,
    /// The hash of the key before the value is added.
    pub prefix: KeyHash,
}

impl SerialKey {
    /// The lock of a new row whose value has this hash.
    #[must_use]
    pub const fn lock(self, hash: u64) -> Lock {
        Lock::new(self.space, self.prefix.add(hash).finish(), Mode::Insert)
    }
}

/// Consecutive values that a home has handed out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[repr(C)]
pub struct Values {
    /// The sequence.
    pub sequence: Space,
    /// The first of them.
    pub first: i64,
    /// The increment.
    pub step: i64,
    /// Their number. 0 if the home has none left.
    pub count: u32,
    /// Names the home's run of values. A setval begins another one.
    pub since: Gid,
}

impl Values {
    /// The value at this index. It wraps around at the end of its type, where none is left.
    #[must_use]
    pub const fn nth(&self, index: u32) -> i64 {
        self.first
            .wrapping_add(self.step.wrapping_mul(index as i64))
    }

    /// Takes out the first one.
    pub fn take(&mut self) -> Option<i64> {
        let value = self.first;
        self.count = self.count.checked_sub(1)?;
        self.first = self.nth(1);
        Some(value)
    }
}

/// What a home answers; or all homes together, for the session.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Grant {
    /// The locks that it has granted. The session finds them in its table instead.
    pub locks: Vec<Lock>,
    /// Candidates that somebody has locked.
    pub busy: Vec<Lock>,
    /// Candidates that may have changed.
    pub changed: Vec<Lock>,
    /// Values of the sequences whose home it is.
    pub values: Vec<Values>,
    /// The session must see this GID before it relies on any of that.
    pub gid: Gid,
}

impl Grant {
    /// Whether it tells the session nothing but the GID.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.busy.is_empty() && self.changed.is_empty() && self.values.is_empty()
    }
}

fields!(Ahead {
    locks,
    choice,
    draws
});
fields!(Choice { limit, seen });
fields!(Draw {
    sequence,
    count,
    after,
    key
});
fields!(SerialKey { space, prefix });
fields!(Values {
    sequence,
    first,
    step,
    count,
    since
});
fields!(Grant {
    locks,
    busy,
    changed,
    values,
    gid
});
