//! This member's own multicasts, from the worker's request to its commit.
//!
//! A message has these states: `held → offered → sent → passed → committed`. A held message waits
//! until the engine accepts it. An offered message is with the engine, which answers within the
//! same step. A sent message waits for its delivery, and a passed one for its turn to commit.

use crate::certifier::open_transactions::FragmentPosition;
use crate::changeset::outline::Outline;
use crate::gcs::Chunks;
use crate::ids::{Gid, MemberId};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// A worker's multicast: (process slot, ticket).
pub type WorkerTicket = (u32, u64);

/// A message of this member.
#[derive(Clone, Debug)]
pub struct Own {
    /// The worker that multicast a changeset. `None` for fragments and status messages.
    worker: Option<OwnWorker>,
    /// Set for a message that goes ahead of a changeset.
    ahead: Option<Auxiliary>,
    /// The message with its envelope.
    payload: Chunks,
}

/// A message that waits in the queue of changesets, and goes ahead of later ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Auxiliary {
    /// A fragment of this transaction.
    Fragment(WorkerTicket),
    /// No changeset follows the fragments of this transaction.
    Drop(WorkerTicket),
    /// This session's request for versions of columns.
    ColumnVersions(WorkerTicket),
    /// A message of a hot swap, or of the lock manager.
    Control,
}

/// The worker that must learn that a message was not sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// The worker that multicast a changeset, or asks for versions of columns.
    Changeset(WorkerTicket),
    /// The worker that sent a fragment.
    Fragment(WorkerTicket),
}

/// The worker that multicast a changeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnWorker {
    /// Process slot and ticket of the multicast.
    pub ticket: WorkerTicket,
    /// Whether the worker has given up since the message was sent.
    pub abandoned: bool,
}

impl Own {
    /// The worker that multicast this changeset, if the message has one.
    pub fn into_worker(self) -> Option<OwnWorker> {
        self.worker
    }

    /// The message as it was sent.
    pub fn payload(&self) -> &Chunks {
        &self.payload
    }

    /// Set for a message that goes ahead of a changeset.
    pub fn ahead(&self) -> Option<Auxiliary> {
        self.ahead
    }

    fn ticket(&self) -> Option<WorkerTicket> {
        self.worker.map(|w| w.ticket)
    }

    /// Whether the message waits in the queue. A status message doesn't.
    fn queues(&self) -> bool {
        self.worker.is_some() || self.ahead.is_some()
    }

    /// The worker that must learn that this message was not sent.
    fn asker(&self) -> Option<Asker> {
        match self.ahead {
            Some(Auxiliary::Fragment(ticket)) => Some(Asker::Fragment(ticket)),
            Some(Auxiliary::ColumnVersions(ticket)) => Some(Asker::Changeset(ticket)),
            _ => self.ticket().map(Asker::Changeset),
        }
    }
}

/// A changeset of this member between its verdict and its commit.
#[derive(Clone, Debug)]
pub struct Passed {
    /// The worker's multicast.
    pub ticket: WorkerTicket,
    /// The changeset.
    pub changeset: Bytes,
    /// What it has.
    pub outline: Outline,
    /// Highest lower GID with a conflicting key.
    pub depends_on: Gid,
    /// Time of its commit.
    pub time: i64,
    /// This member.
    pub origin: MemberId,
    /// Places of its fragments in the log.
    pub fragments: Vec<FragmentPosition>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    Held,
    Sent(u64),
    Passed(Gid),
}

/// State of a multicast when its worker gave up.
#[derive(Debug)]
pub enum Abandoned {
    /// The multicast has ended: it was refused, or it failed, or it is committed.
    Over,
    /// The message was not sent and never will be.
    Unsent,
    /// The message was sent and has no verdict yet.
    Sent,
    /// The changeset has passed, so a helper must commit it.
    Passed(Gid, Passed),
}

/// All multicasts of this member that have not ended.
#[derive(Debug, Default)]
pub struct InFlight {
    places: BTreeMap<WorkerTicket, Place>,
    held: VecDeque<Own>,
    offered: BTreeMap<u64, Own>,
    sent: VecDeque<(u64, Own)>,
    passed: BTreeMap<Gid, Passed>,
    /// Transactions that passed under an earlier coordinator and have not been delivered to this
    /// one yet. Their workers commit them.
    adopted: BTreeMap<Gid, WorkerTicket>,
    last_token: u64,
    last_sent: u64,
    status_out: bool,
}

impl InFlight {
    /// Number of own changesets without a verdict.
    pub fn changesets(&self) -> usize {
        self.places.len() - self.passed.len()
    }

    /// Whether no worker has a multicast that is held, sent or waiting for its turn.
    pub fn is_idle(&self) -> bool {
        self.places.is_empty() && self.adopted.is_empty()
    }

    /// Adopts the transactions that passed under an earlier coordinator and whose workers still
    /// wait.
    pub fn adopt(&mut self, passed: BTreeMap<Gid, WorkerTicket>) {
        self.adopted = passed;
    }

    /// Returns the adopted worker that commits this GID, when its changeset is delivered again.
    pub fn take_adopted(&mut self, gid: Gid) -> Option<WorkerTicket> {
        self.adopted.remove(&gid)
    }

    /// Whether a message of a worker has not been delivered yet.
    pub fn awaits_delivery(&self) -> bool {
        self.changesets() > 0 || self.sent.iter().any(|(_, own)| own.queues())
    }

    /// Number of the last message that the engine accepted.
    pub fn last_sent(&self) -> u64 {
        self.last_sent
    }

    /// Handles a restored checkpoint. A status message from before it is never delivered.
    pub fn restored(&mut self) {
        self.status_out = false;
    }

    /// Whether a status message has not been delivered yet.
    pub fn status_out(&self) -> bool {
        self.status_out
    }

    /// Queues a worker's changeset for the engine.
    pub fn hold(&mut self, ticket: WorkerTicket, payload: Chunks) {
        let old = self.places.insert(ticket, Place::Held);
        assert!(
            old.is_none(),
            "worker {} used ticket {} twice",
            ticket.0,
            ticket.1
        );
        self.held.push_back(Own {
            worker: Some(OwnWorker {
                ticket,
                abandoned: false,
            }),
            ahead: None,
            payload,
        });
    }

    /// Queues a message that goes ahead of a changeset.
    pub fn hold_ahead(&mut self, what: Auxiliary, payload: Chunks) {
        self.held.push_back(Own {
            worker: None,
            ahead: Some(what),
            payload,
        });
    }

    /// Removes a worker's fragments that were not sent.
    pub fn withdraw_ahead(&mut self, ticket: WorkerTicket) {
        self.held
            .retain(|own| own.ahead != Some(Auxiliary::Fragment(ticket)));
    }

    /// Returns the oldest held message to offer it to the engine. Returns `None` while the engine
    /// has not answered the last offer.
    pub fn offer(&mut self) -> Option<(u64, Chunks)> {
        if self.offered.values().any(Own::queues) {
            return None;
        }
        let own = self.held.pop_front()?;
        Some(self.offer_own(own))
    }

    /// Offers a status message at once. It may overtake others, because its loss does no harm.
    pub fn offer_status(&mut self, payload: Bytes) -> (u64, Chunks) {
        self.status_out = true;
        self.offer_own(Own {
            worker: None,
            ahead: None,
            payload: payload.into(),
        })
    }

    fn offer_own(&mut self, own: Own) -> (u64, Chunks) {
        self.last_token += 1;
        let payload = own.payload.clone();
        self.offered.insert(self.last_token, own);
        (self.last_token, payload)
    }

    /// Records that the engine has accepted an offer and given it this number.
    pub fn sent(&mut self, token: u64, number: u64) {
        let own = self
            .offered
            .remove(&token)
            .expect("the engine answers each offer once");
        assert!(
            self.sent.back().is_none_or(|(last, _)| *last < number),
            "message numbers must rise"
        );
        if let Some(ticket) = own.ticket() {
            self.places.insert(ticket, Place::Sent(number));
        }
        self.last_sent = number;
        self.sent.push_back((number, own));
    }

    /// Puts a refused message back at the head of the queue, because the engine may accept it
    /// later.
    pub fn hold_again(&mut self, token: u64) {
        let own = self
            .offered
            .remove(&token)
            .expect("the engine answers each offer once");
        if own.queues() {
            self.held.push_front(own);
        } else {
            self.status_out = false;
        }
    }

    /// Drops a message that the engine will never accept.
    pub fn drop_offer(&mut self, token: u64) -> Option<Asker> {
        let own = self
            .offered
            .remove(&token)
            .expect("the engine answers each offer once");
        self.forget(&own);
        own.asker()
    }

    fn forget(&mut self, own: &Own) {
        match own.ticket() {
            Some(ticket) => {
                self.places.remove(&ticket);
            }
            None if own.queues() => {}
            None => self.status_out = false,
        }
    }

    /// Removes all held messages and returns their workers. Messages that end fragments stay,
    /// because earlier fragments may have been sent.
    pub fn refuse_held(&mut self) -> Vec<Asker> {
        let (stay, go) = std::mem::take(&mut self.held)
            .into_iter()
            .partition(|own| matches!(own.ahead, Some(Auxiliary::Drop(_))));
        self.held = stay;
        let go: VecDeque<Own> = go;
        go.iter().for_each(|own| self.forget(own));
        go.iter().filter_map(Own::asker).collect()
    }

    /// Removes all sent messages and returns their workers. This member will never learn the
    /// verdicts.
    pub fn forget_sent(&mut self) -> Vec<WorkerTicket> {
        let tickets: Vec<WorkerTicket> = self
            .sent
            .drain(..)
            .filter_map(|(_, own)| own.ticket())
            .collect();
        for ticket in &tickets {
            self.places.remove(ticket);
        }
        tickets
    }

    /// Returns the own message that was delivered. It must be the oldest sent one; otherwise the
    /// engine has broken its promise, and the result is `None`. Only status messages may be
    /// missing, because a restored checkpoint can cover them.
    pub fn delivered(&mut self, number: u64) -> Option<Own> {
        while let Some((skipped, own)) = self.sent.front()
            && *skipped < number
            && !own.queues()
        {
            self.sent.pop_front();
            self.status_out = false;
        }
        if self.sent.front()?.0 != number {
            return None;
        }
        let (_, own) = self.sent.pop_front()?;
        self.forget(&own);
        Some(own)
    }

    /// Records that a changeset has passed and that its worker commits it.
    pub fn pass(&mut self, gid: Gid, passed: Passed) {
        self.places.insert(passed.ticket, Place::Passed(gid));
        self.passed.insert(gid, passed);
    }

    /// Removes all changesets up to this GID, which are committed on this member.
    pub fn committed(&mut self, gid: Gid) {
        while let Some(first) = self.passed.first_entry().filter(|e| *e.key() <= gid) {
            let passed = first.remove();
            self.places.remove(&passed.ticket);
        }
    }

    /// Handles a worker that gives up its multicast.
    pub fn abandon(&mut self, ticket: WorkerTicket) -> Abandoned {
        match self.places.get(&ticket) {
            None => {
                // Without its worker, a helper commits the transaction after the delivery.
                self.adopted.retain(|_, adopted| *adopted != ticket);
                Abandoned::Over
            }
            Some(Place::Held) => {
                self.places.remove(&ticket);
                self.held.retain(|own| own.ticket() != Some(ticket));
                Abandoned::Unsent
            }
            Some(&Place::Sent(number)) => {
                let at = self
                    .sent
                    .binary_search_by_key(&number, |(n, _)| *n)
                    .expect("a sent message");
                let worker = self.sent[at].1.worker.as_mut().expect("a worker's message");
                worker.abandoned = true;
                Abandoned::Sent
            }
            Some(&Place::Passed(gid)) => {
                self.places.remove(&ticket);
                Abandoned::Passed(gid, self.passed.remove(&gid).expect("a passed changeset"))
            }
        }
    }
}
