//! Open transactions: their fragments are ordered, and their changesets are not.
//!
//! This state depends on the total order alone. A checkpoint contains it, and the log is kept from
//! the oldest fragment on. Without [`Mode::has_rules`](crate::past::mode::Mode::has_rules), no
//! checkpoint is taken while a transaction is open, and further bounds end old ones; see
//! [`Open::delivered`].

use crate::changeset::fragment::{self, Counted, FragmentHead, FragmentList, FragmentsOf};
use crate::codec::{Codec, fields};
use crate::gcs::Delivery;
use crate::ids::{Incarnation, MemberId, MessageId};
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

fields!(FragmentPosition { seq, index, id });

/// Bounds, mostly in delivered bytes. They must be equal on all members.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// See [`crate::limits::OPEN_ADMIT_BYTES`].
    pub admit: u64,
    /// See [`crate::limits::OPEN_BYTES_MAX`].
    pub all: u64,
    /// See [`crate::limits::OPEN_SILENT_BYTES`].
    pub silent: u64,
    /// See [`crate::limits::OPEN_TRANSACTIONS_MAX`].
    pub transactions: usize,
}

impl Bounds {
    /// Those that remain if checkpoints are taken beside open transactions.
    pub(super) fn beside_checkpoints(self) -> Bounds {
        Bounds {
            admit: u64::MAX,
            all: u64::MAX,
            transactions: usize::MAX,
            ..self
        }
    }
}

/// The fragments of an open transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fragments {
    /// Place of each fragment, by its number.
    pub places: Vec<FragmentPosition>,
    /// The fragments that currently count, and how many of their bytes.
    pub counted: Vec<Counted>,
}

fields!(Fragments { places, counted });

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
    /// Bytes that had been delivered since the last checkpoint when the transaction began. This
    /// wraps around below 0 if that was before the checkpoint.
    begun: u64,
}

fields!(Transaction {
    incarnation,
    ticket,
    fragments,
    bytes,
    begun
});

/// A member and a process slot.
type Worker = (MemberId, u32);

/// Statistics of an open transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenStats {
    /// Member on which it runs.
    pub member: MemberId,
    /// Its process slot there, and its ticket in that slot.
    pub of: FragmentsOf,
    /// Position of its first fragment.
    pub first: u64,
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
    transactions: BTreeMap<Worker, Transaction>,
    /// Members with open transactions. The value is the number of delivered bytes at the member's
    /// last message, and wraps around like [`Transaction::begun`].
    heard: BTreeMap<MemberId, u64>,
    /// Their keys by the position of the first fragment.
    firsts: BTreeMap<u64, Worker>,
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
                first: t.fragments.first().unwrap_or_default(),
                kept: bytes.wrapping_sub(t.begun),
                fragments: t.fragments.places.len() as u64,
                bytes: t.bytes,
            })
            .collect()
    }

    /// Bytes of the log since the oldest fragment, when `bytes` have been delivered since the last
    /// checkpoint.
    pub fn kept(&self, bytes: u64) -> u64 {
        let oldest = self.firsts.values().next();
        let oldest = oldest.and_then(|worker| self.transactions.get(worker));
        oldest.map_or(0, |t| bytes.wrapping_sub(t.begun))
    }

    /// Index of the log entry with the oldest fragment.
    pub fn oldest_index(&self) -> Option<u64> {
        let oldest = self.by_first_fragment(*self.firsts.first_key_value()?.0)?;
        Some(oldest.places.first()?.index)
    }

    /// Counts delivered bytes from 0 again, after so many.
    pub fn count_anew(&mut self, bytes: u64) {
        let begun = self.transactions.values_mut().map(|t| &mut t.begun);
        for count in begun.chain(self.heard.values_mut()) {
            *count = count.wrapping_sub(bytes);
        }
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
        let is_silent = |heard: u64| bytes.wrapping_sub(heard) > bounds.silent;
        let ends = |(member, heard): (&MemberId, &u64)| {
            // Any message of a later incarnation ends those of earlier ones, so all have the same.
            let first = self.of_member(*member).next();
            let is_former = |(_, t): (_, &Transaction)| t.incarnation < id.incarnation;
            let has_restarted = *member == id.member && first.is_some_and(is_former);
            (has_restarted || is_silent(*heard) || bytes > bounds.all).then_some(*member)
        };
        for member in Vec::from_iter(self.heard.iter().filter_map(ends)) {
            self.removed(member);
        }
    }

    fn of_member(&self, member: MemberId) -> impl Iterator<Item = (&Worker, &Transaction)> {
        self.transactions.range((member, 0)..=(member, u32::MAX))
    }

    fn remove(&mut self, worker: Worker) -> Option<Transaction> {
        let ended = self.transactions.remove(&worker)?;
        if let Some(first) = ended.fragments.first() {
            self.firsts.remove(&first);
        }
        if self.of_member(worker.0).next().is_none() {
            self.heard.remove(&worker.0);
        }
        Some(ended)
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
            self.remove(key);
            let crowded = bytes > bounds.admit || self.transactions.len() >= bounds.transactions;
            if self.is_empty() || !crowded {
                let transaction = Transaction {
                    incarnation: id.incarnation,
                    ticket: of.ticket,
                    fragments: Fragments::default(),
                    bytes: 0,
                    begun: bytes,
                };
                self.transactions.insert(key, transaction);
                self.heard.insert(id.member, bytes);
            }
        }
        match self.transactions.get_mut(&key) {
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
                    self.firsts.insert(places[0].seq, key);
                } else {
                    self.remove(key);
                }
                follows
            }
            _ => false,
        }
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
        let ended = self.remove((id.member, of.worker));
        ended.map(|t| t.fragments.places)
    }

    /// Ends the transaction whose first fragment has this position. Returns whose it was.
    pub fn end_at(&mut self, first: u64) -> Option<(MemberId, Incarnation, FragmentsOf)> {
        let (member, worker) = *self.firsts.get(&first)?;
        let Transaction {
            incarnation,
            ticket,
            ..
        } = self.remove((member, worker))?;
        Some((member, incarnation, FragmentsOf { worker, ticket }))
    }

    /// The places of the fragments that count for a changeset, or `None` if one is missing.
    pub fn places(&self, id: MessageId, list: FragmentList<'_>) -> Option<Vec<FragmentPosition>> {
        let all = &self.fragments(id, list.of)?.places;
        let place = |number: u32| all.get(number as usize).copied();
        list.counted().map(|c| place(c.number)).collect()
    }

    /// Ends all transactions of a member.
    pub fn removed(&mut self, member: MemberId) {
        for worker in Vec::from_iter(self.of_member(member).map(|(worker, _)| *worker)) {
            self.remove(worker);
        }
    }
}

impl Codec for Open {
    fn put(&self, out: &mut impl bytes::BufMut) {
        (self.transactions.len() as u32).put(out);
        for (worker, transaction) in &self.transactions {
            worker.put(out);
            transaction.put(out);
        }
        self.heard.put(out);
    }

    fn get(bytes: &mut &[u8]) -> Option<Open> {
        let transactions = BTreeMap::from_iter(Vec::<(Worker, Transaction)>::get(bytes)?);
        let first = |(worker, t): (&Worker, &Transaction)| {
            let Fragments { places, counted } = &t.fragments;
            let are_there = counted.iter().all(|c| (c.number as usize) < places.len());
            Some((t.fragments.first().filter(|_| are_there)?, *worker))
        };
        Some(Open {
            firsts: transactions.iter().map(first).collect::<Option<_>>()?,
            heard: Codec::get(bytes)?,
            transactions,
        })
    }
}

#[cfg(test)]
mod tests;
