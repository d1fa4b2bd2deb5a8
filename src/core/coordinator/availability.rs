//! Decides when this member accepts writes: after it has caught up with the total order, and while
//! it knows a leader that a majority follows.
//!
//! A short loss of the leader, such as an election, only delays commits. After
//! [`GroupParameters::quorum_ticks`](crate::certifier::parameters::GroupParameters) writes are
//! refused.

use crate::ids::Gid;

/// State of the majority and of catching up.
#[derive(Debug)]
pub struct Availability {
    quorum_ticks: u32,
    /// Last GID of the order when this member had received everything that the group had committed.
    /// `None` until then.
    target: Option<Gid>,
    primary: bool,
    lost_ticks: u32,
}

impl Availability {
    /// Starts closed and without a majority.
    pub fn new(quorum_ticks: u32) -> Availability {
        Availability {
            quorum_ticks,
            target: None,
            primary: false,
            lost_ticks: 0,
        }
    }

    /// Records whether a majority follows a leader that this member knows.
    pub fn primary(&mut self, primary: bool) {
        self.primary = primary;
        self.lost_ticks = 0;
    }

    /// Records that everything that the group had committed has been delivered, up to `ordered`.
    pub fn caught_up(&mut self, ordered: Gid) {
        self.target = Some(ordered);
    }

    /// Keeps a member that has caught up closed until it has committed `ordered`, too.
    pub fn raise(&mut self, ordered: Gid) {
        self.target = self.target.map(|target| target.max(ordered));
    }

    /// Counts a tick. Returns true if the majority has been missing for too long.
    pub fn tick(&mut self) -> bool {
        if self.primary {
            return false;
        }
        self.lost_ticks = self.lost_ticks.saturating_add(1);
        self.is_lost()
    }

    /// Whether the majority has been missing for too long.
    pub fn is_lost(&self) -> bool {
        self.lost_ticks >= self.quorum_ticks
    }

    /// Whether the majority has been missing for so long that a member which has just started opens
    /// for reads without it.
    pub fn is_long_lost(&self) -> bool {
        self.lost_ticks / 2 >= self.quorum_ticks
    }

    /// Whether the member may open: it has a majority, and has committed everything up to the
    /// target.
    pub fn opens(&self, last_committed: Gid) -> bool {
        self.primary && self.target.is_some_and(|target| last_committed >= target)
    }

    /// Whether status messages of this member can be ordered.
    pub fn may_send(&self) -> bool {
        self.primary && self.target.is_some()
    }
}
