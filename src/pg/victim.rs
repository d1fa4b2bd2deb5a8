//! Transactions that hold a lock which a helper needs, and how they are told to abort.

use super::guard::{self, Result};
use super::sys;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::shmem::ProcSlot;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A transaction that runs in a process of this server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Local {
    /// Number of the process (`ProcNumber`).
    pub process: i32,
    /// Local id of the transaction, which counts those of the process.
    pub id: u32,
}

impl Local {
    fn vxid(self) -> sys::VirtualTransactionId {
        sys::VirtualTransactionId {
            procNumber: self.process,
            localTransactionId: self.id,
        }
    }
}

/// The transaction for which another one must give way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cause {
    /// GID of the transaction, or [`Gid::UNPLACED`].
    pub gid: Gid,
    /// Member where the transaction ran.
    pub origin: MemberId,
    /// OID of the relation that it is changing; 0 if unknown.
    pub relation: u32,
    /// Whether it can't do without the lock. A trigger can, because it may give up.
    pub is_firm: bool,
}

impl Cause {
    /// Not a transaction: the other one must end because it is idle, and keeps the group log from
    /// being truncated.
    pub const LOG: Cause = Cause {
        gid: Gid::ZERO,
        origin: MemberId(0),
        relation: 0,
        is_firm: true,
    };
}

/// The holders of a conflicting lock.
pub struct Blockers {
    /// Running transactions.
    pub running: Vec<Local>,
    /// Whether a prepared transaction is among the holders. It can't be told to abort.
    pub prepared: bool,
}

/// Finds the transactions that hold locks in conflict with this mode.
pub fn blockers(tag: &sys::LOCKTAG, mode: i32) -> Result<Blockers> {
    let (mut list, mut n, mut prepared) = (std::ptr::null_mut(), 0, false);
    // SAFETY: a lock tag of the lock manager; the answer is palloc'd.
    guard::call0(|e| unsafe {
        sys::pgr_shim_lock_conflicts(tag, mode, &raw mut list, &raw mut n, &raw mut prepared, e)
    })?;
    // SAFETY: the lock manager returns n entries.
    let found = unsafe { std::slice::from_raw_parts(list, n as usize) };
    let local = found.iter().map(|v| Local {
        process: v.procNumber,
        id: v.localTransactionId,
    });
    let running = local.collect();
    // SAFETY: palloc'd by the lock manager for its caller.
    unsafe { sys::pfree(list.cast()) };
    Ok(Blockers { running, prepared })
}

/// Asks a transaction to abort. Returns the PID of its process, or `None` if the transaction is
/// over.
pub fn request_abort(slot: &ProcSlot, victim: Local, cause: Cause) -> Result<Option<i32>> {
    slot.victim_gid.store(cause.gid.0, Ordering::Relaxed);
    slot.victim_origin
        .store(cause.origin.0.into(), Ordering::Relaxed);
    slot.victim_relation
        .store(cause.relation, Ordering::Relaxed);
    slot.victim_firm
        .store(cause.is_firm.into(), Ordering::Relaxed);
    slot.victim_ticket
        .store(victim.id.into(), Ordering::Release);
    let mut pid = 0;
    // SAFETY: finds the process by its virtual transaction id, under the lock of the process array.
    guard::call0(|e| unsafe { sys::pgr_shim_signal_victim(victim.vxid(), &raw mut pid, e) })?;
    Ok((pid != 0).then_some(pid))
}

/// What autovacuum has to do with a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Autovacuum {
    /// The process is no autovacuum worker.
    No,
    /// It is an autovacuum worker, which can be cancelled.
    Yes,
    /// It is an autovacuum worker that prevents wraparound, which must go on.
    Urgent,
}

/// Whether a process is an autovacuum worker.
#[must_use]
pub fn autovacuum(local: Local) -> Autovacuum {
    // SAFETY: reads a flag of a process slot, by its number.
    match unsafe { sys::pgr_shim_autovacuum(local.process) } {
        0 => Autovacuum::No,
        1 => Autovacuum::Yes,
        _ => Autovacuum::Urgent,
    }
}

/// Cancels the current command of a process, if the process still runs this transaction.
pub fn cancel(local: Local) {
    // SAFETY: reads a process slot, by its number, and sends SIGINT.
    unsafe { sys::pgr_shim_cancel(local.process, local.id) };
}

/// `deadlock_timeout`.
#[must_use]
pub fn deadlock_timeout() -> Duration {
    // SAFETY: a setting, which only this process's main thread writes.
    Duration::from_millis(u64::from(unsafe { sys::DeadlockTimeout }.cast_unsigned()))
}

/// Sets this process's latch after a while. A wait for a lock then examines the holders again,
/// because another one can get in the way without waking this process.
pub fn look_again_in(milliseconds: i32) -> Result<()> {
    // SAFETY: a timer of this process.
    guard::call0(|e| unsafe { sys::pgr_shim_look_again_in(milliseconds, e) })
}

/// Terminates a process that can't react, because it is blocked writing to its client or reading
/// from it.
pub fn terminate(pid: i32) {
    // SAFETY: sends SIGTERM, which backends handle.
    unsafe { sys::pgr_shim_terminate(pid) };
}
