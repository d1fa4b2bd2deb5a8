//! A helper's side of two-phase commit (`worker/two_phase.rs`).
//!
//! Only the record of COMMIT PREPARED carries its GID. After PREPARE and ROLLBACK PREPARED, an
//! empty transaction passes the turn. A crash can come between the two, so both are skipped if they
//! are done already. The key of the identifier makes sure that no other transaction has it then.

use super::mailbox::Request;
use super::{current, visible};
use crate::capture::{prepare, row_hashes};
use crate::pg::guard::{PgError, Result};
use crate::pg::roles::{self, BOOTSTRAP_SUPERUSER};
use crate::pg::text::c_string;
use crate::pg::two_phase::{self, Prepared, Reserved};
use crate::pg::{backend, commit_gid, latch, shmem, sys, transaction};
use crate::process::wait::{Topic, Wait};
use crate::process::{commit_order, failover, xact_log};
use crate::worker::fresh;
use pgr_core::certifier::pins::PinStep;
use pgr_core::changeset::decode::Changeset;
use pgr_core::ids::Gid;
use pgr_core::shmem::blockers::Blocker;
use pgr_core::xact_log::message::Message;
use std::cell::Cell;
use std::ffi::CStr;
use std::time::Duration;

/// COMMIT PREPARED passes its turn a moment before it frees its entry.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    /// Time and owner of the transaction that is being prepared.
    static PREPARING: Cell<(i64, u32)> = const { Cell::new((0, 0)) };
}

fn find(name: &CStr) -> Option<Prepared> {
    two_phase::find(name).filter(|found| found.database == backend::database())
}

/// Whether a changeset prepares a transaction that this server has prepared already.
pub(super) fn is_prepared(changeset: &Changeset<'_>) -> bool {
    matches!(PinStep::of(changeset), Some(PinStep::Prepare { name, .. }) if c_string(&name).is_ok_and(|name| find(&name).is_some()))
}

/// Called by PREPARE TRANSACTION. If the last entry is taken by a transaction of this server's own,
/// the helper tries again until that has ended.
pub fn reserve(name: &CStr) -> Result<Reserved> {
    let (at, owner) = PREPARING.get();
    let reserve = || two_phase::reserve(name, at, owner);
    let entry = Wait::on(sys::WAIT_EVENT_REPLICATION_COMMIT_TURN)
        .woken_by(Topic::Transactions)
        .at_most(ENTRY_TIMEOUT)
        .find_quietly(|| reserve().ok());
    entry
        .map_or_else(reserve, Ok)
        .inspect_err(|_| {
            shmem::applied()
                .blockers
                .waited(Blocker::Prepared, shmem::order().shown().next())
        })
        .map_err(|error| PgError::new("53000", error.message()))
}

fn await_turn(gid: Gid) -> Result<()> {
    visible::wait_for(Gid(gid.0 - 1), || Ok(()))
}

/// Ends the transaction in which a changeset was applied. Returns whether that has passed its turn.
pub(super) fn conclude(request: &Request, changeset: &Changeset<'_>) -> Result<bool> {
    match PinStep::of(changeset) {
        Some(PinStep::Prepare {
            name, owner, locks, ..
        }) => {
            await_turn(request.gid)?;
            prepare::keep_only(&locks, request.gid)?;
            let owner = roles::find(&c_string(&owner)?)?.unwrap_or(BOOTSTRAP_SUPERUSER);
            PREPARING.set((changeset.header().commit_ts, owner));
            let sums = row_hashes::sums();
            failover::label(transaction::xid()? as u32, request.gid)?;
            xact_log::before_prepare(Message::of(changeset))?;
            two_phase::prepare(&c_string(&name)?)?;
            shmem::order().row_hashes.add(&sums);
            latch::stop_point(c"replication-prepared");
            Ok(false)
        }
        Some(PinStep::Decide {
            name,
            commits: true,
        }) => {
            let name = c_string(&name)?;
            let Some(found) = find(&name) else {
                return Err(PgError::new(
                    "XX001",
                    format!("transaction {name:?} is not prepared here"),
                ));
            };
            await_turn(request.gid)?;
            xact_log::before_finish(found.xid, true)?;
            fresh::announce_invalidations(request.gid)?;
            let commit = current::commit_of(request);
            commit_order::enter(commit, commit);
            two_phase::finish(&name, true).inspect_err(|_| commit_order::withdraw(request.gid))?;
            current::set(None);
            transaction::commit().map(|()| true)
        }
        Some(PinStep::Decide {
            name,
            commits: false,
        }) => {
            let name = c_string(&name)?;
            await_turn(request.gid)?;
            if let Some(found) = find(&name) {
                failover::label(found.xid, request.gid)?;
                xact_log::before_finish(found.xid, false)?;
                commit_gid::with_rollback_time(request.time, || two_phase::finish(&name, false))?;
                latch::stop_point(c"replication-rolled-back");
            }
            transaction::commit().map(|()| true)
        }
        _ => {
            xact_log::expect(request.gid, request.origin, Message::of(changeset));
            transaction::commit().map(|()| true)
        }
    }
}
