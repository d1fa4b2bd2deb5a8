//! Decides what becomes of a member that can't start as it was; see [`rejoin`].

use super::backup;
use crate::pg::{elog, guc, sys};
use pgr_core::ids::GroupId;
use pgr_core::runtime::start::{self, Site};
use pgr_core::runtime::start_error::StartError;
use pgr_core::runtime::{join, rejoin, resolve};

/// What lets a server that can't join again go on.
pub const WITHOUT_GROUP: &str =
    "if no majority is left, run STOP REPLICATION here and begin a new group";

/// The way on.
pub enum Way {
    /// The member keeps its number, and can start now.
    Start,
    /// The server joins under a new number.
    Rejoin,
}

/// Returns the way on after this error, or the reason why there is none.
pub fn decide(site: &Site, group: GroupId, error: &StartError) -> Result<Way, String> {
    let others = rejoin::known(&site.dir);
    if let StartError::Moved(member, known) = error {
        let is_there =
            resolve::first(known).is_ok_and(|at| join::greet(site, at, group, *member).is_ok());
        if is_there {
            return Err(format!(
                "{error}, and it answers there: this is a copy of its directory; remove it, and let a new server join"
            ));
        }
        backup::check_snapshot()?;
        // A copy of the directory could vote under the same number. But a group of two can't drop a
        // member that is away.
        if others.is_some_and(|others| others.iter().filter(|m| m.voter).count() < 2) {
            start::settle(&site.dir, &site.address).map_err(|e| e.to_string())?;
            elog::log(
                sys::LOG,
                &format!(
                    "replication group: member {member} moves from {known} to {}",
                    site.address
                ),
            );
            return Ok(Way::Start);
        }
    } else if !error.is_loss() {
        return Err(error.to_string());
    } else if others.is_some_and(|others| others.iter().all(|m| !m.voter)) {
        return Err(format!(
            "{error}; no other member votes: run STOP REPLICATION, and begin a new group"
        ));
    } else {
        backup::check_snapshot()?;
    }
    if guc::rejoin_interval().is_none() {
        return Err(format!(
            "{error}; with \"replication_rejoin_interval\" above 0, a restart lets it join as a new member"
        ));
    }
    elog::log(
        sys::WARNING,
        &format!("this server joins its replication group again, as a new member: {error}"),
    );
    Ok(Way::Rejoin)
}
