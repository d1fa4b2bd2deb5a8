//! Open transactions: their fragments are ordered, and their changesets are not.
//!
//! This state depends on the total order alone. No checkpoint is taken while a transaction is open,
//! so checkpoints contain none of this state. A member that starts from a checkpoint gets all
//! fragments that are still needed. Bounds end old transactions, so that checkpoints remain
//! possible; see [`Open::delivered`].

use crate::changeset::fragment::{self, Counted, FragmentHead, FragmentList, FragmentsOf};
use crate::gcs::Delivery;
use crate::ids::{Incarnation, MemberId, MessageId};
use crate::limits::OPEN_TRANSACTIONS_MAX;
use std::collections::BTreeMap;

/// Place of a fragment in the group log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FragmentPosition {
    /// Position in the total order.
    pub seq: u64,
    /// Index of the log entry.
    pub index: u64,
    /// Id of the message in the entry.
    pub id: MessageId,
}

/// Bounds in delivered bytes. They must be equal on all members.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// See [`crate::limits::OPEN_ADMIT_BYTES`].
    pub admit: u64,
    /// See [`crate::limits::OPEN_BYTES_MAX`].
    pub all: u64,
    /// See [`crate::limits::OPEN_SILENT_BYTES`].
    pub silent: u64,
}

/// The fragments of an open transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fragments {
    /// Place of each fragment, by its number.
    pub places: Vec<FragmentPosition>,
    /// The fragments that currently count, and how many of their bytes.
    pub counted: Vec<Counted>,
}

impl Fragments {
    /// Position of the first fragment, which identifies the transaction.
    pub fn first(&self) -> Option<u64> {
        self.places.first().map(|place| place.seq)
    }
}

#[derive(Debug)]
struct Transaction {
    incarnation: Incarnation,
    ticket: u64,
    fragments: Fragments,
    bytes: u64,
    /// Bytes that had been delivered since the last checkpoint when the transaction began.
    begun: u64,
}

/// Statistics of an open transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenStats {
    /// Member on which it runs.
    pub member: MemberId,
    /// Its process slot there, and its ticket in that slot.
    pub of: FragmentsOf,
    /// Bytes of the log since its first fragment, which must be kept for it.
    pub kept: u64,
    /// Number of its ordered fragments.
    pub fragments: u64,
    /// Bytes of its ordered fragments.
    pub bytes: u64,
}

/// All open transactions of the group.
#[derive(Debug, Default)]
pub struct Open {
    /// The transactions by member and process slot.
    transactions: BTreeMap<(MemberId, u32), Transaction>,
    /// Members with open transactions. The value is the number of delivered bytes at the member's
    /// last message.
    heard: BTreeMap<MemberId, u64>,
    /// Their keys by the position of the first fragment. Some may have ended.
    firsts: BTreeMap<u64, (MemberId, u32)>,
}

impl Open {
    /// Whether no transaction is open.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Statistics of all open transactions, sorted by member. `bytes` have been delivered since the
    /// last checkpoint.
    pub fn stats(&self, bytes: u64) -> Vec<OpenStats> {
        let transactions = self.transactions.iter();
        transactions
            .map(|((member, worker), t)| OpenStats {
                member: *member,
                of: FragmentsOf {
                    worker: *worker,
                    ticket: t.ticket,
                },
                kept: bytes.saturating_sub(t.begun),
                fragments: t.fragments.places.len() as u64,
                bytes: t.bytes,
            })
            .collect()
    }

    /// Number of open transactions.
    fn len(&self) -> usize {
        self.transactions.len()
    }

    /// Handles any delivered message and ends transactions whose changeset can't come or must not
    /// be awaited. `bytes` have been delivered since the last checkpoint.
    ///
    /// These transactions end: those of an earlier incarnation of the sender, those of a member
    /// that was silent for too long, and all of them if the log has grown too much.
    pub fn delivered(&mut self, id: MessageId, bytes: u64, bounds: &Bounds) {
        if self.is_empty() {
            return;
        }
        if let Some(heard) = self.heard.get_mut(&id.member) {
            *heard = bytes;
        }
        let heard = &self.heard;
        let before = self.transactions.len();
        self.transactions.retain(|(member, _), t| {
            let former = *member == id.member && t.incarnation < id.incarnation;
            let silent = heard.get(member).is_none_or(|h| bytes - h > bounds.silent);
            !former && !silent && bytes <= bounds.all
        });
        if self.transactions.len() < before {
            self.forget_members();
        }
    }

    /// Handles a delivered fragment, and returns whether it is kept. If it doesn't follow the
    /// previous ones, or if too many transactions are open, its transaction ends. Then the
    /// changeset will fail.
    pub fn fragment(
        &mut self,
        delivery: &Delivery,
        head: FragmentHead,
        bytes: u64,
        bounds: &Bounds,
    ) -> bool {
        let FragmentHead { of, number, .. } = head;
        let id = delivery.id;
        let key = (id.member, of.worker);
        if number == 0 {
            // The slot has begun another transaction, so its previous one is over.
            self.transactions.remove(&key);
            let crowded = bytes > bounds.admit || self.len() >= OPEN_TRANSACTIONS_MAX;
            if self.is_empty() || !crowded {
                let transaction = Transaction {
                    incarnation: id.incarnation,
                    ticket: of.ticket,
                    fragments: Fragments::default(),
                    bytes: 0,
                    begun: bytes,
                };
                self.transactions.insert(key, transaction);
                self.firsts
                    .retain(|_, other| *other != key && self.transactions.contains_key(other));
                self.firsts.insert(delivery.seq, key);
                self.heard.insert(id.member, bytes);
            }
        }
        let kept = match self.transactions.get_mut(&key) {
            Some(t) if t.ticket == of.ticket && t.incarnation == id.incarnation => {
                let Fragments { places, counted } = &mut t.fragments;
                let follows = places.len() == number as usize && fragment::count(counted, head);
                if follows {
                    t.bytes += delivery.payload.len() as u64;
                    places.push(FragmentPosition {
                        seq: delivery.seq,
                        index: delivery.index,
                        id,
                    });
                } else {
                    self.transactions.remove(&key);
                }
                follows
            }
            _ => false,
        };
        self.forget_members();
        kept
    }

    /// The fragments of a transaction, if it is open.
    pub fn fragments(&self, id: MessageId, of: FragmentsOf) -> Option<&Fragments> {
        let found = self.transactions.get(&(id.member, of.worker));
        found
            .filter(|t| (t.ticket, t.incarnation) == (of.ticket, id.incarnation))
            .map(|t| &t.fragments)
    }

    /// The fragments of the transaction whose first fragment has this position.
    pub fn by_first_fragment(&self, first: u64) -> Option<&Fragments> {
        Some(&self.transactions.get(self.firsts.get(&first)?)?.fragments)
    }

    /// Ends a transaction, because its changeset has come or will never come. Returns the places of
    /// all its fragments.
    pub fn end(&mut self, id: MessageId, of: FragmentsOf) -> Option<Vec<FragmentPosition>> {
        self.fragments(id, of)?;
        let ended = self.transactions.remove(&(id.member, of.worker));
        self.forget_members();
        ended.map(|t| t.fragments.places)
    }

    /// Ends a transaction whose changeset has come. Returns the places of the fragments that count,
    /// or `None` if one is missing.
    pub fn close(
        &mut self,
        id: MessageId,
        list: FragmentList<'_>,
    ) -> Option<Vec<FragmentPosition>> {
        let all = self.end(id, list.of)?;
        let place = |number: u32| all.get(number as usize).copied();
        list.counted().map(|c| place(c.number)).collect()
    }

    /// Ends all transactions of a member that has left the group.
    pub fn removed(&mut self, member: MemberId) {
        self.transactions.retain(|(m, _), _| *m != member);
        self.forget_members();
    }

    fn forget_members(&mut self) {
        let transactions = &self.transactions;
        self.heard
            .retain(|m, _| transactions.keys().any(|(member, _)| member == m));
    }
}

#[cfg(test)]
#[path = "tests/open.rs"]
mod tests;
