//! Multicasts of this member: they are accepted from workers, offered to the engine, refused or
//! abandoned.

use super::dispatch::{Payload, Work};
use super::event::{Effect, GcsCommand, Outcome};
use super::in_flight::{Abandoned, Asker, Auxiliary, Passed, WorkerTicket};
use super::message;
use super::step::Coordinator;
use crate::certifier::pins::PinStep;
use crate::changeset::decode::Changeset;
use crate::changeset::fragment::{FragmentsOf, decode_header};
use crate::gcs::{Chunks, Refused};
use crate::group_state::GroupState;
use crate::ids::MessageId;
use crate::locks::directory::{Claim, Order};
use bytes::Bytes;

impl Coordinator {
    /// Accepts a changeset from a worker.
    pub(super) fn multicast(
        &mut self,
        ticket: WorkerTicket,
        changeset: Chunks,
        claim: Option<Claim>,
        encloses: bool,
        out: &mut Vec<Effect>,
    ) {
        if self.state != GroupState::Online || self.stopping {
            return self.verdict(Some(ticket), Outcome::NotPrimary, out);
        }
        // The changeset is checked when it is delivered, here as on every member.
        let message = match claim {
            Some(claim) if encloses => message::enclosing(self.sender(), claim, changeset),
            Some(claim) => message::claimed(self.sender(), claim, changeset),
            None => message::changeset(self.sender(), changeset),
        };
        self.reported.0 = self.progress;
        self.quiet_ticks = 0;
        self.in_flight.hold(ticket, message);
        self.offer_held(out);
    }

    /// Accepts a fragment from a worker whose transaction continues.
    pub(super) fn fragment(
        &mut self,
        ticket: WorkerTicket,
        database: u32,
        fragment: Chunks,
        out: &mut Vec<Effect>,
    ) {
        let head = fragment
            .first()
            .and_then(|header| decode_header(&header, fragment.len()));
        let is_its = head.is_some_and(|h| (h.of.worker, h.of.ticket) == ticket);
        if self.state != GroupState::Online || self.stopping || !is_its {
            return self.verdict(Some(ticket), Outcome::Fragment { kept: false }, out);
        }
        let message = message::fragment_in(self.sender(), database, fragment);
        self.reported.0 = self.progress;
        self.quiet_ticks = 0;
        let what = Auxiliary::Fragment(ticket);
        self.in_flight.hold_ahead(what, message);
        self.offer_held(out);
    }

    /// Announces that no changeset follows a worker's fragments. The message goes after the
    /// fragments that were sent.
    pub(super) fn drop_fragments(&mut self, ticket: WorkerTicket, out: &mut Vec<Effect>) {
        self.in_flight.withdraw_ahead(ticket);
        let (worker, ticket) = ticket;
        let of = FragmentsOf { worker, ticket };
        let payload = message::drop_fragments(self.sender(), of);
        self.in_flight
            .hold_ahead(Auxiliary::Drop((worker, ticket)), payload.into());
        if self.sends() {
            self.offer_held(out);
        }
    }

    /// Accepts a message of a hot swap.
    pub(super) fn swap(&mut self, content: &[u8], out: &mut Vec<Effect>) {
        if self.sends() {
            let payload = message::swap(self.sender(), content);
            self.in_flight
                .hold_ahead(Auxiliary::Control, payload.into());
            self.offer_held(out);
        }
    }

    /// Accepts an order of the lock manager.
    pub(super) fn order(&mut self, order: Order, out: &mut Vec<Effect>) {
        if self.state == GroupState::Online {
            let payload = message::locks(self.sender(), order);
            self.in_flight
                .hold_ahead(Auxiliary::Control, payload.into());
            self.offer_held(out);
        }
    }

    /// Offers the oldest held message to the engine. The next one follows when the engine has
    /// accepted it.
    pub(super) fn offer_held(&mut self, out: &mut Vec<Effect>) {
        if let Some((token, payload)) = self.in_flight.offer() {
            out.push(Effect::Gcs(GcsCommand::Multicast { token, payload }));
        }
    }

    /// Offers the next message about old pins, in place of a status message.
    pub(super) fn offer_due(&mut self, out: &mut Vec<Effect>) {
        if !self.may_send_status() {
            return;
        }
        if let Some(gid) = self.pin_expiry.due()
            && self.state == GroupState::Online
        {
            let token = self.offer_status(message::unpin(self.sender(), gid), out);
            self.pin_expiry.offered(token, gid);
        }
    }

    /// Offers a message that reports this member's positions, ahead of the held ones. Returns the
    /// token of the offer.
    pub(super) fn offer_status(&mut self, payload: Bytes, out: &mut Vec<Effect>) -> u64 {
        self.reported.0 = self.progress;
        self.quiet_ticks = 0;
        let (token, payload) = self.in_flight.offer_status(payload);
        out.push(Effect::Gcs(GcsCommand::Multicast { token, payload }));
        token
    }

    /// Handles the engine's answer to an offer.
    pub(super) fn sent(
        &mut self,
        token: u64,
        result: Result<MessageId, Refused>,
        out: &mut Vec<Effect>,
    ) {
        match result {
            Ok(id) => {
                debug_assert_eq!(
                    (id.member, id.incarnation),
                    (self.config.me, self.config.incarnation)
                );
                self.in_flight.sent(token, id.number);
                self.pin_expiry.sent(token);
                self.offer_held(out);
            }
            // This may end before writes are refused; see `Availability`.
            Err(Refused::Busy | Refused::NotPrimary) => {
                self.in_flight.hold_again(token);
                self.waiting.engine_refuses(true);
            }
            Err(Refused::TooBig) => {
                let asker = self.in_flight.drop_offer(token);
                self.refuse(asker, Outcome::TooBig, out);
            }
        }
    }

    /// Refuses all held messages. Their workers know for certain that nothing was sent.
    pub(super) fn refuse_held(&mut self, out: &mut Vec<Effect>) {
        self.refuse_late(out);
        for asker in self.in_flight.refuse_held() {
            self.refuse(Some(asker), Outcome::NotPrimary, out);
        }
    }

    /// Tells a worker that its message was not sent. `outcome` is the result for a changeset.
    pub(super) fn refuse(&mut self, asker: Option<Asker>, outcome: Outcome, out: &mut Vec<Effect>) {
        match asker {
            Some(Asker::Changeset(ticket)) => self.verdict(Some(ticket), outcome, out),
            Some(Asker::Fragment(ticket)) => {
                self.verdict(Some(ticket), Outcome::Fragment { kept: false }, out);
            }
            None => {}
        }
    }

    /// Handles a worker that will not commit its multicast.
    pub(super) fn abandon(&mut self, ticket: WorkerTicket, out: &mut Vec<Effect>) {
        match self.in_flight.abandon(ticket) {
            Abandoned::Over => self.withdraw_late(ticket, out),
            Abandoned::Sent => {}
            Abandoned::Unsent => self.verdict(Some(ticket), Outcome::Withdrawn, out),
            Abandoned::Passed(gid, passed) => {
                let Passed {
                    changeset,
                    outline,
                    depends_on,
                    time,
                    origin,
                    fragments,
                    ..
                } = passed;
                let reopened = Changeset::reopen(&changeset, outline).expect("it has passed");
                let database = reopened.header().database_number();
                // A helper passes the turn of every prepared transaction.
                let is_replay = !matches!(PinStep::of(&reopened), Some(PinStep::Prepare { .. }));
                let removes_files = reopened.may_remove_files();
                let payload = Payload::Memory(changeset);
                let work = Work {
                    database,
                    depends_on,
                    time,
                    origin,
                    outline,
                    removes_files,
                    payload,
                    fragments,
                    replay_for: is_replay.then_some(ticket),
                    attempts: 0,
                    not_before: 0,
                    was_blocked: false,
                };
                self.dispatch.replay(gid, work);
            }
        }
    }
}
