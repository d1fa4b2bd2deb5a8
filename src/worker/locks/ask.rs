//! The messages between a session and the group's lock manager, which runs in the coordinator.

use crate::pg::guard::{PgError, Result};
use crate::pg::{group_locks, shmem, sys};
use crate::process::answers;
use crate::process::channel::{self, slot};
use crate::process::wait::{RequiredState, Wait};
use crate::worker::errors::{busy, serialization, unavailable};
use crate::worker::{abort_request, barrier};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::key::Mode;
use pgr_core::locks::request::{Answer, Question};
use pgr_core::locks::survey::{Findings, Scope};
use pgr_core::shmem::clock::since_boot;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest wait for a survey. The manager itself waits less for other members.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// Sessions stop waiting for a survey if the coordinator has had no tick for so long.
const STANDSTILL: Duration = Duration::from_secs(4);

pub(super) fn next_number() -> u64 {
    slot().questions.fetch_add(1, Ordering::Relaxed) + 1
}

/// Sends a question. Returns false if the queue to the coordinator is full.
pub(super) fn send(number: u64, question: Question) -> bool {
    channel::request(ToCoordinator::Locks { number, question }).is_ok()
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

/// Waits for the answer, unless the session `gives_up`. Serves no interrupts, so a session that
/// is terminated goes on waiting, too. The coordinator ends when the server shuts down.
pub fn ask_quietly(question: Question, wait: Wait, gives_up: impl Fn() -> bool) {
    let number = next_number();
    if channel::has_coordinator() && send(number, question) {
        let is_over = || gives_up() || !channel::has_coordinator();
        wait.while_member(RequiredState::Granting)
            .until_quietly(|| answer(number).is_some() || is_over());
    }
}

/// The bytes of the answer to a question, or the short answer that came in their place.
pub(super) fn long_answer(wanted: u64) -> Option<std::result::Result<Vec<u8>, Answer>> {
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
        answers::meet_grant(gid);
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
    survey_once(scope, false)
}

/// Like [`survey`], but it leaves out no member whose transactions may still commit, as long as
/// this one has a majority. A transaction that has left the findings shows in all later statements.
pub fn survey_all(scope: Scope) -> Result<Option<Findings>> {
    let has_token = || Ok(shmem::lock_state().fencing_token() != 0);
    loop {
        let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_ANSWER).at_most(SURVEY_TIMEOUT);
        if !shmem::group().is_online()
            || !wait.while_member(RequiredState::Online).until(has_token)?
        {
            return survey(scope);
        }
        let fencing_token = shmem::lock_state().fencing_token();
        let findings = survey_once(scope, true)?;
        if findings.is_some() || fencing_token == shmem::lock_state().fencing_token() {
            let last = findings.iter().flat_map(|found| &found.gids).max();
            answers::meet_grant(last.copied().unwrap_or_default());
            return Ok(findings);
        }
    }
}

fn survey_once(scope: Scope, needs_all: bool) -> Result<Option<Findings>> {
    channel::attach(false);
    answers::meet_shown();
    let (wanted, fencing_token) = (next_number(), shmem::lock_state().fencing_token());
    if fencing_token == 0 || !send(wanted, Question::Survey { scope, needs_all }) {
        return Ok(None);
    }
    // A coordinator that stands still for so long has lost its token, but can't say so.
    let is_lost = || {
        shmem::lock_state().fencing_token() != fencing_token
            || !shmem::lock_state().has_ticked(since_boot(), STANDSTILL)
            || !channel::has_coordinator()
    };
    let look = || {
        long_answer(wanted)
            .map(|answer| answer.ok())
            .or_else(|| is_lost().then_some(None))
    };
    let found = Wait::on(sys::WAIT_EVENT_REPLICATION_ANSWER)
        .at_most((!needs_all).then_some(SURVEY_TIMEOUT))
        .find(|| Ok(look()))?;
    Ok(found.flatten().and_then(|bytes| Findings::decode(&bytes)))
}
