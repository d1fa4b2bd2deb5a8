//! A client's session. It uses the table, the shared lock state and the manager as
//! `src/worker/locks` does.

mod ahead;

use super::changeset::{Changeset, Grain, RowUse};
use super::check::Checker;
use super::habits::Habits;
use super::maintenance_workers::ENDLESS;
use super::rivals::{Knowledge, Reveal, Wanted};
use crate::scenario::Plant;
use pgr_core::certifier::pins::PinStep;
use pgr_core::ids::Gid;
use pgr_core::limits::READ_LEASE;
use pgr_core::locks::ahead::{Ahead, Grant};
use pgr_core::locks::directory::Claim;
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::job::{Job, Work};
use pgr_core::locks::key::{Lock, Mode, Space, object};
use pgr_core::locks::lock_state::End;
use pgr_core::locks::request::{Acquire, Answer, Doubt, Locks, Question, WaitPolicy};
use pgr_core::locks::server::Server;
use pgr_core::locks::table::Released;
use support::machine::{Local, Machine, SLOTS};
use support::rng::Rng;

const DEADLOCK_TIMEOUT: u64 = 150_000;
const PG_CLASS: u32 = 1259;
pub const SEQUENCE: Space = Space(30, 7);

/// What a session can reach in one step.
pub struct Context<'a> {
    pub now: u64,
    pub site: usize,
    pub machine: &'a Machine,
    pub habits: &'a Habits,
    pub plant: Plant,
    pub rng: &'a mut Rng,
    pub check: &'a mut Checker,
    /// What it tells its replica in this step, in order.
    pub told: Vec<Message>,
    /// The lock that it has got in this step.
    pub taken: Option<Lock>,
    /// The GID that it commits in this step.
    pub commits: Option<Gid>,
}

/// What a session tells its replica.
pub enum Message {
    Question(Ticket, Question),
    /// A request for prefetched locks, and the home that it fetches.
    Ahead(Ticket, Ahead, Option<Space>),
    /// A changeset, and the number by which the session knows it.
    Multicast(u64, Changeset),
    /// The session won't commit the changeset with this number.
    Abandon(u64),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum State {
    /// Between two statements.
    Ready,
    Asked(Lock, Question, Gid),
    Granted(Lock, Gid),
    /// It has asked ahead, when this was the highest value of the sequence.
    Ahead(i64),
    /// It waits for the home of the sequence, or for its own request for values.
    Value(i64, Option<Gid>),
    Restocking(i64),
    /// It waits for its maintenance workers.
    Collecting(u64),
    Flushing,
    Multicast,
    /// Its keys are pinned from this GID on, and foreign servers commit.
    Held(Gid),
    Committing(Gid),
    Acknowledging(Gid),
}

#[derive(Debug)]
pub struct Session {
    slot: usize,
    state: State,
    /// What its member showed when the transaction began.
    began: Gid,
    /// The locks that the transaction still wants, last first.
    plan: Vec<Lock>,
    pub fencing_token: u64,
    round: u32,
    /// Strong and advisory locks that it has asked for.
    objects: Vec<Lock>,
    /// A row that it uses without the group's lock.
    trespassed: Option<RowUse>,
    /// The changeset that follows when its keys are pinned.
    held: Option<Changeset>,
    /// That of its last question or changeset.
    pub number: u64,
    asked_at: u64,
    /// What it knew when it sent its last question. A search for deadlocks does not change that.
    known: Knowledge,
    pub answer: Option<(u64, Answer)>,
    pub grant: Option<(u64, Grant)>,
    /// The GID of its prefetched locks.
    prefetched_gid: Gid,
    /// The verdict on its changeset: a GID, or none.
    pub verdict: Option<Option<Gid>>,
}

impl Session {
    pub fn new(slot: usize) -> Session {
        Session {
            slot,
            state: State::Ready,
            began: Gid::ZERO,
            plan: Vec::new(),
            fencing_token: 0,
            round: 0,
            objects: Vec::new(),
            trespassed: None,
            held: None,
            number: 0,
            asked_at: 0,
            known: Knowledge::default(),
            answer: None,
            grant: None,
            prefetched_gid: Gid::ZERO,
            verdict: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.state == State::Ready && self.fencing_token == 0
    }

    /// The lowest GID that certification must keep for it.
    pub fn horizon(&self) -> Option<Gid> {
        (self.fencing_token != 0).then_some(self.began)
    }

    /// Whether its changeset is with the group.
    fn is_committing(&self) -> bool {
        matches!(self.state, State::Multicast | State::Committing(_))
    }

    fn local<T>(&self, c: &Context<'_>, body: impl FnOnce(&mut Local) -> T) -> T {
        body(&mut c.machine.locals.borrow_mut()[self.slot])
    }

    fn ask(&mut self, c: &mut Context<'_>, question: Question) {
        (self.number, self.asked_at) = (self.number + 1, c.now);
        let is_tried = match question {
            Question::Acquire { request, .. } => request.wait_policy == WaitPolicy::Try {},
            Question::RemoteLock { wait_policy, .. } | Question::Pass { wait_policy, .. } => {
                wait_policy == WaitPolicy::Try {}
            }
            _ => false,
        };
        self.doubt(c, is_tried, true);
        let (slot, number) = (self.slot as u32, self.number);
        c.machine.with_table(|table| table.set_asking(slot, number));
        c.told
            .push(Message::Question(Ticket { slot, number }, question));
    }

    /// Called before a question is sent. Most that don't wait have a doubt, as with NOWAIT.
    fn doubt(&mut self, c: &mut Context<'_>, is_tried: bool, awaits_commits: bool) {
        let (number, seen) = (self.number, c.machine.visible());
        let has_doubt = is_tried && !number.is_multiple_of(4);
        let commits = match awaits_commits {
            true => c.check.rivals.shown,
            false => seen,
        };
        self.known = Knowledge {
            asked: c.now,
            commits: has_doubt.then_some(commits),
        };
        if has_doubt && c.plant != Plant::TrustsOwnCopy {
            let doubt = Doubt {
                since: number,
                seen,
                awaits_commits,
            };
            let slot = self.slot as u32;
            (c.told).push(Message::Question(
                Ticket { slot, number },
                Question::Doubt { doubt },
            ));
        }
    }

    /// Fails unless a lock was refused for a transaction that may have been running.
    fn assert_rival(&self, c: &mut Context<'_>, lock: Lock) {
        let has_rival = (c.check.rivals).has_any((c.site, self.slot), lock, self.known);
        // After a fault, a home keeps the locks of members that it does not hear.
        assert!(
            has_rival || c.habits.has_faults,
            "{lock:?} is busy without a rival"
        );
        if self.known.commits.is_some() {
            c.check.count("confirmed refusal");
        }
    }

    fn wants(&self, c: &mut Context<'_>, wanted: Wanted) {
        c.check.rivals.wants((c.site, self.slot), wanted);
    }

    fn answer(&mut self) -> Option<Answer> {
        self.answer
            .take()
            .filter(|(number, _)| *number == self.number)
            .map(|(_, answer)| answer)
    }

    /// The timer of a session with advisory locks.
    pub fn watch(&mut self, c: &mut Context<'_>) {
        let has_advisory = self.local(c, |l| {
            l.held.iter().any(|(lock, _)| lock.key.space.is_advisory())
        });
        let is_lost = has_advisory
            && !c
                .machine
                .lock_state
                .keeps_advisory(self.fencing_token, c.machine.now());
        if is_lost && c.plant != Plant::NoTimer {
            c.check.count("ended");
            self.terminate(c);
        }
    }

    /// Ends the session. A new one takes its slot.
    pub fn terminate(&mut self, c: &mut Context<'_>) {
        if self.is_committing() {
            c.machine.lock_state.resign(self.fencing_token);
            c.told.push(Message::Abandon(self.number));
        }
        self.end(c, Gid::ZERO);
    }

    pub fn step(&mut self, c: &mut Context<'_>, may_begin: bool) {
        let lock_state = &c.machine.lock_state;
        let state = self.state;
        c.check.rivals.shown = c.check.rivals.shown.max(c.machine.visible());
        match state {
            State::Ready if self.fencing_token == 0 => self.begin(c, may_begin),
            State::Ready
            | State::Asked(..)
            | State::Granted(..)
            | State::Collecting(_)
            | State::Ahead(_)
                if lock_state.fencing_token() != self.fencing_token =>
            {
                assert!(c.habits.has_faults, "locks are lost without a fault");
                self.end(c, Gid::ZERO);
            }
            // It is idle in its transaction.
            State::Ready if may_begin && c.rng.per_mille(c.habits.dawdling) => {}
            State::Ready => match self.plan.pop() {
                Some(lock) => self.lock(c, lock),
                None if c.rng.per_mille(150) => self.end(c, Gid::ZERO),
                None => self.commit(c),
            },
            State::Asked(lock, question, gid) => self.wait(c, lock, question, gid),
            State::Granted(lock, gid) => self.take_locally(c, lock, gid),
            State::Collecting(job) => self.collect(c, job),
            State::Ahead(before) => self.await_prefetch(c, before),
            State::Value(before, after) => self.next_value(c, before, after),
            State::Restocking(before) => {
                if let Some(gid) = self.verdict.take() {
                    self.state = State::Value(before, Some(gid.unwrap_or_default()));
                }
            }
            State::Flushing if self.answer().is_some() || c.now > self.asked_at + 1_000_000 => {
                self.state = State::Ready
            }
            State::Multicast => match self.verdict.take() {
                Some(Some(gid)) if self.held.is_some() => self.state = State::Held(gid),
                Some(Some(gid)) => {
                    (c.check.rivals).reveals((c.site, self.slot), Reveal::Commit(gid));
                    self.state = State::Committing(gid);
                }
                Some(None) => self.end(c, Gid::ZERO),
                None => {}
            },
            State::Held(_)
                if c.habits.has_faults && may_begin && c.rng.per_mille(c.habits.resigning) =>
            {
                lock_state.resign(self.fencing_token)
            }
            State::Held(gid) if c.machine.visible() >= gid && c.rng.per_mille(25) => {
                let changeset = self.held.take().expect("its keys are pinned");
                self.send(c, changeset);
            }
            State::Committing(gid) if c.machine.visible().next() == gid => c.commits = Some(gid),
            State::Committing(gid) if c.machine.visible() >= gid => {
                self.end(c, gid);
                self.state = State::Acknowledging(gid);
            }
            State::Acknowledging(gid)
                if lock_state.acknowledged() >= gid || c.plant == Plant::EarlyAcknowledgement =>
            {
                c.check.acknowledged = c.check.acknowledged.max(gid);
                self.state = State::Flushing;
                self.ask(c, Question::Flush {});
            }
            State::Flushing | State::Held(_) | State::Committing(_) | State::Acknowledging(_) => {}
        }
    }

    fn begin(&mut self, c: &mut Context<'_>, may_begin: bool) {
        c.check.rivals.ends((c.site, self.slot), c.now);
        let lock_state = &c.machine.lock_state;
        if let Some(promised) = lock_state.fresh_from(c.machine.now()) {
            let (seen, needed) = (promised.max(c.machine.visible()), c.check.acknowledged);
            assert!(seen >= needed, "stale read: {seen} after {needed}");
            c.check.count("leased read");
        }
        if !may_begin
            || lock_state.fencing_token() == 0
            || !lock_state.is_confirmed(c.machine.now(), READ_LEASE) && c.rng.per_mille(900)
        {
            return;
        }
        self.change_loan_requests(c);
        if c.rng.per_mille(c.habits.drawing) {
            self.state = State::Value(c.check.highest(SEQUENCE), Some(Gid::ZERO));
            return;
        }
        (self.fencing_token, self.began) = (lock_state.fencing_token(), c.machine.visible());
        self.round = c
            .machine
            .with_table(|table| table.next_round(self.slot as u32));
        self.local(c, |local| local.transaction += 1);
        self.trespassed = RowUse::of((choose(c.rng, false), c.machine.visible()))
            .filter(|_| c.rng.per_mille(c.habits.trespassing));
        let is_bulk = c.rng.per_mille(30);
        let count = if is_bulk { 16 } else { c.rng.between(1, 4) };
        self.plan = (0..count).map(|_| choose(c.rng, is_bulk)).collect();
        if c.habits.has_order {
            self.plan.sort_unstable_by(|a, b| b.cmp(a));
            self.plan.dedup_by_key(|lock| lock.key);
            self.plan.truncate(2);
        }
        if c.rng.per_mille(c.habits.guessing) && lock_state.mode().prefetches_locks() {
            self.ask_ahead(c);
        }
    }

    /// Real sessions keep their loan requests within a transaction. These keep them longer, so that
    /// loans meet more of what can happen.
    fn change_loan_requests(&self, c: &mut Context<'_>) {
        if c.rng.per_mille(c.habits.borrowing) {
            let space = c.rng.pick(&[Space(20, 0), Space(20, 1), SEQUENCE]);
            let is_sequence = space == SEQUENCE;
            self.tell(c, Question::Borrow { space, is_sequence });
        }
        if c.rng.per_mille(c.habits.borrowing.min(100)) {
            self.tell(c, Question::Return {});
        }
    }

    fn tell(&self, c: &mut Context<'_>, question: Question) {
        let slot = self.slot as u32;
        c.told
            .push(Message::Question(Ticket { slot, number: 0 }, question));
    }

    fn lock(&mut self, c: &mut Context<'_>, lock: Lock) {
        let (slot, space) = (self.slot as u32, lock.key.space);
        let wait_policy = if c.rng.per_mille(100) {
            WaitPolicy::Try {}
        } else {
            WaitPolicy::Wait {}
        };
        if self.local(c, |local| local.held.iter().any(|(held, _)| *held == lock)) {
            return;
        }
        self.wants(c, Wanted::One(lock));
        if lock.mode.is_weak() {
            let unannounced = (c.plant == Plant::NoAnnouncement).then_some(Gid::ZERO);
            match unannounced.or_else(|| {
                c.machine
                    .lock_state
                    .admit(&c.machine.backend_states[self.slot], lock)
            }) {
                Some(gid) => self.state = State::Granted(lock, gid),
                None => self.ask_for(
                    c,
                    lock,
                    Question::Pass {
                        lock: remote_lock(lock),
                        wait_policy,
                    },
                    Gid::ZERO,
                ),
            }
            return;
        }
        if self.adopt(c, lock) {
            self.objects
                .extend(Some(lock).filter(|_| !space.is_relation()));
            return self.granted(c, lock, wait_policy, self.prefetched_gid);
        }
        let whole = Lock::new(space, 0, Mode::Whole);
        let (room, has_whole, overflows) = c
            .machine
            .with_table(|t| (t.room(), t.holds(slot, whole), t.overflows(slot)));
        let lock = match space.is_relation() && overflows && !has_whole {
            true => {
                c.check.count("overflow");
                self.plan.push(lock);
                self.wants(c, Wanted::One(whole));
                whole
            }
            false => lock,
        };
        let (locks, keeps) = (Locks::first_of(&[lock]), !has_whole);
        if room < 2 {
            return self.end(c, Gid::ZERO);
        }
        self.objects
            .extend(Some(lock).filter(|_| !space.is_relation()));
        match c
            .machine
            .with_table(|table| table.take(slot, &locks, keeps))
        {
            Some(gid) => {
                if !c.machine.with_table(|table| table.serves(space)) {
                    c.check.count("borrowed lock");
                }
                self.granted(c, lock, wait_policy, gid)
            }
            None => {
                let (request, fetches) = (
                    Acquire {
                        locks,
                        wait_policy,
                        keeps,
                    },
                    c.rng.per_mille(c.habits.fetching),
                );
                self.ask_for(c, lock, Question::Acquire { request, fetches }, Gid::ZERO);
            }
        }
    }

    fn ask_for(&mut self, c: &mut Context<'_>, lock: Lock, question: Question, gid: Gid) {
        self.before_wait(c);
        self.ask(c, question);
        self.state = State::Asked(lock, question, gid);
    }

    /// The home has granted a lock.
    fn granted(&mut self, c: &mut Context<'_>, lock: Lock, wait_policy: WaitPolicy, gid: Gid) {
        if lock.mode == Mode::Whole {
            self.state = State::Ready;
        } else if lock.key.space == Space::OBJECTS && self.adopt(c, remote_lock(lock)) {
            self.state = State::Granted(lock, gid.max(self.prefetched_gid));
        } else if lock.key.space == Space::OBJECTS {
            self.ask_for(
                c,
                lock,
                Question::RemoteLock {
                    lock: remote_lock(lock),
                    wait_policy,
                },
                gid,
            );
        } else {
            self.state = State::Granted(lock, gid);
        }
    }

    fn wait(&mut self, c: &mut Context<'_>, lock: Lock, question: Question, first: Gid) {
        let is_tried = matches!(question, Question::Acquire { request, .. } if request.wait_policy == WaitPolicy::Try {});
        let refuses = is_tried && c.plant == Plant::RefusesFreeLocks;
        let answer = self
            .answer()
            .map(|answer| if refuses { Answer::Busy {} } else { answer });
        let why = match (answer, question) {
            (Some(Answer::Granted { gid }), Question::Acquire { request, .. }) => {
                return self.granted(c, lock, request.wait_policy, gid);
            }
            (Some(Answer::Granted { gid }), _) => {
                return self.state = State::Granted(lock, gid.max(first));
            }
            (Some(Answer::Deadlock { .. }), _) => {
                assert!(!c.habits.has_order, "a false deadlock for {lock:?}");
                "deadlock"
            }
            (Some(Answer::Again {}), _) => "again",
            (Some(_), _) => {
                self.assert_rival(c, lock);
                "busy"
            }
            (None, _) if c.rng.per_mille(c.habits.cancelling) => "cancel",
            (None, _) => return self.search(c, self.number),
        };
        c.check.count(why);
        if why != "again" {
            return self.end(c, Gid::ZERO);
        }
        let (slot, gid) = (self.slot as u32, c.machine.visible());
        self.objects.retain(|held| *held != lock);
        c.machine.with_table(|table| {
            table.set_asking(slot, 0);
            if !lock.key.space.is_relation() {
                table.release(slot, lock, gid);
                table.release(slot, remote_lock(lock), gid);
            }
        });
        self.plan
            .extend(Some(lock).filter(|lock| lock.mode != Mode::Whole));
        self.ask(c, Question::Flush {});
        self.state = State::Flushing;
    }

    /// Now and then looks for a deadlock of the wait with this number.
    fn search(&mut self, c: &mut Context<'_>, number: u64) {
        if c.now > self.asked_at + DEADLOCK_TIMEOUT && c.plant != Plant::NoSearch {
            self.asked_at = c.now;
            c.told.push(Message::Question(
                Ticket {
                    slot: self.slot as u32,
                    number,
                },
                Question::Search {},
            ));
        }
    }

    fn delegate(&mut self, c: &mut Context<'_>, table: u32) {
        self.give_back(c);
        let job = Job {
            id: c.rng.next_u64(),
            database: 0,
            work: Work::Build { table, index: 9 },
            settings: [0; 3],
        };
        c.told.push(Message::Question(
            Ticket {
                slot: self.slot as u32,
                number: 0,
            },
            Question::Delegate { job },
        ));
        self.ask(c, Question::Collect {});
        self.state = State::Collecting(job.id);
    }

    fn collect(&mut self, c: &mut Context<'_>, job: u64) {
        match self.answer() {
            Some(Answer::Granted { .. }) => {
                let done = c.check.jobs.get(&job).copied().unwrap_or_default();
                let may_lack = c.habits.has_faults || self.asked_at <= c.check.complete_since;
                assert!(
                    may_lack || done + 1 == c.check.members(),
                    "only {done} members have done a job"
                );
                c.check.count("job done");
                self.state = State::Ready;
            }
            Some(_) => {
                c.check.count("job failed");
                self.end(c, Gid::ZERO);
            }
            None if job.is_multiple_of(ENDLESS) && c.rng.per_mille(50) => self.end(c, Gid::ZERO),
            None => {}
        }
    }

    fn take_locally(&mut self, c: &mut Context<'_>, lock: Lock, gid: Gid) {
        let visible = c.machine.visible();
        if visible < gid && c.plant != Plant::IgnoresGid {
            return;
        }
        if c.machine.rivals(self.slot, lock).is_empty() {
            self.local(c, |local| {
                local.held.push((lock, visible));
                local.awaited = None;
            });
            self.state = State::Ready;
            self.watch(c);
            c.taken = Some(lock).filter(|_| self.fencing_token != 0);
            let has_jobs = c.machine.lock_state.mode().maintains_all_members();
            if c.taken.is_some() && lock.mode == Mode::ShareUpdateExclusive && has_jobs {
                self.delegate(c, lock.key.id as u32);
            }
            return;
        }
        self.before_wait(c);
        let (_, since) = self.local(c, |local| *local.awaited.get_or_insert((lock, c.now)));
        if matches!(self.answer.take(), Some((number, Answer::Deadlock { .. })) if number == since)
        {
            assert!(!c.habits.has_order, "a false deadlock for {lock:?}");
            c.check.count("local deadlock");
            return self.end(c, Gid::ZERO);
        }
        self.search(c, since);
        let mut reached = c.machine.blockers(self.slot);
        for _ in 0..SLOTS {
            reached = reached
                .into_iter()
                .flat_map(|slot| c.machine.blockers(slot))
                .collect();
            if reached.contains(&self.slot) {
                return self.end(c, Gid::ZERO);
            }
        }
    }

    fn commit(&mut self, c: &mut Context<'_>) {
        self.give_back(c);
        let claim = Claim {
            fencing_token: if c.plant == Plant::NoFence {
                0
            } else {
                self.fencing_token
            },
            slot: self.slot as u32,
            round: self.round,
            is_covered: self.trespassed.is_none(),
            has_waited: true,
            is_awaited: true,
        };
        let (locks, xid) = (self.local(c, |local| local.held.clone()), c.rng.next_u64());
        let rows = locks.iter().copied().filter_map(RowUse::of);
        let mut changeset = Changeset {
            claim: Some(claim),
            rows: rows.chain(self.trespassed).collect(),
            locks,
            grain: match c.rng.per_mille(c.habits.blurring) {
                true => c.rng.pick(&[Grain::Coarse, Grain::Twins]),
                false => Grain::Exact,
            },
            ..Changeset::empty(xid, None)
        };
        if c.rng.per_mille(c.habits.preparing) {
            changeset.step = Some(PinStep::Prepare {
                name: xid.to_le_bytes().to_vec(),
                owner: Vec::new(),
                limit: 3,
                locks: Vec::new(),
            });
        } else if c.rng.per_mille(c.habits.holding) {
            changeset.step = Some(PinStep::Use {});
            self.held = Some(changeset.clone());
            changeset.step = Some(PinStep::Hold { xid });
        } else {
            changeset.changes_schema = c.rng.per_mille(c.habits.migrating);
        }
        self.send(c, changeset);
    }

    fn send(&mut self, c: &mut Context<'_>, changeset: Changeset) {
        if c.check
            .reference
            .is_overwritten(&changeset.rows, c.machine.visible())
        {
            return self.end(c, Gid::ZERO);
        }
        if !changeset.is_hold() && c.plant != Plant::EndsUnmarked {
            c.machine.backend_states[self.slot].begin_end(End::Ordered);
        }
        self.multicast(c, changeset);
        self.state = State::Multicast;
    }

    fn multicast(&mut self, c: &mut Context<'_>, changeset: Changeset) {
        (self.number, self.verdict) = (self.number + 1, None);
        c.told.push(Message::Multicast(self.number, changeset));
    }

    /// Ends the transaction, which has committed with `own` unless that is 0.
    fn end(&mut self, c: &mut Context<'_>, own: Gid) {
        let (slot, backend_state) = (self.slot as u32, &c.machine.backend_states[self.slot]);
        let gid = match c.plant {
            Plant::ReleasesWithoutGid => Gid::ZERO,
            _ => own.max(c.machine.visible()),
        };
        self.local(c, |local| (local.held, local.awaited) = (Vec::new(), None));
        let objects = std::mem::take(&mut self.objects);
        let may_release = c.machine.lock_state.fencing_token() == self.fencing_token;
        let mut released = Released::Quietly;
        c.machine.with_table(|table| {
            table.set_asking(slot, 0);
            for lock in objects
                .iter()
                .flat_map(|lock| [*lock, remote_lock(*lock)])
                .filter(|_| may_release)
            {
                released = released.max(table.release(slot, lock, gid));
            }
            if may_release {
                released = released.max(table.release_prefetched(slot, gid));
                released = released.max(table.release_rows(slot, 0, gid));
            }
        });
        backend_state.withdraw();
        backend_state.finish_end();
        (c.check.rivals).reveals((c.site, self.slot), Reveal::Rollback(c.now));
        let was_asking = matches!(
            self.state,
            State::Asked(..) | State::Collecting(_) | State::Ahead(_)
        );
        (self.fencing_token, self.state) = (0, State::Ready);
        if let Some(Changeset { xid, .. }) = self.held.take() {
            self.multicast(c, Changeset::empty(xid, Some(PinStep::Release { xid })));
        }
        self.number += 1;
        if released == Released::Elsewhere || was_asking {
            self.ask(c, Question::Flush {});
            self.state = State::Flushing;
        } else if backend_state.take_watch() || released == Released::Awaited {
            c.told.push(Message::Question(
                Ticket { slot, number: 0 },
                Question::Flush {},
            ));
        }
    }

    /// `after` is set if the home is to be asked.
    fn next_value(&mut self, c: &mut Context<'_>, before: i64, after: Option<Gid>) {
        let is_borrowed = c.machine.with_table(|t| t.has_borrowed_value(SEQUENCE));
        let may_take = c
            .machine
            .lock_state
            .is_confirmed(c.machine.now(), READ_LEASE)
            || c.plant == Plant::ValuesWithoutLease;
        if is_borrowed && may_take && after.is_some() {
            c.check.count("borrowed value");
        }
        let own =
            (after.is_some() && may_take).then(|| c.machine.with_table(|t| t.next_value(SEQUENCE)));
        match (
            own.flatten()
                .map(|value| Answer::Value { value })
                .or_else(|| self.answer()),
            after,
        ) {
            (Some(Answer::Value { value }), _) => {
                c.check.value(SEQUENCE, value, before);
                self.state = State::Ready;
            }
            (_, Some(after)) => {
                let fetches = c.rng.per_mille(c.habits.fetching);
                self.ask(
                    c,
                    Question::Next {
                        space: SEQUENCE,
                        after,
                        fetches,
                    },
                );
                self.state = State::Value(before, None);
            }
            (Some(Answer::Busy {}), None) => {
                let xid = c.rng.next_u64();
                self.multicast(
                    c,
                    Changeset {
                        values: c.habits.stock,
                        ..Changeset::empty(xid, None)
                    },
                );
                self.state = State::Restocking(before);
            }
            (Some(_), None) => self.state = State::Value(before, Some(Gid::ZERO)),
            (None, None) => {}
        }
    }
}

fn remote_lock(lock: Lock) -> Lock {
    // No key of another space is mistaken for that of a table.
    let id = if lock.key.space == Space::OBJECTS {
        lock.key.id
    } else {
        u64::MAX
    };
    Lock::new(Space::REMOTE_LOCKS, id, lock.mode)
}

fn choose(rng: &mut Rng, is_bulk: bool) -> Lock {
    match rng.below(10) {
        _ if is_bulk => Lock::new(Space(20, 0), rng.between(1, 40), Mode::NoKeyWrite),
        0 => Lock::new(
            Space::ADVISORY,
            rng.below(2),
            rng.pick(&[Mode::Share, Mode::Exclusive]),
        ),
        1 => Lock::new(
            Space::OBJECTS,
            object(PG_CLASS, rng.between(1, 2) as u32),
            rng.pick(&Mode::ALL[11..]),
        ),
        2 | 3 => Lock::new(
            Space::OBJECTS,
            object(PG_CLASS, rng.between(1, 2) as u32),
            rng.pick(&Mode::ALL[8..11]),
        ),
        _ => Lock::new(
            Space(20, rng.between(0, 1) as u32),
            rng.between(1, 4),
            rng.pick(&Mode::ALL[..7]),
        ),
    }
}
