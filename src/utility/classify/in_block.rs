//! REINDEX and CLUSTER in a transaction that does more.

use crate::capture::{scope, table_lock, transaction};
use crate::pg::guard::{self, Result};
use crate::pg::sys;
use crate::pg::transaction::next_command;
use std::ffi::c_int;

unsafe extern "C" {
    fn pgr_shim_maintained_table(
        statement: *mut sys::Node,
        table: *mut u32,
        mode: *mut c_int,
        edata: *mut *mut sys::ErrorData,
    ) -> c_int;
}

/// Called before REINDEX, CLUSTER or ANALYZE. CLUSTER marks the index that it uses, which all members
/// must know.
pub(super) fn begin(statement: *mut sys::Node) -> Result<()> {
    // SAFETY: a node begins with its tag.
    let tag = unsafe { (*statement).type_ };
    if tag == sys::T_VacuumStmt {
        return Ok(());
    }
    transaction::local_effect();
    if tag != sys::T_ClusterStmt {
        return Ok(());
    }
    scope::check_schema_change()?;
    super::maintenance::mark(statement)?;
    // CLUSTER looks at the mark.
    next_command()
}

/// Adds keys for the lock that REINDEX or CLUSTER still holds, as LOCK TABLE does. So a transaction that
/// also changes something, in a block, a function or an event trigger, may wait for its turn.
pub(super) fn keep_lock(statement: *mut sys::Node, by_itself: bool) -> Result<()> {
    if by_itself && transaction::extent() == transaction::Extent::Nothing {
        return Ok(());
    }
    let (mut table, mut mode) = (0, 0);
    let (table_at, mode_at) = (&raw mut table, &raw mut mode);
    // SAFETY: a statement, as the parser made it, and places for the answer.
    guard::call0(|e| unsafe { pgr_shim_maintained_table(statement, table_at, mode_at, e) })?;
    if table == 0 {
        return Ok(());
    }
    table_lock::locked(table, mode, true)
}
