//! A client, and what PostgreSQL does for it. The production code of `src/core/session/locker` asks
//! for the group's locks, prefetches and releases them.

mod ahead;
mod answers;
mod commit;

use super::changeset::{Changeset, RowUse};
use super::check::{Checker, Turn};
use super::habits::Habits;
use super::maintenance_workers::ENDLESS;
use super::process::{DEADLOCK_TIMEOUT, Error, Message, Process, Reply, Statement, Surroundings};
use super::rivals::{Knowledge, Wanted};
use crate::scenario::Plant;
use answers::{Held, Survey};
use commit::Ending;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::limits::READ_LEASE;
use pgr_core::locks::ahead::Grant;
use pgr_core::locks::job::{Job, Work};
use pgr_core::locks::key::{Lock, Mode, Space, object};
use pgr_core::locks::request::{Answer, Question, WaitPolicy};
use pgr_core::locks::server::Server;
use pgr_core::session::locker::backend::{Backend, Failure};
use pgr_core::session::locker::state::Refusal;
use pgr_core::session::locker::{Drawn, Locker, Outcome, search_again};
use pgr_core::xact_log::message::Message as AboutIds;
use std::pin::Pin;
use std::task::{Poll, Waker};
use std::time::Duration;
use support::machine::{Local, Machine, SLOTS};
use support::rng::Rng;

const PG_CLASS: u32 = 1259;
const TABLE: u32 = 16_420;
pub const SEQUENCE: Space = Space(16_430, 7);

/// What a session can reach in one step.
pub struct Context<'a> {
    pub now: u64,
    pub site: usize,
    pub member: MemberId,
    pub machine: &'a Machine,
    pub habits: &'a Habits,
    pub plant: Plant,
    pub is_granting: bool,
    pub is_online: bool,
    /// Whether its member knows that no other has the previous release.
    pub may_enclose: bool,
    pub rng: &'a mut Rng,
    pub check: &'a mut Checker,
    /// What it tells its replica in this step, in order.
    pub told: Vec<Message>,
    /// The lock that it has got in this step.
    pub taken: Option<Lock>,
    /// The GID that it commits in this step.
    pub commits: Option<Gid>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum State {
    /// Between two statements.
    Ready,
    /// It is in a call of the production code, which is cancelled in so many of a thousand steps.
    Calling(u64),
    /// It has the group's lock, and needs that of its server.
    Granted(Lock),
    /// It waits for its own request for values. This was the highest one when it began to draw.
    Restocking(i64),
    /// It waits for the id with which it is going to draw. This was the highest value then.
    Opening(i64),
    Multicast,
    /// Its keys are pinned from this GID on, and foreign servers commit.
    Held(Gid),
    Committing(Gid),
    /// Its transaction ends, and has committed with this GID unless that is 0.
    Ending(Ending, Gid),
    Acknowledging(Gid),
    Surveying(Survey),
    Holding(Held),
}

/// Why a changeset did not get the locks that it has enclosed.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Skipped {
    Refused,
    LeftOpen,
}

/// What a call of the production code has returned.
enum Returned {
    Nothing,
    /// Whether the group has granted this lock.
    Lock(Lock, bool),
    /// The number is the highest value of the sequence before the call.
    Prefetched(Option<Grant>, i64),
    Drawn(Drawn, i64),
    /// The job with this id, which began at this time.
    Collected(Outcome, u64, u64),
    /// It has the locks that it had put off, but for these, unless one is busy.
    Claimed(Option<Vec<Lock>>),
    Ended(Gid),
    /// The other members know that the transaction is going to be rolled back.
    Noticed {
        exits: bool,
    },
}

type Call = Pin<Box<dyn Future<Output = Result<Returned, Error>>>>;

pub struct Session {
    slot: usize,
    locker: Locker<Process>,
    state: State,
    call: Option<Call>,
    /// What its member showed when the transaction began.
    began: Gid,
    /// What its server showed when it started.
    shown_at_start: Gid,
    /// The members that had fencing tokens when it began its survey, with these.
    surveyed: Vec<(MemberId, u64)>,
    /// Its place in the line for a value of the sequence.
    turn: Option<Turn>,
    /// The locks that the transaction still wants, last first.
    plan: Vec<Lock>,
    /// That of its member when the transaction began; 0 without a transaction.
    pub fencing_token: u64,
    /// If the transaction is optimistic, the row locks that it has taken only on its server.
    pub put_off: Option<Vec<Lock>>,
    /// Its changeset, while that encloses locks.
    enclosing: Option<Changeset>,
    /// A row that it uses without the group's lock.
    trespassed: Option<RowUse>,
    /// The changeset that follows when its keys are pinned.
    held: Option<Changeset>,
    /// Whether its COMMIT waits for promises, as all do but `eventual` ones.
    is_awaited: bool,
    /// That of its last changeset.
    pub number: u64,
    /// When it has the group search for a deadlock of its wait on this server.
    next_search: u64,
    /// What it knew when it last asked for locks, and the first of these if it is a whole table.
    known: (Knowledge, Option<Lock>),
    /// The verdict on its changeset: a GID, or none.
    pub verdict: Option<Option<Gid>>,
    /// Whether that was none because of its enclosed locks.
    pub skipped: Option<Skipped>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (state, plan, locker) = (self.state, &self.plan, self.locker.0.state.borrow());
        write!(f, "{state:?}, wants {plan:?}, {locker:?}")
    }
}

impl Session {
    pub fn new(machine: &Machine, slot: usize, plant: Plant) -> Session {
        Session {
            slot,
            locker: Locker(Process::new(machine, slot, plant)),
            state: State::Ready,
            call: None,
            began: Gid::ZERO,
            shown_at_start: machine.visible(),
            surveyed: Vec::new(),
            turn: None,
            plan: Vec::new(),
            fencing_token: 0,
            put_off: None,
            enclosing: None,
            trespassed: None,
            held: None,
            is_awaited: true,
            number: 0,
            next_search: 0,
            known: Default::default(),
            verdict: None,
            skipped: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.state == State::Ready && self.fencing_token == 0
    }

    /// Whether its locks of this kind are only those of its server.
    pub fn puts_off(&self, lock: Lock) -> bool {
        self.put_off.is_some() && lock.key.space.is_relation()
    }

    /// The lowest GID that certification must keep for it.
    pub fn horizon(&self) -> Option<Gid> {
        (self.fencing_token != 0).then_some(self.began)
    }

    /// The manager answers the question with this number.
    pub fn receive(&self, number: u64, reply: Reply) {
        self.locker.0.inbox.borrow_mut().push_back((number, reply));
    }

    fn local<T>(&self, c: &Context<'_>, body: impl FnOnce(&mut Local) -> T) -> T {
        body(&mut c.machine.locals.borrow_mut()[self.slot])
    }

    fn wants(&self, c: &mut Context<'_>, wanted: Wanted) {
        c.check.rivals.wants((c.site, self.slot), wanted);
    }

    /// Begins a statement, which calls the production code.
    fn execute<F>(
        &mut self,
        c: &mut Context<'_>,
        (statement, cancelling): (Statement, u64),
        call: impl FnOnce(Locker<Process>) -> F,
    ) where
        F: Future<Output = Result<Returned, Error>> + 'static,
    {
        let number = self.locker.0.statement.get().number + 1;
        (self.locker.0.statement).set(Statement {
            number,
            ..statement
        });
        self.call = Some(Box::pin(call(self.locker.clone())));
        self.state = State::Calling(cancelling);
        self.resume(c, false);
    }

    /// Lets the call run until it waits.
    fn resume(&mut self, c: &mut Context<'_>, is_cancelled: bool) {
        self.locker.0.surroundings.set(Surroundings {
            is_granting: c.is_granting,
            may_borrow: c.habits.borrowing > 0,
            is_cancelled,
        });
        let call = self.call.as_mut().expect("it is in a call").as_mut();
        let polled = call.poll(&mut std::task::Context::from_waker(Waker::noop()));
        self.post(c);
        for space in [Space(TABLE, 0), Space(TABLE, 1)] {
            let whole = Lock::new(space, 0, Mode::Whole);
            let holds = || (c.machine).with_table(|table| table.holds(self.slot as u32, whole));
            if self.locker.has_overflowed() && (self.known.1 == Some(whole) || holds()) {
                self.wants(c, Wanted::Overflow(space));
            }
        }
        if let Poll::Ready(result) = polled {
            (self.call, self.state) = (None, State::Ready);
            match result {
                Ok(returned) => self.returned(c, returned),
                Err(error) => self.failed(c, error),
            }
        }
    }

    /// Passes on what the production code has sent, and notes what the session knows then. Homes
    /// are fetched more often than a session would, so that they move in a short run.
    pub fn post(&mut self, c: &mut Context<'_>) {
        let mut commits = None;
        for mut message in self.locker.0.outbox.take() {
            let (asked, mut asks, mut whole) = (c.now, false, None);
            match &mut message {
                Message::Question(_, Question::Doubt { doubt }) => {
                    commits = Some(match doubt.awaits_commits {
                        true => c.check.rivals.shown,
                        false => doubt.seen,
                    });
                    if c.plant == Plant::TrustsOwnCopy {
                        continue;
                    }
                }
                Message::Question(_, Question::Acquire { request, fetches }) => {
                    *fetches |= c.rng.per_mille(c.habits.fetching) && !c.habits.leaves_table;
                    let first = Some(request.locks[0]);
                    (asks, whole) = (true, first.filter(|lock| lock.mode == Mode::Whole));
                }
                Message::Question(_, Question::RemoteLock { .. } | Question::Pass { .. }) => {
                    asks = true;
                }
                Message::Question(_, Question::Next { fetches, .. }) => {
                    *fetches |= c.rng.per_mille(c.habits.fetching);
                }
                Message::Ahead(_, _, fetches) => {
                    let more = c.rng.per_mille(c.habits.fetching) && !c.habits.leaves_table;
                    (asks, *fetches) = (true, fetches.or(more.then_some(Space(TABLE, 0))));
                }
                _ => {}
            }
            if asks {
                let commits = commits.take();
                self.known = (Knowledge { asked, commits }, whole);
            }
            c.told.push(message);
        }
        (self.locker.0.events.take().into_iter()).for_each(|what| c.check.count(what));
    }

    fn returned(&mut self, c: &mut Context<'_>, returned: Returned) {
        match returned {
            Returned::Nothing => {}
            Returned::Lock(lock, false) => {
                self.assert_rival(c, self.known.1.unwrap_or(lock));
                c.check.count("busy");
                self.roll_back(c);
            }
            // Only the keys of a changeset guard a lock that was taken without the group, and these
            // changesets have none for tables.
            Returned::Lock(..) if !c.is_granting || self.has_lost_locks(c) => self.roll_back(c),
            Returned::Lock(lock, true) => {
                if self.locker.has_overflowed() {
                    c.check.count("overflow");
                }
                self.state = State::Granted(lock);
            }
            Returned::Prefetched(grant, before) => self.prefetched(c, grant, before),
            Returned::Drawn(Drawn::Empty, before) => {
                let changeset = Changeset {
                    values: c.habits.stock,
                    ..Changeset::empty(c.rng.next_u64(), None)
                };
                self.multicast(c, changeset);
                self.state = State::Restocking(before);
            }
            Returned::Drawn(drawn, before) => {
                if let Drawn::Value(value) = drawn {
                    c.check.value(SEQUENCE, value, before);
                    // A borrower asks nobody, and a member that fails delays or loses turns.
                    let is_orderly = !c.habits.has_faults && c.habits.borrowing == 0;
                    if let Some(turn) = self.turn.filter(|_| is_orderly) {
                        c.check.value_in_line(turn, value, c.now);
                    }
                }
                self.locker.transaction_ended();
            }
            Returned::Collected(Outcome::Granted(_), job, began) => {
                let done = c.check.jobs.get(&job).copied().unwrap_or_default();
                let may_lack = c.habits.has_faults || !c.check.knew_all(c.site, began);
                let lacking = c.check.members().checked_sub(done + 1);
                assert!(
                    may_lack || lacking.is_some_and(|n| n <= c.check.laggards(c.site, began)),
                    "only {done} members have done a job"
                );
                c.check.count("job done");
            }
            Returned::Collected(..) => {
                c.check.count("job failed");
                self.roll_back(c);
            }
            Returned::Claimed(Some(enclosed)) if c.is_granting && !self.has_lost_locks(c) => {
                self.commit_with(c, enclosed);
            }
            Returned::Claimed(_) => self.roll_back(c),
            Returned::Ended(gid) => self.ended(gid),
            Returned::Noticed { exits: true } => self.exit(c),
            Returned::Noticed { exits: false } => self.reveal_rollback(c),
        }
    }

    fn failed(&mut self, c: &mut Context<'_>, error: Error) {
        c.check.count(match error {
            Error::Cancelled => "cancel",
            Error::Failed(Failure::Timeout) => "timeout",
            Error::Failed(Failure::NoRoom) => "no room",
            Error::Failed(Failure::Deadlock { lock, .. }) => {
                assert!(!c.habits.has_order, "a false deadlock for {lock:?}");
                "deadlock"
            }
            Error::Failed(failure) => {
                assert!(c.habits.has_faults, "{failure:?} without a fault");
                "failure"
            }
        });
        self.roll_back(c);
    }

    /// Fails unless a lock was refused for a transaction that may have been running.
    fn assert_rival(&self, c: &mut Context<'_>, lock: Lock) {
        let has_rival = (c.check.rivals).has_any((c.site, self.slot), lock, self.known.0);
        // After a fault, a home keeps the locks of members that it does not hear.
        assert!(
            has_rival || c.habits.has_faults,
            "{lock:?} is busy without a rival"
        );
        if self.known.0.commits.is_some() {
            c.check.count("confirmed refusal");
        }
    }

    fn has_lost_locks(&self, c: &Context<'_>) -> bool {
        let is_lost = c.machine.lock_state.fencing_token() != self.fencing_token;
        assert!(
            !is_lost || c.habits.has_faults,
            "locks are lost without a fault"
        );
        is_lost
    }

    /// The timer of a session with advisory locks.
    pub fn watch(&mut self, c: &mut Context<'_>) {
        let has_advisory = self.local(c, |l| {
            l.held.iter().any(|(lock, _)| lock.key.space.is_advisory())
        });
        let lock_state = &c.machine.lock_state;
        let is_lost =
            has_advisory && !lock_state.keeps_advisory(self.fencing_token, c.machine.now());
        if is_lost && c.plant != Plant::NoTimer {
            c.check.count("ended");
            self.terminate(c);
        }
    }

    pub fn step(&mut self, c: &mut Context<'_>, may_begin: bool) {
        c.check.rivals.shown = c.check.rivals.shown.max(c.machine.visible());
        match self.state {
            State::Ready if self.fencing_token == 0 => self.begin(c, may_begin),
            State::Ready | State::Granted(_) if self.has_lost_locks(c) => self.roll_back(c),
            // It is idle in its transaction.
            State::Ready if may_begin && c.rng.per_mille(c.habits.dawdling) => {}
            State::Ready => match self.plan.pop() {
                Some(lock) => self.lock(c, lock),
                None if c.rng.per_mille(150) => self.roll_back(c),
                None => self.commit(c),
            },
            State::Calling(cancelling) => {
                let is_cancelled = c.rng.per_mille(cancelling);
                self.resume(c, is_cancelled);
            }
            State::Granted(lock) => self.take_locally(c, lock),
            State::Restocking(before) => {
                if let Some(gid) = self.verdict.take() {
                    self.draw(c, before, gid.unwrap_or_default());
                }
            }
            State::Opening(before) => {
                if let Some(gid) = self.verdict.take() {
                    self.turn = (self.turn.zip(gid)).map(|(turn, id)| Turn { id, ..turn });
                    self.draw(c, before, gid.unwrap_or_default());
                }
            }
            State::Surveying(survey) => self.await_findings(c, survey),
            State::Holding(held) => self.hold(c, held),
            _ => self.step_to_end(c, may_begin),
        }
    }

    fn begin(&mut self, c: &mut Context<'_>, may_begin: bool) {
        c.check.rivals.ends((c.site, self.slot), c.now);
        let lock_state = &c.machine.lock_state;
        c.check.leased_read(c.machine);
        if self.read(c, may_begin)
            || !may_begin
            || c.habits.only_reads
            || lock_state.fencing_token() == 0
            || !lock_state.is_confirmed(c.machine.now(), READ_LEASE) && c.rng.per_mille(900)
        {
            return;
        }
        if c.rng.per_mille(c.habits.surveying) {
            return self.survey(c);
        }
        if c.rng.per_mille(500) {
            self.locker.request_done();
        }
        self.change_loan_requests(c);
        if c.rng.per_mille(c.habits.drawing) {
            self.turn = None;
            return match c.may_enclose && c.rng.per_mille(c.habits.lining_up) {
                true => self.open_to_draw(c),
                false => self.draw(c, c.check.highest(SEQUENCE), Gid::ZERO),
            };
        }
        (self.fencing_token, self.began) = (lock_state.fencing_token(), c.machine.visible());
        self.local(c, |local| local.transaction += 1);
        self.put_off = c.rng.per_mille(c.habits.optimism).then(Vec::new);
        self.trespassed = RowUse::of((choose(c.rng, false), c.machine.visible()))
            .filter(|_| c.rng.per_mille(c.habits.trespassing));
        let is_bulk = c.rng.per_mille(30) && !c.habits.elects;
        let count = if is_bulk { 16 } else { c.rng.between(1, 4) };
        self.plan = (0..count).map(|_| choose(c.rng, is_bulk)).collect();
        if c.habits.elects {
            self.plan = vec![Lock::new(Space::ADVISORY, 0, Mode::Exclusive)];
        }
        if c.habits.has_order {
            self.plan.sort_unstable_by(|a, b| b.cmp(a));
            self.plan.dedup_by_key(|lock| lock.key);
            self.plan.truncate(2);
        }
        if self.put_off.is_some() {
            return;
        }
        if c.rng.per_mille(c.habits.guessing) {
            self.ask_ahead(c);
        } else if is_bulk && c.rng.per_mille(500) {
            self.lock_all(c);
        }
    }

    /// Real sessions keep their loan requests within a transaction. These also have longer ones, so
    /// that loans meet more of what can happen.
    fn change_loan_requests(&self, c: &mut Context<'_>) {
        if c.rng.per_mille(c.habits.borrowing) {
            let space = c.rng.pick(&[Space(TABLE, 0), Space(TABLE, 1), SEQUENCE]);
            let is_sequence = space == SEQUENCE;
            (self.locker.0).send(0, Question::Borrow { space, is_sequence });
        }
        if c.rng.per_mille(c.habits.borrowing.min(100)) {
            self.locker.0.send(0, Question::Return {});
        }
    }

    /// Gets an id before a value, as `drawing` of `src/worker/group_xid.rs` does.
    fn open_to_draw(&mut self, c: &mut Context<'_>) {
        let about_ids = match c.plant {
            Plant::DrawsOutOfLine => AboutIds::Open {},
            _ => AboutIds::OpenToDraw {
                database: SEQUENCE.1,
                sequence: SEQUENCE.0,
                slot: self.slot as u32,
            },
        };
        let changeset = Changeset {
            about_ids: Some(about_ids),
            ..Changeset::empty(c.rng.next_u64(), None)
        };
        self.multicast(c, changeset);
        self.turn = Some(Turn {
            id: Gid::ZERO,
            asked: c.now,
            version: c.check.directory.version,
        });
        self.state = State::Opening(c.check.highest(SEQUENCE));
    }

    fn draw(&mut self, c: &mut Context<'_>, before: i64, after: Gid) {
        let statement = Statement {
            is_draw: true,
            ..Statement::default()
        };
        let is_in_line = self.turn.is_some();
        self.execute(c, (statement, 0), async move |locker| {
            let drawn = locker
                .draw(SEQUENCE, after, is_in_line, || Ok(true))
                .await?;
            Ok(Returned::Drawn(drawn, before))
        });
    }

    /// Gets the group's locks of all rows of the plan in one call.
    fn lock_all(&mut self, c: &mut Context<'_>) {
        let mut locks = self.plan.clone();
        locks.sort_unstable();
        locks.dedup();
        locks
            .iter()
            .for_each(|lock| self.wants(c, Wanted::One(*lock)));
        let statement = (Statement::default(), c.habits.cancelling);
        self.execute(c, statement, async move |locker| {
            (locker.acquire_rows(&locks, WaitPolicy::Wait {}, true)).await?;
            Ok(Returned::Nothing)
        });
    }

    fn lock(&mut self, c: &mut Context<'_>, lock: Lock) {
        // The lock of a new key covers its row, which nobody else can see.
        let covers = |(held, _): &(Lock, Gid)| held.key == lock.key && held.mode.covers(lock.mode);
        if self.local(c, |local| local.held.iter().any(covers)) {
            return;
        }
        if c.rng.per_mille(200) {
            self.locker.request_done();
        }
        self.wants(c, Wanted::One(lock));
        if let Some(put_off) = self
            .put_off
            .as_mut()
            .filter(|_| lock.key.space.is_relation())
        {
            put_off.push(lock);
            return self.state = State::Granted(lock);
        }
        if lock.mode.is_weak() && c.plant == Plant::NoAnnouncement {
            return self.state = State::Granted(lock);
        }
        let (wait_policy, refusal) = match c.rng.below(40) {
            0 => (WaitPolicy::Try {}, None),
            1..=3 => (WaitPolicy::Try {}, Some(Refusal::Tells)),
            _ => (WaitPolicy::Wait {}, None),
        };
        let statement = Statement {
            refusal,
            lock_timeout: c.rng.per_mille(50).then_some(Duration::from_millis(100)),
            ..Statement::default()
        };
        let is_prefetched = self.count_if_prefetched(c, lock);
        let forgets = c.plant == Plant::KeepsPrefetched && !is_prefetched;
        self.execute(c, (statement, c.habits.cancelling), async move |locker| {
            let asker =
                |locker: &Locker<Process>| locker.0.state.borrow_mut().prefetch.asker.take();
            let forgotten = forgets.then(|| asker(&locker)).flatten();
            let is_granted = ask_group(&locker, lock, wait_policy).await;
            if forgotten.is_some() {
                locker.0.state.borrow_mut().prefetch.asker = forgotten;
            }
            Ok(Returned::Lock(lock, is_granted?))
        });
    }

    fn delegate(&mut self, c: &mut Context<'_>, table: u32) {
        let (job, now) = (
            Job {
                id: c.rng.next_u64(),
                database: 0,
                work: Work::Build { table, index: 9 },
                settings: [0; 3],
            },
            c.now,
        );
        self.locker.0.send(0, Question::Delegate { job });
        let cancelling = 50 * u64::from(job.id.is_multiple_of(ENDLESS));
        self.execute(c, (Statement::default(), cancelling), async move |locker| {
            let outcome = locker.collect(&job).await?;
            Ok(Returned::Collected(outcome, job.id, now))
        });
    }

    /// What PostgreSQL's lock manager and heap do, with `src/worker/locks/local_wait.rs`.
    fn take_locally(&mut self, c: &mut Context<'_>, lock: Lock) {
        if c.machine.rivals(self.slot, lock).is_empty() {
            let has_waited = self.local(c, |local| {
                local.held.push((lock, c.machine.visible()));
                local.awaited.take().is_some()
            });
            self.state = State::Ready;
            self.watch(c);
            c.taken = (self.fencing_token != 0 && !self.puts_off(lock)).then_some(lock);
            if c.taken.is_some() && lock.mode == Mode::ShareUpdateExclusive {
                self.delegate(c, lock.key.id as u32);
            } else if c.taken.is_some() && self.state == State::Ready {
                self.tell_of_grant(c, lock, has_waited);
            }
            return;
        }
        if c.plant != Plant::KeepsPrefetched {
            self.give_back(c);
        }
        let (_, since) = self.local(c, |local| *local.awaited.get_or_insert((lock, c.now)));
        if since == c.now {
            self.next_search = c.now + DEADLOCK_TIMEOUT.as_micros() as u64;
        }
        if let Some(Answer::Deadlock { .. }) = self.locker.0.answer(since) {
            assert!(!c.habits.has_order, "a false deadlock for {lock:?}");
            c.check.count("local deadlock");
            return self.roll_back(c);
        }
        if c.now >= self.next_search {
            self.next_search = c.now + search_again(DEADLOCK_TIMEOUT).as_micros() as u64;
            self.locker.0.send(since, Question::Search {});
        }
        let mut reached = c.machine.blockers(self.slot);
        for _ in 0..SLOTS {
            reached = reached
                .into_iter()
                .flat_map(|slot| c.machine.blockers(slot))
                .collect();
            if reached.contains(&self.slot) {
                return self.roll_back(c);
            }
        }
    }
}

/// What the hooks of PostgreSQL's lock manager and heap call for a lock.
async fn ask_group(
    locker: &Locker<Process>,
    lock: Lock,
    wait_policy: WaitPolicy,
) -> Result<bool, Error> {
    if lock.key.space.is_relation() {
        let granted = locker.acquire_rows(&[lock], wait_policy, true).await?;
        Ok(granted.is_some())
    } else if lock.key.space.is_advisory() {
        locker.advisory(lock, wait_policy).await
    } else if lock.mode.is_weak() {
        locker.await_holders(&[lock]).await?;
        let writes = lock.mode != Mode::AccessShare;
        (locker.pass(lock.as_remote_lock(), wait_policy, writes, || false)).await
    } else {
        locker.strong(lock, wait_policy).await
    }
}

fn choose(rng: &mut Rng, is_bulk: bool) -> Lock {
    match rng.below(10) {
        _ if is_bulk => Lock::new(Space(TABLE, 0), rng.between(1, 40), Mode::NoKeyWrite),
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
            Space(TABLE, rng.between(0, 1) as u32),
            rng.between(1, 4),
            rng.pick(&Mode::ALL[..7]),
        ),
    }
}
