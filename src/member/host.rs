//! The server around the coordinator's event loop: queues of other processes, the pool, helpers and
//! statistics views.

use super::cancels::Forwarder;
use super::healing::transfers::{End, Transfers};
use super::healing::{Healer, has_crashed_on};
use super::health::Health;
use super::helpers::Helpers;
use super::locks::Locks;
use super::moving::Moving;
use super::outbox::Outbox;
use super::positions::Positions;
use super::{collations, coordinator, index_builder, subscription};
use crate::certifier::pins;
use crate::changeset::decode::Changeset;
use crate::coordinator::healing::Step;
use crate::coordinator::message::Role;
use crate::coordinator::{Event, Failure, Outcome, Stats, cancel, vitals};
use crate::datadir::crashes::CRASHES_MAX;
use crate::datadir::group_file::DIR;
use crate::datadir::{diverged, new_copy, replayed};
use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::egcs::members::Identity;
use crate::gcs::egcs::tls::Trust;
use crate::gcs::{Chunks, Leadership, MemberInfo, View};
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MemberId};
use crate::locks::directory::{Claim, Directory};
use crate::locks::frame::{self, Ticket};
use crate::locks::manager::Surroundings;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::victim::{self, Cause, Local};
use crate::pg::{elog, guc, healing, shmem, sys};
use crate::process::announce::announce;
use crate::process::wait::{self, Topic};
use crate::process::{databases, starting};
use crate::runtime::event_loop::Host;
use crate::runtime::flush_clock::Flushes;
use crate::runtime::listeners::Listeners;
use crate::runtime::peers::Notice;
use crate::runtime::rejoin;
use crate::runtime::start::Site;
use crate::shmem::imsg::loan::Lender;
use crate::shmem::imsg::message::{ApplyRequest, ToCoordinator, ToHelper, ToWorker};
use crate::shmem::imsg::queue::Words;
use crate::shmem::imsg::wake;
use crate::shmem::members::{MemberRow, OpenRow};
use crate::shmem::{Chain, Shared, SlotNo};
use crate::writeset::read_set::Detail;
use bytes::Bytes;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A new member that nobody has reached after this time says so.
const UNREACHED_TIME: Duration = Duration::from_secs(5);

/// The server as the event loop sees it. Each incarnation of the member has its own.
pub struct PgHost {
    shared: Shared,
    helpers: Helpers,
    lender: Lender,
    outbox: Outbox,
    positions: Positions,
    members: Vec<MemberRow>,
    open_transactions: Vec<OpenRow>,
    leads: bool,
    /// Slot of the session that waits for START or STOP REPLICATION.
    command: Option<SlotNo>,
    stopping: bool,
    /// Reason why the member can't continue, if the host has detected it.
    broken: Option<String>,
    /// Error after which this process can't continue. The member can continue in the next process.
    interrupted: Option<PgError>,
    /// [`guc::reloads`] when secrets and certificates were read last.
    reloads: u32,
    moving: Moving,
    transfers: Transfers,
    locks: Locks,
    cancels: Forwarder,
    leader: Option<MemberId>,
    /// Set while this member is a witness.
    healer: Option<Healer>,
    /// The healer's last step, until the loop has learnt of it.
    step: Option<Step>,
    health: Health,
    surveys: collations::Surveys,
    has_data: bool,
    /// The number that this server had before it joined again.
    former: Option<MemberId>,
    /// Ids of this server's transactions that helpers get in this turn.
    replayed: Vec<u64>,
    /// The other members as they were stored last.
    remembered: Option<Vec<MemberInfo>>,
    /// This member's address and its start, until another member has connected.
    unreached: Option<(String, Instant)>,
}

impl PgHost {
    /// Creates a host for a member that has all GIDs up to `recovered` in flushed WAL. The session
    /// `command` waits until the member is online.
    #[must_use]
    pub fn new(
        identity: &Identity,
        site: &Site,
        recovered: Gid,
        command: Option<SlotNo>,
        moving: Moving,
    ) -> PgHost {
        let (shared, has_data) = (shmem::shared(), site.role != MemberRole::Witness);
        let mut helpers = Helpers::new(guc::helpers(), guc::max_helpers());
        if has_data && shmem::group().database.load(Ordering::SeqCst) != 0 {
            helpers.begin();
        }
        shmem::reports().open_transactions.set(&[]);
        PgHost {
            shared,
            helpers,
            lender: Lender::new(shared.pool()),
            outbox: Outbox::new(shared, shmem::my_slot()),
            positions: Positions::new(recovered),
            members: Vec::new(),
            open_transactions: Vec::new(),
            leads: false,
            command,
            stopping: false,
            broken: None,
            interrupted: None,
            reloads: guc::reloads(),
            moving,
            transfers: Transfers::default(),
            locks: Locks::new(shared, identity.member, identity.incarnation),
            cancels: Forwarder::default(),
            leader: None,
            healer: None,
            step: None,
            health: Health::new(identity.member, site),
            surveys: collations::Surveys::new(site.collations),
            has_data,
            replayed: Vec::new(),
            former: rejoin::pending(&own_dir()).map(|request| request.member),
            remembered: None,
            unreached: Some((identity.address.clone(), Instant::now())),
        }
    }

    /// Takes out the session that still waits for the answer to START or STOP.
    pub fn take_command(&mut self) -> Option<SlotNo> {
        self.command.take()
    }

    /// Takes out the reason why the member can't continue, if the host has detected it.
    pub fn take_broken(&mut self) -> Option<String> {
        self.broken.take()
    }

    /// Takes out the error that has ended the loop, if there is one.
    pub fn take_interrupted(&mut self) -> Option<PgError> {
        self.interrupted.take()
    }

    /// Ends the incarnation. `has_left`: the server is no member any more.
    pub fn close(&mut self, has_left: bool) {
        self.locks.close(has_left);
    }

    fn answer(&mut self, to: SlotNo, message: ToWorker) {
        self.outbox.answer(to, message);
    }

    fn push_progress(&mut self, out: &mut VecDeque<Event>) {
        out.push_back(self.positions.report());
    }

    fn drain(&mut self, from: SlotNo, out: &mut VecDeque<Event>) {
        let slot = self.shared.slot(from);
        // Results come first, because a helper's result must not wait behind its next request.
        while let Some(words) = slot.replies_up.pop() {
            self.take(from, words, out);
        }
        while let Some(words) = slot.requests_up.pop() {
            self.take(from, words, out);
        }
    }

    fn take(&mut self, from: SlotNo, words: Words, out: &mut VecDeque<Event>) {
        let Ok(message) = ToCoordinator::try_from(words) else {
            self.broken = Some(format!("process slot {} sent damaged words", from.0));
            return;
        };
        match message {
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim,
            } => {
                if let Some(changeset) = self.accept(changeset) {
                    out.push_back(Event::Multicast {
                        worker: from.0,
                        ticket,
                        changeset,
                        claim,
                    });
                }
            }
            ToCoordinator::Locks { number, question } => {
                self.locks.manager.question(
                    Ticket {
                        slot: from.0,
                        number,
                    },
                    question,
                );
            }
            ToCoordinator::Fragment { ticket, fragment } => {
                if let Some(fragment) = self.accept(fragment) {
                    // The rows of a fragment may depend on everything that is visible here. A
                    // member that streams it waits for that, so the core needs the current
                    // position.
                    self.push_progress(out);
                    out.push_back(Event::Fragment {
                        worker: from.0,
                        ticket,
                        database: self.shared.slot(from).database.load(Ordering::Relaxed),
                        fragment,
                    });
                }
            }
            ToCoordinator::DropFragments { ticket } => out.push_back(Event::DropFragments {
                worker: from.0,
                ticket,
            }),
            ToCoordinator::FragmentWanted { gid, nth } => {
                if let Some(helper) = self.helpers.number(from) {
                    out.push_back(Event::FragmentWanted { helper, gid, nth });
                }
            }
            ToCoordinator::StreamFragmentRequest { first, nth } => {
                if let Some(helper) = self.helpers.number(from) {
                    out.push_back(Event::StreamFragmentRequest { helper, first, nth });
                }
            }
            ToCoordinator::StreamBlocked { first } => {
                if let Some(helper) = self.helpers.number(from) {
                    out.push_back(Event::StreamBlocked { helper, first });
                }
            }
            ToCoordinator::StreamEnded { first } => {
                if let Some(helper) = self.helpers.number(from) {
                    out.push_back(Event::StreamEnded { helper, first });
                }
            }
            ToCoordinator::Abandon { ticket } => {
                self.push_progress(out);
                out.push_back(Event::Abandon {
                    worker: from.0,
                    ticket,
                });
            }
            ToCoordinator::ReadBarrier { ticket } => {
                out.push_back(Event::ReadBarrier {
                    worker: from.0,
                    ticket,
                });
            }
            ToCoordinator::OrderBarrier { ticket } => {
                out.push_back(Event::OrderBarrier {
                    worker: from.0,
                    ticket,
                });
            }
            ToCoordinator::Reserve {
                ticket,
                relations,
                waits,
            } => {
                out.push_back(Event::Reserve {
                    worker: from.0,
                    ticket,
                    relations,
                    waits,
                });
            }
            ToCoordinator::Release => out.push_back(Event::Release { worker: from.0 }),
            ToCoordinator::AwaitFree { ticket, relation } => {
                out.push_back(Event::AwaitFree {
                    worker: from.0,
                    ticket,
                    relation,
                });
            }
            ToCoordinator::AwaitVisibleEverywhere { ticket, gid } => {
                self.push_progress(out);
                out.push_back(Event::AwaitVisibleEverywhere {
                    worker: from.0,
                    ticket,
                    gid,
                });
            }
            ToCoordinator::HelperReady { helper } => {
                if self.helpers.ready(helper, from) {
                    out.push_back(Event::HelperReady { helper });
                }
            }
            ToCoordinator::Applied { gid } => {
                if let Some(helper) = self.helpers.number(from) {
                    self.push_progress(out);
                    out.push_back(Event::HelperApplied { helper, gid });
                }
            }
            ToCoordinator::HelperBlocked { gid, dropped } => {
                if let Some(helper) = self.helpers.number(from) {
                    out.push_back(Event::HelperBlocked {
                        helper,
                        gid,
                        dropped,
                    });
                }
            }
            ToCoordinator::HelperFailed { gid, sqlstate } => {
                if let Some(helper) = self.helpers.number(from) {
                    let code = guard::unpack_sqlstate(sqlstate);
                    if code == "53100" {
                        self.health.no_room(gid);
                    }
                    let (failure, reason) = if has_crashed_on(gid) {
                        (
                            Failure::Fatal,
                            format!("helpers have crashed {CRASHES_MAX} times"),
                        )
                    } else {
                        (
                            failure(&code),
                            format!("SQLSTATE {code}, see this server's log"),
                        )
                    };
                    out.push_back(Event::HelperFailed {
                        helper,
                        gid,
                        failure,
                        reason,
                    });
                }
            }
            ToCoordinator::HelperGone => {
                if let Some(helper) = self.helpers.number(from) {
                    self.helper_gone(helper, out);
                }
            }
            ToCoordinator::StartGroup => {
                shmem::group()
                    .failure
                    .set("this server is a member of a group already");
                self.answer(from, ToWorker::Failed);
            }
            ToCoordinator::Diverged => {
                let reason = diverged::read(Path::new(shmem::DATA_DIR));
                self.broken = Some(reason.ok().flatten().unwrap_or_default());
            }
            ToCoordinator::RemoveMember { member } => {
                out.push_back(Event::RemoveMember(member));
            }
            ToCoordinator::SetLeader { member } => self.health.wish(member),
            ToCoordinator::AbandonGroup => {
                self.command = Some(from);
                out.push_back(Event::AbandonGroup);
            }
            ToCoordinator::StopGroup => {
                self.command = Some(from);
                if !self.stopping {
                    self.stopping = true;
                    out.push_back(Event::StopGroup);
                }
            }
        }
    }

    /// The bytes of a worker's chain. Returns `None` if the chain is no longer valid; then its
    /// worker doesn't wait any more.
    fn accept(&self, chain: Chain) -> Option<Chunks> {
        let chain = self.shared.pool().accept(chain, shmem::my_slot())?;
        Some(self.lender.bytes(chain))
    }

    fn show_members(&mut self, rows: Vec<MemberRow>) {
        if rows != self.members {
            shmem::reports().members.set(&rows);
            self.members = rows;
        }
        wait::notify(Topic::Group);
    }

    /// Aborts idle transactions of this member that keep too much of the log.
    fn end_idle(&self, stats: &Stats, me: u32) {
        let Some(most) = guc::idle_transaction_log_bytes() else {
            return;
        };
        let own = stats.open_transactions.iter();
        for t in own.filter(|t| u32::from(t.member.0) == me && t.kept > most) {
            let slot = self.shared.slot(SlotNo(t.of.worker));
            let who = Local {
                process: t.of.worker.cast_signed(),
                id: t.of.ticket as u32,
            };
            if let Err(error) = victim::request_abort(slot, who, Cause::LOG) {
                elog::log(
                    sys::LOG,
                    &format!("could not end an idle transaction: {error}"),
                );
            }
        }
    }

    /// Tells if the group has accepted this server, and can't connect to it.
    fn watch_joining(&mut self, stats: &Stats) {
        let Some((address, since)) = self.unreached.as_ref().filter(|_| stats.members.is_empty())
        else {
            return;
        };
        let problem = format!(
            "no member has reached this server at {address}: open that port, or name another address by \"advertise\" in \"replication_gcs\""
        );
        let shown = &shmem::reports().join_problem;
        if guc::join_timeout().is_some_and(|most| since.elapsed() > most) {
            self.broken = Some(problem);
        } else if since.elapsed() > UNREACHED_TIME && shown.get().is_empty() {
            elog::log(sys::WARNING, &format!("replication group: {problem}"));
            shown.set(&problem);
        }
    }

    /// Stores where the others are, in case this member loses its log. Called while it is in step
    /// with them.
    fn remember_members(&mut self, stats: &Stats, me: u32) {
        let others = stats
            .members
            .iter()
            .map(|m| &m.info)
            .filter(|m| u32::from(m.id.0) != me);
        if self
            .remembered
            .as_ref()
            .is_some_and(|known| others.clone().eq(known))
        {
            return;
        }
        let others = self.remembered.insert(others.cloned().collect());
        if let Err(e) =
            rejoin::remember(&own_dir(), others).and_then(|()| rejoin::settle(&own_dir()))
        {
            elog::log(
                sys::WARNING,
                &format!("could not store the members of the replication group: {e}"),
            );
        }
    }

    fn helper_gone(&mut self, helper: u32, out: &mut VecDeque<Event>) {
        self.outbox.withdraw(helper);
        if self.helpers.gone(helper) {
            self.push_progress(out);
            out.push_back(Event::HelperGone { helper });
        }
    }
}

impl Host for PgHost {
    fn wake_fd(&self) -> io::Result<OwnedFd> {
        let fd = shmem::bell().wake_fd.load(Ordering::Relaxed).cast_signed();
        assert!(fd >= 0, "the postmaster made an eventfd");
        // SAFETY: the postmaster has opened the descriptor, and no process closes it.
        unsafe { BorrowedFd::borrow_raw(fd) }.try_clone_to_owned()
    }

    fn woken(&mut self) {
        let fd = shmem::bell().wake_fd.load(Ordering::Relaxed).cast_signed();
        // SAFETY: as in `wake_fd`.
        let fd = unsafe { BorrowedFd::borrow_raw(fd) };
        // The descriptor is non-blocking, and it does no harm if there is nothing to read.
        let _ = nix::unistd::read(fd, &mut [0; 8]);
    }

    fn prepare_to_sleep(&mut self, work_waits: bool, commits: u32) -> bool {
        // Waiting work may need memory, which helpers release when they finish.
        let work_waits = work_waits || self.outbox.has_work() || self.locks.manager.awaits_apply();
        self.locks.events.is_empty()
            && !self.locks.manager.has_backlog()
            && wake::prepare_sleep(self.shared, work_waits, commits)
    }

    fn flush(&mut self) {
        take_down(&std::mem::take(&mut self.replayed));
        if let Err(reason) = self.outbox.send_work(&self.helpers) {
            self.broken = Some(reason);
        }
        self.outbox.wake();
        wait::notify(Topic::Room);
    }

    fn commit_delay(&self) -> Duration {
        guc::commit_delay()
    }

    fn round_trip(&self) -> Duration {
        self.health.round_trip()
    }

    fn awake(&mut self) -> Option<Duration> {
        wake::end_sleep(shmem::bell())
    }

    fn collect(&mut self, out: &mut VecDeque<Event>) {
        wake::take_dirty(self.shared, |slot| self.drain(slot, out));
        for helper in self.helpers.take_ended() {
            self.helper_gone(helper, out);
        }
        out.append(&mut self.locks.events);
        out.extend(self.moving.messages().map(Event::Swap));
        if let Some(step) = self
            .step
            .take_if(|s| matches!(s, Step::Claim | Step::Yield))
        {
            out.push_back(Event::Claim(step == Step::Claim));
        }
        self.outbox.send_answers();
        if self.positions.have_moved() {
            self.push_progress(out);
        }
    }

    fn go_on(&mut self) -> bool {
        // SAFETY: a flag of this process.
        let stops = unsafe { sys::pgr_shim_shutdown_requested() };
        if self.broken.is_some() || stops && !self.locks.is_leaving() {
            return false;
        }
        if self.step == Some(Step::Retry) && self.command.is_none() {
            return false;
        }
        if let Err(e) = serve_interrupts() {
            self.interrupted = Some(e);
            return false;
        }
        true
    }

    fn verdict(&mut self, worker: u32, ticket: u64, outcome: Outcome) {
        if SlotNo(worker) == shmem::my_slot() {
            return (self.locks.manager)
                .confirmed(matches!(outcome, Outcome::BarrierReached { .. }));
        }
        let message = match outcome {
            Outcome::Refused(refusal) => ToWorker::Refused {
                ticket,
                reason: refusal.to_bits(),
            },
            Outcome::Fenced => ToWorker::Fenced { ticket },
            Outcome::Pass { gid } => return self.outbox.pass(SlotNo(worker), ticket, gid),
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
            Outcome::Reserved { relation, member } => ToWorker::Reserved {
                ticket,
                relation,
                member,
            },
            Outcome::BelowFloor => ToWorker::BelowFloor { ticket },
            Outcome::Fragment { kept } => ToWorker::Fragment { ticket, kept },
            Outcome::FragmentsLost => ToWorker::FragmentsLost { ticket },
            Outcome::NotPrimary => ToWorker::NotPrimary { ticket },
            Outcome::Busy => ToWorker::Busy { ticket },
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

    fn to_helper(&mut self, helper: u32, message: ToHelper<Bytes>) {
        if let ToHelper::Apply(request) = &message {
            shmem::reports()
                .ordered_gid
                .fetch_max(request.gid.0, Ordering::Relaxed);
            if request.origin == shmem::group().me() || Some(request.origin) == self.former {
                self.replayed.extend(committed_xid(request));
            }
        }
        if let Err(reason) = self.outbox.queue(helper, message) {
            self.broken = Some(reason);
        }
    }

    fn move_helper(&mut self, helper: u32, database: u32) {
        self.helpers.move_to(helper, database);
    }

    fn searched(&mut self, relation: u32, detail: Detail) {
        let now = shmem::order().shown();
        shmem::sessions().search_hints.want(relation, detail, now);
    }

    fn state(&mut self, state: GroupState) {
        self.locks.manager.set_open(state == GroupState::Online);
        // This must precede the start of replication for the database, so that its subscription
        // workers can continue.
        let begins = subscription::run(self.leads && state == GroupState::Online);
        if state == GroupState::Online {
            if shmem::group().database.load(Ordering::SeqCst) == 0 {
                shmem::group()
                    .database
                    .store(starting::database(), Ordering::SeqCst);
            }
            if let Err(e) = new_copy::settle(Path::new(shmem::DATA_DIR)) {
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

    fn view(&mut self, view: &View) {
        let me = shmem::group().member.load(Ordering::Relaxed);
        // These values are used until the next tick brings new ones.
        let known = |id| self.members.iter().find(|m| m.id == id).cloned();
        let rows: Vec<MemberRow> = view
            .members
            .iter()
            .map(|m| MemberRow {
                id: m.id,
                voter: m.voter,
                connected: known(m.id).map_or(u32::from(m.id.0) == me, |k| k.connected),
                is_witness: known(m.id).is_some_and(|k| k.is_witness),
                role: self.health.role(m.id),
                last_committed: known(m.id).map_or(Gid::ZERO, |k| k.last_committed),
                flushed: known(m.id).map_or(Gid::ZERO, |k| k.flushed),
                address: m.address.clone(),
            })
            .collect();
        self.show_members(rows);
        let members: Vec<String> = view
            .members
            .iter()
            .map(|m| {
                format!(
                    "{} at {}{}",
                    m.id,
                    m.address,
                    if m.voter { "" } else { " (learner)" }
                )
            })
            .collect();
        elog::log(
            sys::LOG,
            &format!("members of the replication group: {}", members.join(", ")),
        );
    }

    fn leads(&mut self, leads: bool) {
        self.leads = leads;
        let open = shmem::group().is_online();
        if subscription::run(leads && open) {
            subscription::wake_launcher();
        }
    }

    fn failed(&mut self, reason: &str) {
        subscription::run(false);
        shmem::group().failure.set(reason);
        announce(GroupState::Failed);
        elog::log(
            sys::WARNING,
            &format!("this server takes no further part in its replication group: {reason}"),
        );
    }

    fn witness(&mut self, reason: &str) {
        subscription::run(false);
        shmem::group().failure.set(reason);
        announce(GroupState::Failed);
        for helper in self.helpers.stop() {
            self.outbox.withdraw(helper);
        }
        // Writers of other members stop waiting for this one, so nobody may read here any more.
        healing::terminate_sessions(databases::all());
        self.locks.manager.set_open(false);
        self.healer = Some(Healer::new(reason));
        let news = "this member closes its database, and goes on voting in its replication group";
        elog::log(sys::WARNING, &format!("{news}: {reason}"));
    }

    fn engine(&mut self, leadership: Leadership, flushes: Flushes) {
        self.leader = leadership.leader;
        self.health.engine(leadership, flushes);
    }

    fn successors(&mut self, is_stopping: bool) -> Vec<MemberId> {
        // After these, the loop must not go on for a hand-over.
        if self.broken.is_some() || self.interrupted.is_some() {
            return Vec::new();
        }
        self.health.successors(is_stopping)
    }

    fn side_frame(&mut self, from: MemberId, frame: Bytes) {
        if frame::is_frame(&frame) {
            self.locks.manager.frame(from, &frame);
        } else if cancel::is_frame(&frame) {
            self.cancels.frame(from, &frame);
        } else if vitals::is_frame(&frame) {
            self.health.frame(from, frame);
        } else {
            self.transfers.frame(End::Member(from), frame);
        }
    }

    fn side_frames(&mut self) -> Vec<(MemberId, Bytes)> {
        let mut frames = self.health.take_frames();
        self.locks.drain(&mut self.outbox, &mut frames);
        let others = self
            .members
            .iter()
            .filter(|m| m.connected && m.id != shmem::group().me());
        self.cancels
            .drain(others.map(|member| member.id), &mut frames);
        frames.extend(self.transfers.pump());
        frames
    }

    fn guest_frame(&mut self, connection: u64, frame: Bytes) {
        self.transfers.frame(End::Guest(connection), frame);
    }

    fn guest_frames(&mut self, is_connected: &dyn Fn(u64) -> bool) -> Vec<(u64, Bytes)> {
        self.transfers.guest_frames(is_connected)
    }

    fn notice(&mut self, notice: &Notice) {
        if matches!(notice, Notice::Up(_)) && self.unreached.take().is_some() {
            shmem::reports().join_problem.set("");
        }
        let text = match notice {
            Notice::Up(m) => format!("connected with member {m}"),
            Notice::Down(m, why) => format!("lost the connection with member {m}: {why}"),
            Notice::Invited(who) => {
                format!("gave the group's secret to {who}, which has an invitation")
            }
            Notice::Refused(why) => format!("refused a connection: {why}"),
        };
        elog::log(sys::LOG, &format!("replication group: {text}"));
    }

    fn tick(&mut self, stats: &Stats, connected: &dyn Fn(MemberId) -> bool) {
        self.helpers.tick();
        self.transfers.tick();
        self.health.tick(stats, connected);
        let members = || stats.members.iter().map(|member| &member.info);
        self.locks.tick(Surroundings {
            is_open: stats.state == GroupState::Online,
            is_voter: members().any(|member| member.id == shmem::group().me() && member.voter),
            connected: members()
                .map(|member| member.id)
                .filter(|id| connected(*id))
                .collect(),
            leader: self.leader,
        });
        self.watch_joining(stats);
        self.surveys.tick(stats);
        match &mut self.healer {
            None if !self.has_data => {}
            None => {
                index_builder::start_if_due();
                super::failover::keeper::start_if_due();
            }
            // The member is leaving, and its data stays as it is.
            Some(_) if self.command.is_some() => {}
            Some(healer) => {
                self.step = healer.tick(stats, connected, self.leads, &mut self.transfers);
            }
        }
        self.positions.tick();
        let me = shmem::group().member.load(Ordering::Relaxed);
        shmem::reports()
            .ordered_gid
            .store(stats.last_ordered.0, Ordering::Relaxed);
        shmem::reports()
            .flushed_gid
            .store(self.positions.flushed().0, Ordering::Relaxed);
        let common = stats.common;
        shmem::group()
            .features
            .fetch_max(common.features.into(), Ordering::Relaxed);
        shmem::reports()
            .changeset_kb
            .store(common.changeset_kb, Ordering::Relaxed);
        shmem::reports()
            .apply_queue
            .store(count(stats.apply_queue), Ordering::Relaxed);
        shmem::reports()
            .in_flight
            .store(count(stats.in_flight), Ordering::Relaxed);
        shmem::sessions()
            .counters
            .replays
            .store(stats.replays, Ordering::Relaxed);
        self.end_idle(stats, me);
        if matches!(stats.state, GroupState::Online | GroupState::Witness) {
            self.remember_members(stats, me);
        }
        let open: Vec<OpenRow> = (stats.open_transactions.iter())
            .map(|t| OpenRow {
                member: t.member,
                fragments: t.fragments,
                bytes: t.bytes,
            })
            .collect();
        if open != self.open_transactions {
            shmem::reports().open_transactions.set(&open);
            self.open_transactions = open;
        }
        let rows: Vec<MemberRow> = stats
            .members
            .iter()
            .map(|m| {
                let is_self = u32::from(m.info.id.0) == me;
                MemberRow {
                    id: m.info.id,
                    voter: m.info.voter,
                    connected: is_self || connected(m.info.id),
                    is_witness: m.role != Role::Applies,
                    role: self.health.role(m.info.id),
                    // For this member the current position is newer than its last report.
                    last_committed: if is_self {
                        shmem::order().shown()
                    } else {
                        m.last_committed
                    },
                    flushed: if is_self {
                        self.positions.flushed()
                    } else {
                        m.flushed
                    },
                    address: m.info.address.clone(),
                }
            })
            .collect();
        self.show_members(rows);
    }

    fn new_trust(&mut self) -> Option<Trust> {
        if !is_reloaded(&mut self.reloads) {
            return None;
        }
        let keep = |error: String| {
            let message =
                format!("replication group: secret and certificates stay as they are: {error}");
            elog::log(sys::WARNING, &message);
        };
        coordinator::new_trust().map_err(keep).ok()
    }

    fn new_needs(&mut self) -> Option<(ByLibrary<bool>, u8)> {
        self.surveys.news()
    }

    fn relocate(&mut self, listeners: &mut Listeners) -> Option<String> {
        let moved = self.moving.tick(listeners);
        wait::notify(Topic::Group);
        moved
    }

    fn swap(&mut self, seq: u64, from: MemberId, content: Bytes) {
        self.moving.delivered(seq, from, content);
        wait::notify(Topic::Group);
    }

    fn directory(&mut self, directory: Directory, last_gid: Gid) {
        let is_open = shmem::group().is_online();
        self.locks.follow(directory, last_gid, is_open);
    }

    fn logins_change(&mut self, gid: Gid) {
        shmem::reports().login_gid.store(gid.0, Ordering::SeqCst);
    }

    fn passed(&mut self, gid: Gid, origin: MemberId, claim: Option<Claim>) {
        self.locks.manager.committed(gid, origin, claim);
        if claim.is_some() {
            self.health.wrote(origin);
        }
    }
}

fn own_dir() -> PathBuf {
    Path::new(shmem::DATA_DIR).join(DIR)
}

/// Whether the configuration was read again since the last call.
pub(super) fn is_reloaded(seen: &mut u32) -> bool {
    let now = guc::reloads();
    std::mem::replace(seen, now) != now
}

/// The id of the transaction that a request commits, if there is one.
fn committed_xid(request: &ApplyRequest<Bytes>) -> Option<u64> {
    let changeset = Changeset::reopen(&request.changeset, request.outline);
    // A transaction that is prepared may still be rolled back.
    let commits = |c: &Changeset| !matches!(pins::Step::of(c), Some(pins::Step::Prepare { .. }));
    Some(changeset.ok().filter(commits)?.header().xid).filter(|xid| *xid != 0)
}

/// Records that helpers commit transactions of this server. PostgreSQL will show their own ids as
/// rolled back.
fn take_down(xids: &[u64]) {
    if !xids.is_empty()
        && let Err(error) = replayed::add(Path::new(shmem::DATA_DIR), xids)
    {
        let name = replayed::NAME;
        elog::log(
            sys::WARNING,
            &format!("could not write file \"{name}\": {error}"),
        );
    }
}

/// Serves interrupts of the server, such as barriers and configuration changes.
///
/// Does not return if the postmaster is dead. While this process lives, no other postmaster can
/// start on the data directory.
pub fn serve_interrupts() -> Result<()> {
    // SAFETY: asks for the state of the parent process.
    if !unsafe { sys::pgr_shim_postmaster_lives() } {
        // SAFETY: the process ends here; what Rust owns ends with it.
        unsafe { sys::pgr_shim_exit(1) }
    }
    guard::check_interrupts()?;
    guc::reload_if_asked()
}

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

/// Another attempt can't help if data is damaged. A lack of resources (class 53) ends at some time.
fn failure(sqlstate: &str) -> Failure {
    match sqlstate {
        "XX001" | "XX002" => Failure::Fatal,
        lack if lack.starts_with("53") => Failure::Lack,
        _ => Failure::Error,
    }
}
