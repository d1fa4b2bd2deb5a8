//! The one way to ask other members through the total order.
//!
//! A question is a detached changeset. The helper of each member answers with another one, and this
//! member's helper records that (`shmem/answers.rs`). [`Silence`] says what it means if none comes.

use super::detached::{self, Sent};
use super::errors;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{elog, shmem, sys};
use crate::process::membership;
use crate::process::view::others;
use crate::process::wait::{self, RequiredState, Topic, Wait};
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::failover::registry::TASK_MAX;
use pgr_core::ids::{FIRST_NORMAL_OID, Gid, MemberId, Oid};
use pgr_core::shmem::answers::{Answer, Subject};
use pgr_core::shmem::members::MemberRow;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::time::Duration;

/// The task number for questions that concern neither a slot nor an index. It lies above those of
/// failover slots, and below the OIDs of indexes, which serve as task numbers, too.
pub const TASK: Oid = Oid(FIRST_NORMAL_OID - 1);

/// How long a statement waits for a member that is away, since a lost connection may only need to
/// be made again.
const AWAY: Duration = Duration::from_secs(5);

/// How long a member may take for an answer that it only has to look up.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// What it means if a member does not answer.
#[derive(Clone, Copy)]
pub enum Silence<'a> {
    /// Silence counts as consent, because a minority must not stop the statement. It does not wait
    /// for members that are away. It waits this long for the others, and then warns that a member
    /// "has not said whether", followed by the text.
    Consents(Duration, &'a str),
    /// The statement fails if a member is away, or takes longer than this.
    Forbids(Duration, Need<'a>),
    /// Silence means that the member is still working. The statement waits without a timeout for
    /// the members that the function selects.
    Works(&'a dyn Fn(&MemberRow) -> bool),
}

/// An action that needs all members, in the words of the error if one is missing.
#[derive(Clone, Copy)]
pub struct Need<'a> {
    /// The action. It follows "cannot" in the message.
    pub what: &'a str,
    /// What the user can do instead, for the hint.
    pub instead: &'a str,
}

impl Need<'_> {
    /// Fails if a member is away.
    pub fn check_present(self) -> Result<()> {
        let away = || others().into_iter().find(|member| !member.answers());
        Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS)
            .woken_by(Topic::Group)
            .at_most(AWAY)
            .until(|| Ok(away().is_none()))?;
        let (Some(away), Need { what, instead }) = (away(), self) else {
            return Ok(());
        };
        Err(PgError::new(
            "55000",
            format!("cannot {what} while a member of the replication group is away"),
        )
        .detail(format!(
            "Member {} is not connected, or has failed.",
            away.id
        ))
        .hint(format!("Start that member, or {instead}.")))
    }
}

/// What the other members have said so far.
#[derive(Default)]
pub struct Poll {
    /// The last answer of each member.
    pub answers: BTreeMap<MemberId, Answer>,
    /// The members that have not answered, and are still waited for.
    pub awaited: Vec<MemberId>,
}

impl Poll {
    /// An objection, if there is any.
    #[must_use]
    pub fn objection(&self) -> Option<&Answer> {
        self.answers.values().find(|answer| answer.sqlstate != 0)
    }
}

/// Waits for the answers to a question that was sent, or for the first objection.
pub fn ask(question: &Sent, silence: Silence<'_>) -> Result<Poll> {
    let gid = ordered(question)?;
    gather(Subject::Question(gid), Gid::ZERO, silence, |poll| {
        Ok(poll.objection().is_some())
    })
}

/// Waits for the GID of a question.
pub fn ordered(question: &Sent) -> Result<Gid> {
    question
        .await_order(sys::WAIT_EVENT_REPLICATION_ANSWER)?
        .ok_or_else(errors::closed)
}

/// Collects the answers that are dated at the GID `since` or later, until no member is awaited or
/// `is_enough` returns true. Fails if this member leaves the group or fails.
pub fn gather(
    subject: Subject,
    since: Gid,
    silence: Silence<'_>,
    mut is_enough: impl FnMut(&Poll) -> Result<bool>,
) -> Result<Poll> {
    let (timeout, awaits): (_, &dyn Fn(&MemberRow) -> bool) = match silence {
        Silence::Consents(timeout, _) => (Some(timeout), &MemberRow::answers),
        Silence::Forbids(timeout, _) => (Some(timeout), &|_| true),
        Silence::Works(awaits) => (None, awaits),
    };
    let wait = match subject {
        Subject::Index(..) => Wait::on(sys::WAIT_EVENT_REPLICATION_INDEX_BUILD),
        _ => Wait::on(sys::WAIT_EVENT_REPLICATION_ANSWER),
    };
    let wait = wait
        .woken_by(Topic::Answers)
        .woken_by(Topic::Group)
        .while_member(RequiredState::InGroup);
    let mut poll = Poll::default();
    let is_complete = wait.at_most(timeout).until(|| {
        if let Silence::Forbids(_, need) = silence {
            need.check_present()?;
        }
        let new = shmem::shared()
            .answers()
            .about(subject)
            .filter(|answer| answer.since >= since && answer.member != shmem::group().me());
        poll.answers
            .extend(new.map(|answer| (answer.member, answer)));
        let awaited = others().into_iter().filter(awaits).map(|member| member.id);
        poll.awaited = awaited
            .filter(|id| !poll.answers.contains_key(id))
            .collect();
        Ok(is_enough(&poll)? || poll.awaited.is_empty())
    })?;
    match silence {
        _ if is_complete => Ok(poll),
        Silence::Consents(_, whether) if RequiredState::InGroup.holds() => {
            for member in &poll.awaited {
                elog::log(
                    sys::WARNING,
                    &format!(
                        "member {member} of the replication group has not said whether {whether}"
                    ),
                );
            }
            Ok(poll)
        }
        Silence::Forbids(_, need) if RequiredState::InGroup.holds() => {
            Err(PgError::new("55000", format!("cannot {} now", need.what))
                .detail(format!(
                    "Member {} of the replication group does not answer.",
                    poll.awaited[0]
                ))
                .hint("Try again when all members are online."))
        }
        _ => Err(errors::closed()),
    }
}

/// The SQLSTATE to raise for an objection: its own if that is among the `known` ones, which mean
/// the same to this session's client, and otherwise 55000.
#[must_use]
pub fn sqlstate(objection: &Answer, known: &[&'static str]) -> &'static str {
    let said = guard::unpack_sqlstate(objection.sqlstate);
    known.iter().find(|code| **code == said).unwrap_or(&"55000")
}

/// Sends this member's consent, or the SQLSTATE and the message of its objection.
pub fn reply(task: Oid, since: Gid, objection: Option<(String, String)>) {
    send_reply(task, since, objection);
}

/// Tells the group why this member can't build an index, and waits until that message is ordered.
pub fn object(index: Oid, objection: (String, String)) {
    if let Some(sent) = send_reply(index, shmem::order().shown(), Some(objection)) {
        // If the objection is lost, the origin commits the index all the same. This member then
        // sets the index aside.
        drop(sent.verdict());
    }
}

fn send_reply(task: Oid, since: Gid, objection: Option<(String, String)>) -> Option<Sent> {
    let (sqlstate, message) = objection.map_or_else(Default::default, |(code, message)| {
        (guard::pack_sqlstate(&code), message)
    });
    let (member, message) = (
        shmem::group().me().0,
        &CString::new(message).unwrap_or_default(),
    );
    detached::answer(SchemaStep::Answer {
        task,
        member,
        since,
        sqlstate,
        message,
    })
}

/// What a [`SchemaStep::Answer`] is about.
#[must_use]
pub fn subject(task: Oid, since: Gid) -> Subject {
    match task.0 {
        index @ FIRST_NORMAL_OID.. => Subject::Index(membership::number(), index),
        // The answer about a failover slot is dated at the GID that has announced the slot.
        ..=TASK_MAX => Subject::Question(since),
        // A helper answers while it applies the question, so its answer is dated at the GID before
        // the question's.
        _ => Subject::Question(since.next()),
    }
}

/// Called in a helper for the answer of a member.
pub fn record(subject: Subject, answer: &Answer) {
    shmem::shared().answers().record(subject, answer);
    wait::notify(Topic::Answers);
}
