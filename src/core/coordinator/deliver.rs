//! Handles the events of the total order: deliveries and their verdicts, views, checkpoints and
//! recovery.

use super::dispatch::{Payload, Work};
use super::event::{Effect, GcsCommand, Notice, Outcome, RecoveryAction};
use super::in_flight::{Auxiliary, Own, OwnWorker, Passed, WorkerTicket};
use super::message::{self, Message, MessageError};
use super::step::Coordinator;
use super::streaming::StreamingState;
use crate::bounds;
use crate::certifier::open_transactions::Fragments;
use crate::certifier::parameters::GroupParameters;
use crate::certifier::pins::PinStep;
use crate::certifier::replicated::Replicated;
use crate::certifier::ruling::{Ruling, Submission};
use crate::changeset::LockMode;
use crate::changeset::decode::Changeset;
use crate::changeset::header::{FLAG_AWAITED, FLAG_DETACHED, FLAG_SCHEMA, ISOLATION_SERIALIZABLE};
use crate::gcs::{self, Delivery};
use crate::group_state::GroupState;
use crate::ids::{Gid, MemberId, MessageId};
use crate::locks::enclosed::Decision;
use crate::locks::key::{Owner, Space};
use crate::past::verdicts;
use crate::writeset::database::{DATABASES, concerns_logins};
use crate::writeset::read_set::searched;
use crate::xact_log::message::Message as AboutIds;
use bytes::Bytes;

impl Coordinator {
    /// Handles the next event of the engine.
    pub(super) fn gcs(&mut self, event: gcs::Event, out: &mut Vec<Effect>) {
        self.waiting.engine_refuses(false);
        match event {
            gcs::Event::Deliver(delivery) => self.deliver(delivery, out),
            gcs::Event::View(view) => {
                // An engine also reports the view when it starts. Only a view for the current
                // position is an event of the order.
                if view.seq == self.replicated.seq {
                    self.end_of_entry(out);
                    self.last_index = 0;
                    let version = self.replicated.directory.version;
                    self.replicated.view(&view);
                    self.show_directory(version, out);
                }
                self.view = view.clone();
                out.push(Effect::SetView(view));
                self.follow_column_versions(out);
            }
            gcs::Event::Primary(primary) => {
                self.availability.primary(primary);
                if primary {
                    self.offer_held(out);
                }
            }
            gcs::Event::CaughtUp => self.caught_up(out),
            gcs::Event::ReadBarrier(number) => self.barrier_reached(number, out),
            gcs::Event::Restore { seq, gid, state } => self.restore(seq, gid, &state, out),
            gcs::Event::Removed => self.left(out),
            gcs::Event::Abandoned => self.abandoned = true,
            gcs::Event::LostLog(reason) => self.fail_until(RecoveryAction::Rejoin, reason, out),
            gcs::Event::Fatal(reason) => self.fail_until(RecoveryAction::Time, reason, out),
        }
    }

    fn deliver(&mut self, delivery: Delivery, out: &mut Vec<Effect>) {
        if delivery.index != self.last_index {
            self.end_of_entry(out);
            self.last_index = delivery.index;
        }
        let (seq, before) = (delivery.seq, self.replicated.seq);
        if seq != before + 1 {
            return self.fail(
                format!("delivery {seq} follows {before}: the order has a gap"),
                out,
            );
        }
        self.replicated.delivered(&delivery);
        let id = delivery.id;
        let capabilities = message::capabilities(&delivery.payload);
        self.heard.delivered(id, capabilities);
        let version = self.replicated.directory.version;
        self.role_delivered(id, message::role(&delivery.payload));
        self.show_directory(version, out);
        if id.member == self.config.me && id.incarnation > self.config.incarnation {
            let reason = format!(
                "message {id} is of a later incarnation of this member: its files are older than they were"
            );
            return self.fail_until(RecoveryAction::Rejoin, reason, out);
        }
        let mut own = None;
        if (id.member, id.incarnation) == (self.config.me, self.config.incarnation) {
            own = self.in_flight.delivered(id.number);
            let wrong = match &own {
                Some(own) if message::is_delivery_of(own.payload(), &delivery.payload) => None,
                Some(_) => Some("with other content: a copy of this server has been at work"),
                None => Some("out of its turn"),
            };
            if let Some(how) = wrong {
                let reason = format!("own message {id} was delivered {how}");
                return self.fail_until(RecoveryAction::Rejoin, reason, out);
            }
        }
        match message::parse(&delivery.payload) {
            Ok(Message::Changeset(report, bytes)) => {
                let own = own.and_then(Own::into_worker);
                match message::decision(&delivery.payload) {
                    Some(decision) => self.enclosing(&delivery, decision, bytes, own, out),
                    None => self.changeset(&delivery, bytes, own, out),
                }
                self.replicated.report(id.member, report);
            }
            Ok(Message::Status(report, point)) => {
                self.replicated.report(id.member, report);
                if self
                    .replicated
                    .vote(id.member, point)
                    .contains(&self.config.me)
                {
                    let gid = self.replicated.last_gid();
                    let reason =
                        format!("this member's verdicts up to GID {gid} differ from the group's");
                    return self.fail_until(RecoveryAction::Resync, reason, out);
                }
            }
            Ok(Message::Past(report, message)) => {
                self.replicated.report(id.member, report);
                let version = self.replicated.directory.version;
                self.replicated.recall(id.member, message);
                self.show_directory(version, out);
                self.follow_roster(out);
            }
            Ok(Message::Fragment(report, head, bytes)) => {
                self.replicated.report(id.member, report);
                let kept = self.replicated.fragment(&delivery, head);
                let fragments = self.replicated.fragments(id, head.of).filter(|_| kept);
                let first = fragments.and_then(Fragments::first);
                if let Some(fragments) = fragments
                    && id.member != self.config.me
                {
                    let (base, may_begin) = (report.committed, self.state == GroupState::Online);
                    let source = (id.member, message::database(&delivery.payload));
                    self.dispatch
                        .stream_fragment(source, fragments, base, bytes, may_begin, out);
                    match first.map(|first| (first, self.dispatch.streamed.early(first))) {
                        // The origin may go on, but not commit.
                        Some((first, StreamingState::Awaited)) => {
                            self.say_applied(first, Some(head.number), out)
                        }
                        Some((first, StreamingState::No)) if head.number == 0 => {
                            self.say_applied(first, None, out)
                        }
                        _ => {}
                    }
                }
                if let Some(Auxiliary::Fragment(ticket)) = own.and_then(|own| own.ahead()) {
                    match first {
                        Some(first) => self.pace(first, ticket, head.number + 1, out),
                        None => self.verdict(Some(ticket), Outcome::Fragment { kept }, out),
                    }
                }
            }
            Ok(Message::Drop(report, of)) => {
                self.replicated.report(id.member, report);
                self.replicated.drop_fragments(id, of);
            }
            Ok(Message::Applied(report, first, fragments)) => {
                self.replicated.report(id.member, report);
                self.stream_applied(id.member, first, fragments, out);
            }
            Ok(Message::Swap(report, content)) => {
                self.replicated.report(id.member, report);
                out.push(Effect::Swap(seq, id.member, content));
            }
            Ok(Message::Locks(report, order)) => {
                self.replicated.report(id.member, report);
                let version = self.replicated.directory.version;
                self.replicated.change_directory(id, order);
                self.show_directory(version, out);
            }
            Ok(Message::Unpin(report, gid)) => {
                self.replicated.report(id.member, report);
                self.replicated.pins.unpin(gid);
                self.follow_foreign(out);
            }
            Ok(Message::Level(report, level)) => {
                self.replicated.report(id.member, report);
                self.replicated.raise_level(level);
                self.follow_roster(out);
                self.check_level(out);
            }
            Ok(Message::Minor(report, minor)) => {
                self.replicated.report(id.member, report);
                self.replicated.set_minor(id.member, minor);
                self.follow_column_versions(out);
            }
            Ok(Message::ColumnVersions(report, highest)) => {
                self.replicated.report(id.member, report);
                self.give_column_versions(highest, own.and_then(|own| own.ahead()), out);
            }
            Ok(Message::Answer(report, question, objection)) => {
                self.replicated.report(id.member, report);
                self.answered((question, objection), id.member, out);
            }
            Ok(Message::NoRoom(report, first)) => {
                self.replicated.report(id.member, report);
                if let Some((member, incarnation, of)) = self.replicated.end_for_room(first)
                    && (member, incarnation) == self.identity()
                {
                    out.push(Effect::DroppedForRoom(of));
                }
            }
            Err(error @ MessageError::Version(_)) => {
                let reason =
                    format!("the group log has a {error}: it was written by another build");
                return self.fail(reason, out);
            }
            // All members get the same bytes, so all of them skip this message.
            Err(MessageError::Length(_) | MessageError::Kind(_)) => {}
        }
        if (id.member, id.incarnation) == (self.config.me, self.config.incarnation) {
            self.serve_ordered(id.number, out);
        }
        if self.sends() {
            // After a delivery the engine may have room for a message that it refused.
            self.offer_held(out);
        }
    }

    /// Counts a changeset whose keys were certified, and tells writers of its searches.
    fn certified(&mut self, changeset: &Changeset<'_>, ruling: &Ruling, out: &mut Vec<Effect>) {
        if changeset.header().isolation == ISOLATION_SERIALIZABLE {
            // Writers learn of the search even if this transaction fails because of them. So a
            // retry can pass.
            out.extend(changeset.keys().filter_map(|key| {
                let (relation, detail) = (key.relation, searched(&key)?);
                Some(Effect::Searched { relation, detail })
            }));
        }
        self.counts.contention.certified += 1;
        self.counts.contention.contended += u64::from(is_contended(changeset, ruling));
    }

    /// Handles a delivered changeset that has enclosed locks. Without them, it is skipped.
    fn enclosing(
        &mut self,
        delivery: &Delivery,
        decision: Decision,
        bytes: Bytes,
        own: Option<OwnWorker>,
        out: &mut Vec<Effect>,
    ) {
        let (before, ticket) = (self.replicated.last_gid(), own.map(|own| own.ticket));
        if decision.holds_in(&self.replicated.directory) {
            self.changeset(delivery, bytes, own, out);
        } else if let Decision::Refused { relation } = decision {
            self.counts.contention.certified += 1;
            self.counts.contention.contended += 1;
            self.verdict(ticket, Outcome::Locked { relation }, out);
        } else {
            self.verdict(ticket, Outcome::AskFirst, out);
        }
        let (id, has_passed) = (delivery.id, self.replicated.last_gid() > before);
        out.push(Effect::Enclosed { id, has_passed });
    }

    /// Handles a delivered changeset. If it passes, and its worker on this member still waits, that
    /// worker commits it; otherwise a helper does.
    fn changeset(
        &mut self,
        delivery: &Delivery,
        bytes: Bytes,
        own: Option<OwnWorker>,
        out: &mut Vec<Effect>,
    ) {
        let (ticket, origin) = (own.as_ref().map(|own| own.ticket), delivery.id.member);
        // A changeset that can't be decoded gets no GID on any member. Compressed rows are the
        // exception: only helpers decode them.
        let Some(changeset) = self.open(&bytes, delivery.id) else {
            return self.verdict(ticket, Outcome::Malformed, out);
        };
        let (header, outline) = (changeset.header(), changeset.outline());
        let (claim, step) = (message::claim(&delivery.payload), PinStep::of(&changeset));
        let ahead = changeset.fragments().map(|list| list.of);
        let streamed = ahead.and_then(|of| self.replicated.fragments(delivery.id, of)?.first());
        let question = message::question(&delivery.payload);
        let submission = Submission {
            id: delivery.id,
            changeset: &changeset,
            step: step.as_ref(),
            claim,
            question,
        };
        let mut ruling = (self.replicated).rule(&submission, self.config.parameters.digest_gids);
        self.follow_foreign(out);
        let is_unjudged = matches!(ruling, Ruling::FragmentsLost | Ruling::Fenced);
        if !is_unjudged && !matches!(ruling, Ruling::Unanswered) {
            self.certified(&changeset, &ruling, out);
        }
        if let Ruling::Accepted(accepted) = &mut ruling {
            self.overtaken(accepted, out);
        }
        if let Some(of) = ahead.filter(|_| !matches!(ruling, Ruling::Late(_))) {
            self.replicated.drop_fragments(delivery.id, of);
        }
        if let Some(question) = question {
            let gid = matches!(ruling, Ruling::Accepted(_)).then(|| self.replicated.last_gid());
            out.push(Effect::Notice(Notice::Closed(question, gid)));
        }
        let accepted = match ruling {
            Ruling::Accepted(accepted) => Ok(accepted),
            Ruling::Late(claim) => {
                return self.opened(delivery.seq, (claim, bytes.clone()), own, out);
            }
            Ruling::FragmentsLost => Err(Outcome::FragmentsLost),
            Ruling::Fenced => Err(Outcome::Fenced),
            Ruling::Unanswered => Err(Outcome::Dependent { relation: 0 }),
            Ruling::Refused(refusal) => Err(Outcome::Refused(refusal)),
            Ruling::Reserved(relation, _) => Err(Outcome::Locked { relation }),
            Ruling::Conflict(relation, gid, origin) => Err(Outcome::Conflict {
                relation,
                gid,
                origin,
            }),
            Ruling::BelowFloor => Err(Outcome::BelowFloor),
        };
        let (gid, depends_on, fragments) = match accepted {
            Ok(accepted) => (accepted.gid, accepted.depends_on, accepted.fragments),
            Err(outcome) => {
                self.counts.certification_failures += u64::from(own.is_some() && !is_unjudged);
                return self.verdict(ticket, outcome, out);
            }
        };
        let (detached, database) = (header.flags & FLAG_DETACHED != 0, header.database_number());
        let time = self.replicated.commit_time(header);
        if header.flags & FLAG_SCHEMA != 0 || matches!(step, Some(PinStep::Decide { .. })) {
            let logins = changeset.keys().any(concerns_logins);
            out.push(Effect::CatalogsChange { gid, logins });
        }
        if self.upgrade.is_current {
            // The transaction of a hold goes on, and keeps its locks.
            let claim = claim.filter(|_| !matches!(step, Some(PinStep::Hold { .. })));
            out.push(Effect::Passed { gid, origin, claim });
            out.extend(detached.then(|| will_draw(&changeset)).flatten());
        }
        if origin == self.config.me {
            self.passive.last_own = gid;
        }
        if self.is_passive() {
            return self.verdict(ticket, Outcome::Unknown, out);
        }
        // Keys don't say which changes need the schema of which other change. So a schema change is
        // applied alone.
        let depends_on = if header.flags & FLAG_SCHEMA != 0 {
            self.schema_gid = gid;
            if detached && (database == 0 || changeset.keys().any(|key| key.relation == DATABASES))
            {
                self.dispatch.databases_change(gid);
            }
            Gid(gid.0 - 1)
        } else {
            let stock_keys = self.exact_after().filter(|end| *end < gid);
            depends_on.max(self.schema_gid.max(stock_keys.unwrap_or_default()))
        };
        if header.flags & FLAG_AWAITED != 0 && origin != self.config.me {
            self.waiting.report_when_committed(gid);
        }
        if gid <= self.config.recovered {
            return;
        }
        self.counts.passed += u64::from(own.is_some());
        let adopted = self.in_flight.take_adopted(gid);
        if adopted.is_some() && gid <= self.progress.committed {
            return;
        }
        let waiting = match own {
            Some(own) if !own.abandoned && !detached => Some(own.ticket),
            _ => adopted,
        };
        if let Some(worker) = waiting {
            let passed = Passed {
                ticket: worker,
                changeset: bytes,
                outline,
                depends_on,
                time,
                origin,
                fragments,
            };
            self.in_flight.pass(gid, passed);
            // A worker that was adopted has its verdict from the earlier coordinator, and no
            // `ticket` here.
            return self.verdict(ticket, Outcome::Pass { gid, time }, out);
        }
        if detached {
            self.verdict(ticket, Outcome::BarrierReached { gid }, out);
        }
        if let Some(first) = streamed {
            self.dispatch.stream_passed(first, gid);
        }
        let work = Work {
            database,
            depends_on,
            time,
            origin,
            outline,
            removes_files: changeset.may_remove_files(),
            payload: Payload::Memory(bytes),
            fragments,
            replay_for: ticket.filter(|_| !detached),
            attempts: 0,
            not_before: 0,
            was_blocked: false,
        };
        self.dispatch.push(gid, work, delivery);
    }

    /// Decodes a changeset. Returns `None` if it is damaged or names another sender than its
    /// message.
    fn open<'a>(&self, bytes: &'a [u8], id: MessageId) -> Option<Changeset<'a>> {
        let changeset = Changeset::parse(bytes).ok()?;
        let header = changeset.header();
        let sender = (header.group, header.origin, header.incarnation);
        (sender == (self.config.group, id.member, id.incarnation)).then_some(changeset)
    }

    /// Takes a checkpoint if one is due. Regular checkpoints depend only on what was delivered
    /// since the last one, and lie at ends of log entries. So all members take them at the same
    /// positions.
    ///
    /// If much is delivered between two of them, this member takes additional ones, so that the log
    /// before them can be removed.
    fn end_of_entry(&mut self, out: &mut Vec<Effect>) {
        if self.last_index == 0 {
            return;
        }
        let GroupParameters {
            checkpoint_messages,
            checkpoint_bytes,
            ..
        } = self.config.parameters;
        let state = if self.replicated.checkpoint_due(checkpoint_messages) {
            bounds::CHECKPOINT_EVERY_MESSAGES.note(true);
            self.replicated.checkpoint()
        } else if self.replicated.is_long(checkpoint_bytes)
            && !verdicts::has_only_regular_checkpoints(self.level())
        {
            self.replicated.checkpoint_between()
        } else {
            return;
        };
        let (seq, gid) = (self.replicated.seq, self.replicated.last_gid());
        out.push(Effect::Gcs(GcsCommand::Checkpoint {
            seq,
            gid,
            state: state.into(),
            refers_to: self.replicated.oldest_fragment(),
        }));
    }

    /// Tells the lock manager of the directory, if that has another version than `before`.
    pub(super) fn show_directory(&mut self, before: u64, out: &mut Vec<Effect>) {
        let directory = &self.replicated.directory;
        if directory.version != before {
            if self.upgrade.is_current && self.replicated.is_current() {
                let copy = Box::new(directory.clone());
                out.push(Effect::Directory(copy, self.replicated.last_gid()));
            }
            self.follow_roster(out);
        }
    }

    /// Answers a session that asks for a prepared transaction in its way.
    pub(super) fn tell_holder(
        &mut self,
        who: WorkerTicket,
        (hash, mode): (u64, LockMode),
        after: Gid,
        out: &mut Vec<Effect>,
    ) {
        let outcome = match self.replicated.pins.next_holder(hash, mode, after) {
            Some(gid) => Outcome::Conflict {
                relation: 0,
                gid,
                origin: MemberId::default(),
            },
            None => Outcome::BarrierReached {
                gid: self.replicated.last_gid(),
            },
        };
        self.verdict(Some(who), outcome, out);
    }

    /// Replaces the state by a checkpoint. The checkpoint must not contain transactions that this
    /// copy of the data lacks, unless this member is passive.
    fn restore(&mut self, seq: u64, gid: Gid, state: &[u8], out: &mut Vec<Effect>) {
        let restored = match Replicated::decode(state, &self.config.parameters) {
            Ok(restored) => restored,
            Err(error) => return self.fail(error, out),
        };
        if (restored.seq, restored.last_gid()) != (seq, gid) {
            let (s, g) = (restored.seq, restored.last_gid());
            let reason =
                format!("the checkpoint of position {seq}, GID {gid} is of position {s}, GID {g}");
            return self.fail(reason, out);
        }
        let mine = self.config.recovered.max(self.replicated.last_gid());
        if gid > mine && !self.skips_to(gid, restored.role(self.config.me), out) {
            let reason = format!(
                "the group's oldest retained checkpoint is at GID {gid}, but this copy has only GID {mine}: \
                 it needs a new copy of the data"
            );
            return self.fail_until(RecoveryAction::Resync, reason, out);
        }
        if self.in_flight.awaits_delivery() || self.asking.has_own() {
            let reason =
                "this member lagged beyond the group's log while transactions were in flight";
            return self.fail_until(RecoveryAction::Time, reason.into(), out);
        }
        self.replicated = restored;
        self.restored_seq = seq;
        // The lock manager may have missed the ends of transactions, even if the version is its
        // own.
        self.show_directory(0, out);
        self.show_questions(out);
        self.in_flight.restored();
        self.waiting.restored(self.in_flight.last_sent());
        self.last_index = 0;
        self.follow_column_versions(out);
        self.check_level(out);
    }

    fn caught_up(&mut self, out: &mut Vec<Effect>) {
        let (ordered, recovered) = (self.replicated.last_gid(), self.config.recovered);
        if ordered < recovered {
            return self.fail(
                format!(
                    "this copy has GID {recovered}, but the group's order ends at GID {ordered}: \
                     its data is of another history"
                ),
                out,
            );
        }
        self.availability.caught_up(ordered);
    }
}

/// Whether a transaction has met another one. As a rule, its first key is that of its first lock.
fn is_contended(changeset: &Changeset, ruling: &Ruling) -> bool {
    let Ruling::Accepted(accepted) = ruling else {
        return true;
    };
    (changeset.keys().next()).is_some_and(|first| accepted.depends_on > first.lock_gid)
}

fn will_draw(changeset: &Changeset<'_>) -> Option<Effect> {
    let AboutIds::OpenToDraw {
        database,
        sequence,
        slot,
    } = AboutIds::of(changeset)?
    else {
        return None;
    };
    let member = changeset.header().origin;
    Some(Effect::WillDraw(
        Owner { member, slot },
        Space(sequence, database),
    ))
}
