//! Time, the total order, connections and faults.

use crate::changeset::Changeset;
use crate::check::{Check, Counts};
use crate::member::{Member, SLOTS};
use crate::session::Context;
use crate::verdicts::Verdicts;
use pgr_core::ids::{Gid, Incarnation, MemberId};
use pgr_core::locks::directory::{Directory, Order};
use pgr_core::locks::frame::Frame;
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::manager::{Output, Surroundings};
use pgr_core::locks::server::Server;
use pgr_core::sequence::Range;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use support::rng::Rng;

const STEP: u64 = 5_000;
const TICK: u64 = 100_000;
const SECOND: u64 = 1_000_000;
/// Faults and new transactions end then. Within the rest of the time, all must come to rest.
const BUSY: u64 = 14 * SECOND;
const END: u64 = 60 * SECOND;
const RANGE: u64 = 8;

/// A fault that the checker must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plant {
    IgnoresGid,
    ReleasesWithoutGid,
    NoFence,
    NoTimer,
    NoAnnouncement,
    NoSearch,
    EarlyAcknowledgement,
    /// A clock is far slower than leases allow for.
    SlowClock,
    ValuesWithoutLease,
    /// Verdicts rely on the locks that PREPARE has given up.
    TrustsPrepared,
    /// They rely on the locks of a foreign commit whose member was expelled.
    TrustsExpelled,
    /// They take a lock of the same key for one of an equal row.
    TrustsTwins,
    /// A session uses an early lock before it sees its GID.
    IgnoresEarlyGid,
    /// It waits while it has early locks.
    KeepsEarly,
}

/// What a seed has chosen. Rates are per thousand steps.
pub struct Scenario {
    pub plant: Option<Plant>,
    pub has_faults: bool,
    /// All transactions lock in one order, so there is no deadlock.
    pub has_order: bool,
    pub dawdling: u64,
    pub cancelling: u64,
    pub fetching: u64,
    /// Of a thousand transactions, so many ask ahead.
    pub guessing: u64,
    /// Of a thousand transactions, so many are prepared, commit on foreign servers, have inexact
    /// keys, and use a row without the group's lock.
    pub preparing: u64,
    pub holding: u64,
    pub blurring: u64,
    pub trespassing: u64,
    /// Steps of a foreign commit in which its member gives up all locks.
    pub resigning: u64,
    /// Longest delay of a frame, in steps.
    delay: u64,
    applying: u64,
}

/// A message of the total order.
#[derive(Clone, Debug)]
pub enum Payload {
    Order(Order),
    Changeset(Changeset),
    /// A request for values, with the slot and number of its session.
    Values(Space, u32, u64),
}

/// An ordered message, and what every member makes of it.
struct Entry {
    sender: (MemberId, Incarnation),
    payload: Payload,
    gid: Option<Gid>,
    values: Option<Range>,
    directory: Option<(Directory, Gid)>,
}

/// What lasts over the incarnations of a member. Its faults end at these times.
#[derive(Default)]
struct Site {
    down: u64,
    paused: u64,
    cut: u64,
    not_applying: u64,
    yielding: u64,
    unordered: VecDeque<Payload>,
}

/// Frames on their way, each with the time of its arrival.
type Connection = VecDeque<(u64, Vec<u8>)>;

pub struct World {
    rng: Rng,
    scenario: Scenario,
    time: Rc<Cell<u64>>,
    members: Vec<Member>,
    sites: Vec<Site>,
    /// Connections that are broken, and until when.
    broken: BTreeMap<(usize, usize), u64>,
    frames: BTreeMap<(usize, usize), Connection>,
    order: Vec<Entry>,
    verdicts: Verdicts,
    last_value: i64,
    check: Check,
}

impl World {
    pub fn run(seed: u64, plant: Option<Plant>) -> Result<Counts, String> {
        // A table's head is made on the stack.
        let thread = std::thread::Builder::new().stack_size(64 << 20);
        let running = thread.spawn(move || World::run_here(seed, plant));
        let ended = running.expect("a thread").join();
        ended.unwrap_or_else(|_| Err("a panic".into()))
    }

    fn run_here(seed: u64, plant: Option<Plant>) -> Result<Counts, String> {
        let mut world = World::new(seed, plant);
        while world.now() < END && world.check.failure.is_none() {
            world.step();
            if world.now() > BUSY && world.rests() {
                return Ok(world.check.counts);
            }
        }
        let hangs = || {
            let of = |m: &Member| {
                let busy: Vec<_> = m.sessions.iter().filter(|s| !s.is_idle()).collect();
                format!("member {}: {busy:?}\n", m.id)
            };
            let members: String = world.members.iter().map(of).collect();
            format!("no rest\n{members}{:?}", world.directory())
        };
        let failure = world.check.failure.clone().unwrap_or_else(hangs);
        Err(format!("at {} ms: {failure}", world.now() / 1000))
    }

    fn new(seed: u64, plant: Option<Plant>) -> World {
        let mut rng = Rng::new(seed);
        let scenario = Scenario {
            plant,
            has_faults: rng.per_mille(800),
            has_order: rng.per_mille(300),
            dawdling: rng.pick(&[0, 500, 900, 995]),
            cancelling: rng.pick(&[0, 0, 20]),
            fetching: rng.pick(&[0, 100]),
            guessing: rng.pick(&[0, 300, 1000]),
            preparing: rng.pick(&[0, 0, 200]),
            holding: rng.pick(&[0, 500]),
            blurring: rng.pick(&[0, 300, 900]),
            trespassing: rng.pick(&[0, 0, 0, 100]),
            resigning: rng.pick(&[0, 30]),
            delay: rng.pick(&[1, 2, 8]),
            applying: rng.pick(&[100, 500, 1000]),
        };
        let count = rng.between(2, 5) as usize;
        let first = Entry {
            sender: Default::default(),
            payload: Payload::Order(Order::Switch { is_on: true }),
            gid: None,
            values: None,
            directory: Some((Directory::switched_on(), Gid::ZERO)),
        };
        // With few keys, windows begin below the floor.
        let verdicts = Verdicts::new(rng.pick(&[60, 1 << 20]), plant);
        let mut world = World {
            rng,
            scenario,
            time: Rc::default(),
            members: Vec::new(),
            sites: (0..count).map(|_| Site::default()).collect(),
            broken: BTreeMap::new(),
            frames: BTreeMap::new(),
            order: vec![first],
            verdicts,
            last_value: 0,
            check: Check::default(),
        };
        world.check.members = count;
        world.members = (0..count)
            .map(|at| world.boot(at, Incarnation(1)))
            .collect();
        world
    }

    fn boot(&mut self, at: usize, incarnation: Incarnation) -> Member {
        let is_slow = self.scenario.plant == Some(Plant::SlowClock) && at == 1;
        let rate = if is_slow {
            200
        } else {
            self.rng.between(952, 1047)
        };
        Member::start(
            MemberId(at as u16 + 1),
            incarnation,
            &self.time,
            rate,
            self.order.len(),
        )
    }

    fn now(&self) -> u64 {
        self.time.get()
    }

    fn directory(&self) -> &Directory {
        &self.verdicts.state.directory
    }

    fn rests(&self) -> bool {
        let has_lease = |m: &Member| m.machine.board.fresh_from(m.machine.now()).is_some();
        let is_idle = |m: &Member| {
            m.sessions.iter().all(|s| s.is_idle()) && m.manager.is_idle() && m.deputies.are_gone()
        };
        self.members
            .iter()
            .all(|member| is_idle(member) && has_lease(member))
    }

    fn runs(&self, at: usize) -> bool {
        self.now() >= self.sites[at].down.max(self.sites[at].paused)
    }

    fn is_in_touch(&self, at: usize) -> bool {
        self.now() >= self.sites[at].down.max(self.sites[at].cut)
    }

    fn is_connected(&self, a: usize, b: usize) -> bool {
        let is_whole = self
            .broken
            .get(&(a.min(b), a.max(b)))
            .is_none_or(|until| self.now() >= *until);
        a != b && is_whole && self.is_in_touch(a) && self.is_in_touch(b)
    }

    fn step(&mut self) {
        self.time.set(self.now() + STEP);
        if self.scenario.has_faults && self.now() < BUSY && self.rng.per_mille(3) {
            self.fault();
        }
        for at in 0..self.members.len() {
            if self.runs(at) {
                self.turn(at);
            }
        }
    }

    fn fault(&mut self) {
        let count = self.members.len() as u64;
        let (at, other) = (
            self.rng.below(count) as usize,
            self.rng.below(count) as usize,
        );
        let longest = self
            .rng
            .pick(&[SECOND / 10, SECOND, 4 * SECOND, 12 * SECOND]);
        let until = self.now() + self.rng.below(longest);
        match self.rng.below(8) {
            0 => self.crash(at, until),
            1 => self.members[at].is_stopping = true,
            2 => self.sites[at].paused = until,
            3 | 4 => self.sites[at].cut = until,
            5 => self.sites[at].not_applying = until,
            6 => self.sites[at].yielding = until,
            _ => drop(self.broken.insert((at.min(other), at.max(other)), until)),
        }
    }

    fn crash(&mut self, at: usize, until: u64) {
        let incarnation = Incarnation(self.members[at].incarnation.0 + 1);
        self.members[at] = self.boot(at, incarnation);
        self.sites[at].down = until;
        self.sites[at].unordered.clear();
    }

    fn turn(&mut self, at: usize) {
        if self.is_in_touch(at) {
            self.talk_to_order(at);
        }
        self.apply(at);
        self.receive(at);
        self.tick(at);
        for slot in 0..SLOTS {
            if self.members[at].is_open() && self.rng.per_mille(700) {
                self.serve(at, slot, false);
            }
        }
        let Member {
            deputies, machine, ..
        } = &mut self.members[at];
        deputies.step(machine, &mut self.rng, &mut self.check);
        self.end_pins(at);
        self.drain(at);
        if self.members[at].is_stopping && self.members[at].manager.leave() {
            self.crash(at, self.now() + SECOND);
        }
    }

    /// Now and then decides on a prepared transaction, or gives up on a foreign commit.
    fn end_pins(&mut self, at: usize) {
        if !self.verdicts.prepared.is_empty() && self.rng.per_mille(20) {
            let (xid, commits) = (
                self.rng.pick(&self.verdicts.prepared),
                self.rng.per_mille(800),
            );
            let decision = Changeset::decision(xid, commits, self.members[at].machine.visible());
            self.sites[at]
                .unordered
                .push_back(Payload::Changeset(decision));
        }
        let oldest = self.verdicts.state.pins.foreign_commits().next();
        if let Some(gid) = oldest.filter(|_| self.rng.below(5000) == 0) {
            self.verdicts.state.pins.unpin(gid);
        }
    }

    fn tick(&mut self, at: usize) {
        let now = self.members[at].machine.now().as_micros() as u64;
        if now < self.members[at].next_tick {
            return;
        }
        self.members[at].next_tick = now + TICK;
        let all = || 0..self.members.len();
        let id = |at: usize| MemberId(at as u16 + 1);
        let yields = |at: &usize| self.now() < self.sites[*at].yielding;
        let leader = all().find(|other| self.is_in_touch(*other));
        let around = Surroundings {
            is_open: self.members[at].is_open(),
            is_voter: true,
            connected: all()
                .filter(|other| self.is_connected(at, *other))
                .map(id)
                .collect(),
            leader: leader.map(id),
            vanished_leader: at.checked_sub(1).filter(|_| leader == Some(at)).map(id),
            unfit: all().filter(yields).map(id).collect(),
            heir: all().find(|other| yields(&at) && !yields(other)).map(id),
            is_sick: yields(&at),
            is_stuck: false,
            leaves_homes: false,
        };
        self.members[at].manager.tick(around);
        (0..SLOTS).for_each(|slot| self.serve(at, slot, true));
    }

    /// Has the next message ordered, delivers, and answers the read barrier.
    fn talk_to_order(&mut self, at: usize) {
        while self.rng.per_mille(700)
            && let Some(payload) = self.sites[at].unordered.pop_front()
        {
            self.append(at, payload);
        }
        let member = &mut self.members[at];
        if let Some((_, length @ None)) = &mut member.barrier {
            *length = Some(self.order.len());
        }
        let last = if self.rng.below(self.scenario.delay) == 0 {
            self.order.len()
        } else {
            member.delivered
        };
        for entry in &self.order[member.delivered..last] {
            if let Some((directory, gid)) = &entry.directory {
                member.manager.follow(directory.clone(), *gid);
            }
            let (claim, session) = match &entry.payload {
                Payload::Order(_) => continue,
                Payload::Changeset(sent) => (sent.claim.filter(|_| !sent.is_hold()), sent.session),
                Payload::Values(_, slot, number) => (None, Some((*slot, *number))),
            };
            if let Some(gid) = entry.gid {
                member.manager.committed(gid, entry.sender.0, claim);
            }
            let Some(session) = session else { continue };
            let own = &mut member.sessions[session.0 as usize];
            if entry.sender == (member.id, member.incarnation) && own.awaits(session.1) {
                own.verdict = Some(entry.gid);
            }
        }
        member.delivered = last;
        if member
            .barrier
            .take_if(|(_, length)| length.is_some_and(|l| l <= last))
            .is_some()
        {
            member.manager.confirmed(true);
        }
    }

    fn append(&mut self, at: usize, payload: Payload) {
        let sender = (self.members[at].id, self.members[at].incarnation);
        let (version, last_gid) = (self.directory().version, self.verdicts.state.last_gid());
        let (gid, values) = match &payload {
            Payload::Order(order) => {
                self.verdicts
                    .state
                    .directory
                    .apply(sender, *order, last_gid);
                let what = match order {
                    Order::Expel { .. } => "expel",
                    Order::Revoke { .. } => "revoke",
                    Order::Move { .. } => "move",
                    Order::Leave { .. } => "leave",
                    Order::Return { .. } => "return",
                    Order::Yield { .. } => "yield",
                    _ => "other order",
                };
                self.check.count(what);
                (None, None)
            }
            Payload::Changeset(changeset) => {
                let gid = self.verdicts.judge(sender, changeset, &mut self.check);
                let member = &self.members[at];
                // For other members, its rows are free from here on.
                if let Some((slot, number)) = changeset.session
                    && gid.is_some()
                    && !changeset.is_hold()
                    && member.sessions[slot as usize].awaits(number)
                {
                    let held = &mut member.machine.locals.borrow_mut()[slot as usize].held;
                    held.iter_mut()
                        .for_each(|(_, since)| *since = Gid::UNPLACED);
                }
                (gid, None)
            }
            Payload::Values(..) => {
                let first = self.last_value + 1;
                self.last_value += RANGE as i64;
                (
                    Some(self.verdicts.values(sender)),
                    Some(Range {
                        first,
                        step: 1,
                        count: RANGE,
                    }),
                )
            }
        };
        let directory =
            (self.directory().version != version).then(|| (self.directory().clone(), last_gid));
        self.order.push(Entry {
            sender,
            payload,
            gid,
            values,
            directory,
        });
    }

    fn apply(&mut self, at: usize) {
        let is_stuck = self.now() < self.sites[at].not_applying;
        let member = &mut self.members[at];
        if is_stuck || !self.rng.per_mille(self.scenario.applying) {
            return;
        }
        for entry in &self.order[member.applied..member.delivered] {
            if let (Payload::Values(space, ..), Some(gid), Some(range)) =
                (&entry.payload, entry.gid, entry.values)
            {
                member
                    .machine
                    .with_table(|table| table.head.stocks.extend(*space, gid, range));
            }
            member
                .machine
                .visible
                .set(entry.gid.unwrap_or(member.machine.visible()));
        }
        member.applied = member.delivered;
    }

    fn receive(&mut self, at: usize) {
        let now = self.now();
        for from in 0..self.members.len() {
            let is_connected = self.is_connected(from, at);
            let frames = self.frames.entry((from, at)).or_default();
            while let Some((_, bytes)) =
                frames.pop_front_if(|(due, _)| *due <= now || !is_connected)
            {
                if is_connected {
                    self.members[at]
                        .manager
                        .frame(MemberId(from as u16 + 1), &bytes);
                }
            }
        }
    }

    fn serve(&mut self, at: usize, slot: usize, is_timer: bool) {
        let (mut questions, mut multicasts) = (Vec::new(), Vec::new());
        let (now, member) = (self.now(), &mut self.members[at]);
        let mut context = Context {
            now,
            machine: &member.machine,
            scenario: &self.scenario,
            rng: &mut self.rng,
            check: &mut self.check,
            questions: &mut questions,
            multicasts: &mut multicasts,
            taken: None,
            ahead: None,
        };
        match is_timer {
            true => member.sessions[slot].watch(&mut context),
            false => member.sessions[slot].step(&mut context, now < BUSY && !member.is_stopping),
        }
        let (taken, ahead) = (context.taken, context.ahead);
        for (ticket, question) in questions {
            member.manager.question(ticket, question);
        }
        if let Some((ticket, request, fetches)) = ahead {
            member.manager.ahead(ticket, request, fetches);
        }
        self.sites[at].unordered.extend(multicasts);
        if let Some(lock) = taken {
            self.check_holder(at, slot, lock);
        }
    }

    /// Whether a session could still commit under its locks.
    fn has_tenure(&self, at: usize, slot: usize) -> bool {
        self.directory().tenure(self.members[at].id) == self.members[at].sessions[slot].tenure
    }

    fn check_holder(&mut self, at: usize, slot: usize, lock: Lock) {
        let (visible, last) = (
            self.members[at].machine.visible(),
            self.check.last_rival(lock),
        );
        let is_advisory = lock.key.space.is_advisory();
        if !self.has_tenure(at, slot) && !is_advisory {
            return;
        }
        let is_current = self.has_tenure(at, slot);
        self.check.require(!is_current || visible >= last, || {
            format!("the holder of {lock:?} does not see {last}")
        });
        for other in (0..self.members.len()).filter(|other| *other != at) {
            let member = &self.members[other];
            for rival in member.machine.rivals(SLOTS, lock) {
                let has_passed = member.machine.locals.borrow()[rival]
                    .held
                    .iter()
                    .any(|(_, since)| *since == Gid::UNPLACED);
                // A session that stands still finds its timer due before it does anything.
                let keeps = member
                    .machine
                    .board
                    .keeps_advisory(member.sessions[rival].tenure, member.machine.now());
                let counts = match is_advisory {
                    true => self.runs(other) && !member.is_stopping || keeps,
                    false => {
                        self.has_tenure(other, rival)
                            && !(has_passed && lock.key.space.is_relation())
                    }
                };
                let kind = if is_advisory {
                    "an advisory lock"
                } else {
                    "a lock"
                };
                self.check.require(!counts, || {
                    format!(
                        "members {} and {} both hold {kind}: {lock:?}",
                        at + 1,
                        other + 1
                    )
                });
            }
        }
    }

    fn drain(&mut self, at: usize) {
        let (now, mut outputs) = (self.now(), Vec::new());
        let member = &mut self.members[at];
        if member
            .barrier
            .take_if(|(asked, _)| now > *asked + 3 * SECOND)
            .is_some()
        {
            member.manager.confirmed(false);
        }
        member.manager.drain(&mut outputs);
        for output in outputs {
            match output {
                Output::Answer(ticket, answer) => {
                    self.members[at].sessions[ticket.slot as usize].answer =
                        Some((ticket.number, answer))
                }
                Output::Grant(ticket, grant) => {
                    self.members[at].sessions[ticket.slot as usize].grant =
                        Some((ticket.number, grant))
                }
                Output::Frame(to, bytes) => {
                    if Frame::decode(&bytes).expect("a frame").to != to {
                        self.check.count("relayed");
                    }
                    let due = now + self.rng.below(self.scenario.delay) * STEP;
                    self.frames
                        .entry((at, usize::from(to.0) - 1))
                        .or_default()
                        .push_back((due, bytes));
                }
                Output::Order(order) => self.sites[at].unordered.push_back(Payload::Order(order)),
                Output::Confirm => self.members[at].barrier = Some((now, None)),
                Output::StartDeputy(desk) => self.members[at].deputies.start(desk),
                Output::Signal { pid, .. } => self.members[at].deputies.terminate(pid),
                Output::Wake(_) | Output::Findings(..) => {}
            }
        }
    }
}
