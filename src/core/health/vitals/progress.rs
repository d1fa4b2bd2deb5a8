//! Notices a member that sends its vitals, and still gets nowhere in the total order.

use super::lag::Time;
use crate::ids::Gid;

/// How far a member is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Position {
    /// The number of delivered messages.
    pub delivered: u64,
    /// A member that catches up may pause its deliveries while it applies.
    pub committed: Gid,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    position: Position,
    /// Since when it has been there, although this member was further.
    pub behind_since: Option<Time>,
}

impl Progress {
    /// Records what the member has said. `own` is where this one is.
    pub fn heard(&mut self, position: Position, own: Position, now: Time) {
        let is_behind = position.delivered < own.delivered;
        let stands = std::mem::replace(&mut self.position, position) == position;
        self.behind_since = (self.behind_since.or(Some(now))).filter(|_| is_behind && stands);
    }
}
