//! `ALTER DATABASE ... REMOVE MEMBER NUMBER n`: the group goes on without a member that won't come
//! back, and no longer counts its vote.

use super::start_stop::{not_in_block, privileged, replicated};
use crate::pg::guard::{PgError, Result};
use crate::pg::{shmem, sys};
use crate::process::channel;
use crate::process::wait::{RequiredState, Topic, Wait};
use crate::worker::errors;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::members::MemberRow;
use std::ffi::CStr;
use std::time::Duration;

const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

fn member(number: i32) -> Option<MemberRow> {
    let mut members = shmem::reports().members.get().into_iter();
    members.find(|m| i32::from(m.id.0) == number)
}

/// The member that a statement names.
pub(super) fn named(number: i32) -> Result<MemberRow> {
    member(number).ok_or_else(|| {
        PgError::new(
            "42704",
            format!("the replication group has no member {number}"),
        )
        .hint("pg_stat_replication_members lists the members.")
    })
}

/// Removes a member, and returns when the group has done it.
pub fn remove(name: &CStr, number: i32, top_level: bool) -> Result<()> {
    privileged("remove a member from")?;
    not_in_block(top_level, c"ALTER DATABASE ... REMOVE MEMBER")?;
    replicated(name)?;
    let found = named(number)?;
    if found.connected {
        let message = format!("member {number} is running");
        let hint = "Run ALTER DATABASE ... STOP REPLICATION on that member.";
        return Err(PgError::new("55000", message).hint(hint));
    }
    channel::attach(false);
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS)
        .woken_by(Topic::Group)
        .while_member(RequiredState::Online);
    while member(number).is_some() {
        if !shmem::group().is_online() {
            return Err(errors::closed());
        }
        // The engine goes on until it is done. But a new coordinator doesn't know the request.
        let _ = channel::request(ToCoordinator::RemoveMember { member: found.id });
        wait.at_most(REPEAT_INTERVAL)
            .until(|| Ok(member(number).is_none()))?;
    }
    Ok(())
}
