//! Reservations: relations that only one member may write for a while.
//!
//! With local locks, a member reserved relations for a session that kept losing conflicts there.
//! From then on, certification fails changesets of other members that write these relations or lock
//! their rows. The reservation ends with its transaction's changeset, or by a message.
//!
//! A member can't block the group with reservations:
//!
//! * A member has one reservation at a time, and none on a relation that another member has
//!   reserved.
//! * It ends after [`RESERVATION_ENTRIES`] changesets of other members at the latest.
//! * After it, the member rests until as many changesets of others were certified as during it.

use crate::changeset::Key;
use crate::ids::MemberId;
use crate::writeset::key::{KEY_BLIND, KEY_READ, KEY_RELATION};
use std::collections::BTreeMap;

/// Maximum number of relations in a reservation.
pub const RELATIONS_MAX: usize = 8;
/// Maximum number of changesets of other members during a reservation.
pub const RESERVATION_ENTRIES: u32 = 10_000;

/// Whether a member has a reservation, or must wait before the next one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReservationState {
    /// The member has a reservation.
    Holds {
        /// The reserved relations, in ascending order.
        relations: Vec<u32>,
        /// Position of the request in the order, which identifies the reservation.
        position: u64,
        /// Changesets of other members that were certified since.
        seen: u32,
    },
    /// The member may not reserve anything yet.
    Rests {
        /// Changesets of other members that must be certified first.
        left: u32,
    },
}

/// The reservations of all members. Certification asks whether one `refuses` a key, and reports
/// each changeset as `judged`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reservations {
    turns: BTreeMap<MemberId, ReservationState>,
}

impl Reservations {
    /// Grants all relations, or none. `position` is that of the request in the order.
    pub fn reserve(&mut self, member: MemberId, relations: &[u32], position: u64) {
        let mut wanted = relations.to_vec();
        wanted.sort_unstable();
        wanted.dedup();
        let fits = (1..=RELATIONS_MAX).contains(&wanted.len());
        let taken = wanted.iter().any(|r| self.holder(*r).is_some());
        if !fits || taken || self.turns.contains_key(&member) {
            return;
        }
        let turn = ReservationState::Holds {
            relations: wanted,
            position,
            seen: 0,
        };
        self.turns.insert(member, turn);
    }

    /// Ends the member's reservation if it was made at this position.
    pub fn release(&mut self, member: MemberId, position: u64) {
        if self.position(member) == Some(position) {
            self.end(member);
        }
    }

    /// Ends the member's reservation, if it has one.
    pub fn end(&mut self, member: MemberId) {
        if let Some(ReservationState::Holds { seen, .. }) = self.turns.get(&member) {
            self.begin_rest(member, *seen);
        }
    }

    /// Removes a member that has left the group.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.turns.remove(&member);
    }

    /// Position of the member's reservation in the order, if it has one.
    fn position(&self, member: MemberId) -> Option<u64> {
        match self.turns.get(&member)? {
            ReservationState::Holds { position, .. } => Some(*position),
            ReservationState::Rests { .. } => None,
        }
    }

    /// Members that have a reservation, with its position.
    pub fn held(&self) -> impl Iterator<Item = (MemberId, u64)> {
        let members = self.turns.keys();
        members.filter_map(|m| self.position(*m).map(|at| (*m, at)))
    }

    /// The other member whose reservation forbids `origin` to use this key, if any.
    pub(crate) fn refuses(&self, origin: MemberId, key: &Key) -> Option<MemberId> {
        // Reads of a relation don't hinder the member that reserved it. A blind key of a relation
        // is a pin, which has passed already.
        let kind = key.flags & (KEY_RELATION | KEY_READ | KEY_BLIND);
        if self.turns.is_empty() || kind != KEY_RELATION {
            return None;
        }
        self.keeps_out(origin, key.relation)
    }

    /// The other member that has reserved the relation, if any.
    fn keeps_out(&self, member: MemberId, relation: u32) -> Option<MemberId> {
        self.holder(relation).filter(|holder| *holder != member)
    }

    /// Counts a certified changeset of `origin`.
    pub(crate) fn judged(&mut self, origin: MemberId) {
        if self.turns.is_empty() {
            return;
        }
        let mut over = Vec::new();
        for (member, turn) in self.turns.iter_mut().filter(|(m, _)| **m != origin) {
            match turn {
                ReservationState::Holds { seen, .. } => {
                    *seen += 1;
                    if *seen >= RESERVATION_ENTRIES {
                        over.push((*member, *seen));
                    }
                }
                ReservationState::Rests { left } => {
                    *left -= 1;
                    if *left == 0 {
                        over.push((*member, 0));
                    }
                }
            }
        }
        for (member, rest) in over {
            self.begin_rest(member, rest);
        }
    }

    /// The turns by member.
    pub(crate) fn turns(&self) -> &BTreeMap<MemberId, ReservationState> {
        &self.turns
    }

    /// Restores the turns of a checkpoint. Returns `None` if they break a rule.
    pub(crate) fn from_turns(turns: Vec<(MemberId, ReservationState)>) -> Option<Reservations> {
        let mut all = Reservations::default();
        for (member, turn) in turns {
            let last = all.turns.last_key_value();
            let sound = last.is_none_or(|(before, _)| *before < member)
                && match &turn {
                    ReservationState::Rests { left } => (1..=RESERVATION_ENTRIES).contains(left),
                    ReservationState::Holds {
                        relations, seen, ..
                    } => {
                        *seen < RESERVATION_ENTRIES
                            && (1..=RELATIONS_MAX).contains(&relations.len())
                            && relations.is_sorted_by(|a, b| a < b)
                            && relations.iter().all(|r| all.holder(*r).is_none())
                    }
                };
            if !sound {
                return None;
            }
            all.turns.insert(member, turn);
        }
        Some(all)
    }

    fn begin_rest(&mut self, member: MemberId, left: u32) {
        if left == 0 {
            self.turns.remove(&member);
        } else {
            self.turns.insert(member, ReservationState::Rests { left });
        }
    }

    fn holder(&self, relation: u32) -> Option<MemberId> {
        let has = |turn: &ReservationState| match turn {
            ReservationState::Holds { relations, .. } => relations.contains(&relation),
            ReservationState::Rests { .. } => false,
        };
        let found = self.turns.iter().find(|(_, turn)| has(turn));
        found.map(|(member, _)| *member)
    }
}
