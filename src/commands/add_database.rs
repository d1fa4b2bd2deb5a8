//! Lets a group replicate further databases that exist already: ALTER SYSTEM START REPLICATION, and
//! ALTER DATABASE ... START REPLICATION on a member.
//!
//! Only a group of one can do that. Its later members get all databases with their base backups.

use super::local_objects;
use super::start_stop::{self, MembershipGuard, suitable};
use super::visit::{self, DONE};
use crate::member::databases::{self as messages, Change};
use crate::member::system_views;
use crate::pg::backend::{self, HeldInterrupts};
use crate::pg::background::Background;
use crate::pg::guard::{PgError, Result};
use crate::pg::{databases as pg, query, rebuild, shmem, transaction};
use crate::process::{databases, starting};
use crate::worker::{barrier, outcome};
use std::ffi::CStr;

/// ALTER SYSTEM START REPLICATION IN GROUP `group` [USING `gcs`], up to the databases that exist.
/// It can be repeated after an error. The caller has checked the user's rights.
pub fn add_all(group: &CStr, gcs: Option<&CStr>) -> Result<()> {
    let group = start_stop::check_start(group, gcs)?;
    let is_new = !databases::has_group();
    if !is_new && !start_stop::is_own_group(&group) {
        return start_stop::check_no_group();
    }
    let mut wanted = Vec::new();
    let all = "SELECT string_agg(oid::text, ' ' ORDER BY oid) FROM pg_database WHERE datname <> 'template0' AND datconnlimit <> -2";
    for oid in query::first(all)?
        .unwrap_or_default()
        .split(' ')
        .filter_map(|oid| oid.parse().ok())
    {
        let name = pg::name(oid)?.unwrap_or_default();
        if databases::is_replicated(oid)
            || pg::is_local(&name)?
            || is_new && oid == backend::database()
        {
            continue;
        }
        if is_new || start_stop::is_alone() {
            wanted.push(oid);
        }
    }
    wanted
        .iter()
        .try_for_each(|oid| visit::run(Background::DatabaseChecker, *oid).map(drop))?;
    if is_new {
        start_stop::start_group(backend::database(), &group, start_stop::Others::Follow)?;
    }
    for oid in wanted {
        // A visitor waits for all transactions of its database.
        transaction::next()?;
        if oid == backend::database() {
            add_current()
        } else {
            visit::run(Background::DatabaseAdder, oid).map(drop)
        }?;
    }
    Ok(())
}

/// Main function of such a process.
pub fn visitor(work: Background) -> Result<()> {
    rebuild::connect(pg::of_worker())?;
    transaction::begin()?;
    let done = match work {
        Background::DatabaseAdder => add_current().map(|()| String::new()),
        Background::DatabaseChecker => check().map(|()| String::new()),
        _ => local_objects::unlogged_tables(),
    };
    let (sqlstate, message) = &shmem::applied().databases.answer;
    message.set(&done.as_ref().map_or_else(PgError::message, String::clone));
    sqlstate.set(
        &done
            .as_ref()
            .map_or_else(PgError::sqlstate, |_| DONE.into()),
    );
    done.map(drop)
}

fn check() -> Result<()> {
    suitable::check().and_then(|()| suitable::check_prepared())
}

/// Adds the database of this process to the server's group. As at the beginning of a group, its
/// sessions go on meanwhile.
pub fn add_current() -> Result<()> {
    let check_alone = || {
        if start_stop::is_alone() {
            return Ok(());
        }
        Err(PgError::new(
            "0A000",
            "cannot add an existing database to a replication group with several members",
        )
        .detail("The other members don't have its content.")
        .hint("Create a new database, and restore a dump into it."))
    };
    check_alone()?;
    check()?;
    databases::check_room()?;
    let _guard = MembershipGuard::take()?;
    local_objects::make_logged()?;
    system_views::create_all()?;
    transaction::next()?;
    assert_eq!(
        starting::stage(),
        starting::StartStage::None,
        "the claim's owner is alone"
    );
    let database = backend::database();
    let _starting = start_stop::close_for_start(database)?;
    check_alone()?;
    // Commits without the group must not go on once the change may be ordered.
    let _held = HeldInterrupts::new();
    match messages::send(&Change::Add { database }, 0, &[])?.verdict()? {
        Some(gid) if barrier::await_visible(gid)? => Ok(()),
        _ => Err(outcome::unknown_statement(
            "START REPLICATION",
            "pg_stat_replication_group",
        )),
    }
}
