//! Questions of a session to the group's lock manager, which runs in the coordinator, and the waits
//! for their answers.

use super::session::{Session, hint, is_away, me, send, with};
use super::{loans, refusals, unasked};
use crate::pg::group_locks::{self, with_table};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, news, shmem, sys, transaction, victim};
use crate::process::channel::{self, slot};
use crate::process::wait::{RequiredState, Wait};
use crate::worker::errors::{busy, serialization, unavailable};
use crate::worker::{abort_request, barrier, fairness, trips};
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::ahead::{Ahead, Grant};
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::request::{Acquire, Answer, Question, WaitPolicy};
use pgr_core::locks::survey::{Findings, Scope};
use pgr_core::locks::table::Released;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use pgr_core::shmem::trips::Purpose;
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Longest wait for a home to confirm a release. No refusal relies on that wait (`refusals.rs`).
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait for a survey. The manager itself waits less for other members.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// The least time after which a waiter repeats its search for a deadlock. One search per wait would
/// do, as on a single server, because the wait that closes a cycle finds it. But a search can get
/// lost when a member fails.
const SEARCH_AGAIN: Duration = Duration::from_secs(5);

/// A count that begins anew with each statement.
pub(super) struct StatementCount(Cell<(i64, usize)>);

impl StatementCount {
    pub const fn new() -> StatementCount {
        StatementCount(Cell::new((0, 0)))
    }

    /// Adds to the count, and returns the current statement's total.
    pub fn add(&self, more: usize) -> usize {
        let (statement, (last, before)) = (backend::statement_start(), self.0.get());
        let sum = more + if statement == last { before } else { 0 };
        self.0.set((statement, sum));
        sum
    }
}

fn next_number() -> u64 {
    slot().questions.fetch_add(1, Ordering::Relaxed) + 1
}

/// Sends a question that has no answer.
pub fn tell(question: Question) -> Result<()> {
    send(0, question).then_some(()).ok_or_else(busy)
}

pub(super) fn answer(wanted: u64) -> Option<Answer> {
    channel::find(|message| match message {
        ToWorker::Locks { number, answer } if number == wanted => Some(answer),
        _ => None,
    })
}

/// Tells the manager that something was released. If the queue is full, it finds out at its next
/// tick.
pub fn wake_manager() {
    hint(Question::Flush {});
}

/// Tells the manager what the session has released, and waits until other members know. So the
/// client finds the locks gone from their views, and its next requests need no second look. Raises
/// no error.
pub(super) fn flush() {
    let released = with(|s| std::mem::take(&mut s.released));
    if released == Released::Elsewhere {
        let since = Instant::now();
        ask_quietly(
            Question::Flush {},
            Wait::on(sys::WAIT_EVENT_REPLICATION_LOCK_RELEASE).at_most(FLUSH_TIMEOUT),
            || false,
        );
        trips::note(Purpose::Release, 1, since);
    } else if slot().backend_state.take_watch() || released == Released::Awaited {
        wake_manager();
    }
}

/// Waits for the answer, unless the session `gives_up`. Serves no interrupts.
pub fn ask_quietly(question: Question, wait: Wait, gives_up: impl Fn() -> bool) {
    let number = next_number();
    if channel::has_coordinator() && send(number, question) {
        wait.while_member(RequiredState::Granting)
            .until_quietly(|| answer(number).is_some() || gives_up() || backend::is_terminated());
    }
}

/// The answer, if there is one. [`Answer::Lost`] also stands for the end of the fencing token.
fn answer_in(fencing_token: u64, number: u64) -> Result<Option<Answer>> {
    match answer(number) {
        None if shmem::lock_state().fencing_token() != fencing_token => Ok(Some(Answer::Lost {})),
        None if abort_request::is_deferred() => Err(serialization()),
        answer => Ok(answer),
    }
}

/// Asks for a value of a sequence.
pub fn ask_for_value(question: Question, fencing_token: u64) -> Result<Answer> {
    let number = next_number();
    let _trip = Trip::of(question);
    send(number, question).then_some(()).ok_or_else(busy)?;
    Wait::on(sys::WAIT_EVENT_REPLICATION_SEQUENCE)
        .while_member(RequiredState::Granting)
        .find(|| answer_in(fencing_token, number))?
        .ok_or_else(unavailable)
}

/// A round trip to another member, which is counted when it is dropped.
struct Trip(Purpose, Instant);

impl Trip {
    /// `None` if this member answers by itself.
    fn to(space: Space, purpose: Purpose) -> Option<Trip> {
        is_away(space).then(|| Trip(purpose, Instant::now()))
    }

    fn for_lock(space: Space) -> Option<Trip> {
        match space.is_relation() {
            true => Trip::to(space, Purpose::Rows),
            false => Trip::to(space, Purpose::Objects),
        }
    }

    fn of(question: Question) -> Option<Trip> {
        match question {
            Question::Acquire { request, .. } => Trip::for_lock(request.locks.space()),
            Question::RemoteLock { lock, .. } => Trip::for_lock(lock.key.space),
            Question::Next { space, .. } | Question::Peek { space, .. } => {
                Trip::to(space, Purpose::Values)
            }
            _ => None,
        }
    }
}

impl Drop for Trip {
    fn drop(&mut self) {
        trips::note(self.0, 1, self.1);
    }
}

/// Asks for prefetched locks and values. `None` if that can't be done now; the ordinary requests
/// that follow will tell why.
pub(super) fn ask_ahead(
    request: &Ahead,
    fetches: Option<Space>,
    fencing_token: u64,
) -> Result<Option<Grant>> {
    let (number, pool) = (next_number(), shmem::shared().pool());
    let Some(chain) = pool.post_bytes(&request.encoded(), shmem::my_slot()) else {
        return Ok(None);
    };
    let message = ToCoordinator::Ahead {
        number,
        request: chain,
        fetches,
    };
    if request.choice.is_some() {
        refusals::before_question(number);
    }
    if !begin_asking(number, fencing_token) || channel::request(message).is_err() {
        pool.free(chain);
        return Ok(None);
    }
    let (_trip, event) = match request.locks.first() {
        Some(first) => (
            Trip::for_lock(first.key.space),
            sys::WAIT_EVENT_REPLICATION_ANSWER,
        ),
        None => (
            (request.draws.iter()).find_map(|draw| Trip::to(draw.sequence, Purpose::Values)),
            sys::WAIT_EVENT_REPLICATION_SEQUENCE,
        ),
    };
    let look = || match long_answer(number) {
        None if abort_request::is_deferred() => Err(serialization()),
        None if shmem::lock_state().fencing_token() == fencing_token => Ok(None),
        Some(Ok(bytes)) => Ok(Some(Grant::decoded(&bytes))),
        Some(Err(Answer::Granted { gid })) => Ok(Some(Some(Grant {
            gid,
            ..Grant::default()
        }))),
        _ => Ok(Some(None)),
    };
    let grant = Wait::on(event)
        .while_member(RequiredState::Granting)
        .find(look);
    if !matches!(grant, Ok(Some(Some(_)))) {
        give_up();
    }
    grant.map(Option::flatten)
}

/// The bytes of the answer to a question, or the short answer that came in their place.
fn long_answer(wanted: u64) -> Option<std::result::Result<Vec<u8>, Answer>> {
    channel::find(|message| match message {
        ToWorker::Long { number, answer } if number == wanted => {
            let bytes = shmem::shared()
                .pool()
                .accept_bytes(answer, shmem::my_slot());
            Some(bytes.ok_or(Answer::Busy {}))
        }
        ToWorker::Locks { number, answer } if number == wanted => Some(Err(answer)),
        _ => None,
    })
}

/// Records in the lock table which question the session waits for, so that it can be granted locks.
/// Returns false if the fencing token has expired.
fn begin_asking(number: u64, fencing_token: u64) -> bool {
    with_table(|t| (t.fencing_token() == fencing_token).then(|| t.set_asking(me(), number)))
        .is_some()
}

/// Has the next [`flush`] withdraw the open question.
fn give_up() {
    with_table(|table| table.set_asking(me(), 0));
    with(|s| s.released = Released::Elsewhere);
}

/// What came of a question for a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// The session has the lock. It must see this GID before it goes on.
    Granted(Gid),
    /// The lock is not free, and the session doesn't wait.
    Busy,
    /// The session must let go of what it has of this lock, and ask again.
    Again,
    /// The fencing token has expired.
    Lost,
    /// The member has no majority, or has failed.
    Closed,
}

/// Asks for a lock, and waits with a search for deadlocks and a timeout, as in PostgreSQL's lock
/// manager. Unless the lock is granted, the question is withdrawn by the next [`flush`]. A grant
/// may have come just before the withdrawal, so the caller must release the lock in that case, too.
pub(super) fn ask(
    question: Question,
    lock: Lock,
    fencing_token: u64,
    timeout: Option<Duration>,
) -> Result<Outcome> {
    debug_assert!(
        !wait_policy(question).is_some_and(waits) || !with(|s| s.prefetch.is_asked()),
        "a session waits for {lock:?} while it has prefetched locks"
    );
    let number = next_number();
    if !begin_asking(number, fencing_token) {
        return Ok(Outcome::Lost);
    }
    let _trip = Trip::of(question);
    let event = match question {
        Question::Collect {} if transaction::in_vacuum() => sys::WAIT_EVENT_REPLICATION_MAINTENANCE,
        Question::Collect {} => sys::WAIT_EVENT_REPLICATION_INDEX_BUILD,
        _ => group_locks::wait_event(lock.key),
    };
    if wait_policy(question) == Some(WaitPolicy::Try {}) {
        refusals::before_question(number);
    }
    slot().backend_state.set_waiting(true);
    let may_repeat = wait_policy(question) == Some(WaitPolicy::Wait {});
    let outcome = match send(number, question) {
        true => wait((number, may_repeat), event, lock, fencing_token, timeout),
        false => Err(busy()),
    };
    slot().backend_state.set_waiting(false);
    let is_over = match outcome {
        Ok(Outcome::Granted(_)) => true,
        Ok(Outcome::Busy) => {
            !matches!(question, Question::RemoteLock { .. } | Question::Collect {})
        }
        _ => false,
    };
    if !is_over {
        give_up();
    }
    outcome
}

fn wait_policy(question: Question) -> Option<WaitPolicy> {
    match question {
        Question::Acquire { request, .. } => Some(request.wait_policy),
        Question::RemoteLock { wait_policy, .. } | Question::Pass { wait_policy, .. } => {
            Some(wait_policy)
        }
        _ => None,
    }
}

fn waits(wait_policy: WaitPolicy) -> bool {
    matches!(wait_policy, WaitPolicy::Wait {} | WaitPolicy::Drain {})
}

pub(super) fn search_again() -> Duration {
    victim::deadlock_timeout().max(SEARCH_AGAIN)
}

fn wait(
    (number, may_repeat): (u64, bool),
    event: u32,
    lock: Lock,
    fencing_token: u64,
    timeout: Option<Duration>,
) -> Result<Outcome> {
    let wait = Wait::on(event).while_member(RequiredState::Granting);
    let (begun, mut until_search) = (Instant::now(), victim::deadlock_timeout());
    let left = || {
        timeout.map_or(Duration::MAX, |timeout| {
            timeout.saturating_sub(begun.elapsed())
        })
    };
    loop {
        match wait
            .at_most(until_search.min(left()))
            .find(|| answer_in(fencing_token, number))?
        {
            Some(Answer::Granted { gid }) => return Ok(Outcome::Granted(gid)),
            Some(Answer::Deadlock { member, pid }) => {
                return Err(deadlock(
                    lock.mode,
                    group_locks::tag_of(lock.key, backend::database()),
                    member,
                    pid,
                ));
            }
            Some(Answer::Again {}) => return Ok(Outcome::Again),
            Some(Answer::Lost {}) => return Ok(Outcome::Lost),
            Some(Answer::Busy {} | Answer::Value { .. }) => return Ok(Outcome::Busy),
            None if !RequiredState::Granting.holds() => return Ok(Outcome::Closed),
            None if left().is_zero() => {
                return Err(PgError::new(
                    "55P03",
                    "canceling statement due to lock timeout",
                ));
            }
            // A release would withdraw the question.
            None if may_repeat && unasked::is_due() => return Ok(Outcome::Again),
            None => {}
        }
        send(number, Question::Search {});
        until_search = search_again();
    }
}

pub(super) fn deadlock(
    mode: Mode,
    tag: Option<sys::LOCKTAG>,
    member: MemberId,
    pid: i32,
) -> PgError {
    group_locks::count_deadlock();
    let (own, mode) = (group_locks::identity().0, mode.name());
    let what = describe(tag);
    let blocker = match pid {
        0 => "a process".into(),
        pid => format!("process {pid}"),
    };
    PgError::new("40P01", "deadlock detected")
        .detail(format!(
            "Process {own} waits for {mode} on {what}; blocked by {blocker} of member {member}."
        ))
        .hint("pg_stat_replication_lock_waits shows who waits for whom in the replication group.")
}

fn describe(tag: Option<sys::LOCKTAG>) -> String {
    let Some(tag) = tag else {
        return "the commits of the group".into();
    };
    let (a, b, c) = (tag.locktag_field1, tag.locktag_field2, tag.locktag_field3);
    match u32::from(tag.locktag_type) {
        sys::LOCKTAG_TUPLE => format!("a row of relation {b} of database {a}"),
        sys::LOCKTAG_ADVISORY => format!("advisory lock [{a},{b},{c},{}]", tag.locktag_field4),
        sys::LOCKTAG_TRANSACTION | sys::LOCKTAG_SPECULATIVE_TOKEN => format!("transaction {a}"),
        sys::LOCKTAG_VIRTUALTRANSACTION => format!("virtual transaction {a}/{b}"),
        sys::LOCKTAG_RELATION => format!("relation {b} of database {a}"),
        _ => format!("object {c} of class {b} of database {a}"),
    }
}

/// Waits until this member shows the GID of a grant.
pub fn await_grant(gid: Gid) -> Result<()> {
    if shmem::order().shown() >= gid
        || barrier::await_visible_unless(
            gid,
            sys::WAIT_EVENT_REPLICATION_APPLY,
            abort_request::is_hopeless,
        )?
    {
        Ok(())
    } else if abort_request::is_deferred() {
        Err(serialization())
    } else {
        Err(unavailable())
    }
}

/// Asks all members about their sessions, and returns what those have said that answer in time.
/// `None` if this member can't ask.
pub fn survey(scope: Scope) -> Result<Option<Findings>> {
    channel::attach(false);
    let (wanted, is_lost) = (next_number(), || shmem::lock_state().fencing_token() == 0);
    if is_lost() || !send(wanted, Question::Survey { scope }) {
        return Ok(None);
    }
    let look = || {
        long_answer(wanted)
            .map(|answer| answer.ok())
            .or_else(|| is_lost().then_some(None))
    };
    let found = Wait::on(sys::WAIT_EVENT_REPLICATION_ANSWER)
        .at_most(SURVEY_TIMEOUT)
        .find(|| Ok(look()))?;
    Ok(found.flatten().and_then(|bytes| Findings::decode(&bytes)))
}

/// Asks for locks at their home, unless the session can take them by itself. `lock_timeout` counts
/// only if they are not free.
pub(super) fn acquire(request: Acquire, fencing_token: u64) -> Result<Outcome> {
    let space = request.locks.space();
    if request.wait_policy == (WaitPolicy::Try {}) {
        refusals::await_holders(&request.locks)?;
    }
    let (taken, is_slow) = with_table(|table| {
        let taken = match (table.fencing_token() == fencing_token, table.room()) {
            (false, _) => Ok(Some(Outcome::Lost)),
            (true, 0) if request.keeps => Err(()),
            (true, _) => Ok(table
                .take(me(), &request.locks, request.keeps)
                .inspect(|_| loans::count_use(table, space, false))
                .map(Outcome::Granted)),
        };
        (taken, taken == Ok(None) && table.is_slow(space))
    });
    if let Some(outcome) = taken.map_err(|()| no_room())? {
        return Ok(outcome);
    }
    let fetches = is_slow && loans::fetches();
    if is_slow {
        loans::before_question(space, false);
    }
    patiently(request.wait_policy, |wait_policy, timeout| {
        let request = Acquire {
            wait_policy,
            ..request
        };
        ask(
            Question::Acquire { request, fetches },
            request.locks[0],
            fencing_token,
            timeout,
        )
    })
}

/// Calls `ask` with this wait policy, in three cases after a first attempt that does not wait:
///
/// - `lock_timeout` is set, which must not count the round trip for a lock that is free.
/// - The session has prefetched locks, which it must give back before it waits.
/// - The member has no read lease, so the session must know whether it has waited
///   (`consistency.rs`).
pub(super) fn patiently(
    wait_policy: WaitPolicy,
    ask: impl Fn(WaitPolicy, Option<Duration>) -> Result<Outcome>,
) -> Result<Outcome> {
    let waits = waits(wait_policy);
    let timeout = group_locks::lock_timeout().filter(|_| waits);
    let tries =
        timeout.is_some() || with(|s| s.prefetch.is_asked()) || !shmem::lock_state().has_lease();
    if tries && wait_policy == (WaitPolicy::Wait {}) {
        match ask(WaitPolicy::Try {}, None)? {
            Outcome::Busy => {}
            outcome => return Ok(outcome),
        }
    }
    if waits {
        with(Session::give_back_prefetched);
        fairness::give_up_if_due()?;
        news::note();
    }
    ask(wait_policy, timeout)
}

fn no_room() -> PgError {
    PgError::new(
        "53200",
        "out of shared memory for the locks of the replication group",
    )
    .hint("You might need to increase \"replication_lock_buffers\".")
}
