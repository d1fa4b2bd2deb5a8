//! The first reader of snapshots in a database turns early ids on
//! (`src/core/xact_log/readers.rs`), and an administrator turns them off.

use crate::pg::guard::{PgError, Result};
use crate::pg::xact_log::{LOG, leader_slot};
use crate::pg::{backend, group_locks, shmem};
use crate::process::{channel, databases, membership};
use crate::worker::locks::ask;
use crate::worker::{barrier, early_xids, fresh, group_xid};
use pgr_core::locks::survey::Scope;
use pgr_core::session::phase::Phase;
use pgr_core::writeset::hash::Digest;
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::log::Snapshot;
use pgr_core::xact_log::message::Message;
use pgr_core::xact_log::readers::{Readers, Step};
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;

thread_local! {
    /// The statement that has last asked, and the decision about its first snapshot. The functions
    /// that it calls may ask about other snapshots in between.
    static FIRST: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// Whether a snapshot reports its own `xmin`, and not the floor. A query may ask for each row, and
/// also in its parallel workers. All get one answer, or a reader would skip the earlier rows.
pub fn trusts(snapshot: &Snapshot) -> Result<bool> {
    let leader = leader_slot();
    let statement = (Digest::new().number(backend::statement_start().cast_unsigned()))
        .number(group_locks::transaction_of(leader.0).into());
    // A decision is this name of the snapshot, with the answer in the lowest bit.
    let name = statement
        .number(snapshot.xmin)
        .number(snapshot.xmax)
        .finish()
        & !1;
    let is_about_it = |decision: &u64| decision & !1 == name;
    let (first_of, first) = FIRST.get();
    let shared = &shmem::shared().slot(leader).xmin_decision;
    let decision = match [first, shared.load(SeqCst)].into_iter().find(is_about_it) {
        Some(decision) => decision,
        None => {
            let own = name | u64::from(decide(snapshot.xmin)?);
            let replace = |other| (!is_about_it(&other)).then_some(own);
            shared
                .try_update(SeqCst, SeqCst, replace)
                .err()
                .unwrap_or(own)
        }
    };
    if first_of != statement.finish() {
        FIRST.set((statement.finish(), decision));
    }
    Ok(decision & 1 == 1)
}

fn decide(xmin: Number) -> Result<bool> {
    let may_order = shmem::group().is_online()
        && !shmem::group().may_have_previous_release()
        && channel::phase() == Phase::Open;
    match may_order.then(settle) {
        Some(Err(error)) if error.sqlstate() != "25006" => Err(error),
        // With that error, the majority has just gone.
        _ => Ok(early_xids::readers()?.trusts(xmin)),
    }
}

/// Takes the steps to [`Readers::After`], as far as no late writer is in the way.
fn settle() -> Result<()> {
    let begins = match early_xids::readers()? {
        Readers::None => true,
        // Such a GID may be that of an earlier group.
        Readers::Come(since) => since > shmem::order().shown(),
        Readers::After(_) => false,
    };
    if begins {
        take(Step::Begin)?;
    }
    let (Readers::Come(after), database) = (early_xids::readers()?, membership::number()) else {
        return Ok(());
    };
    match ask::survey(Scope::LateWriters { database, after })? {
        Some(late) if late.details.is_empty() => take(Step::Settle(after)),
        _ => Ok(()),
    }
}

fn take(step: Step) -> Result<()> {
    channel::attach(false);
    let database = membership::number();
    let gid = group_xid::order(&Message::Readers { database, step })?;
    barrier::await_visible(gid)?;
    fresh::spread(gid);
    Ok(())
}

/// `pg_stat_get_replication_early_xids()`: whether the database with this OID has readers.
pub fn has_readers(oid: u32) -> Result<bool> {
    let is_replicated = shmem::try_shared().is_some() && databases::is_replicated(oid);
    Ok(is_replicated && LOG.readers(databases::number(oid))? != Readers::None)
}

/// `pg_replication_end_early_xids()`.
pub fn end() -> Result<()> {
    if !backend::is_superuser() {
        let message = "must be superuser to end the early transaction IDs of a database";
        return Err(PgError::new("42501", message));
    }
    if !group_xid::is_on() {
        return Err(PgError::new("55000", "this database is not replicated"));
    }
    match shmem::group().may_have_previous_release() {
        true => Ok(()),
        false => take(Step::End),
    }
}
