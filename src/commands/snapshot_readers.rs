//! The first reader of snapshots in a database turns early ids on
//! (`src/core/xact_log/readers.rs`), and an administrator turns them off.

use crate::pg::guard::{PgError, Result};
use crate::pg::xact_log::LOG;
use crate::pg::{backend, group_locks, shmem};
use crate::process::{channel, databases, membership};
use crate::worker::locks::ask;
use crate::worker::{barrier, early_xids, fresh, group_xid};
use pgr_core::locks::survey::Scope;
use pgr_core::session::phase::Phase;
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::message::Message;
use pgr_core::xact_log::readers::{Readers, Step};

/// The `xmin` that a snapshot reports, if its lowest running number is `xmin`.
pub fn reported(xmin: Number) -> Result<Number> {
    let may_order = shmem::group().is_online()
        && !shmem::group().may_have_previous_release()
        && group_locks::is_session()
        && channel::phase() == Phase::Open;
    match may_order.then(settle) {
        // The majority has just gone.
        Some(Err(error)) if error.sqlstate() != "25006" => return Err(error),
        _ => {}
    }
    Ok(match early_xids::readers()?.trusts(xmin) {
        true => xmin,
        false => LOG.head()?.floor.min(xmin),
    })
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
