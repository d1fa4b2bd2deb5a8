//! Refuses `regrole` and `aclitem` values that would mean another role, or none, on another member.
//!
//! Rows travel as bytes, and their keys are hashes of the values, so OIDs in them can't be
//! translated. But a server that came by ACCEPT may have other OIDs for roles, and any server may
//! have roles of its own. So when a member first stores a role, it asks the others, and remembers
//! their answers. It finds the role of another member's session in the same way.

use super::inquiry::{self, Poll, Silence};
use super::{abort_request, detached, errors};
use crate::capture::message::ROLES;
use crate::capture::role_names::{self, Named};
use crate::pg::guard::{PgError, Result};
use crate::pg::schema::{self, Object};
use crate::pg::text::c_string;
use crate::pg::{elog, names, roles, shmem, sys};
use crate::process::{channel, view};
use pgr_core::changeset;
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::codec::Codec;
use pgr_core::group_state::MemberRole;
use pgr_core::ids::{FIRST_NORMAL_OID, Gid, MemberId};
use pgr_core::locks::survey::Login;
use pgr_core::shmem::answers::{Answer, Subject};
use pgr_core::shmem::clock;
use pgr_core::shmem::members::MemberRow;
use pgr_core::shmem::role_oids::{Agreement, Key};
use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::time::Duration;

/// A member that takes longer to answer counts as away, because a minority must not stop writes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const MICROSECONDS_PER_MINUTE: u64 = 60_000_000;

/// The cache and the answers are filed under a pair of OIDs, this member's and the other's. This
/// takes the place of the other's in a question about a role that is stored in a row, and may not
/// be committed yet.
const STORED: u32 = 0;

/// Kinds of messages; see `changeset/FORMAT.md`.
const QUESTION: u8 = 1;
const ANSWER: u8 = 2;
const PAIR_QUESTION: u8 = 3;
const PAIR_ANSWER: u8 = 4;

fn key(member: MemberId, role: u32) -> Key {
    Key::new(shmem::group().id(), member, role)
}

fn name_of(oid: u32) -> Result<Option<CString>> {
    let class = sys::AuthIdRelationId;
    schema::server_object_name(Object { class, oid })
}

fn minute() -> u64 {
    clock::now_us() / MICROSECONDS_PER_MINUTE
}

fn can_answer(member: &MemberRow) -> bool {
    member.answers() && (member.voter || member.role == MemberRole::NonVoter)
}

/// Called with the roles in rows that were just captured. May wait, and serves interrupts.
pub fn check(roles: BTreeSet<u32>) -> Result<()> {
    let (cache, members) = (&shmem::applied().role_oids, view::members());
    for role in roles {
        let is_open = |member: &&MemberRow| match cache.get(key(member.id, role).under(STORED)) {
            _ if member.id == shmem::group().me() || member.role == MemberRole::Witness => false,
            Agreement::Same => false,
            Agreement::Silent => can_answer(member) && cache.takes_reminder(minute()),
            // Ask again even if the OIDs differed. The operator may have created the role anew
            // since.
            Agreement::Differs | Agreement::Unknown => true,
        };
        let open: Vec<&MemberRow> = members.iter().filter(is_open).collect();
        // The OID of a dropped role is only a number.
        if !open.is_empty()
            && let Some(named) = role_names::hold(role)?
        {
            ask(role, &named.name, &open)?;
        }
    }
    Ok(())
}

fn ask(role: u32, name: &CStr, members: &[&MemberRow]) -> Result<()> {
    let sent = send(
        QUESTION,
        roles::is_written(role)?,
        role,
        name.to_bytes(),
        &[],
    )?;
    let said = gather(inquiry::ordered(&sent)?, (role, STORED), members)?;
    let other = said.answers.values().find(|answer| answer.value[0] == 0);
    other.map_or(Ok(()), |answer| Err(differs(name, answer.member)))
}

/// Waits until these members have said whether the role with the OID `own` here has the OID
/// `theirs` on their side. Those that don't answer are remembered as silent.
fn gather(question: Gid, (own, theirs): (u32, u32), members: &[&MemberRow]) -> Result<Poll> {
    let is_enough = |poll: &Poll| {
        if abort_request::is_deferred() {
            return Err(errors::serialization());
        }
        Ok(!members
            .iter()
            .any(|member| can_answer(member) && poll.awaited.contains(&member.id)))
    };
    let silence = Silence::Consents(ANSWER_TIMEOUT, "it has the same OID for a role");
    let poll = inquiry::gather(Subject::Role(own, theirs), question, silence, is_enough)?;
    for member in members
        .iter()
        .filter(|member| !poll.answers.contains_key(&member.id))
    {
        shmem::applied()
            .role_oids
            .set(key(member.id, own).under(theirs), Agreement::Silent);
    }
    Ok(poll)
}

/// Called in a helper for an answer, which may come long after its session has given up.
fn record(member: MemberId, (own, theirs): (u32, u32), is_same: bool) {
    let agreement = if is_same {
        Agreement::Same
    } else {
        Agreement::Differs
    };
    shmem::applied()
        .role_oids
        .set(key(member, own).under(theirs), agreement);
    inquiry::record(
        Subject::Role(own, theirs),
        &Answer::new(member, shmem::order().shown(), [is_same.into(), 0]),
    );
}

/// This member's OID for the role of a session on `member`; 0 if that is not known for sure.
pub fn of_session(member: MemberId, login: Login<'_>) -> Result<u32> {
    let by_name = names::server_object_oid(sys::AuthIdRelationId, &c_string(login.name)?)?;
    let theirs = login.oid.unwrap_or(by_name);
    if theirs == by_name || theirs < FIRST_NORMAL_OID || member == shmem::group().me() {
        return Ok(theirs);
    }
    // The role was renamed or dropped, or has another OID here.
    for own in [theirs, by_name] {
        if own != 0 && is_pair(member, own, theirs)? {
            return Ok(own);
        }
    }
    Ok(0)
}

/// Whether the role with the OID `own` here has the OID `theirs` on another member. The answer
/// never changes, so it is cached.
fn is_pair(member: MemberId, own: u32, theirs: u32) -> Result<bool> {
    let (cache, key) = (&shmem::applied().role_oids, key(member, own).under(theirs));
    match cache.get(key) {
        Agreement::Unknown => {}
        Agreement::Silent if cache.takes_reminder(minute()) => {}
        known => return Ok(known == Agreement::Same),
    }
    let members = view::members();
    let member = members.iter().find(|row| row.id == member);
    let (Some(member), Some(Named { name, key: guard })) = (member, role_names::read(own)?) else {
        return Ok(false);
    };
    // Other members don't know a role's name that this transaction has not committed yet.
    if roles::is_written(own)? {
        return Ok(false);
    }
    let rest = [own.encoded(), name.into_bytes()].concat();
    let sent = send(PAIR_QUESTION, false, theirs, &rest, &[guard]);
    // The question fails without a majority, or if the role is renamed again.
    let Ok(Some(question)) = sent.and_then(|sent| sent.verdict()) else {
        return Ok(false);
    };
    let said = gather(question, (own, theirs), &[member])?;
    Ok(said
        .answers
        .get(&member.id)
        .is_some_and(|answer| answer.value[0] != 0))
}

fn differs(name: &CStr, member: MemberId) -> PgError {
    let name = name.to_string_lossy();
    PgError::new(
        "0A000",
        format!("cannot store the OID of role \"{name}\" in a replicated table"),
    )
    .detail(format!(
        "Member {member} lacks this role, or has another OID for it."
    ))
    .hint("Store the role's name as text, or create the role anew in the replicated database.")
}

/// Sends a question or an answer. Helpers handle it after all earlier commits, so they know the
/// roles that the sender knew.
fn send(
    kind: u8,
    flag: bool,
    role: u32,
    rest: &[u8],
    keys: &[changeset::Key],
) -> Result<detached::Sent> {
    let content = [&[kind, flag.into()], &role.to_le_bytes()[..], rest].concat();
    detached::send_to_server(FLAG_SCHEMA, ROLES, &content, keys)
}

/// Called in a helper for a question or an answer.
pub fn handle(content: &[u8], sender: MemberId) -> Result<()> {
    let Some((&[kind, flag, role @ ..], rest)) = content.split_first_chunk::<6>() else {
        return Ok(());
    };
    let role = u32::from_le_bytes(role);
    match kind {
        QUESTION if sender != shmem::group().me() => {
            answer(
                sender,
                role,
                &CString::new(rest).unwrap_or_default(),
                flag != 0,
            )?;
        }
        ANSWER if rest == shmem::group().me().0.to_le_bytes() => {
            record(sender, (role, STORED), flag != 0);
        }
        PAIR_QUESTION if sender != shmem::group().me() => {
            if let Some((own, name)) = rest.split_first_chunk() {
                let is_same = roles::find(&c_string(name)?)? == Some(role);
                reply(
                    PAIR_ANSWER,
                    is_same,
                    role,
                    &(sender, u32::from_le_bytes(*own)).encoded(),
                );
            }
        }
        PAIR_ANSWER => {
            if let Some((asker, own)) = <(MemberId, u32)>::decoded(rest)
                && asker == shmem::group().me()
            {
                record(sender, (own, role), flag != 0);
            }
        }
        _ => {}
    }
    Ok(())
}

fn answer(asker: MemberId, role: u32, name: &CStr, is_uncommitted: bool) -> Result<()> {
    let is_same = match roles::find(name)? {
        // A new role gets the origin's OID here if that is free.
        None => is_uncommitted && name_of(role)?.is_none(),
        Some(here) => here == role,
    };
    if !is_same {
        let message = format!(
            "member {asker} stores or tried to store role {name:?} as OID {role}, which does not mean that role on this member"
        );
        elog::log(sys::WARNING, &message);
    }
    reply(ANSWER, is_same, role, &asker.0.to_le_bytes());
    Ok(())
}

fn reply(kind: u8, is_same: bool, role: u32, rest: &[u8]) {
    // Discard the coordinator's replies to earlier answers, for which nobody has waited.
    while channel::receive().is_some() {}
    // A member that catches up can't send. It is asked again.
    if let Err(error) = send(kind, is_same, role, rest, &[]) {
        elog::log(
            sys::DEBUG1,
            &format!("could not answer for role {role}: {error}"),
        );
    }
}
