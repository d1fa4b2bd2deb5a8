//! Reservations of relations, which give fairness to sessions that have lost too often.
//!
//! The effect of a reservation depends on the total order alone (`certifier/reservation.rs`). This
//! module sends the messages that begin and end reservations. A session requests a reservation. It
//! ends with the session's changeset, or by a message if there is none. A reservation that lasts
//! too long is ended too, because its member may be gone. So are the pins of a foreign commit.
//!
//! After a reservation, a member must leave the others as many transactions as they could not make.
//! A session that asks meanwhile, and holds nothing yet, waits for that.

use super::event::{Effect, GcsCommand, Outcome};
use super::in_flight::WorkerTicket;
use super::message::{self, Relations};
use super::step::Coordinator;
use crate::group_state::GroupState;
use crate::ids::{Gid, MemberId};
use crate::limits::{FOREIGN_COMMIT_TICKS, RESERVATION_TICKS, REST_IDLE_TICKS, REST_TICKS_MAX};
use std::collections::{BTreeMap, VecDeque};

/// A message that must be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReservationMessage {
    Reserve(WorkerTicket, Relations),
    Release(MemberId, u64),
    Unpin(Gid),
}

/// A request that waits until this member may reserve relations again.
#[derive(Debug)]
struct DeferredReservation {
    who: WorkerTicket,
    relations: Relations,
    /// Ticks since the request, and since the others have written something.
    age: u32,
    idle: u32,
    /// [`Replicated::rest`](super::replicated::Replicated::rest) at the last tick.
    left: u32,
}

/// This member's requests about reservations.
#[derive(Debug, Default)]
pub struct Reserving {
    /// Messages in the order in which they are sent. Only the first one may be on offer.
    wishes: VecDeque<ReservationMessage>,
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
    /// Age of the pins of each foreign commit in ticks, since this member first saw them.
    pin_ages: BTreeMap<Gid, u32>,
}

impl Reserving {
    /// Records the verdict on a changeset that used this member's reservation. `who` is its worker,
    /// if the changeset is our own.
    pub fn used(&mut self, who: Option<WorkerTicket>) {
        if who.is_some_and(|(worker, _)| self.session == Some(worker)) {
            self.session = None;
        }
    }

    /// Records that an own reservation has been ordered, or never will be.
    pub fn delivered(&mut self) {
        self.undelivered = false;
    }

    /// Records that the engine has accepted the message. Returns the session that waits for its
    /// delivery.
    pub fn sent(&mut self, token: u64) -> Option<WorkerTicket> {
        match self.take(token)? {
            ReservationMessage::Reserve(who, _) => Some(who),
            ReservationMessage::Release(..) | ReservationMessage::Unpin(_) => None,
        }
    }

    /// Records that the engine has refused the message, so it will be offered again.
    pub fn not_sent(&mut self, token: u64) {
        if self.offered == Some(token) {
            self.offered = None;
        }
    }

    fn take(&mut self, token: u64) -> Option<ReservationMessage> {
        self.offered.take_if(|offered| *offered == token)?;
        self.wishes.pop_front()
    }

    fn wish(&mut self, wish: ReservationMessage) {
        if !self.wishes.contains(&wish) {
            self.wishes.push_back(wish);
        }
    }
}

impl Coordinator {
    /// Requests a reservation of relations for this member, on behalf of a session.
    pub(super) fn reserve(
        &mut self,
        who: WorkerTicket,
        relations: Relations,
        waits: bool,
        out: &mut Vec<Effect>,
    ) {
        let busy = self.reserving.undelivered || self.own_reservation().is_some();
        if self.state != GroupState::Online || self.stopping || busy {
            return self.verdict(Some(who), Outcome::NotPrimary, out);
        }
        self.reserving.session = Some(who.0);
        self.reserving.undelivered = true;
        match self.replicated.rest(self.config.me) {
            left @ 1.. if waits => {
                self.reserving.resting = Some(DeferredReservation {
                    who,
                    relations,
                    age: 0,
                    idle: 0,
                    left,
                });
            }
            _ => self
                .reserving
                .wish(ReservationMessage::Reserve(who, relations)),
        }
    }

    /// Sends the request that waits, if it has waited for long enough. If this member still may not
    /// reserve anything, the reservation is not granted.
    fn begin_after_rest(&mut self) {
        let rests = self.replicated.rest(self.config.me) > 0;
        let is_due = |r: &mut DeferredReservation| {
            !rests || r.age >= REST_TICKS_MAX || r.idle >= REST_IDLE_TICKS
        };
        if let Some(DeferredReservation { who, relations, .. }) =
            self.reserving.resting.take_if(is_due)
        {
            self.reserving
                .wish(ReservationMessage::Reserve(who, relations));
        }
    }

    /// Handles the end of a session's transaction without a changeset, which would have ended the
    /// reservation.
    pub(super) fn release(&mut self, worker: u32, out: &mut Vec<Effect>) {
        let reserving = &mut self.reserving;
        if reserving.session != Some(worker) {
            return;
        }
        reserving.session = None;
        if let Some(DeferredReservation { who, .. }) = reserving.resting.take() {
            reserving.undelivered = false;
            return self.verdict(Some(who), Outcome::NotPrimary, out);
        }
        // The engine answers an offer before any other event, so a request that is still here was
        // not sent.
        let unsent = |wish: &ReservationMessage| matches!(wish, ReservationMessage::Reserve(..));
        if let Some(at) = reserving.wishes.iter().position(unsent)
            && let Some(ReservationMessage::Reserve(who, _)) = reserving.wishes.remove(at)
        {
            reserving.undelivered = false;
            self.verdict(Some(who), Outcome::NotPrimary, out);
        }
        self.release_own();
    }

    /// Adds a session that waits to change a relation, which another member has reserved.
    pub(super) fn await_free(&mut self, who: WorkerTicket, relation: u32, out: &mut Vec<Effect>) {
        if self.state != GroupState::Online || self.stopping {
            return self.verdict(Some(who), Outcome::NotPrimary, out);
        }
        self.reserving
            .kept_out
            .entry(relation)
            .or_default()
            .push(who);
    }

    /// Answers the sessions whose relation is no longer reserved by another member.
    pub(super) fn serve_kept_out(&mut self, out: &mut Vec<Effect>) {
        if self.reserving.kept_out.is_empty() {
            return;
        }
        let (me, gid) = (self.config.me, self.replicated.last_gid());
        let is_free = |relation: &u32, _: &mut _| !self.replicated.is_kept_out(me, *relation);
        let freed = self.reserving.kept_out.extract_if(.., is_free);
        for who in Vec::from_iter(freed.flat_map(|(_, waiting)| waiting)) {
            self.verdict(Some(who), Outcome::BarrierReached { gid }, out);
        }
    }

    /// Ends this member's reservation if no session here has it.
    pub(super) fn release_own(&mut self) {
        if self.reserving.session.is_none()
            && !self.reserving.undelivered
            && let Some(position) = self.own_reservation()
        {
            self.reserving
                .wish(ReservationMessage::Release(self.config.me, position));
        }
    }

    fn own_reservation(&self) -> Option<u64> {
        let mut all = self.replicated.reservations();
        all.find(|(member, _)| *member == self.config.me)
            .map(|(_, position)| position)
    }

    /// Ends reservations that have lasted too long. Several members may do so; the first message in
    /// the order ends the reservation.
    pub(super) fn end_old_reservations(&mut self) {
        let left = self.replicated.rest(self.config.me);
        if let Some(resting) = &mut self.reserving.resting {
            resting.age += 1;
            resting.idle = if left < resting.left {
                0
            } else {
                resting.idle + 1
            };
            resting.left = left;
        }
        let held: Vec<_> = self.replicated.reservations().collect();
        let ages = &mut self.reserving.ages;
        ages.retain(|key, _| held.contains(key));
        if self.state != GroupState::Online {
            return;
        }
        for key in held {
            let age = self.reserving.ages.entry(key).or_default();
            *age += 1;
            if age.is_multiple_of(RESERVATION_TICKS) {
                self.reserving
                    .wish(ReservationMessage::Release(key.0, key.1));
            }
        }
        self.release_own();
    }

    /// Counts a tick for the pins of foreign commits, and asks for the end of old ones.
    pub(super) fn end_old_pins(&mut self) {
        let ages = std::mem::take(&mut self.reserving.pin_ages);
        if self.state != GroupState::Online {
            return;
        }
        for gid in self.replicated.pins.foreign_commits() {
            let age = ages.get(&gid).map_or(1, |age| age + 1);
            self.reserving.pin_ages.insert(gid, age);
            if age.is_multiple_of(FOREIGN_COMMIT_TICKS) {
                self.reserving.wish(ReservationMessage::Unpin(gid));
            }
        }
    }

    /// Offers the next message to the engine.
    pub(super) fn serve_reserving(&mut self, out: &mut Vec<Effect>) {
        self.begin_after_rest();
        let Some(wish) = self.reserving.wishes.front().copied() else {
            return;
        };
        let may_send = !self.waiting.is_refused() && self.availability.may_send();
        if self.reserving.offered.is_some() || !may_send || self.in_flight.status_out() {
            return;
        }
        self.reported.0 = self.progress;
        self.quiet_ticks = 0;
        let payload = match wish {
            ReservationMessage::Reserve(_, relations) => message::reserve(self.sender(), relations),
            ReservationMessage::Unpin(gid) => message::unpin(self.sender(), gid),
            ReservationMessage::Release(member, position) => {
                message::release(self.sender(), member, position)
            }
        };
        let (token, payload) = self.in_flight.offer_status(payload);
        self.reserving.offered = Some(token);
        out.push(Effect::Gcs(GcsCommand::Multicast { token, payload }));
    }

    /// Refuses all requests, because this member can no longer order messages.
    pub(super) fn refuse_reserving(&mut self, out: &mut Vec<Effect>) {
        let wishes = std::mem::take(&mut self.reserving.wishes);
        let resting = self.reserving.resting.take().map(|r| r.who);
        self.reserving.offered = None;
        self.reserving.session = None;
        self.reserving.undelivered = false;
        let refused = wishes.into_iter().filter_map(|wish| match wish {
            ReservationMessage::Reserve(who, _) => Some(who),
            ReservationMessage::Release(..) | ReservationMessage::Unpin(_) => None,
        });
        let kept_out = std::mem::take(&mut self.reserving.kept_out);
        for who in refused
            .chain(resting)
            .chain(kept_out.into_values().flatten())
        {
            self.verdict(Some(who), Outcome::NotPrimary, out);
        }
    }
}
