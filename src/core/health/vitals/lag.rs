//! Turns a member's GID into the time by which it is behind.

use crate::ids::Gid;
use std::time::Duration;

/// With so many points, those that are close for their age are merged.
const POINTS_MAX: usize = 1024;
/// A merge adds at most this part to a lag.
const PRECISION: u32 = 16;

/// For rising GIDs: a time at which this member knew of the first GID after the point before.
#[derive(Debug, Default)]
pub(super) struct History(Vec<(Gid, Time)>);

impl History {
    /// Records that the group has ordered this GID.
    pub fn ordered(&mut self, gid: Gid, now: Time) {
        if self.0.last().is_some_and(|(last, _)| *last >= gid) {
            return;
        }
        if self.0.len() >= POINTS_MAX {
            self.0.dedup_by(|(gid, time), (kept, since)| {
                let is_close = *time - *since <= (now - *time) / PRECISION;
                if is_close {
                    *kept = *gid;
                }
                is_close
            });
        }
        self.0.push((gid, now));
    }

    /// The age of the first GID after `committed`.
    pub fn lag(&self, committed: Gid, now: Time) -> Duration {
        let next = self.0.partition_point(|(gid, _)| *gid <= committed);
        self.0
            .get(next)
            .map_or(Duration::ZERO, |(_, time)| now - *time)
    }
}

/// A time of this member's monotonic clock.
pub type Time = Duration;
