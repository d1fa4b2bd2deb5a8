//! How much of the group log a member keeps for others. Each member decides that by its own disk,
//! and no verdict depends on it.

use super::vitals::Time;
use crate::bounds;
use crate::certifier::open_transactions::OpenStats;
use crate::certifier::reports::Role;
use crate::codec::{fields, variants};
use crate::coordinator::MemberStats;
use crate::gcs::{LogSize, Retention, TICK_MS};
use crate::ids::{Gid, MemberId};
use crate::limits::LOG_RESERVE_BYTES;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

/// With less free space than this, a disk is short of room.
const SHORT_BYTES: u64 = 4 * LOG_RESERVE_BYTES;
/// After a member has ended a transaction, the log gets so much time to become shorter.
const END_PAUSE: Duration = Duration::from_secs(5);
/// The rate of the log is that of the last seconds.
const RATE_SECONDS: usize = 60;
/// A whole copy whose server does not join holds the log for a day.
const HOLD_TICKS: u64 = 86_400_000 / TICK_MS;
/// The age of a hold is stored once in ten minutes.
const STORE_TICKS: u64 = 600_000 / TICK_MS;

/// What a server knows of its disk.
#[derive(Clone, Copy, Default, Debug)]
pub struct Space {
    /// `replication_log_keep_size`, if it is set.
    pub keep_size: Option<u64>,
    /// Free bytes on the disk of the log.
    pub free: u64,
    /// The size of a copy. A witness has none, because its log may be the only other place of a
    /// commit.
    pub data: Option<u64>,
}

impl Space {
    /// Whether a log that can't be cut must take no more commits. The rest of the disk is for the
    /// messages that end this.
    #[must_use]
    pub fn is_used_up(self) -> bool {
        self.free < LOG_RESERVE_BYTES
    }

    /// What to keep of a log that has `kept` bytes now, while a `copy` holds it.
    #[must_use]
    pub fn retention(self, kept: u64, copy: Option<Gid>) -> Retention {
        let room = self.free.saturating_add(kept);
        let worthwhile = (room / 2).min(self.data.unwrap_or(u64::MAX));
        let for_copy = room.saturating_sub(SHORT_BYTES.max(room / 8));
        // A witness refuses writes when its disk is used up, so what others have must not fill it.
        let most = match self.data {
            None => room.saturating_sub(2 * LOG_RESERVE_BYTES),
            Some(_) => u64::MAX,
        };
        let least = bounds::LOG_KEEP_BYTES.get() as u64;
        bounds::LOG_KEEP_BYTES.note(kept > least);
        let (least, worthwhile) = (least.min(most), worthwhile.min(most));
        Retention {
            bytes: self.keep_size.unwrap_or(least.max(worthwhile)),
            copy: copy.map(|gid| (gid, for_copy)),
            ..Retention::of(self.keep_size.unwrap_or(least))
        }
    }
}

/// The last GID that two servers have in their data. `None` if there are not two.
#[must_use]
pub fn held_twice(members: &[MemberStats]) -> Option<Gid> {
    let servers = members.iter().filter(|m| m.role == Role::Applies);
    let mut flushed = Vec::from_iter(servers.map(|m| Reverse(m.flushed)));
    flushed.sort_unstable();
    flushed.get(1).map(|second| second.0)
}

/// Follows the growth of the log.
#[derive(Debug, Default)]
pub struct Growth {
    /// The bytes that had been written, once a second.
    samples: VecDeque<(Time, u64)>,
    /// When this member has last ended a transaction.
    ended: Option<Time>,
}

impl Growth {
    /// Counts a tick. Returns the bytes that the log gains in a second.
    pub fn rate(&mut self, size: LogSize, now: Time) -> u64 {
        let is_due = |(at, _): &(Time, u64)| now - *at >= Duration::from_secs(1);
        if self.samples.back().is_none_or(is_due) {
            self.samples.push_back((now, size.written));
            let old = self.samples.len().saturating_sub(RATE_SECONDS);
            self.samples.drain(..old);
        }
        let (since, before) = self.samples[0];
        let seconds = (now - since).as_secs_f64().max(1.0);
        ((size.written - before) as f64 / seconds) as u64
    }

    /// The transaction that must end, because the disk is short of room and it keeps more of the
    /// log than `keep` would.
    pub fn victim(
        &mut self,
        (space, keep): (Space, Retention),
        open: &[OpenStats],
        now: Time,
    ) -> Option<u64> {
        let is_due = space.free < SHORT_BYTES && self.ended.is_none_or(|at| now - at >= END_PAUSE);
        let oldest = open.iter().min_by_key(|t| t.first);
        let oldest = oldest.filter(|t| is_due && t.kept > keep.bytes)?;
        self.ended = Some(now);
        Some(oldest.first)
    }
}

/// Who has taken a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Taker {
    /// A member that keeps its number.
    Member(MemberId),
    /// A server that is going to join under a new number.
    Newcomer,
}

variants!(Taker { 0 => Member(member), 1 => Newcomer });

#[derive(Debug)]
struct Hold {
    gid: Gid,
    taker: Taker,
    /// No member up to this number is the newcomer.
    known: MemberId,
    ticks: u64,
}

fields!(Hold {
    gid,
    taker,
    known,
    ticks
});

/// The whole copies of this member whose servers still need the log. Replaying the WAL of a copy
/// may take hours.
#[derive(Debug, Default)]
pub struct Holds {
    holds: Vec<Hold>,
    /// The highest number of a member so far.
    newest: MemberId,
}

fields!(Holds { holds, newest });

impl Holds {
    /// Records a copy that has at least this GID.
    pub fn add(&mut self, gid: Gid, taker: Taker) {
        self.holds.push(Hold {
            gid,
            taker,
            known: self.newest,
            ticks: 0,
        });
    }

    /// Counts a tick. Returns whether the holds should be stored anew. A member reports its
    /// position only when it has got the log.
    pub fn tick(&mut self, members: &[MemberStats]) -> bool {
        let before = self.holds.len();
        let ids = members.iter().map(|m| m.info.id);
        self.newest = ids.fold(self.newest, MemberId::max);
        let mut served = MemberId::default();
        // Nothing tells which copy a newcomer has. So it ends the newest hold that may be its own.
        self.holds.sort_by_key(|hold| Reverse(hold.gid));
        self.holds.retain_mut(|hold| {
            (hold.ticks, hold.known) = (hold.ticks + 1, hold.known.max(served));
            let has_log = |m: &MemberStats| m.role == Role::Applies && m.last_committed >= hold.gid;
            let is_over = match hold.taker {
                Taker::Member(id) => members.iter().find(|m| m.info.id == id).is_none_or(has_log),
                Taker::Newcomer => {
                    let newcomer = members
                        .iter()
                        .find(|m| m.info.id > hold.known && has_log(m));
                    newcomer.inspect(|m| served = m.info.id).is_some()
                }
            };
            !is_over && hold.ticks < HOLD_TICKS
        });
        for hold in &mut self.holds {
            hold.known = hold.known.max(served);
        }
        let is_due = |hold: &Hold| hold.ticks % STORE_TICKS == 1;
        self.holds.len() != before || self.holds.iter().any(is_due)
    }

    /// The lowest GID after which the log is needed.
    #[must_use]
    pub fn gid(&self) -> Option<Gid> {
        self.holds.iter().map(|hold| hold.gid).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changeset::fragment::FragmentsOf;
    use crate::codec::Codec;
    use crate::gcs::MemberInfo;

    const GB: u64 = 1 << 30;

    fn space(free: u64, data: Option<u64>) -> Space {
        Space {
            keep_size: None,
            free: free * GB,
            data: data.map(|size| size * GB),
        }
    }

    #[test]
    fn the_log_grows_while_the_disk_has_room_and_a_copy_would_be_larger() {
        let kept = |space: Space| space.retention(10 * GB, None).bytes / GB;
        assert_eq!(kept(space(990, Some(100))), 100);
        assert_eq!(kept(space(90, Some(100))), 50);
        assert_eq!(kept(space(990, Some(0))), 1);
        assert_eq!(kept(space(990, None)), 500);
        assert_eq!(space(0, Some(9)).retention(0, None).bytes, GB);
    }

    #[test]
    fn what_a_witness_keeps_of_its_own_accord_leaves_room_for_writes() {
        for megabytes in [300, 800, 1200, 3000] {
            let (room, data) = (megabytes << 20, None);
            let space = |free| Space {
                keep_size: None,
                free,
                data,
            };
            let keep = space(1).retention(room - 1, None);
            assert!(
                !space(room - keep.bytes.max(keep.unasked_bytes)).is_used_up(),
                "{megabytes}"
            );
        }
    }

    #[test]
    fn a_size_that_is_set_binds_all_but_a_copy() {
        let set = Space {
            keep_size: Some(2 * GB),
            ..space(80, Some(100))
        };
        let expected = Retention {
            copy: Some((Gid(7), 70 * GB)),
            ..Retention::of(2 * GB)
        };
        assert_eq!(set.retention(0, Some(Gid(7))), expected);
    }

    #[test]
    fn only_the_oldest_transaction_ends_and_only_if_that_helps() {
        let open = |first, kept| OpenStats {
            member: MemberId(1),
            of: FragmentsOf {
                worker: 1,
                ticket: 1,
            },
            first,
            kept: kept * GB,
            fragments: 1,
            bytes: 1,
        };
        let mut growth = Growth::default();
        let mut victim = |free, open: &[OpenStats], seconds| {
            let room = (space(free, None), Retention::of(GB));
            growth.victim(room, open, Duration::from_secs(seconds))
        };
        assert_eq!(victim(5, &[open(7, 9)], 0), None);
        assert_eq!(victim(0, &[open(7, 1)], 0), None);
        assert_eq!(victim(0, &[open(8, 5), open(7, 9)], 0), Some(7));
        assert_eq!(victim(0, &[open(8, 5)], 4), None);
        assert_eq!(victim(0, &[open(8, 5)], 5), Some(8));
    }

    #[test]
    fn the_rate_is_that_of_the_last_minute() {
        let (mut growth, mut size, mut rate) = (Growth::default(), LogSize::default(), 0);
        for second in 0..200 {
            size.written += if second < 100 { 5000 } else { 20 };
            rate = growth.rate(size, Duration::from_secs(second));
        }
        assert_eq!(rate, 20);
    }

    #[test]
    fn each_copy_holds_the_log_until_its_own_server_has_got_it() {
        let member = |id, role, committed| MemberStats {
            info: MemberInfo {
                id: MemberId(id),
                address: String::new(),
                voter: true,
            },
            role,
            minor: 0,
            last_committed: Gid(committed),
            flushed: Gid::ZERO,
            horizon: Gid::ZERO,
        };
        let mut members = vec![member(1, Role::Applies, 99), member(2, Role::Resyncing, 99)];
        let mut holds = Holds::default();
        holds.tick(&members);
        holds.add(Gid(10), Taker::Newcomer);
        holds.add(Gid(20), Taker::Newcomer);
        holds.add(Gid(30), Taker::Member(MemberId(2)));
        let mut after = |members: &[MemberStats]| {
            for _ in 0..3 {
                if holds.tick(members) {
                    holds = Holds::decoded(&holds.encoded()).expect("what was stored");
                }
            }
            holds.gid().map(|gid| gid.0)
        };
        members.push(member(3, Role::Applies, 0));
        assert_eq!(after(&members), Some(10));
        // It may have the second copy.
        members[2].last_committed = Gid(99);
        assert_eq!(after(&members), Some(10));
        members.push(member(4, Role::Applies, 99));
        assert_eq!(after(&members), Some(30));
        members[1].role = Role::Applies;
        assert_eq!(after(&members), None);
    }
}
