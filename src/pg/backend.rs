//! State and flags of this process and its session.

use super::guard::{self, Result};
use super::{sys, text};
use std::ffi::CStr;

/// Makes PostgreSQL serve interrupts soon, including `worker::victim::serve`. May be called in a
/// signal handler.
pub fn want_interrupt() {
    // SAFETY: flags of this process, of a type that a signal handler may write.
    unsafe {
        sys::pgr_abort_pending = 1;
        sys::InterruptPending = 1;
    }
}

/// Resets the request of [`want_interrupt`], because it is being served.
pub fn clear_interrupt() {
    // SAFETY: a flag of this process.
    unsafe { sys::pgr_abort_pending = 0 };
}

/// Whether this process is a helper, which applies changesets.
#[must_use]
pub fn is_helper() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_is_helper }
}

/// Whether a table owner's code is running under PostgreSQL's restrictions, as in an index build.
#[must_use]
pub fn is_restricted() -> bool {
    // SAFETY: it reads a variable of this process.
    unsafe { sys::InSecurityRestrictedOperation() }
}

/// Whether a command could be cancelled here. In the middle of a message from the client it can't.
#[must_use]
pub fn can_abort() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::QueryCancelHoldoffCount == 0 }
}

/// Whether nothing could end a wait now.
#[must_use]
pub fn holds_interrupts() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::InterruptHoldoffCount != 0 }
}

/// Whether the current command ends the transaction, or may turn out to do so.
#[must_use]
pub fn is_ending() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_ending }
}

/// Whether the session waits for the next command of its client.
#[must_use]
pub fn is_idle() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::DoingCommandRead }
}

/// Runs `serve` while COPY FROM STDIN is about to read a message. Nothing of the message has been
/// read, so an error doesn't break the protocol.
pub fn between_messages(serve: impl FnOnce() -> Result<()>) -> Result<()> {
    // SAFETY: variables and a flag of this process, as COPY set them before its read.
    unsafe {
        sys::pgr_between_messages = false;
        sys::pq_endmsgread();
        sys::QueryCancelHoldoffCount -= 1;
    }
    serve()?;
    // SAFETY: as above; the read goes on.
    unsafe {
        sys::QueryCancelHoldoffCount += 1;
        sys::pq_startmsgread();
        sys::pgr_between_messages = true;
    }
    Ok(())
}

/// Whether a transaction is open at any level and has not been rolled back.
#[must_use]
pub fn holds_transaction() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_holds_transaction() }
}

/// Whether the client has sent a batch of messages. It then waits for more than the answer to the
/// next message.
#[must_use]
pub fn is_in_batch() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_in_batch }
}

/// Rolls the transaction back at all levels. Returns whether the client had begun a transaction
/// block, which stays open as a failed one.
pub fn abort_block() -> Result<bool> {
    // SAFETY: the session is idle.
    guard::call(false, |block, e| unsafe {
        sys::pgr_shim_abort_block(block, e)
    })
}

/// Rolls the transaction back at all levels, and ends its transaction block.
pub fn abort_all() -> Result<()> {
    // SAFETY: the session is idle.
    guard::call0(|e| unsafe { sys::pgr_shim_abort_all(e) })
}

/// Replaces a failed transaction block by an empty one that is read-only.
pub fn begin_stand_in() -> Result<()> {
    // SAFETY: a message was read, and is not served yet.
    guard::call0(|e| unsafe { sys::pgr_shim_begin_stand_in(e) })
}

/// Whether the transaction has changed settings or catalogs, on which the meaning of a statement
/// may depend.
#[must_use]
pub fn changed_environment() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_changed_environment() }
}

/// Whether the batch has only prepared statements since a Parse message with a name.
#[must_use]
pub fn is_preparing() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_preparing }
}

/// Sets what [`is_preparing`] returns.
pub fn set_preparing(preparing: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_preparing = preparing };
}

/// Whether bytes from the client have arrived that were not read yet.
#[must_use]
pub fn has_unread() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pq_buffer_remaining_data() > 0 }
}

/// Leaves the wait queue of a heavyweight lock, as must be done before an error.
pub fn lock_error_cleanup() {
    // SAFETY: may be called whether it waits or not; raises nothing.
    unsafe { sys::pgr_shim_lock_error_cleanup() };
}

/// Notes that the current transaction has failed because it lost against one of another member, and
/// that the client doesn't know it yet.
pub fn set_victim(victim: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_victim = victim };
}

/// Returns what [`set_victim`] has noted, until the transaction block ends.
#[must_use]
pub fn is_victim() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_victim }
}

/// Notes that the transaction lost against one of another member, and that nothing of it is left.
/// The client learns of it in answer to its next message.
pub fn set_untold(untold: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_victim_untold = untold };
}

/// Makes this background worker a helper. It sets signal handlers, connects to the database as the
/// bootstrap superuser, and fixes its settings: no database, role or configuration file changes
/// them.
pub fn start_helper(database: u32) -> Result<()> {
    // SAFETY: a variable of this process. It says that changes of this process are not captured.
    unsafe { sys::pgr_is_helper = true };
    // SAFETY: once, in a background worker that has no connection yet.
    guard::call0(|e| unsafe { sys::pgr_shim_helper_start(database, e) })
}

/// OID of the database of this process; 0 if it has none.
#[must_use]
pub fn database() -> u32 {
    // SAFETY: a variable of this process.
    unsafe { sys::MyDatabaseId }
}

/// Name of a database. `None` if there is none with this OID. Must be called in a transaction.
pub fn database_name(oid: u32) -> Result<Option<String>> {
    // SAFETY: the answer is null or a C string that lives in the current memory context.
    let name = guard::call(std::ptr::null(), |out, e| unsafe {
        sys::pgr_shim_database_name(oid, out, e)
    })?;
    if name.is_null() {
        return Ok(None);
    }
    // SAFETY: the pointer is not null, and the string lives in the current memory context.
    let text = unsafe { CStr::from_ptr(name) };
    Ok(Some(text.to_string_lossy().into_owned()))
}

/// Sets the default of `default_transaction_read_only`, which settings of the user override.
pub fn set_default_read_only(on: bool) -> Result<()> {
    // SAFETY: a boolean.
    guard::call0(|e| unsafe { sys::pgr_shim_set_default_read_only(on, e) })
}

/// Tablespace of the database of this process.
#[must_use]
pub fn tablespace() -> u32 {
    // SAFETY: a variable of the process, which has one thread.
    unsafe { sys::MyDatabaseTableSpace }
}

/// The current time, in microseconds since 2000-01-01 UTC.
#[must_use]
pub fn now() -> i64 {
    // SAFETY: reads the clock.
    unsafe { sys::GetCurrentTimestamp() }
}

/// When the client's current statement has begun, as [`now`] tells the time.
#[must_use]
pub fn statement_start() -> i64 {
    // SAFETY: reads a variable of this process.
    unsafe { sys::GetCurrentStatementStartTimestamp() }
}

/// Whether this process was told to cancel its command or to end.
#[must_use]
pub fn is_interrupted() -> bool {
    // SAFETY: flags of this process, set by signal handlers.
    unsafe { sys::QueryCancelPending != 0 || sys::ProcDiePending != 0 }
}

/// Whether this process is told to end.
#[must_use]
pub fn is_terminated() -> bool {
    // SAFETY: a flag of this process, set by a signal handler.
    unsafe { sys::ProcDiePending != 0 }
}

/// Whether this process has begun to exit.
#[must_use]
pub fn is_exiting() -> bool {
    // SAFETY: a flag of this process.
    unsafe { sys::proc_exit_inprogress }
}

/// Whether this process is told to log its memory at the next check for interrupts.
#[must_use]
pub fn logs_memory() -> bool {
    // SAFETY: a flag of this process, set by a signal handler.
    unsafe { sys::LogMemoryContextPending != 0 }
}

/// Whether `transaction_timeout` is over.
#[must_use]
pub fn is_timed_out() -> bool {
    // SAFETY: a flag of this process, set by a signal handler.
    unsafe { sys::TransactionTimeoutPending != 0 }
}

/// Drops a request to cancel the transaction, or its timeout. They came too late, because the
/// transaction has committed.
pub fn forget_cancel() {
    // SAFETY: writes flags of this process.
    unsafe { sys::pgr_shim_forget_cancel() };
}

/// Stops `transaction_timeout` for this transaction.
pub fn end_transaction_timeout() {
    // SAFETY: a timer and a flag of this process.
    unsafe { sys::pgr_shim_end_transaction_timeout() };
}

/// Whether this process is a worker of autovacuum.
#[must_use]
pub fn is_autovacuum() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::MyBackendType == sys::B_AUTOVAC_WORKER }
}

/// Whether this process is the postmaster, or runs without one.
#[must_use]
pub fn is_postmaster() -> bool {
    // SAFETY: a variable of this process.
    !unsafe { sys::IsUnderPostmaster }
}

/// Whether this process has a client, or reads for one as a parallel worker.
#[must_use]
pub fn may_reach_client() -> bool {
    // SAFETY: variables of this process.
    unsafe { !sys::MyProcPort.is_null() || sys::pgr_shim_leader_slot() != sys::MyProcNumber }
}

/// Whether this process serves a client.
#[must_use]
pub fn is_client() -> bool {
    // SAFETY: reads variables of this process.
    unsafe { sys::pgr_shim_runs_sql() }
}

/// Sets whether the session's snapshots wait for the GID in `replication_read_after`.
pub fn set_reads_after(reads: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_reads_after = reads };
}

/// Whether [`set_reads_after`] was last called with true.
#[must_use]
pub fn reads_after() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_reads_after }
}

/// Has the client told of `replication_last_gid` before its next answer is complete.
pub fn report_last_gid() {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_gid_unreported = true };
}

/// Whether to call [`crate::worker::consistency::after_commit`] at the end of the transaction.
pub fn set_awaits_shown(awaits: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_awaits_shown = awaits };
}

/// Whether to record what the current transaction reads ([`crate::capture::read`]).
/// It has no parallel workers if it `is_alone`.
pub fn set_reads(reads: bool, is_alone: bool) {
    // SAFETY: variables of this process.
    unsafe { (sys::pgr_reads, sys::pgr_reads_alone) = (reads, is_alone) };
}

/// OID of a table whose reads are not recorded now; 0 for none.
#[must_use]
pub fn unread() -> u32 {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_unread }
}

/// Sets the table that [`unread`] returns.
pub fn set_unread(table: u32) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_unread = table };
}

/// Holds back cancel and termination (`HOLD_INTERRUPTS`) until it is dropped.
pub struct HeldInterrupts(u32);

impl HeldInterrupts {
    /// Begins to hold back interrupts.
    #[expect(clippy::new_without_default, reason = "it is an act, not a value")]
    #[must_use]
    pub fn new() -> HeldInterrupts {
        // SAFETY: a counter of this process.
        unsafe {
            let before = sys::InterruptHoldoffCount;
            sys::InterruptHoldoffCount = before + 1;
            HeldInterrupts(before)
        }
    }
}

impl Drop for HeldInterrupts {
    fn drop(&mut self) {
        // SAFETY: as `RESUME_INTERRUPTS`. An error in between may have set the counter to 0.
        unsafe { sys::InterruptHoldoffCount = self.0 };
    }
}

/// Overrides a setting for the rest of this process.
pub fn fix_setting(name: &str, value: &str) -> Result<()> {
    let (name, value) = (text::c_string(name)?, text::c_string(value)?);
    // SAFETY: C strings; outside of a transaction, in a process that is connected to a database.
    guard::call0(|e| unsafe { sys::pgr_shim_fix_setting(name.as_ptr(), value.as_ptr(), e) })
}

/// Runs `work`, and serves all interrupts meanwhile but a cancel.
pub fn without_cancel(work: impl FnOnce() -> Result<()>) -> Result<()> {
    // SAFETY: a variable of this process.
    let before = unsafe { (&raw mut sys::QueryCancelHoldoffCount).replace(1) };
    let done = work();
    // SAFETY: as above.
    unsafe { sys::QueryCancelHoldoffCount = before };
    done
}

/// Whether this process is neither autovacuum nor a background worker of the library.
#[must_use]
pub fn works_for_users() -> bool {
    // SAFETY: reads variables of this process.
    unsafe { sys::pgr_shim_works_for_users() }
}

/// Whether the current user is a superuser.
#[must_use]
pub fn is_superuser() -> bool {
    // SAFETY: in a transaction.
    unsafe { sys::pgr_shim_is_superuser() }
}

/// Sets the latches of all sessions.
pub fn wake_sessions() {
    // SAFETY: raises nothing.
    unsafe { sys::pgr_shim_wake_sessions() }
}
