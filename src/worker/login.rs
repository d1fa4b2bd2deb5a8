//! A login sees every acknowledged commit, as a statement does. Its connection limits count the
//! sessions of all members.
//!
//! A login reads only a few catalogs before its first snapshot. So it waits for the last change of
//! those catalogs, and not for a backlog of other work.

use super::locks::ask;
use super::{barrier, fresh, roles};
use crate::pg::guard::{PgError, Result};
use crate::pg::guc::Reads;
use crate::pg::{backend, group_locks, login, shmem, sys, transaction};
use crate::process::disks::is_stalled;
use crate::process::{channel, membership};
use pgr_core::codec::Codec;
use pgr_core::ids::Gid;
use pgr_core::locks::survey::{Activity, Login, Scope};
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Called before a client is authenticated.
pub fn before_login() -> Result<()> {
    let reads = fresh::reads();
    if reads == Reads::Eventual || !shmem::group().is_online() || opts_out()? {
        return Ok(());
    }
    let deadline = Instant::now() + login::timeout();
    // A member that can't tell what was acknowledged, or can't apply it, serves what it has.
    let gives_up = || is_stalled() || Instant::now() > deadline;
    channel::attach(false);
    let acknowledged = barrier::acknowledged(reads, gives_up)?;
    // The coordinator has delivered the GID `acknowledged`, so `login_gid` covers all changes up to
    // that GID.
    let last_change = Gid(shmem::reports().login_gid.load(Ordering::SeqCst));
    let wanted = acknowledged.unwrap_or_default().min(last_change);
    if wanted > shmem::order().shown() {
        barrier::await_visible_unless(wanted, sys::WAIT_EVENT_REPLICATION_CONSISTENCY, gives_up)?;
    }
    if Instant::now() > deadline {
        return Err(PgError::new("57P03", "this member has not caught up with the roles and databases of its replication group")
            .hint("Connect to another member. An administrator can connect with the option \"-c replication_consistency=eventual\"."));
    }
    fresh::await_invalidations()?;
    transaction::accept_invalidations()
}

/// Whether the client has asked in its connection options not to wait, and is a superuser or has
/// the privileges of `pg_monitor`. Other users could use the option to get around a change of their
/// own role.
fn opts_out() -> Result<bool> {
    let options = login::options().to_ascii_lowercase().replace('-', "_");
    let is_it = |word: &str| word.ends_with("replication_consistency=eventual");
    Ok(options.split_ascii_whitespace().any(is_it) && login::is_monitor()?)
}

/// Refuses a new session if the sessions of all members together exceed a CONNECTION LIMIT. The new
/// session must be visible to other members before this is called. Then, of two sessions that log
/// in at once, at least one counts the other.
pub fn check_limits() -> Result<()> {
    if !shmem::lock_state().has_group() {
        return Ok(());
    }
    let room = login::room()?;
    let [for_role, for_database] =
        [room.of_role, room.of_database].map(|room| usize::try_from(room).ok());
    if for_role.is_none() && for_database.is_none() {
        return Ok(());
    }
    // Members that don't answer must not keep clients out.
    let findings = ask::survey(Scope::Activity {})?.unwrap_or_default();
    let (mut of_role, mut in_database) = (0, 0);
    for (owner, detail) in &findings.details {
        let is_remote = owner.member != shmem::group().me();
        let Some(session) = Activity::decoded(detail).filter(|_| is_remote) else {
            continue;
        };
        in_database += usize::from(session.database == membership::number());
        if for_role.is_some() {
            let role = roles::of_session(owner.member, Login::decode(&session.role))?;
            of_role += usize::from(role == room.role);
        }
    }
    let (kind, name) = if for_role.is_some_and(|room| of_role > room) {
        ("role", group_locks::identity().1)
    } else if for_database.is_some_and(|room| in_database > room) {
        let name = backend::database_name(backend::database())?;
        ("database", name.unwrap_or_default())
    } else {
        return Ok(());
    };
    let message = format!("too many connections for {kind} \"{name}\"");
    Err(PgError::new("53300", message)
        .detail("The limit counts the sessions on all members of the replication group."))
}
