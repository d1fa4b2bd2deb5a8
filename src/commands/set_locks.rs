//! `ALTER DATABASE ... SET replication_locks`: the group begins or ceases to lock across members.

use super::start_stop::{not_in_block, privileged, replicated};
use crate::pg::guard::{PgError, Result};
use crate::pg::{latch, shmem, sys};
use crate::process::channel;
use crate::process::wait::{RequiredState, Topic, Wait};
use crate::worker::errors::unavailable;
use crate::worker::locks::ask;
use pgr_core::group_state::GroupState;
use pgr_core::locks::request::Question;
use pgr_core::locks::survey::Scope;
use pgr_core::mode::{EDITION_0_5, EDITION_0_6, Release};
use std::ffi::CStr;
use std::time::Duration;

/// The order is sent again after this time. It may have been dropped.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for the other members to follow.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when the members that are online have followed. `value` is `None` for DEFAULT and RESET.
pub fn set(name: &CStr, value: Option<&str>, top_level: bool) -> Result<()> {
    privileged("change the locks of")?;
    not_in_block(top_level, c"ALTER DATABASE ... SET replication_locks")?;
    replicated(name)?;
    let is_on = match value
        .map(|value| value.trim().to_ascii_lowercase())
        .as_deref()
    {
        None | Some("group") => true,
        Some("local") => false,
        Some(_) => {
            let message = format!(
                "invalid value for parameter \"replication_locks\": \"{}\"",
                value.unwrap_or_default()
            );
            return Err(PgError::new("22023", message).hint("Available values: group, local."));
        }
    };
    switch(is_on)
}

/// Lets the group lock across members, or no longer.
pub fn switch(is_on: bool) -> Result<()> {
    if is_on && !shmem::group().all_run(Release::V0_3) {
        return Err(PgError::new("0A000", "cannot lock across the members of this replication group yet")
            .detail("Some member runs a release that can't, or has not been heard of since this one started.")
            .hint("Try again when all members run this release."));
    }
    channel::attach(false);
    order(Question::Switch { is_on }, || {
        shmem::lock_state().is_on() == is_on
    })
}

/// Gives a group that locks across members the defaults of the oldest release among them.
pub fn update() -> Result<()> {
    // Tests of the earlier defaults have no member of an earlier release at hand.
    let is_held_back = latch::is_attached(c"replication-earlier-defaults");
    let edition = match shmem::group().all_run(Release::V0_6) && !is_held_back {
        true => EDITION_0_6,
        false => EDITION_0_5,
    };
    order(Question::Update { edition }, || {
        shmem::lock_state().mode().edition >= edition
    })
}

fn order(question: Question, is_done: impl Fn() -> bool) -> Result<()> {
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS).woken_by(Topic::Group);
    while !is_done() {
        if !RequiredState::Granting.holds() {
            return Err(unavailable());
        }
        ask::tell(question)?;
        wait.at_most(REPEAT_INTERVAL).until(|| Ok(is_done()))?;
    }
    if shmem::lock_state().is_on() {
        wait.at_most(TIMEOUT).until(have_all_followed)?;
    }
    Ok(())
}

fn have_all_followed() -> Result<bool> {
    let members = shmem::reports().members.get();
    let is_online = |id| shmem::reports().health.of(id).state == Some(GroupState::Online);
    let online = members.iter().filter(|member| is_online(member.id)).count();
    Ok(ask::survey(Scope::Session { pid: 0 })?.is_some_and(|found| found.gids.len() >= online))
}
