//! `ALTER DATABASE ... SET LEADER NUMBER n`: the leader hands over to that member.

use super::remove_member;
use super::start_stop::{not_in_block, privileged, replicated};
use crate::pg::guard::{PgError, Result};
use crate::pg::{shmem, sys};
use crate::process::channel;
use crate::process::wait::{Topic, Wait};
use pgr_core::group_state::GroupState;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::members::MemberRow;
use std::ffi::CStr;
use std::time::{Duration, Instant};

/// Longest wait for the member to be in step and elected.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for its vitals, which follow a change of its state or settings by a moment.
const NEWS_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a member can't lead, or would not stay the leader.
fn obstacle(member: &MemberRow) -> Option<PgError> {
    let cannot = |detail: String| {
        PgError::new(
            "55000",
            format!("member {} can't lead its replication group", member.id),
        )
        .detail(detail)
    };
    if member.role_name() != "voter" {
        return Some(cannot(format!("Its role is \"{}\".", member.role_name())));
    }
    let health = &shmem::reports().health;
    let own = health.of(member.id);
    match own.state {
        Some(GroupState::Online) => {}
        Some(state) => return Some(cannot(format!("Its state is \"{}\".", state.name()))),
        None => {
            return Some(cannot("It is not connected.".into()));
        }
    }
    let members = shmem::reports().members.get();
    let voters = members.iter().filter(|m| m.voter).map(|m| health.of(m.id));
    let preferred = voters
        .filter(|m| m.state == Some(GroupState::Online))
        .find(|m| m.priority > own.priority)?;
    let error = cannot(format!("Member {} has a higher priority.", preferred.id));
    Some(error.hint("Change \"replication_leader_priority\" on one of the two."))
}

/// Returns when the member leads.
pub fn set(name: &CStr, number: i32, top_level: bool) -> Result<()> {
    privileged("move the leader of")?;
    not_in_block(top_level, c"ALTER DATABASE ... SET LEADER")?;
    replicated(name)?;
    channel::attach(false);
    let begun = Instant::now();
    let leads = || {
        let member = remove_member::named(number)?;
        match obstacle(&member) {
            Some(error) if begun.elapsed() > NEWS_TIMEOUT => Err(error),
            Some(_) => Ok(false),
            // A member that leads already must also learn that it was chosen.
            None => Ok(
                channel::request(ToCoordinator::SetLeader { member: member.id }).is_ok()
                    && shmem::reports().health.of(member.id).is_leader,
            ),
        }
    };
    if Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS)
        .woken_by(Topic::Group)
        .at_most(TIMEOUT)
        .until(leads)?
    {
        return Ok(());
    }
    let message = format!("member {number} has not become the leader in time");
    let hint = "pg_stat_replication_health shows the leader, and how far each member is behind.";
    Err(PgError::new("55000", message).hint(hint))
}
