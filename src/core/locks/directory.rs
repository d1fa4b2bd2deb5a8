//! The part of locking that is replicated state: who may hold locks, and who grants them.
//!
//! A member may hold locks only while it has a fencing token, which the total order issues and
//! takes away. Each changeset names the token under which its transaction has got its locks.
//!
//! Why a lost member's locks can be given to others at once: the message that ends its token has
//! one place in the order. A changeset of that member comes before this place, and then the next
//! holder of its locks waits until it sees that commit. Or it comes after this place, and then
//! every member fails it ([`Directory::fences`]). So it does not matter when the lost member learns
//! of its loss.

use super::key::Space;
use crate::bounds;
use crate::codec::{Codec, fields, variants};
use crate::ids::{Gid, Incarnation, MemberId};
use std::collections::BTreeMap;

/// A member's right to hold locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FencingToken {
    /// The number of the token: the version of the directory that has issued it.
    pub since: u64,
    /// The incarnation that has it.
    pub incarnation: Incarnation,
    /// Version with which its read lease began; 0 without one.
    pub lease: u64,
}

/// The member that grants the locks of a space.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Home {
    /// The granting member; 0 while nobody has a fencing token.
    pub member: MemberId,
    /// Version of the directory from which the member grants the locks of the space.
    pub epoch: u64,
}

/// A message of the total order that changes the directory. One that names an outdated fencing
/// token, lease or epoch is ignored, so it may be sent again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// The sender gets a fencing token.
    Enter {},
    /// The sender returns its fencing token. None of its sessions relies on it any more.
    Leave {
        /// The fencing token that is returned.
        fencing_token: u64,
    },
    /// A fencing token expires, although sessions may not know it yet.
    Expel {
        /// The member that has the fencing token.
        member: MemberId,
        /// The fencing token that expires.
        fencing_token: u64,
    },
    /// The sender begins a read lease.
    Lease {},
    /// A read lease ends.
    Revoke {
        /// The member that has the lease.
        member: MemberId,
        /// The lease that ends.
        lease: u64,
    },
    /// A relation gets another home.
    Move {
        /// The space of the relation.
        space: Space,
        /// The new home.
        member: MemberId,
        /// Epoch of the old home.
        epoch: u64,
    },
    /// The sender ends its read lease, on which it has stopped to rely.
    Return {
        /// The lease that is returned.
        lease: u64,
    },
    /// The sender gives up all its homes.
    Yield {
        /// The default home from now on, if the sender was that.
        heir: MemberId,
    },
}

variants!(Order {
    2 => Enter {},
    3 => Leave { fencing_token },
    4 => Expel { member, fencing_token },
    5 => Lease {},
    6 => Revoke { member, lease },
    7 => Move { space, member, epoch },
    8 => Return { lease },
    9 => Yield { heir },
});

impl Order {
    /// The content of a message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Reverses [`Order::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Order> {
        Order::decoded(bytes)
    }
}

/// What a changeset says about the locks of its transaction.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Claim {
    /// The fencing token on which the transaction or its session relies; 0 for none. The changeset
    /// fails if it has ended.
    pub fencing_token: u64,
    /// Process slot of the session.
    pub slot: u32,
    /// The session's row locks up to this round end with the changeset, if that passes.
    pub round: u32,
    /// Whether the transaction has the group's locks for all keys of rows and relations.
    pub is_covered: bool,
    /// Whether the transaction had the lock of each key before it used the key.
    pub has_waited: bool,
    /// Whether the transaction's COMMIT waits for the members that have a read lease.
    pub is_awaited: bool,
}

fields!(Claim {
    fencing_token,
    slot,
    round,
    is_covered,
    has_waited,
    is_awaited
});

impl Claim {
    /// Size of [`Claim::encode`].
    pub const BYTES: usize = 19;

    /// The claim as it precedes its changeset.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Reverses [`Claim::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Claim> {
        Claim::decoded(bytes)
    }
}

/// Fencing tokens, leases and homes. It depends on the total order alone.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Directory {
    /// Number of changes so far.
    pub version: u64,
    /// The members that may hold locks.
    pub fencing_tokens: BTreeMap<MemberId, FencingToken>,
    /// Home of all other spaces.
    pub default: Home,
    /// Relations with a home of their own.
    pub homes: BTreeMap<Space, Home>,
    /// Last version that took a fencing token from a member without its consent.
    pub expelled: u64,
    /// Last version that took a read lease from a member without its consent.
    pub revoked: u64,
    /// Last GID of a transaction that was not covered by locks.
    pub uncovered: Gid,
}

fields!(FencingToken {
    since,
    incarnation,
    lease
});
fields!(Home { member, epoch });

impl Directory {
    /// The member with the oldest read lease. That changes only when it stops, fails, lags, is late
    /// or is drained.
    #[must_use]
    pub fn senior(&self) -> Option<(MemberId, Incarnation)> {
        let lessees = self
            .fencing_tokens
            .iter()
            .filter(|(_, fencing_token)| fencing_token.lease != 0);
        let (member, fencing_token) =
            lessees.min_by_key(|(_, fencing_token)| fencing_token.lease)?;
        Some((*member, fencing_token.incarnation))
    }

    /// The member whose sessions have the shorter lease for advisory locks. No other one knows
    /// their keys, so all advisory locks wait for that lease if it fails.
    #[must_use]
    pub fn short_leased(&self) -> Option<MemberId> {
        (self.fencing_tokens.len() > 1).then_some(self.default.member)
    }

    /// The members that have lost their locks or their read leases since an earlier directory, each
    /// with the name of what it has lost.
    pub fn losses_since(&self, old: &Directory) -> impl Iterator<Item = (MemberId, &'static str)> {
        old.fencing_tokens.iter().filter_map(|(member, before)| {
            let same = self
                .fencing_tokens
                .get(member)
                .filter(|now| now.since == before.since);
            match same {
                None if self.expelled > old.version => Some((*member, "locks")),
                Some(now) if now.lease == 0 && before.lease != 0 => Some((*member, "read lease")),
                _ => None,
            }
        })
    }

    /// Whether a member is the home of any space.
    #[must_use]
    pub fn is_home(&self, member: MemberId) -> bool {
        self.shards().any(|(_, home)| home.member == member)
    }

    /// The fencing token of a member; 0 if it has none.
    #[must_use]
    pub fn fencing_token(&self, member: MemberId) -> u64 {
        self.fencing_tokens.get(&member).map_or(0, |t| t.since)
    }

    /// Whether a member has a read lease.
    #[must_use]
    pub fn has_lease(&self, member: MemberId) -> bool {
        (self.fencing_tokens.get(&member)).is_some_and(|t| t.lease != 0)
    }

    /// The home of a space.
    #[must_use]
    pub fn home(&self, space: Space) -> Home {
        self.homes.get(&space).copied().unwrap_or(self.default)
    }

    /// The space itself if it has a home of its own, or else [`Space::DEFAULT`].
    #[must_use]
    pub fn shard(&self, space: Space) -> Space {
        if self.homes.contains_key(&space) {
            space
        } else {
            Space::DEFAULT
        }
    }

    /// All homes, each with its [`Directory::shard`].
    pub fn shards(&self) -> impl Iterator<Item = (Space, Home)> {
        let own = self.homes.iter().map(|(space, home)| (*space, *home));
        own.chain([(Space::DEFAULT, self.default)])
    }

    /// Whether a changeset fails, because locks that it relies on may have been given to others.
    #[must_use]
    pub fn fences(&self, origin: MemberId, claim: Claim) -> bool {
        claim.fencing_token != 0 && claim.fencing_token != self.fencing_token(origin)
    }

    /// Applies a delivered order.
    pub fn apply(&mut self, (sender, incarnation): (MemberId, Incarnation), order: Order) {
        let own =
            (self.fencing_tokens.get(&sender).copied()).filter(|t| t.incarnation == incarnation);
        let next = self.version + 1;
        match (order, own) {
            (Order::Enter {}, None) => {
                let fencing_token = FencingToken {
                    since: next,
                    incarnation,
                    lease: 0,
                };
                self.expel(sender, sender);
                self.fencing_tokens.insert(sender, fencing_token);
                if self.default.member == MemberId(0) {
                    self.default = Home {
                        member: sender,
                        epoch: next,
                    };
                }
            }
            (Order::Leave { fencing_token }, Some(own)) if own.since == fencing_token => {
                self.end(sender, sender)
            }
            // A member that was cut off may have sent this long ago. It has lost its fencing token
            // then.
            (
                Order::Expel {
                    member,
                    fencing_token,
                },
                Some(_),
            ) if fencing_token != 0 && self.fencing_token(member) == fencing_token => {
                self.expel(member, sender);
            }
            (Order::Lease {}, Some(own)) if own.lease == 0 => {
                self.fencing_tokens
                    .insert(sender, FencingToken { lease: next, ..own });
            }
            (Order::Revoke { member, lease }, _) => {
                let is_it = |t: &&mut FencingToken| lease != 0 && t.lease == lease;
                let Some(fencing_token) = self.fencing_tokens.get_mut(&member).filter(is_it) else {
                    return;
                };
                (fencing_token.lease, self.revoked) = (0, next);
            }
            (
                Order::Move {
                    space,
                    member,
                    epoch,
                },
                _,
            ) if space.is_relation()
                && self.fencing_token(member) != 0
                && self.home(space).epoch == epoch =>
            {
                self.homes.insert(
                    space,
                    Home {
                        member,
                        epoch: next,
                    },
                );
                if bounds::LOCK_HOMES_MAX.is_exceeded_by(self.homes.len()) {
                    self.drop_oldest_homes();
                }
            }
            (Order::Return { lease }, Some(own)) if lease != 0 && own.lease == lease => {
                self.fencing_tokens
                    .insert(sender, FencingToken { lease: 0, ..own });
            }
            (Order::Yield { heir }, Some(_))
                if heir != sender && self.fencing_token(heir) != 0 && self.is_home(sender) =>
            {
                self.vacate(sender, heir)
            }
            _ => return,
        }
        self.version = next;
        debug_assert!(self.has_valid_homes(), "{self:?}");
    }

    /// Whether each home has a fencing token, as long as any member has one.
    fn has_valid_homes(&self) -> bool {
        let is_valid =
            |home: Home| self.fencing_token(home.member) != 0 && home.epoch <= self.version;
        self.fencing_tokens.is_empty() || self.shards().all(|(_, home)| is_valid(home))
    }

    /// Ends the fencing token of a member that was removed or has closed its database.
    pub fn remove(&mut self, member: MemberId) {
        if self.fencing_tokens.contains_key(&member) {
            self.expel(member, member);
            self.version += 1;
        }
    }

    fn expel(&mut self, member: MemberId, heir: MemberId) {
        if let Some(fencing_token) = self.fencing_tokens.get(&member) {
            self.expelled = self.version + 1;
            if fencing_token.lease != 0 {
                self.revoked = self.version + 1;
            }
            self.end(member, heir);
        }
    }

    fn end(&mut self, member: MemberId, heir: MemberId) {
        self.fencing_tokens.remove(&member);
        self.vacate(member, heir);
    }

    fn vacate(&mut self, member: MemberId, heir: MemberId) {
        let homes = self.homes.len();
        self.homes.retain(|_, home| home.member != member);
        if self.default.member == member {
            let heir = Some(heir).filter(|heir| self.fencing_tokens.contains_key(heir));
            let lowest = self.fencing_tokens.keys().next().copied();
            self.default.member = heir.or(lowest).unwrap_or_default();
        } else if self.homes.len() == homes {
            return;
        }
        self.default.epoch = self.version + 1;
    }

    /// Returns a quarter of the relations to the default home, which must then be told everything
    /// again.
    fn drop_oldest_homes(&mut self) {
        let mut epochs: Vec<u64> = self.homes.values().map(|home| home.epoch).collect();
        let kept_from = *epochs
            .select_nth_unstable(bounds::LOCK_HOMES_MAX.get() / 4)
            .1;
        self.homes.retain(|_, home| home.epoch >= kept_from);
        self.default.epoch = self.version + 1;
    }
}
