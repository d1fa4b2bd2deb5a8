//! REINDEX and CLUSTER in a transaction that does more.

use super::nodes::node;
use super::targets::{named_relation, table_of};
use crate::capture::{scope, table_lock, transaction};
use crate::pg::guard::Result;
use crate::pg::sys;
use crate::pg::transaction::next_command;
use crate::utility::maintenance;

/// Called before REINDEX, CLUSTER or ANALYZE. CLUSTER marks the index that it uses, which all
/// members must know.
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
    maintenance::mark(statement)?;
    // CLUSTER looks at the mark.
    next_command()
}

/// Adds keys for the lock that REINDEX or CLUSTER still holds, as LOCK TABLE does. So a transaction
/// that also changes something, in a block, a function or an event trigger, may wait for its turn.
pub(super) fn keep_lock(statement: *mut sys::Node, by_itself: bool) -> Result<()> {
    if by_itself && transaction::extent() == transaction::Extent::Nothing {
        return Ok(());
    }
    // SAFETY: each cast is to what the tag says.
    let (name, mode) = unsafe {
        match (*statement).type_ {
            sys::T_ClusterStmt => (
                node::<sys::ClusterStmt>(statement).relation,
                sys::AccessExclusiveLock,
            ),
            sys::T_ReindexStmt => (node::<sys::ReindexStmt>(statement).relation, sys::ShareLock),
            _ => return Ok(()),
        }
    };
    match named_relation(name)?.map_or(Ok(None), table_of)? {
        Some(table) => table_lock::locked(table, mode as i32, true),
        None => Ok(()),
    }
}
