//! Maintenance commands, which may delay helpers for a limited time
//! (`replication_max_apply_delay`).

use crate::capture::scope::{self, Scope};
use crate::pg::guard::{Result, boundary, boundary_nofail};
use crate::pg::{maintenance, sys, transaction};
use crate::process::channel;
use std::cell::{Cell, RefCell};
use std::ffi::c_void;
use std::sync::atomic::Ordering::Relaxed;

thread_local! {
    static WATCHED: Cell<bool> = const { Cell::new(false) };
    /// Ids of the transactions that the last command has committed.
    static COMMITTED: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

/// Called when a command begins that holds strong locks while it runs. It may use several
/// transactions.
pub fn begin() -> Result<()> {
    channel::attach(false);
    if !WATCHED.get() {
        transaction::on_end(Some(on_xact), None)?;
        WATCHED.set(true);
    }
    COMMITTED.take();
    channel::slot().maintenance.store(1, Relaxed);
    Ok(())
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
pub fn end() {
    channel::slot().maintenance.store(0, Relaxed);
}

/// Whether the last command of this session has written a row with this `xmin`.
pub fn has_written(xmin: u32) -> Result<bool> {
    let is_current = transaction::has_xid() && transaction::xid()? as u32 == xmin;
    Ok(is_current || COMMITTED.with_borrow(|ids| ids.contains(&xmin)))
}

extern "C" fn on_xact(event: sys::XactEvent, _arg: *mut c_void) {
    if event == sys::XACT_EVENT_ABORT {
        boundary_nofail(end);
    }
    if event == sys::XACT_EVENT_PRE_COMMIT && channel::in_maintenance() && transaction::has_xid() {
        boundary(|| {
            let id = transaction::xid()? as u32;
            COMMITTED.with_borrow_mut(|ids| ids.push(id));
            Ok(())
        });
    }
}
