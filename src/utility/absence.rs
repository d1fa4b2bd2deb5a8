//! CREATE UNIQUE INDEX CONCURRENTLY while members are away or behind.
//!
//! Such a member lacks the index, so it could let a duplicate in. Each of its commits falls into
//! one of three periods, and none of them leaves a duplicate in a valid index:
//!
//! 1. What is visible here before the session's own build, that build checks.
//! 2. The last transaction of the statement locks the table in SHARE mode. It fails if the member
//!    has committed anything between the beginning of the build and that lock.
//! 3. From the lock on, it is as with a plain CREATE UNIQUE INDEX. Certification keeps out writers
//!    that did not wait, and the member builds the index when it applies the transaction.

use crate::capture::maintenance::{self, Message};
use crate::capture::scope::{self, Scope};
use crate::pg::guard::{PgError, Result};
use crate::pg::{elog, rebuild, relation, shmem, sys};
use crate::process::channel::slot;
use crate::process::view::others;
use crate::worker::locks::maintenance_workers;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::job::{Job, Work};
use std::time::Duration;

/// How long writers queue behind the first request for the table, and behind any.
const FIRST_WAIT: Duration = Duration::from_millis(100);
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// Whether this table can get a unique index concurrently without all members. Nobody else can
/// check the rows that a member has in a local unlogged table.
pub(super) fn is_tolerated(table: u32) -> Result<bool> {
    Ok(relation::persistence_and_kind(table)?.0 == b'p')
}

/// Who had a new unique index when the session began its own build.
pub(super) struct Absence {
    builders: Vec<MemberId>,
    /// The build sees all commits up to this one.
    since: Gid,
}

impl Absence {
    pub fn before_own_build() -> Result<Absence> {
        Ok(Absence {
            builders: maintenance_workers::finishers()?,
            since: shmem::order().shown(),
        })
    }

    /// Called after the build, in the transaction that makes the index valid.
    pub fn settle(mut self, job: &Job) -> Result<()> {
        let still = maintenance_workers::finishers()?;
        self.builders.retain(|member| still.contains(member));
        let mut absent = Vec::from_iter(others().iter().map(|member| member.id));
        absent.retain(|member| !self.builders.contains(member));
        match (absent.first(), job.work) {
            (None, _) => {}
            (_, Work::Build { table, index }) if is_tolerated(table)? => {
                lock_out_writers(table)?;
                scope::within(Scope::Schema, || {
                    // The changeset gets the keys of the lock only in this scope.
                    relation::lock(table, sys::ShareLock as i32)?;
                    maintenance::append(&Message::Missed {
                        id: job.id,
                        table,
                        index,
                    })
                })?;
            }
            (Some(member), _) => return Err(missed_by(&format!("member {member}"))),
        }
        self.builders.push(shmem::group().me());
        let last = &shmem::applied().last_changesets;
        let writer = match absent.iter().find(|member| last.of(**member) > self.since) {
            Some(member) => format!("member {member}"),
            // It has joined or left meanwhile.
            None if last.of_all_but(&self.builders) > self.since => "a member".into(),
            None => return Ok(()),
        };
        Err(missed_by(&writer)
            .detail("It has committed since then, and may have added duplicates."))
    }
}

/// A request that waited for a long transaction would hold up all other writers, which CONCURRENTLY
/// must not do. So it is withdrawn until the present writers have ended. Each request lasts longer
/// than the one before, so that transactions which always overlap can't keep it out for ever.
fn lock_out_writers(table: u32) -> Result<()> {
    let mut wait = FIRST_WAIT;
    loop {
        slot().backend_state.set_yielding(std::process::id());
        let is_granted = rebuild::try_share_lock(table, wait);
        slot().backend_state.set_yielding(0);
        if is_granted? {
            return Ok(());
        }
        if wait == FIRST_WAIT {
            elog::log(
                sys::NOTICE,
                "waiting for a moment without writers of the table, because a member of the replication group lacks the index",
            );
        }
        rebuild::await_writers(table)?;
        wait = LONGEST_WAIT.min(2 * wait);
    }
}

fn missed_by(member: &str) -> PgError {
    let message = format!("{member} was away or behind while a unique index was built");
    PgError::new("55000", message).hint("REINDEX the index, or drop it.")
}
