//! Refuses `regrole` and `aclitem` values that would mean another role, or none, on another member.
//!
//! Rows travel as bytes, and their keys are hashes of the values, so OIDs in them can't be
//! translated. But a server that came by ACCEPT may have other OIDs for roles, and any server may
//! have roles of its own. So when a member first stores a role, it asks the others, and remembers
//! their answers.

use super::{commit, consistency, detached};
use crate::capture::message::ROLES;
use crate::changeset::header::FLAG_SCHEMA;
use crate::coordinator::message::feature;
use crate::group_state::MemberRole;
use crate::ids::{GroupId, MemberId};
use crate::pg::guard::{PgError, Result};
use crate::pg::schema::{self, Object};
use crate::pg::sequence::with_ranges;
use crate::pg::{backend, elog, latch, roles, sys, transaction};
use crate::process::channel::{self, control};
use crate::process::view;
use crate::shmem::members::MemberRow;
use crate::shmem::ranges::Ranges;
use crate::shmem::role_oids::{Agreement, Key};
use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const RECHECK_INTERVAL: Duration = Duration::from_millis(2);
/// A member that needs longer counts as away. A minority must not stop writes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const MICROSECONDS_PER_MINUTE: u64 = 60_000_000;

/// Kinds of messages; see `changeset/FORMAT.md`.
const QUESTION: u8 = 1;
const ANSWER: u8 = 2;

fn key(member: MemberId, role: u32) -> Key {
    Key::new(
        GroupId(control().group_id.load(Ordering::Relaxed)),
        member,
        role,
    )
}

fn name_of(oid: u32) -> Result<Option<CString>> {
    let class = sys::AuthIdRelationId;
    schema::server_object_name(Object { class, oid })
}

fn can_answer(member: &MemberRow) -> bool {
    member.answers() && (member.voter || member.role == MemberRole::NonVoter)
}

/// Called with the roles in rows that were just captured. May wait, and serves interrupts.
pub fn check(roles: BTreeSet<u32>) -> Result<()> {
    if control().features.load(Ordering::Relaxed) < u32::from(feature::OWN_STATE) {
        return Ok(());
    }
    let (cache, members) = (&control().role_oids, view::members());
    let minute = || backend::now().cast_unsigned() / MICROSECONDS_PER_MINUTE;
    for role in roles {
        let is_open = |member: &&MemberRow| match cache.get(key(member.id, role)) {
            _ if member.id == view::me() || member.role == MemberRole::Witness => false,
            Agreement::Same => false,
            Agreement::Silent => can_answer(member) && cache.takes_reminder(minute()),
            // The operator may have made the role anew since.
            Agreement::Differs | Agreement::Unknown => true,
        };
        let open: Vec<&MemberRow> = members.iter().filter(is_open).collect();
        // The OID of a dropped role is only a number.
        if !open.is_empty()
            && let Some(name) = name_of(role)?
        {
            ask(role, &name, &open)?;
        }
    }
    Ok(())
}

fn ask(role: u32, name: &CStr, members: &[&MemberRow]) -> Result<()> {
    let cache = &control().role_oids;
    for member in members.iter().filter(|member| can_answer(member)) {
        cache.set(key(member.id, role), Agreement::Unknown);
    }
    let sent = send(QUESTION, roles::is_written(role)?, role, name.to_bytes())?;
    let begun = Instant::now();
    for member in members {
        let key = key(member.id, role);
        while cache.get(key) == Agreement::Unknown {
            if !can_answer(member) || begun.elapsed() > ANSWER_TIMEOUT {
                cache.set(key, Agreement::Silent);
                break;
            }
            if consistency::defers_abort() {
                return Err(commit::serialization());
            }
            sent.ordered()?;
            latch::sleep_interruptible(
                Some(RECHECK_INTERVAL),
                sys::WAIT_EVENT_REPLICATION_CONSISTENCY,
            )?;
        }
        if cache.get(key) == Agreement::Differs {
            return Err(differs(name, member.id));
        }
    }
    Ok(())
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

/// Helpers handle the message after all earlier commits, so they know the roles that the sender
/// knew.
fn send(kind: u8, flag: bool, role: u32, rest: &[u8]) -> Result<detached::Sent> {
    let content = [&[kind, flag.into()], &role.to_le_bytes()[..], rest].concat();
    detached::send(FLAG_SCHEMA, with_ranges(Ranges::ticket), |builder, _| {
        builder.message(ROLES, &content)
    })
}

/// Called in a helper for a question or an answer.
pub fn handle(content: &[u8], sender: MemberId) -> Result<()> {
    let Some((&[kind, flag, role @ ..], rest)) = content.split_first_chunk::<6>() else {
        return Ok(());
    };
    let role = u32::from_le_bytes(role);
    match kind {
        QUESTION if sender != view::me() => {
            answer(
                sender,
                role,
                &CString::new(rest).unwrap_or_default(),
                flag != 0,
            )?;
        }
        ANSWER if rest == view::me().0.to_le_bytes() => {
            let agreement = if flag != 0 {
                Agreement::Same
            } else {
                Agreement::Differs
            };
            control().role_oids.set(key(sender, role), agreement);
        }
        _ => {}
    }
    Ok(())
}

fn answer(asker: MemberId, role: u32, name: &CStr, is_uncommitted: bool) -> Result<()> {
    transaction::accept_invalidations()?;
    let is_same = match schema::server_object_oid(sys::AuthIdRelationId, name)? {
        // A new role gets the origin's OID here if that is free.
        0 => is_uncommitted && name_of(role)?.is_none(),
        here => here == role,
    };
    if !is_same {
        let message = format!(
            "member {asker} stores or tried to store role {name:?} as OID {role}, which does not mean that role on this member"
        );
        elog::log(sys::WARNING, &message);
    }
    // These are about earlier answers.
    while channel::receive().is_some() {}
    // A member that catches up can't send. It is asked again.
    if let Err(error) = send(ANSWER, is_same, role, &asker.0.to_le_bytes()) {
        elog::log(
            sys::DEBUG1,
            &format!("could not answer for role {name:?}: {error}"),
        );
    }
    Ok(())
}
