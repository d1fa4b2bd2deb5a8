//! Lets a group replicate further databases that exist already: ALTER SYSTEM START REPLICATION, and
//! ALTER DATABASE ... START REPLICATION on a member.
//!
//! Only a group of one can do that. Its later members get all databases with their base backups.

use super::start_stop::{self, Claim, suitable};
use crate::capture::scope;
use crate::coordinator::message::feature;
use crate::member::databases::{self as messages, Change};
use crate::pg::backend::{self, HeldInterrupts};
use crate::pg::databases as pg;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{elog, latch, query, rebuild, sys, transaction};
use crate::process::channel::control;
use crate::process::{databases, starting};
use crate::worker::{consistency, outcome};
use std::ffi::CStr;
use std::time::Duration;

/// Argument of a helper's main function that checks a database instead.
pub const CHECKS: u32 = u32::MAX - 8;
/// The same for the process that adds one.
pub const ADDS: u32 = u32::MAX - 9;

/// Pause before a process is started again for which no slot was free.
const SLOT_RECHECK_INTERVAL: Duration = Duration::from_millis(10);
/// What a visitor leaves in place of a SQLSTATE if it succeeds.
const DONE: &str = "00000";

/// ALTER SYSTEM START REPLICATION IN GROUP `group` [USING `gcs`], up to the databases that exist.
/// It can be repeated after an error.
pub fn add_all(group: &CStr, gcs: Option<&CStr>) -> Result<()> {
    start_stop::privileged("start")?;
    let group = start_stop::check_start(group, gcs)?;
    let is_new = databases::first() == 0;
    if !is_new && !start_stop::is_own_group(&group) {
        return start_stop::check_no_group();
    }
    let mut wanted = Vec::new();
    let all = "SELECT string_agg(oid::text, ' ' ORDER BY oid) FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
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
        } else {
            let name = name.to_string_lossy();
            elog::log(
                sys::NOTICE,
                &format!(
                    "database \"{name}\" stays this server's own, because it may differ between members"
                ),
            );
        }
    }
    wanted.iter().try_for_each(|oid| visit(CHECKS, *oid))?;
    if is_new {
        start_stop::start_group(backend::database(), &group)?;
    }
    for oid in wanted {
        // A visitor waits for all transactions of its database.
        start_stop::next_transaction()?;
        if oid == backend::database() {
            add_current()
        } else {
            visit(ADDS, oid)
        }?;
    }
    Ok(())
}

/// Has a process do its work in a database, and returns its error.
fn visit(work: u32, database: u32) -> Result<()> {
    let refusal = &control().databases.refusal;
    refusal.iter().for_each(|text| text.set(""));
    while !pg::visit(work, database)? {
        latch::sleep_interruptible(
            Some(SLOT_RECHECK_INTERVAL),
            sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY,
        )?;
    }
    let [sqlstate, message] = refusal.each_ref().map(|text| text.get());
    let name = pg::name(database)?.unwrap_or_default();
    let name = name.to_string_lossy();
    match sqlstate.as_str() {
        DONE => Ok(()),
        code => Err(PgError::new(if code == "0A000" { "0A000" } else { "55000" }, format!("cannot replicate database \"{name}\": {}", if code.is_empty() { "see the server's log" } else { &message }))
            .hint(format!("ALTER DATABASE \"{name}\" START REPLICATION in that database tells more. To leave it out, name it in \"replication_local_databases\"."))),
    }
}

/// Main function of such a process.
pub fn visitor(work: u32) -> Result<()> {
    guard::install_panic_hook();
    rebuild::connect(pg::of_worker())?;
    transaction::begin()?;
    let done = if work == ADDS { add_current() } else { check() };
    let [sqlstate, message] = &control().databases.refusal;
    if let Err(error) = &done {
        message.set(&error.message());
    }
    sqlstate.set(
        &done
            .as_ref()
            .map_or_else(PgError::sqlstate, |()| DONE.into()),
    );
    done
}

fn check() -> Result<()> {
    suitable::check().and_then(|()| suitable::check_prepared())
}

/// Adds the database of this process to the server's group. As at the beginning of a group, its
/// sessions go on meanwhile.
pub fn add_current() -> Result<()> {
    let check_alone = || {
        if start_stop::is_alone() && scope::all_have(feature::WHOLE_SERVER) {
            return Ok(());
        }
        Err(PgError::new("0A000", "cannot add an existing database to a replication group with several members")
            .detail("The other members don't have its content.")
            .hint("Run ALTER SYSTEM START REPLICATION, create a new database, and restore a dump into it."))
    };
    check_alone()?;
    check()?;
    databases::check_room()?;
    let _claim = Claim::take()?;
    start_stop::create_views()?;
    start_stop::next_transaction()?;
    assert_eq!(
        starting::stage(),
        starting::Stage::None,
        "the claim's owner is alone"
    );
    let database = backend::database();
    let _starting = start_stop::close_for_start(database)?;
    check_alone()?;
    // Commits without the group must not go on once the change may be ordered.
    let _held = HeldInterrupts::new();
    match messages::send(&Change::Add { database }, 0, &[])?.verdict()? {
        Some(gid) if consistency::await_visible(gid)? => Ok(()),
        _ => Err(outcome::unknown_statement(
            "START REPLICATION",
            "pg_stat_replication_group",
        )),
    }
}
