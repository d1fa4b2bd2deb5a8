//! The lock manager of a member. It is a part of the coordinator's process, does no I/O, and sees
//! its server only through [`Server`].

mod audit;
mod borrowing;
mod draw_order;
mod enclosed;
mod fencing_token;
mod granting;
mod homes;
mod lending;
mod maintenance_workers;
mod prefetch;
mod promises;
mod questions;
mod refusals;
mod surveys;
mod ticks;
mod unused;

use super::ahead::{Grant, Values};
use super::directory::{Claim, Directory, Order};
use super::frame::{Frame, Message, Ticket};
use super::home::{Answers, Home};
use super::key::Owner;
use super::link::{Link, Slice};
use super::remote_locks::RemoteLocks;
use super::request::Answer;
use super::server::Server;
use super::survey::Findings;
use crate::ids::{Gid, Incarnation, MemberId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Frames that were sent under fencing tokens which this member doesn't know yet are kept up to
/// this number. Others are sent again.
const PREMATURE_FRAMES_MAX: usize = 256;

/// What the manager is told at each tick.
#[derive(Clone, Default, Debug)]
pub struct Surroundings {
    /// Whether the member takes writes.
    pub is_open: bool,
    /// Whether it votes. Commits don't wait for other members, so these have no read lease.
    pub is_voter: bool,
    /// The members with which it has a connection.
    pub connected: BTreeSet<MemberId>,
    /// The leader.
    pub leader: Option<MemberId>,
    /// The member that led until this one took over a moment ago, if its host is out of reach.
    pub vanished_leader: Option<MemberId>,
    /// The members that are to get no homes, because they are sick or being drained.
    pub unfit: BTreeSet<MemberId>,
    /// If this is one of them: the member that is to get its homes.
    pub heir: Option<MemberId>,
    /// The members that want no read lease although they are fit. This may be one of them.
    pub declining: BTreeSet<MemberId>,
    /// Whether it promises even without a lease, because others time that.
    pub is_timed: bool,
    /// Whether it promises what it has only delivered, even if that makes its readers wait.
    pub promises_early: bool,
    /// The members that have long delivered nothing, although there is more.
    pub behind: BTreeSet<MemberId>,
    /// The round trips between members, each pair in both orders.
    pub round_trips: BTreeMap<(MemberId, MemberId), Duration>,
    /// Whether it can't keep up with the others.
    pub is_sick: bool,
    /// Whether its log takes no writes, so that it can't follow the directory.
    pub is_stuck: bool,
    /// Whether it leaves the homes of relations where they are, however they are used.
    pub leaves_homes: bool,
}

/// What the manager wants done.
#[derive(Debug)]
pub enum Output {
    /// Answers a session.
    Answer(Ticket, Answer),
    /// Answers its request for prefetched locks and values.
    Grant(Ticket, Grant),
    /// Answers its survey.
    Findings(Ticket, Findings),
    /// Wakes the session in a slot, because `SharedLockState::acknowledged` covers its commit; or a
    /// maintenance worker.
    Wake(u32),
    /// Starts a process for the job slot with this number.
    StartMaintenanceWorker(usize),
    /// Sends a frame over the connection with a member.
    Frame(MemberId, Vec<u8>),
    /// Sends a message into the total order. It may be dropped.
    Order(Order),
    /// Asks for a read barrier. The answer is [`Manager::confirmed`].
    Confirm,
    /// Cancels the query of a process, or ends its session.
    Signal {
        /// The process that gets the signal.
        pid: i32,
        /// Whether the session ends.
        terminates: bool,
    },
}

/// The lock manager of one incarnation.
#[derive(Debug)]
pub struct Manager<S> {
    server: S,
    me: MemberId,
    incarnation: Incarnation,
    directory: Directory,
    /// Last GID that was delivered.
    last_gid: Gid,
    around: Surroundings,
    fencing_token: fencing_token::State,
    links: BTreeMap<MemberId, Link>,
    premature: Vec<Frame>,
    /// Messages of this member to itself, with their versions.
    own: VecDeque<(u64, Message)>,
    pending: BTreeMap<u32, questions::Pending>,
    /// The members that were told of a session's releases, and were asked for no answer. Each has
    /// the ticks since then.
    unconfirmed: BTreeMap<(u32, MemberId), u32>,
    home: Home,
    remote_locks: RemoteLocks,
    granting: granting::State,
    draw_order: draw_order::State,
    enclosed: enclosed::State,
    prefetch: prefetch::State,
    refusals: refusals::State,
    borrowing: borrowing::State,
    lending: lending::State,
    /// Values of sequences on their way back to a stock. They outlast fencing tokens.
    unused: Vec<Values>,
    homes: homes::State,
    maintenance_workers: maintenance_workers::State,
    promises: promises::State,
    surveys: surveys::State,
    ticks: ticks::State,
    out: Vec<Output>,
}

impl<S: Server> Manager<S> {
    /// Begins an incarnation. What sessions have from an earlier one is lost.
    pub fn new(server: S, me: MemberId, incarnation: Incarnation) -> Manager<S> {
        let mut manager = Manager {
            server,
            me,
            incarnation,
            directory: Directory::default(),
            last_gid: Gid::ZERO,
            around: Surroundings::default(),
            fencing_token: fencing_token::State::default(),
            links: BTreeMap::new(),
            premature: Vec::new(),
            own: VecDeque::new(),
            pending: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            home: Home::new(me),
            remote_locks: RemoteLocks::new(me),
            granting: granting::State::default(),
            draw_order: Default::default(),
            enclosed: enclosed::State::default(),
            prefetch: prefetch::State::default(),
            refusals: refusals::State::default(),
            borrowing: borrowing::State::default(),
            lending: lending::State::default(),
            unused: Vec::new(),
            homes: homes::State::default(),
            maintenance_workers: maintenance_workers::State::default(),
            promises: promises::State::default(),
            surveys: surveys::State::default(),
            ticks: ticks::State::default(),
            out: Vec::new(),
        };
        manager.lose_fencing_token();
        manager.forget_promises();
        manager
    }

    /// The server that it works on.
    pub fn server(&self) -> &S {
        &self.server
    }

    /// The directory after the last delivery.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Whether the manager has got a directory. Until then it does nothing but pass frames on.
    fn has_begun(&self) -> bool {
        self.directory.version != 0
    }

    /// Whether this member has neither a home nor a read lease.
    pub fn has_yielded(&self) -> bool {
        !self.directory.is_home(self.me)
            && self.own_fencing_token().is_none_or(|own| own.lease == 0)
    }

    /// Whether no session of the group holds or awaits anything here.
    pub fn is_idle(&self) -> bool {
        let is_unused = self
            .server
            .with_table(|table| table.all(true).next().is_none());
        is_unused
            && self.pending.is_empty()
            && self.prefetch.is_idle()
            && self.refusals.is_idle()
            && self.borrowing.is_idle()
            && self.lending.is_idle()
            && self.home.is_empty()
            && self.remote_locks.is_empty()
    }

    /// Whether [`Manager::drain`] has work as soon as the server shows another GID.
    pub fn awaits_apply(&self) -> bool {
        self.promises.awaits_apply()
            || self.owes_listeners()
            || self.granting.awaits_apply()
            || self.prefetch.awaits_apply()
            || self.surveys.awaits_apply()
    }

    /// Whether [`Manager::drain`] has another slice of work at once.
    pub fn has_backlog(&self) -> bool {
        let version = self.directory.version;
        self.home.holdings.needs_sweep() || self.links.values().any(|link| link.has_next(version))
    }

    fn work_off_backlog(&mut self) {
        self.links.values_mut().for_each(Link::begin_turn);
        if self.has_backlog() {
            self.read_links();
            self.server
                .with_table(|table| self.home.holdings.sweep(table));
        }
    }

    /// Handles a changeset that has passed.
    pub fn committed(&mut self, gid: Gid, origin: MemberId, claim: Option<Claim>) {
        self.last_gid = gid;
        let Some(claim) = claim else { return };
        if claim.is_awaited {
            self.awaited(gid, origin, claim.slot);
        }
        if claim.fencing_token == 0
            || claim.fencing_token != self.directory.fencing_token(origin)
            || self.since() == 0
        {
            return;
        }
        let Claim { slot, round, .. } = claim;
        let owner = Owner {
            member: origin,
            slot,
        };
        if origin == self.me {
            if slot < self.server.slots()
                && self.server.with_table(|t| t.end_round(slot, round, gid))
            {
                self.home.recheck();
            }
        } else if self.home.note_end(owner, round, gid) {
            (self.server).with_table(|table| self.home.end_round(table, owner, round, gid));
        }
    }

    /// Handles a frame that has come over the connection with a member.
    pub fn frame(&mut self, via: MemberId, bytes: &[u8]) {
        let Some(frame) = Frame::decode(bytes).filter(|frame| frame.from != self.me) else {
            return;
        };
        if frame.to == self.me {
            self.heard(via, &frame);
            self.receive(frame);
        } else if frame.from == via {
            self.out.push(Output::Frame(frame.to, bytes.to_vec()));
        }
    }

    fn receive(&mut self, frame: Frame) {
        let (from, (theirs, mine)) = (frame.from, frame.fencing_tokens);
        if theirs.max(mine) > self.directory.version {
            if !frame.messages.is_empty() && self.premature.len() < PREMATURE_FRAMES_MAX {
                self.premature.push(frame);
            }
        } else if let Some(link) = self
            .links
            .get_mut(&from)
            .filter(|l| l.fencing_tokens == (mine, theirs))
        {
            link.receive(frame);
            self.read_link(from);
        }
    }

    fn read_links(&mut self) {
        for member in Vec::from_iter(self.links.keys().copied()) {
            self.read_link(member);
        }
    }

    fn read_link(&mut self, from: MemberId) {
        let version = self.directory.version;
        while let Some(slice) = self.links.get_mut(&from).and_then(|l| l.next(version)) {
            self.handle(from, slice);
        }
    }

    fn handle(&mut self, from: MemberId, slice: Slice) {
        let version = slice.version;
        match slice.message {
            Message::Answer { ticket, answer } => self.answered(from, version, ticket, answer),
            Message::Grant { ticket, grant } => self.granted(from, version, ticket, grant),
            Message::Borrow { slot, request } => {
                self.asked_for_loan(Owner { member: from, slot }, version, request)
            }
            Message::Loan { loan } => self.borrowed(from, version, loan),
            Message::Fetch { space } => self.fetched(from, space),
            Message::Recall {} => self.recalled(from),
            Message::Extend {} => self.extended(from),
            Message::Return { loan } => self.returned(from, version, loan),
            Message::Doubt { ticket, doubt } => self.doubted(from, ticket, doubt),
            Message::Confirm {
                asker,
                doubt,
                slots,
            } => self.asked_to_confirm(from, asker, doubt, slots),
            Message::Confirmed { asker, since, gid } => self.was_confirmed(from, asker, since, gid),
            Message::Notice { ticket } => self.noticed(from, ticket),
            Message::Noted { ticket } => self.noted(from, ticket),
            Message::Search { ticket } => self.search(from, ticket),
            Message::Survey { id, scope } => self.surveyed(from, id, scope),
            Message::Findings { id, findings } => self.found(from, id, findings),
            Message::Signal { pid, terminates } => {
                self.out.push(Output::Signal { pid, terminates })
            }
            _ => self.serve(from, slice),
        }
    }

    fn send(&mut self, to: MemberId, message: Message) {
        self.send_as_of(self.directory.version, to, message);
    }

    /// Sends a message that was made for this version of the directory.
    fn send_as_of(&mut self, version: u64, to: MemberId, message: Message) {
        if to == self.me {
            self.own.push_back((version, message));
        } else if let Some(link) = self.links.get_mut(&to) {
            link.send(version, message);
        }
    }

    fn send_answers(&mut self, answers: Answers) {
        for (to, ticket, answer) in answers {
            if to == self.me {
                // The table has the lock already, so nothing may come in between.
                self.answered(to, self.directory.version, ticket, answer);
            } else {
                self.send(to, Message::Answer { ticket, answer });
            }
        }
    }

    /// Does all that this member can do by itself.
    fn settle(&mut self) {
        loop {
            while let Some((version, message)) = self.own.pop_front() {
                self.handle(
                    self.me,
                    Slice {
                        version,
                        message,
                        is_last: true,
                    },
                );
            }
            self.grant();
            if !std::mem::take(&mut self.draw_order.has_moved) && self.own.is_empty() {
                return;
            }
        }
    }

    /// Ends a turn: works on what was passed in, and appends what is to be done.
    pub fn drain(&mut self, out: &mut Vec<Output>) {
        if self.has_begun() {
            self.work_off_backlog();
            self.settle();
            self.keep_promises();
            self.send_frames();
        }
        out.append(&mut self.out);
    }

    fn send_frames(&mut self) {
        for (to, peer) in &mut self.promises.peers {
            let mut link = self.links.get_mut(to);
            while std::mem::take(&mut peer.is_due) || link.as_ref().is_some_and(|l| l.has_unsent())
            {
                let mut frame = Frame {
                    from: self.me,
                    to: *to,
                    promised: self.promises.promised,
                    wanted: std::mem::take(&mut peer.wanted),
                    ..Frame::default()
                };
                if let Some(link) = &mut link {
                    link.fill(&mut frame);
                }
                let Surroundings {
                    connected, leader, ..
                } = &self.around;
                let is_cut = !connected.contains(to) || peer.is_cut_off();
                let relay = leader.filter(|l| is_cut && connected.contains(l));
                self.out
                    .push(Output::Frame(relay.unwrap_or(*to), frame.encode()));
            }
        }
    }
}
