//! Reservations of relations, which give fairness to sessions that have lost too often. Only
//! groups with local locks use them.
//!
//! The effect of a reservation depends on the total order alone (`certifier/reservation.rs`). This
//! module sends the messages that begin and end reservations. A session requests a reservation. It
//! ends with the session's changeset, or by a message if there is none. A reservation that lasts
//! too long is ended too, because its member may be gone.
//!
//! After a reservation, a member must leave the others as many transactions as they could not make.
//! A session that asks meanwhile, and holds nothing yet, waits for that.

use super::event::{Effect, Outcome};
use super::in_flight::WorkerTicket;
use super::message::{self, Sender};
use crate::certifier::Reservations;
use crate::certifier::reports::Relations;
use crate::ids::{Gid, MemberId};
use crate::limits::{RESERVATION_TICKS, REST_IDLE_TICKS, REST_TICKS_MAX};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// A message that must be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReservationMessage {
    Reserve(WorkerTicket, Relations),
    Release(MemberId, u64),
}

impl ReservationMessage {
    /// The bytes for the total order.
    pub fn encode(self, sender: Sender) -> Bytes {
        match self {
            Self::Reserve(_, relations) => message::reserve(sender, relations),
            Self::Release(member, position) => message::release(sender, member, position),
        }
    }

    /// The session that waits for its delivery.
    fn session(self) -> Option<WorkerTicket> {
        match self {
            Self::Reserve(who, _) => Some(who),
            Self::Release(..) => None,
        }
    }
}

/// A request that waits until this member may reserve relations again.
#[derive(Debug)]
struct DeferredReservation {
    who: WorkerTicket,
    relations: Relations,
    /// Ticks since the request, and since the others have written something.
    age: u32,
    idle: u32,
    /// [`Reservations::rest`] at the last tick.
    left: u32,
}

/// This member's requests about reservations. The coordinator passes events in, and sends the
/// message that is [`due`](Self::due). An argument `all` has the reservations of all members, as of
/// the last delivery.
#[derive(Debug)]
pub struct Reserving {
    me: MemberId,
    /// Messages in the order in which they are sent. Only the first one may be on offer.
    unsent: VecDeque<ReservationMessage>,
    /// Token of the offer of the first message.
    offered: Option<u64>,
    /// Process slot of the session that has this member's reservation.
    session: Option<u32>,
    /// The session's request, while this member may not reserve anything.
    resting: Option<DeferredReservation>,
    /// Whether the session's reservation has not been ordered yet.
    undelivered: bool,
    /// Sessions that wait for the end of another member's reservation, by relation.
    kept_out: BTreeMap<u32, Vec<WorkerTicket>>,
    /// Age of each reservation in ticks, since this member first saw it.
    ages: BTreeMap<(MemberId, u64), u32>,
}

impl Reserving {
    pub fn new(me: MemberId) -> Reserving {
        Reserving {
            me,
            unsent: VecDeque::new(),
            offered: None,
            session: None,
            resting: None,
            undelivered: false,
            kept_out: BTreeMap::new(),
            ages: BTreeMap::new(),
        }
    }

    /// Requests a reservation of relations for this member, on behalf of a session.
    pub fn reserve(
        &mut self,
        who: WorkerTicket,
        relations: Relations,
        waits: bool,
        all: &Reservations,
        out: &mut Vec<Effect>,
    ) {
        if self.undelivered || all.position(self.me).is_some() {
            return out.push(Effect::verdict(who, Outcome::NotPrimary));
        }
        self.session = Some(who.0);
        self.undelivered = true;
        match all.rest(self.me) {
            left @ 1.. if waits => {
                self.resting = Some(DeferredReservation {
                    who,
                    relations,
                    age: 0,
                    idle: 0,
                    left,
                });
            }
            _ => self.enqueue(ReservationMessage::Reserve(who, relations)),
        }
    }

    /// Handles the end of a session's transaction without a changeset, which would have ended the
    /// reservation.
    pub fn release(&mut self, worker: u32, all: &Reservations, out: &mut Vec<Effect>) {
        if self.session != Some(worker) {
            return;
        }
        self.session = None;
        if let Some(DeferredReservation { who, .. }) = self.resting.take() {
            self.undelivered = false;
            return out.push(Effect::verdict(who, Outcome::NotPrimary));
        }
        // The engine answers an offer before any other event, so a request that is still here was
        // not sent.
        if let Some(at) = self.unsent.iter().position(|m| m.session().is_some())
            && let Some(ReservationMessage::Reserve(who, _)) = self.unsent.remove(at)
        {
            self.undelivered = false;
            out.push(Effect::verdict(who, Outcome::NotPrimary));
        }
        self.release_unused(all);
    }

    /// Adds a session that waits to change a relation, which another member has reserved.
    pub fn await_free(&mut self, who: WorkerTicket, relation: u32) {
        self.kept_out.entry(relation).or_default().push(who);
    }

    /// Records the verdict on a changeset that used this member's reservation. `who` is its worker,
    /// if the changeset is our own.
    pub fn used(&mut self, who: Option<WorkerTicket>) {
        if who.is_some_and(|(worker, _)| self.session == Some(worker)) {
            self.session = None;
        }
    }

    /// Records that this member's request has been ordered.
    pub fn delivered(&mut self, all: &Reservations) {
        self.undelivered = false;
        self.release_unused(all);
    }

    /// Handles a restored checkpoint. A request from before it is never delivered.
    pub fn restored(&mut self) {
        self.undelivered = false;
    }

    /// Ends reservations that have lasted too long. Several members may do so; the first message in
    /// the order ends the reservation.
    pub fn tick(&mut self, all: &Reservations, is_online: bool) {
        if let Some(resting) = &mut self.resting {
            let left = all.rest(self.me);
            resting.age += 1;
            resting.idle = if left < resting.left {
                0
            } else {
                resting.idle + 1
            };
            resting.left = left;
        }
        (self.ages).retain(|&(member, position), _| all.position(member) == Some(position));
        if !is_online {
            return;
        }
        for (member, position) in all.held() {
            let age = self.ages.entry((member, position)).or_default();
            *age += 1;
            if age.is_multiple_of(RESERVATION_TICKS) {
                self.enqueue(ReservationMessage::Release(member, position));
            }
        }
        self.release_unused(all);
    }

    /// Called after each event, with the last ordered GID. Queues a request that has waited for
    /// long enough, and answers the sessions whose relation has become free.
    pub fn settle(&mut self, all: &Reservations, gid: Gid, out: &mut Vec<Effect>) {
        let me = self.me;
        // If this member still may not reserve anything, the reservation is not granted.
        let is_due = |r: &mut DeferredReservation| {
            all.rest(me) == 0 || r.age >= REST_TICKS_MAX || r.idle >= REST_IDLE_TICKS
        };
        if let Some(DeferredReservation { who, relations, .. }) = self.resting.take_if(is_due) {
            self.enqueue(ReservationMessage::Reserve(who, relations));
        }
        if self.kept_out.is_empty() {
            return;
        }
        let is_free = |relation: &u32, _: &mut _| all.keeps_out(me, *relation).is_none();
        let freed = self.kept_out.extract_if(.., is_free);
        for who in freed.flat_map(|(_, waiting)| waiting) {
            out.push(Effect::verdict(who, Outcome::BarrierReached { gid }));
        }
    }

    /// The message to offer to the engine next.
    pub fn due(&self) -> Option<ReservationMessage> {
        let first = self.unsent.front().copied();
        first.filter(|_| self.offered.is_none())
    }

    /// Records that the message which was due is on offer with this token.
    pub fn offered(&mut self, token: u64) {
        self.offered = Some(token);
    }

    /// Records that the engine has accepted an offer. Returns the session that waits for its
    /// delivery.
    pub fn sent(&mut self, token: u64) -> Option<WorkerTicket> {
        self.offered.take_if(|offered| *offered == token)?;
        self.unsent.pop_front()?.session()
    }

    /// Records that the engine has refused an offer, so its message is due again.
    pub fn not_sent(&mut self, token: u64) {
        self.offered.take_if(|offered| *offered == token);
    }

    /// Refuses all requests, because this member can no longer order messages.
    pub fn refuse_all(&mut self, out: &mut Vec<Effect>) {
        self.offered = None;
        self.session = None;
        self.undelivered = false;
        let unsent = self.unsent.drain(..).filter_map(|m| m.session());
        let resting = self.resting.take().map(|r| r.who);
        let kept_out = std::mem::take(&mut self.kept_out).into_values().flatten();
        for who in unsent.chain(resting).chain(kept_out) {
            out.push(Effect::verdict(who, Outcome::NotPrimary));
        }
    }

    /// Ends this member's reservation if no session here has it.
    fn release_unused(&mut self, all: &Reservations) {
        if self.session.is_none()
            && !self.undelivered
            && let Some(position) = all.position(self.me)
        {
            self.enqueue(ReservationMessage::Release(self.me, position));
        }
    }

    fn enqueue(&mut self, message: ReservationMessage) {
        if !self.unsent.contains(&message) {
            self.unsent.push_back(message);
        }
    }
}
