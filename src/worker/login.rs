//! A login sees every acknowledged commit, as a statement does.
//!
//! It reads only a few catalogs before its first snapshot. So it waits for the last change of
//! these, and not for a backlog of other work.

use super::{barrier, fresh};
use crate::ids::Gid;
use crate::pg::guard::{PgError, Result};
use crate::pg::guc::Reads;
use crate::pg::{login, shmem, sys, transaction};
use crate::process::channel;
use crate::process::disks::is_stalled;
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
    // The coordinator has delivered that GID, so it has noted all changes up to it.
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

/// Whether an administrator wants to look at this member as it is. Others could use that to get
/// around a change of their own role.
fn opts_out() -> Result<bool> {
    let options = login::options().to_ascii_lowercase().replace('-', "_");
    let is_it = |word: &str| word.ends_with("replication_consistency=eventual");
    Ok(options.split_ascii_whitespace().any(is_it) && login::is_monitor()?)
}
