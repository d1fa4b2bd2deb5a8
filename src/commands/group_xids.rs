//! What SQL shows of group ids (`src/core/xact_log/README.md`).

use super::snapshot_readers;
use crate::pg::guard::{PgError, Result};
use crate::pg::xact_log::{self, LOG};
use crate::pg::{shmem, snapshots, transaction};
use crate::process::membership;
use crate::process::xact_log::number_of;
use crate::worker::{barrier, consistency, group_xid};
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::xact_log::entry::State;
use pgr_core::xact_log::id::{self, Number};
use std::cell::Cell;
use std::ffi::CStr;

/// `FrozenTransactionId`.
const FROZEN: u32 = 2;

/// `age()` takes so many ids after this member's last one for group ids of the future.
const IDS_AHEAD: Number = 1 << 24;

thread_local! {
    /// The local id of the last transaction that has called `age()`, and the number of age 0 in it.
    /// `None` stands for its own number.
    static AGE_BASE: Cell<(u32, Option<Number>)> = const { Cell::new((0, None)) };
}

/// What `xmin` or `xmax` shows for an XID. `is_own`: it is one of the current transaction.
pub fn xmin(xid: u32, is_own: bool) -> Result<u32> {
    let number = match is_own {
        true => Some(group_xid::number()?),
        false => number_of(xid)?,
    };
    Ok(number.map_or(xid, id::xid))
}

/// `pg_current_snapshot()`: `xmin`, `xmax`, and the ids that are running.
pub fn snapshot() -> Result<Vec<u64>> {
    let mut snapshot = LOG.snapshot(&snapshots::active())?;
    let is_trusted = snapshot_readers::trusts(&snapshot)?;
    // Without fresh reads, a ROLLBACK does not wait for its message.
    let rolled_back = group_xid::rolled_back();
    snapshot
        .running
        .retain(|number| Some(*number) != rolled_back);
    snapshot.xmin = match is_trusted {
        true => snapshot.running.first().copied().unwrap_or(snapshot.xmax),
        false => LOG.head()?.floor.min(snapshot.xmin),
    };
    // As on one server, the transaction's own id counts only for xmin.
    snapshot
        .running
        .retain(|number| Some(*number) != group_xid::opened());
    let numbers = [snapshot.xmin, snapshot.xmax].into_iter();
    Ok(numbers.chain(snapshot.running).map(id::xid8).collect())
}

/// `pg_xact_status()`.
pub fn status(number: Number) -> Result<Option<&'static CStr>> {
    let is_late = number > LOG.head()?.last || LOG.state(number)?.is_undecided();
    if is_late && group_xid::opened() != Some(number) && membership::is_member() {
        // A ROLLBACK may not have waited. The messages of this member come before the barrier.
        if let Some(gid) = barrier::ask(|ticket| ToCoordinator::OrderBarrier { ticket })? {
            barrier::await_visible(gid)?;
        }
    }
    if number > LOG.head()?.last {
        let message = format!("transaction ID {} is in the future", id::xid8(number));
        return Err(PgError::new("22023", message));
    }
    Ok(match LOG.outcome(number, &snapshots::take()?)? {
        Some(State::Unknown) => None,
        Some(State::Committed(_) | State::Empty(_)) => Some(c"committed"),
        Some(State::Aborted(_)) => Some(c"aborted"),
        _ => Some(c"in progress"),
    })
}

/// The number of an id that `pg_xact_status()` gets, if that is a group id.
#[must_use]
pub fn number_in(xid8: u64) -> Option<Number> {
    id::of_xid8(xid8).filter(|_| shmem::try_shared().is_some())
}

/// The XID whose commit time is that of a value of `xmin`.
pub fn committing_xid(shown: u32) -> Result<u32> {
    let Some(number) = id::of_xid(shown, LOG.head()?.last) else {
        return Ok(shown);
    };
    Ok(match LOG.state(number)? {
        State::Committed(xid) | State::Empty(xid) => xid,
        State::Unknown if xact_log::is_live(shown) => shown,
        _ => FROZEN,
    })
}

/// `age()`. Monitors pass it `relfrozenxid`, so an XID that this member can have counts as such.
pub fn age(shown: u32, own_age: i32) -> Result<i32> {
    let last = LOG.head()?.last;
    let number = id::of_xid(shown, last + IDS_AHEAD).filter(|_| !xact_log::is_live(shown));
    // The `xmax` of a snapshot may be the next id. A later one may be from another member.
    if number > Some(last + 1) {
        consistency::await_fresh()?;
    }
    let next = LOG.head()?.last + 1;
    let transaction = transaction::local_id();
    let base = match AGE_BASE.get() {
        (of, base) if of == transaction => base,
        // As in `GetStableLatestTransactionId`, a transaction that has written is of age 0.
        _ => (!transaction::has_xid()).then_some(next),
    };
    AGE_BASE.set((transaction, base));
    let Some(number) = number else {
        return Ok(own_age);
    };
    let base = base.map_or_else(group_xid::number, Ok)?;
    let age = base.cast_signed() - number.cast_signed();
    Ok(age.try_into().unwrap_or(i32::MAX))
}
