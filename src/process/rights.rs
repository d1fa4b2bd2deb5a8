//! Roles are the group's, also in a local database. A server outside the majority may have old
//! ones.

use super::starting::{self, StartStage};
use super::{databases, disks, left, membership};
use crate::pg::guard::PgError;
use pgr_core::group_state::GroupState;

/// Why this server can't tell whether the role of this process still has its rights.
#[must_use]
pub fn doubt() -> Option<&'static str> {
    if membership::may_see_old_data() {
        return None;
    }
    if !databases::has_group() {
        return (left::database() != 0).then_some("it has left its replication group");
    }
    let is_current = match disks::shown_state() {
        GroupState::Online | GroupState::Lagging | GroupState::Draining | GroupState::Drained => {
            true
        }
        // It has just been in the majority.
        GroupState::Left => true,
        _ => starting::stage() != StartStage::None,
    };
    (!is_current).then_some("it is not online in its replication group")
}

/// The error for such a role.
pub fn unknown(why: &str) -> PgError {
    PgError::new(
        "57P03",
        "this member can't tell whether a role may still log in",
    )
    .detail(format!(
        "It admits only superusers and members of pg_monitor, because {why}."
    ))
    .hint("Connect to another member of the group.")
}
