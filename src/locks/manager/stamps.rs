//! The leader as the home of locks that travel with their changesets (`ride.rs`).

use super::Manager;
use crate::ids::MemberId;
use crate::locks::directory::Claim;
use crate::locks::key::{Lock, Owner};
use crate::locks::request::Patience;
use crate::locks::ride::{RIDING_MAX, Stamp};
use crate::locks::server::Server;

impl<S: Server> Manager<S> {
    /// The session of a claim, if this member knows of its locks.
    fn claimant(&self, member: MemberId, claim: Claim) -> Option<Owner> {
        let has_tenure = claim.tenure != 0 && claim.tenure == self.directory.tenure(member);
        let slot = claim.slot;
        (has_tenure && member != self.me && self.since() != 0).then_some(Owner { member, slot })
    }

    /// Takes the locks of a changeset that this member is about to order, if all are free. They
    /// overtake no request that waits.
    pub fn stamp(&mut self, origin: MemberId, claim: Claim, locks: &[Lock]) -> Stamp {
        let version = self.directory.version;
        let spaces = || {
            let each = locks.chunk_by(|a, b| a.key.space == b.key.space);
            each.map(|same| same[0].key.space)
        };
        let is_here = |space| self.is_current(space, version) && self.is_served(space);
        let is_valid = locks.len() <= 2 * RIDING_MAX
            && spaces().all(|space| space.is_relation() && is_here(space));
        let Some(owner) = self.claimant(origin, claim).filter(|_| is_valid) else {
            return Stamp::Missing {};
        };
        spaces().for_each(|space| self.homes.count_use(space, owner, Some(claim.round)));
        self.server.with_table(|table| {
            let is_taken =
                |lock: &&Lock| !self.home.is_free(table, owner, **lock, Patience::Wait {});
            if let Some(taken) = locks.iter().find(is_taken) {
                let relation = taken.key.space.0;
                return Stamp::Refused { relation };
            }
            for lock in locks {
                (self.home.holdings).hold_riding(table, owner, *lock, claim.round);
            }
            Stamp::Granted { version }
        })
    }

    /// Handles the delivery of such a changeset. If it has passed, [`Manager::committed`] comes
    /// first.
    pub fn ride_ended(&mut self, origin: MemberId, claim: Claim) {
        let has_locks = |owner: &Owner| self.home.has_locks(*owner);
        if let Some(owner) = self.claimant(origin, claim).filter(has_locks) {
            (self.server).with_table(|table| self.home.end_ride(table, owner, claim.round));
        }
    }
}
