//! The leader grants the row locks that a changeset encloses, just before it orders that.
//!
//! Why a session that has waited for its locks never fails because of such a changeset:
//!
//! - The origin records them before it sends. Locks exclude members, so a session of the origin may
//!   have the same key for an equal row. Its commit then waits for this one.
//! - The leader grants them all or none, and only as their home. It holds them like any others.
//! - Its decision names the version of the directory, and every member skips a changeset that is
//!   delivered with another one. So no other home can have granted these locks in between, and the
//!   origin does not report them if a home moves.
//! - The locks end when the leader delivers the message, or another directory.
//!
//! The leader may be deposed before its decision is ordered. The origin then sends the same message
//! to the next one, which is not the home, and leaves the locks open. Only the delivery tells the
//! origin what has come of them. The former leader delivers the same number, and so lets go of
//! them.

use super::Manager;
use crate::ids::MessageId;
use crate::locks::directory::Claim;
use crate::locks::enclosed::Decision;
use crate::locks::home::Waiter;
use crate::locks::key::{Lock, Owner};
use crate::locks::request::WaitPolicy;
use crate::locks::server::Server;
use std::collections::BTreeMap;

/// The locks that are granted to messages which are not delivered yet.
#[derive(Debug, Default)]
pub(super) struct State(BTreeMap<MessageId, (Owner, Vec<Lock>)>);

impl State {
    /// Whether a session has such locks. Its member does not know that they are granted.
    pub fn has(&self, session: Owner) -> bool {
        self.0.values().any(|(owner, _)| *owner == session)
    }
}

impl<S: Server> Manager<S> {
    /// Decides about the locks in a message that this member is about to order.
    pub fn decide(&mut self, id: MessageId, claim: Claim, locks: Vec<Lock>) -> Decision {
        // A member that leads again may have granted them before.
        self.end_enclosed(id, false);
        // Requests that have come earlier go first.
        self.settle();
        let (member, slot) = (id.member, claim.slot);
        let link = self.links.get(&member);
        let has_token = link.is_some_and(|link| link.fencing_tokens.1 == claim.fencing_token);
        let is_own = |lock: &Lock| {
            let space = lock.key.space;
            space.is_relation()
                && self.is_home_of(space)
                && self.is_served(space)
                && self.lending.borrower(space).is_none()
        };
        if !has_token || !locks.iter().all(is_own) {
            return Decision::Open {};
        }
        let owner = Owner { member, slot };
        let busy = self.server.with_table(|table| {
            let request = |lock: &Lock| Waiter::for_lock(owner, *lock, WaitPolicy::Claim {});
            let busy = locks
                .iter()
                .find(|l| !self.home.is_free(table, &request(l)));
            for lock in locks.iter().filter(|_| busy.is_none()) {
                self.home.assert_excludes(table, owner, *lock);
                self.home.hold(table, owner, *lock, claim.round);
            }
            busy.map(|lock| lock.key.space.0)
        });
        if let Some(relation) = busy {
            return Decision::Refused { relation };
        }
        for same in locks.chunk_by(|a, b| a.key.space == b.key.space) {
            (self.homes).count_use(same[0].key.space, owner, Some(claim.round));
        }
        self.enclosed.0.insert(id, (owner, locks));
        let version = self.directory.version;
        Decision::Granted { version }
    }

    /// Handles the delivery of such a message. If its changeset `has_passed`,
    /// [`Manager::committed`] has ended all row locks of its transaction.
    pub fn end_enclosed(&mut self, id: MessageId, has_passed: bool) {
        if let Some((owner, locks)) = self.enclosed.0.remove(&id).filter(|_| !has_passed) {
            self.server.with_table(|table| {
                for lock in locks {
                    self.home.release(table, owner, lock, Default::default());
                }
            });
        }
    }

    /// Called before the directory changes, which voids all decisions.
    pub(super) fn void_enclosed(&mut self) {
        while let Some((&id, _)) = self.enclosed.0.first_key_value() {
            self.end_enclosed(id, false);
        }
    }
}
