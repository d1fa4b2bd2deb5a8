//! Finds members that derive other verdicts than the rest of the group.
//!
//! Each member reports its running digest at regular GIDs. The reports are part of the total order,
//! so all members judge them alike. The digest at a GID is decided as soon as one of these holds:
//!
//! - a majority of the voters agree on a digest
//! - all members have reported
//! - [`DIGEST_DECIDE_MESSAGES`] were delivered after the first difference
//!
//! Without a majority, the digest with the most reports wins. If there are several, the one of the
//! member with the lowest number wins. A member that has reported another digest, or does so later,
//! must leave.

use super::reports::DigestPoint;
use crate::codec::Codec;
use crate::ids::{Gid, MemberId};
use crate::limits::{DIGEST_DECIDE_MESSAGES, DIGEST_POINTS_MAX};
use std::collections::BTreeMap;

/// The reports for the newest GIDs at which digests are compared.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Digests {
    points: BTreeMap<Gid, Point>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Point {
    votes: BTreeMap<MemberId, u64>,
    /// Position of the delivery that brought the first difference; 0 if there is none.
    differs_at: u64,
    winner: Option<u64>,
}

impl Digests {
    /// Counts a report that was delivered at position `seq`. `members` has the current members, and
    /// whether each is a voter. Returns the members whose digests are known to be wrong, sorted by
    /// number.
    pub fn report(
        &mut self,
        seq: u64,
        from: MemberId,
        point: DigestPoint,
        members: &BTreeMap<MemberId, bool>,
    ) -> Vec<MemberId> {
        let mut wrong = Vec::new();
        let forgotten = self.points.len() == DIGEST_POINTS_MAX
            && self
                .points
                .first_key_value()
                .is_some_and(|(oldest, _)| point.gid < *oldest);
        if point.gid > Gid::ZERO && members.contains_key(&from) && !forgotten {
            let p = self.points.entry(point.gid).or_default();
            p.votes.insert(from, point.digest);
            if p.differs_at == 0 && p.votes.values().any(|d| *d != point.digest) {
                p.differs_at = seq;
            }
        }
        for p in self.points.values_mut() {
            p.decide(seq, members);
            if let Some(winner) = p.winner {
                wrong.extend(
                    p.votes
                        .iter()
                        .filter(|(_, d)| **d != winner)
                        .map(|(m, _)| *m),
                );
            }
        }
        while self.points.len() > DIGEST_POINTS_MAX {
            self.points.pop_first();
        }
        wrong.sort_unstable();
        wrong.dedup();
        wrong
    }

    /// Appends the encoded state, in little endian. A u32 has the number of points. Each point has
    /// its GID, `differs_at`, a flag for the winner, the winner, and the votes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.points.len() as u32).to_le_bytes());
        for (gid, p) in &self.points {
            for word in [
                gid.0,
                p.differs_at,
                u64::from(p.winner.is_some()),
                p.winner.unwrap_or(0),
            ] {
                out.extend_from_slice(&word.to_le_bytes());
            }
            out.extend_from_slice(&(p.votes.len() as u32).to_le_bytes());
            for (member, digest) in &p.votes {
                out.extend_from_slice(&u64::from(member.0).to_le_bytes());
                out.extend_from_slice(&digest.to_le_bytes());
            }
        }
    }

    /// Decodes the output of [`Digests::encode`]. Returns `None` if it is damaged.
    pub fn decode(from: &mut &[u8]) -> Option<Digests> {
        let mut points = BTreeMap::new();
        for _ in 0..u32::get(from)? {
            let gid = Gid(u64::get(from)?);
            let differs_at = u64::get(from)?;
            let has_winner = u64::get(from)? != 0;
            let winner = has_winner.then_some(u64::get(from)?);
            let mut votes = BTreeMap::new();
            for _ in 0..u32::get(from)? {
                let member = MemberId(u16::try_from(u64::get(from)?).ok()?);
                votes.insert(member, u64::get(from)?);
            }
            points.insert(
                gid,
                Point {
                    votes,
                    differs_at,
                    winner,
                },
            );
        }
        Some(Digests { points })
    }
}

impl Point {
    fn decide(&mut self, seq: u64, members: &BTreeMap<MemberId, bool>) {
        if self.winner.is_some() {
            return;
        }
        let voters = members.values().filter(|v| **v).count();
        let support = |digest: u64, voters_only: bool| {
            let agree = |(m, d): &(&MemberId, &u64)| {
                **d == digest && (!voters_only || members.get(m).is_some_and(|voter| *voter))
            };
            self.votes.iter().filter(agree).count()
        };
        let majority = self
            .votes
            .values()
            .copied()
            .find(|d| support(*d, true) * 2 > voters);
        let all = members.keys().all(|m| self.votes.contains_key(m));
        let late = self.differs_at > 0 && seq >= self.differs_at + DIGEST_DECIDE_MESSAGES;
        self.winner = majority.or_else(|| {
            // Votes are sorted by member, so the first of the best is that of the lowest number.
            let best = self
                .votes
                .values()
                .map(|d| support(*d, false))
                .max()
                .filter(|_| all || late)?;
            self.votes
                .values()
                .copied()
                .find(|d| support(*d, false) == best)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(n: u16) -> BTreeMap<MemberId, bool> {
        (1..=n).map(|m| (MemberId(m), true)).collect()
    }

    fn at(digest: u64) -> DigestPoint {
        DigestPoint {
            gid: Gid(64),
            digest,
        }
    }

    #[test]
    fn the_minority_leaves_whatever_the_order_of_reports() {
        for order in [[1u16, 2, 3], [2, 1, 3], [2, 3, 1], [1, 3, 2]] {
            let mut digests = Digests::default();
            let mut wrong = Vec::new();
            for (seq, m) in order.into_iter().enumerate() {
                // Member 1 reports the wrong digest.
                wrong = digests.report(
                    seq as u64 + 1,
                    MemberId(m),
                    at(if m == 1 { 666 } else { 7 }),
                    &group(3),
                );
            }
            assert_eq!(wrong, [MemberId(1)], "{order:?}");
        }
    }

    #[test]
    fn of_two_the_lower_number_stays() {
        let mut digests = Digests::default();
        assert!(digests.report(1, MemberId(2), at(7), &group(2)).is_empty());
        assert_eq!(
            digests.report(2, MemberId(1), at(8), &group(2)),
            [MemberId(2)]
        );
    }

    #[test]
    fn a_difference_is_decided_though_a_member_stays_silent() {
        let mut digests = Digests::default();
        assert!(digests.report(1, MemberId(1), at(7), &group(4)).is_empty());
        assert!(digests.report(2, MemberId(2), at(8), &group(4)).is_empty());
        let quiet = DigestPoint::default();
        assert!(
            digests
                .report(1 + DIGEST_DECIDE_MESSAGES, MemberId(1), quiet, &group(4))
                .is_empty()
        );
        assert_eq!(
            digests.report(2 + DIGEST_DECIDE_MESSAGES, MemberId(1), quiet, &group(4)),
            [MemberId(2)]
        );
    }

    #[test]
    fn who_reports_a_wrong_digest_late_is_found() {
        let mut digests = Digests::default();
        digests.report(1, MemberId(1), at(7), &group(3));
        digests.report(2, MemberId(2), at(7), &group(3));
        assert_eq!(
            digests.report(900, MemberId(3), at(8), &group(3)),
            [MemberId(3)]
        );
    }
}
