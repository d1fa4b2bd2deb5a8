//! Carries out the effects of the replica in this server.

use super::{PgHost, own_dir};
use crate::member::postgres::Postgres;
use crate::member::resync::Resyncer;
use crate::member::resync::transfers::TransferEnd;
use crate::member::{cancels, collations, subscription};
use crate::pg::background::Background;
use crate::pg::victim::{self, Cause, Local};
use crate::pg::{decoding, elog, resync, shmem, sys};
use crate::process::announce::announce;
use crate::process::wait::{self, Topic};
use crate::process::{databases, disks, singleton, starting};
use bytes::Bytes;
use pgr_core::certifier::pins;
use pgr_core::changeset::decode::Changeset;
use pgr_core::codec::Codec;
use pgr_core::column_version::FILLER_BYTES_MAX;
use pgr_core::coordinator::Outcome;
use pgr_core::datadir::resync_files;
use pgr_core::gcs::{MemberInfo, View};
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::Grant;
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::request::Answer;
use pgr_core::replica::{Effect, Placement, Severity};
use pgr_core::runtime::rejoin;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::imsg::message::{ApplyRequest, ToHelper, ToWorker};
use std::path::Path;
use std::sync::atomic::Ordering;

impl PgHost {
    pub(super) fn effect(&mut self, effect: Effect) {
        match effect {
            Effect::Send(..) | Effect::Read { .. } => unreachable!("the loop does its own I/O"),
            Effect::Verdict {
                worker,
                ticket,
                outcome,
            } => self.verdict(worker, ticket, outcome),
            Effect::Answer(Ticket { slot, number }, answer) => {
                self.outbox
                    .answer_soon(SlotNo(slot), ToWorker::Locks { number, answer });
            }
            Effect::Grant(ticket, grant) => self.grant(ticket, &grant),
            Effect::Findings(Ticket { slot, number }, findings) => {
                let message = self.long_answers.post(number, &findings.encode());
                self.outbox.answer_soon(SlotNo(slot), message);
            }
            Effect::Wake(slot) => self.outbox.wake_soon(SlotNo(slot)),
            Effect::ToHelper(helper, message) => self.tell_helper(helper, message),
            Effect::MoveHelper { helper, database } => self.helpers.move_to(helper, database),
            Effect::StartMaintenanceWorker(job_slot) => {
                drop(Background::MaintenanceWorker.start(job_slot as u32))
            }
            Effect::Signal { pid, terminates } => Postgres(self.shared).signal(pid, terminates),
            Effect::Cancel(request) => cancels::serve(&request),
            Effect::AbortIdle(of) => self.abort(SlotNo(of.worker), of.ticket, Cause::LOG),
            Effect::DroppedForRoom(of) => {
                let slot = self.shared.slot(SlotNo(of.worker));
                slot.no_room_ticket.store(of.ticket, Ordering::SeqCst);
            }
            Effect::HasColumnVersions(last) => self.has_column_versions(last),
            Effect::Late((worker, ticket)) => {
                let slot = self.shared.slot(SlotNo(worker));
                slot.late_ticket.store(ticket, Ordering::SeqCst);
            }
            Effect::Searched(relation, detail) => {
                let now = shmem::order().shown();
                shmem::sessions().search_hints.want(relation, detail, now);
            }
            Effect::CatalogsChange(gid, logins) => {
                shmem::reports().catalog_gid.store(gid.0, Ordering::SeqCst);
                if logins {
                    shmem::reports().login_gid.store(gid.0, Ordering::SeqCst);
                }
            }
            Effect::State(state, placement) => self.state(state, placement),
            Effect::Placement(placement) => {
                if place(placement, shmem::group().is_online()) {
                    subscription::wake_launcher();
                }
            }
            Effect::View(view) => show_view(&view),
            Effect::Remember(others) => remember(&others),
            Effect::Collations(differing) => collations::set_differing(differing),
            Effect::Swap(seq, from, content) => {
                self.moving.delivered(seq, from, content);
                wait::notify(Topic::Group);
            }
            Effect::Transfer(from, frame) => self.transfers.frame(TransferEnd::Member(from), frame),
            Effect::Log(Severity::Log, news) => tell(sys::LOG, &news),
            Effect::Log(Severity::Warning, news) => tell(sys::WARNING, &news),
            Effect::Stalled(true) => tell(sys::WARNING, &disks::problem()),
            Effect::Stalled(false) => tell(sys::LOG, "this server is no longer stalled"),
            Effect::Lagging(true) => tell(sys::LOG, disks::LAGS),
            Effect::Lagging(false) => tell(sys::LOG, "this server keeps up again"),
            Effect::StoppedApplying(reason) => self.stopped_applying(&reason),
            Effect::GiveUp(reason) => self.broken = Some(reason),
            Effect::Fail(reason, _) => {
                close_database(&reason);
                let news = "this server takes no further part in its replication group";
                elog::log(sys::WARNING, &format!("{news}: {reason}"));
            }
        }
    }

    fn has_column_versions(&mut self, last: u64) {
        shmem::group().set_column_versions(true);
        if self.has_data
            && let Err(error) = decoding::fill_wal(last, FILLER_BYTES_MAX)
        {
            self.broken = Some(format!("could not write WAL: {error}"));
        }
    }

    fn grant(&mut self, Ticket { slot, number }: Ticket, grant: &Grant) {
        let answer = Answer::Granted { gid: grant.gid };
        let message = match grant.is_plain() {
            true => ToWorker::Locks { number, answer },
            false => self.long_answers.post(number, &grant.encoded()),
        };
        self.outbox.answer_soon(SlotNo(slot), message);
    }

    fn verdict(&mut self, worker: u32, ticket: u64, outcome: Outcome) {
        let message = match outcome {
            Outcome::Refused(refusal) => ToWorker::Refused {
                ticket,
                reason: refusal.to_bits(),
            },
            Outcome::Dependent { relation } => ToWorker::Dependent { ticket, relation },
            Outcome::Fenced => ToWorker::Fenced { ticket },
            Outcome::Pass { gid, time } => {
                return self.outbox.pass(SlotNo(worker), ticket, gid, time);
            }
            Outcome::Conflict {
                relation,
                gid,
                origin,
            } => ToWorker::Conflict {
                ticket,
                relation,
                gid,
                origin,
            },
            Outcome::BarrierReached { gid } => ToWorker::BarrierReached { ticket, gid },
            Outcome::Locked { relation } => ToWorker::Locked { ticket, relation },
            Outcome::AskFirst => ToWorker::AskFirst { ticket },
            Outcome::ColumnVersions { first } => ToWorker::ColumnVersions { ticket, first },
            Outcome::BelowFloor => ToWorker::BelowFloor { ticket },
            Outcome::Fragment { kept } => ToWorker::Fragment { ticket, kept },
            Outcome::FragmentsLost => ToWorker::FragmentsLost { ticket },
            Outcome::NotPrimary => ToWorker::NotPrimary { ticket },
            Outcome::TooBig | Outcome::Malformed => {
                elog::log(
                    sys::WARNING,
                    &format!("a changeset was refused before it was sent: {outcome:?}"),
                );
                ToWorker::NotPrimary { ticket }
            }
            // No worker waits for these answers. It has rolled back, or waits for its turn, or
            // learns from the group's state that there will be no answer.
            Outcome::Withdrawn | Outcome::Replayed { .. } | Outcome::Unknown => return,
        };
        self.answer(SlotNo(worker), message);
    }

    fn tell_helper(&mut self, helper: u32, message: ToHelper<Bytes>) {
        if let ToHelper::Apply(request) = &message {
            shmem::reports()
                .ordered_gid
                .fetch_max(request.gid.0, Ordering::Relaxed);
            if request.origin == shmem::group().me() || Some(request.origin) == self.former {
                self.replayed.extend(committed_xid(request));
            }
        }
        if let (ToHelper::StreamEnd { .. }, Some(slot)) = (&message, self.helpers.slot(helper)) {
            self.interrupt_stream(slot);
        }
        if let Err(reason) = self.outbox.queue(helper, message) {
            self.broken = Some(reason);
        }
    }

    fn state(&mut self, state: GroupState, placement: Placement) {
        // This must precede the start of replication for the database, so that its subscription
        // workers can continue.
        let begins = place(placement, state == GroupState::Online);
        if state == GroupState::Online {
            if shmem::group().database.load(Ordering::SeqCst) == 0 {
                shmem::group()
                    .database
                    .store(starting::database(), Ordering::SeqCst);
            }
            if let Err(e) = resync_files::settle(Path::new(shmem::DATA_DIR)) {
                elog::log(
                    sys::WARNING,
                    &format!("could not note that the copy is in use: {e}"),
                );
            }
            self.helpers.begin();
            announce(state);
            starting::end();
            if let Some(session) = self.command.take() {
                self.answer(session, ToWorker::Done);
            }
        } else {
            announce(state);
        }
        // The workers can enter the database only now.
        if begins {
            subscription::wake_launcher();
        }
        elog::log(
            sys::LOG,
            &format!(
                "replication group \"{}\": {}",
                shmem::group().group_name.get(),
                state.name()
            ),
        );
    }

    fn stopped_applying(&mut self, reason: &str) {
        close_database(reason);
        for helper in self.helpers.stop() {
            self.outbox.withdraw(helper);
        }
        // Writers of other members stop waiting for this one, so nobody may read here any more.
        resync::terminate_sessions(databases::all());
        self.resyncer = Some(Resyncer::new(reason));
        let news = "this member closes its database, and goes on voting in its replication group";
        elog::log(sys::WARNING, &format!("{news}: {reason}"));
    }

    /// Ends the work of a helper on a transaction that won't commit. It may be building an index.
    fn interrupt_stream(&self, helper: SlotNo) {
        let id = self.shared.slot(helper).ticket.load(Ordering::SeqCst);
        self.abort(
            helper,
            id,
            Cause {
                gid: Gid::UNPLACED,
                ..Cause::LOG
            },
        );
    }

    fn abort(&self, slot: SlotNo, ticket: u64, cause: Cause) {
        let (process, id) = (slot.0.cast_signed(), ticket as u32);
        if let Err(e) = victim::request_abort(self.shared.slot(slot), Local { process, id }, cause)
        {
            elog::log(
                sys::LOG,
                &format!("replication group: could not end a transaction: {e}"),
            );
        }
    }
}

/// Writes news of the group into the server's log.
pub(super) fn tell(level: u32, news: &str) {
    elog::log(level, &format!("replication group: {news}"));
}

/// Starts or ends the workers that run on one member only. Returns whether those of subscriptions
/// begin now.
fn place(placement: Placement, is_online: bool) -> bool {
    let begins = subscription::run(is_online && placement.subscriptions);
    singleton::run(is_online && placement.singletons);
    begins
}

fn close_database(reason: &str) {
    subscription::stop();
    shmem::group().failure.set(reason);
    announce(GroupState::Failed);
}

fn show_view(view: &View) {
    wait::notify(Topic::Group);
    let describe = |m: &MemberInfo| {
        let kind = if m.voter { "" } else { " (learner)" };
        format!("{} at {}{kind}", m.id, m.address)
    };
    let members = Vec::from_iter(view.members.iter().map(describe)).join(", ");
    elog::log(
        sys::LOG,
        &format!("members of the replication group: {members}"),
    );
}

fn remember(others: &[MemberInfo]) {
    let dir = own_dir();
    if let Err(e) = rejoin::remember(&dir, others).and_then(|()| rejoin::settle(&dir)) {
        tell(sys::WARNING, &format!("could not store the members: {e}"));
    }
}

/// The id of the transaction that a request commits, if there is one.
fn committed_xid(request: &ApplyRequest<Bytes>) -> Option<u64> {
    let changeset = Changeset::reopen(&request.changeset, request.outline);
    // A transaction that is prepared may still be rolled back.
    let commits =
        |c: &Changeset| !matches!(pins::PinStep::of(c), Some(pins::PinStep::Prepare { .. }));
    Some(changeset.ok().filter(commits)?.header().xid).filter(|xid| *xid != 0)
}
