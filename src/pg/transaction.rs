//! Transactions: those that a helper runs, and facts about the current one.

use super::guard::{self, Result};
use super::heap::Snapshot;
use super::sys;
use pgr_core::changeset::header::ISOLATION_SERIALIZABLE;
use std::ffi::{CStr, c_int};

/// Begins a transaction. Its snapshot shows everything that is committed.
pub fn begin() -> Result<Snapshot> {
    let mut snapshot = Snapshot(std::ptr::null_mut());
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_begin(&raw mut snapshot.0, e) })?;
    Ok(snapshot)
}

/// Replaces the transaction's snapshot by a newer one.
pub fn renew_snapshot() -> Result<Snapshot> {
    let mut snapshot = Snapshot(std::ptr::null_mut());
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_renew_snapshot(&raw mut snapshot.0, e) })?;
    Ok(snapshot)
}

/// Commits the transaction of [`begin`], in commit order.
pub fn commit() -> Result<()> {
    // SAFETY: no arguments.
    guard::call0(|e| unsafe { sys::pgr_shim_commit(e) })
}

/// Commits the transaction of a login, or of a statement that can't run in a transaction block, and
/// begins another.
pub fn next() -> Result<()> {
    // SAFETY: not in a transaction block; nothing of the transaction is used any more.
    guard::call0(|e| unsafe { sys::pgr_shim_next_transaction(e) })
}

/// Flushes everything committed so far to disk.
pub fn flush_all() -> Result<()> {
    // SAFETY: writes WAL.
    guard::call0(|e| unsafe { sys::pgr_shim_flush_all_wal(e) })
}

/// Rolls back the transaction.
pub fn abort() -> Result<()> {
    // SAFETY: no arguments.
    guard::call0(|e| unsafe { sys::pgr_shim_abort(e) })
}

/// The command id for the next change.
pub fn command_id() -> Result<u32> {
    let mut cid = 0;
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_command_id(&raw mut cid, e) })?;
    Ok(cid)
}

/// Makes the transaction's snapshot show its own changes so far.
pub fn next_command() -> Result<()> {
    // SAFETY: no arguments.
    guard::call0(|e| unsafe { sys::pgr_shim_next_command(e) })
}

/// Makes the caches of this process forget what other transactions have changed in catalogs.
pub fn accept_invalidations() -> Result<()> {
    // SAFETY: no arguments.
    guard::call0(|e| unsafe { sys::pgr_shim_accept_invalidations(e) })
}

/// The full 64-bit XID of the transaction. Assigns one if there is none.
pub fn xid() -> Result<u64> {
    let mut xid = 0;
    // SAFETY: writes to a live local.
    guard::call0(|e| unsafe { sys::pgr_shim_xid(&raw mut xid, e) })?;
    Ok(xid)
}

/// Writes a message for logical decoding. Returns the end of its record.
pub fn emit_message(prefix: &CStr, content: &[u8], is_transactional: bool) -> Result<u64> {
    let (bytes, size) = (content.as_ptr().cast(), content.len());
    // SAFETY: a C string, and bytes with their number, which are copied.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_emit_message(prefix.as_ptr(), bytes, size, is_transactional, out, e)
    })
}

/// Whether the transaction has effects on its session that a changeset doesn't carry: settings,
/// advisory locks or temporary objects. Those that last only until COMMIT count too.
pub fn keeps_session_state() -> Result<bool> {
    if used_temporary_objects() {
        return Ok(true);
    }
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_keeps_session_state(out, e)
    })
}

/// Whether anybody waits for the end of this transaction, for example because of a row or an index
/// entry. The transaction must have an XID. For waits for a table lock, see
/// [`super::locks::is_exclusive_awaited`].
pub fn is_awaited() -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe { sys::pgr_shim_is_awaited(out, e) })
}

/// Registers callbacks for the end of transactions and subtransactions. They stay as long as the
/// process lives.
pub fn on_end(xact: sys::XactCallback, subxact: sys::SubXactCallback) -> Result<()> {
    // SAFETY: registers function pointers.
    guard::call0(|e| unsafe { sys::pgr_shim_on_xact(xact, subxact, e) })
}

/// Registers a callback for each phase in which resources are released. It stays as long as the
/// process lives.
pub fn on_release(callback: sys::ResourceReleaseCallback) -> Result<()> {
    // SAFETY: registers a function pointer.
    guard::call0(|e| unsafe { sys::pgr_shim_on_release(callback, e) })
}

/// Reports to the statistics system, but without `force` at most once a second. Returns whether
/// anything is left to report. Must be called outside of transactions.
pub fn report_statistics(force: bool) -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_report_statistics(force, out, e)
    })
}

/// Local id of the current transaction, which counts the transactions of this process slot. 0
/// between transactions.
#[must_use]
pub fn local_id() -> u32 {
    // SAFETY: a variable of this process's PGPROC.
    unsafe { sys::pgr_shim_local_xid() }
}

/// Whether this process runs VACUUM, in a transaction of its own.
#[must_use]
pub fn in_vacuum() -> bool {
    // SAFETY: a flag of this process's PGPROC, which only the process sets.
    unsafe { sys::pgr_shim_in_vacuum() }
}

/// Registers a callback for the orderly end of this process. The process still has its slot then.
pub fn before_exit(callback: extern "C" fn(c_int, sys::Datum)) -> Result<()> {
    // SAFETY: registers a function pointer.
    guard::call0(|e| unsafe { sys::pgr_shim_before_exit(Some(callback), e) })
}

/// Number of the current subtransaction. The top level has number 1.
#[must_use]
pub fn current_subtransaction() -> u32 {
    // SAFETY: reads a variable of the transaction manager.
    unsafe { sys::GetCurrentSubTransactionId() }
}

/// Isolation level, with PostgreSQL's numbers (xact.h): `XACT_READ_UNCOMMITTED` is 0.
#[must_use]
pub fn isolation() -> u8 {
    // SAFETY: a variable of this process; levels are 0 to 3.
    unsafe { sys::XactIsoLevel as u8 }
}

/// Whether each statement takes a new snapshot.
#[must_use]
pub fn is_read_committed() -> bool {
    u32::from(isolation()) < sys::XACT_REPEATABLE_READ
}

const _: () = assert!(sys::XACT_SERIALIZABLE == ISOLATION_SERIALIZABLE as u32);

/// Whether the transaction is SERIALIZABLE.
#[must_use]
pub fn is_serializable() -> bool {
    u32::from(isolation()) >= sys::XACT_SERIALIZABLE
}

/// Whether all statements share one snapshot, as in REPEATABLE READ and SERIALIZABLE.
#[must_use]
pub fn has_one_snapshot() -> bool {
    u32::from(isolation()) >= sys::XACT_REPEATABLE_READ
}

/// Whether the transaction has taken its first snapshot.
#[must_use]
pub fn has_snapshot() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::FirstSnapshotSet }
}

/// Whether the transaction was declared READ ONLY.
#[must_use]
pub fn is_read_only() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::XactReadOnly }
}

/// Whether the transaction was declared DEFERRABLE.
#[must_use]
pub fn is_deferrable() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::XactDeferrable }
}

/// Whether a transaction runs, and is neither committing nor rolling back.
#[must_use]
pub fn is_in_progress() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::IsTransactionState() }
}

/// Whether the transaction has an XID, which it needs before it can change anything.
#[must_use]
pub fn has_xid() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_has_xid() }
}

/// Whether the transaction used temporary objects, which only its session has.
#[must_use]
pub fn used_temporary_objects() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::MyXactFlags as u32 & sys::XACT_FLAGS_ACCESSEDTEMPNAMESPACE != 0 }
}

/// Number of the current command. Unlike [`command_id`], this does not mark it as one that writes.
#[must_use]
pub fn current_command() -> u32 {
    // SAFETY: reads a variable of this process.
    unsafe { sys::pgr_shim_current_command() }
}

/// Gives what the transaction writes from now on another XID, and returns that. That ends the
/// current command.
pub fn switch_xid() -> Result<u64> {
    // SAFETY: in a transaction whose only subtransactions are those of this function.
    guard::call(0, |out, e| unsafe { sys::pgr_shim_switch_xid(out, e) })
}

/// Must be called before such a transaction commits.
pub fn end_xids() -> Result<()> {
    // SAFETY: as above.
    guard::call0(|e| unsafe { sys::pgr_shim_end_xids(e) })
}

/// Flushes the abort record of the current (sub)transaction, if its abort is about to remove files.
pub fn flush_abort() -> Result<()> {
    // SAFETY: reads the state of this process.
    guard::call0(|e| unsafe { sys::pgr_shim_flush_abort(e) })
}
