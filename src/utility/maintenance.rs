//! The beginning and end of a maintenance command.

use crate::capture::scope::{self, Scope};
use crate::pg::guard::{Result, boundary_nofail};
use crate::pg::{maintenance, sys, transaction};
use crate::process::channel;
use pgr_core::shmem::part::Upkeep;
use std::cell::Cell;
use std::ffi::c_void;
use std::sync::atomic::Ordering::Relaxed;

thread_local! {
    static WATCHED: Cell<bool> = const { Cell::new(false) };
    /// The subtransaction in which the outermost command has begun.
    static LEVEL: Cell<u32> = const { Cell::new(0) };
}

/// Called when a command begins that holds strong locks while it runs. It may use several
/// transactions. Returns the command in whose event trigger or function it runs.
pub fn begin(kind: Upkeep) -> Result<Option<Upkeep>> {
    channel::attach(false);
    if !WATCHED.get() {
        transaction::on_end(Some(on_xact), Some(on_subxact))?;
        WATCHED.set(true);
    }
    if !channel::in_maintenance() {
        LEVEL.set(transaction::current_subtransaction());
    }
    let outer = channel::slot().upkeep();
    channel::slot().maintenance.store(kind as u32, Relaxed);
    Ok(outer)
}

/// CLUSTER marks the index that it uses, which all members must know. So this is done before, in a
/// transaction of its own: one that holds a strong lock can't wait for its turn in the group.
pub(super) fn mark_clustered(statement: *mut sys::Node) -> Result<()> {
    // SAFETY: a node begins with its tag.
    let clusters = unsafe { (*statement).type_ } == sys::T_ClusterStmt;
    if clusters && mark(statement)? {
        maintenance::commit_and_go_on()?;
    }
    Ok(())
}

/// Marks the index that a CLUSTER uses, for all members. Returns false if that changes nothing.
pub(super) fn mark(cluster: *mut sys::Node) -> Result<bool> {
    scope::begin(Scope::Schema);
    // SAFETY: a CLUSTER statement, by the callers.
    let marks = unsafe { maintenance::mark_clustered(cluster.cast()) }?;
    scope::end();
    Ok(marks)
}

/// Called when the command has ended.
pub fn end(outer: Option<Upkeep>) {
    channel::slot()
        .maintenance
        .store(outer.map_or(0, |kind| kind as u32), Relaxed);
}

extern "C" fn on_xact(event: sys::XactEvent, _arg: *mut c_void) {
    if event == sys::XACT_EVENT_ABORT {
        boundary_nofail(|| end(None));
    }
}

extern "C" fn on_subxact(
    event: sys::SubXactEvent,
    ended: sys::SubTransactionId,
    _parent: sys::SubTransactionId,
    _arg: *mut c_void,
) {
    if event == sys::SUBXACT_EVENT_ABORT_SUB && ended <= LEVEL.get() {
        boundary_nofail(|| end(None));
    }
}
