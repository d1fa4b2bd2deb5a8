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
use crate::pg::{group_locks, rebuild, relation, shmem, sys};
use crate::process::wait::Wait;
use crate::worker::locks::maintenance_workers;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::job::{Job, Work};
use pgr_core::mode::Release;
use std::time::{Duration, Instant};

/// How long writers queue behind the first request for the table, and behind any.
const FIRST_WAIT: Duration = Duration::from_millis(100);
const LONGEST_WAIT: Duration = Duration::from_millis(800);
/// Writers then go on for so many times as long.
const PAUSE_FACTOR: u32 = 4;

/// Whether this table can get a unique index concurrently without all members. Nobody else can
/// check the rows that a member has in a local unlogged table.
pub(super) fn is_tolerated(table: u32) -> Result<bool> {
    Ok(shmem::lock_state().mode().maintains_all_members()
        && shmem::group().all_run(Release::V0_5)
        && relation::persistence_and_kind(table)?.0 == b'p')
}

/// The members that lacked a new unique index when the session began its own build.
pub(super) struct Absence {
    members: Vec<MemberId>,
    /// The build sees all commits up to this one.
    since: Gid,
}

impl Absence {
    pub fn before_own_build() -> Result<Absence> {
        Ok(Absence {
            members: maintenance_workers::absentees()?,
            since: shmem::order().shown(),
        })
    }

    /// Called after the build, in the transaction that makes the index valid.
    pub fn settle(mut self, job: &Job) -> Result<()> {
        self.members.extend(maintenance_workers::absentees()?);
        let (table, index) = match (self.members.first(), job.work) {
            (None, _) => return Ok(()),
            (_, Work::Build { table, index }) if is_tolerated(table)? => (table, index),
            (Some(member), _) => return Err(missed_by(*member)),
        };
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
        let last = &shmem::applied().last_changesets;
        match self.members.iter().find(|m| last.of(**m) > self.since) {
            Some(member) => Err(missed_by(*member)
                .detail("It has committed since then, and may have added duplicates.")),
            None => Ok(()),
        }
    }
}

/// A request that waited for a long transaction would hold up all other writers, which CONCURRENTLY
/// must not do. So it is withdrawn again and again.
fn lock_out_writers(table: u32) -> Result<()> {
    let (begun, mut wait) = (Instant::now(), FIRST_WAIT);
    while !rebuild::try_share_lock(table, wait)? {
        if group_locks::lock_timeout().is_some_and(|timeout| begun.elapsed() >= timeout) {
            return Err(PgError::new(
                "55P03",
                "canceling statement due to lock timeout",
            ));
        }
        Wait::on(sys::WAIT_EVENT_REPLICATION_INDEX_BUILD)
            .at_most(PAUSE_FACTOR * wait)
            .until(|| Ok(false))?;
        wait = LONGEST_WAIT.min(2 * wait);
    }
    Ok(())
}

fn missed_by(member: MemberId) -> PgError {
    let message = format!("member {member} was away or behind while a unique index was built");
    PgError::new("55000", message).hint("REINDEX the index, or drop it.")
}
