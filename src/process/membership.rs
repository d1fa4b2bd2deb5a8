//! Tells whether the database of this process is replicated, so that its changes are captured.

use super::{databases, starting};
use crate::pg::{backend, decoding, guc, shmem, sys, transaction};
use pgr_core::datadir::group_file::State;
use pgr_core::ids::{Gid, Oid};
use std::cell::Cell;
use std::sync::atomic::Ordering;

/// Whether changes are captured; see postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_enabled: bool = false;

/// The target of `pgr_epoch` in a server without replication.
pub static NO_EPOCH: u32 = 0;

/// Epoch of the membership; see postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_epoch: *const u32 = &raw const NO_EPOCH;

/// The last epoch that this process has seen; see postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_epoch_seen: u32 = 0;

thread_local! {
    /// The replicated database, while a transaction in another one changes what belongs to all
    /// members.
    static ENTERED: Cell<u32> = const { Cell::new(0) };
    /// Whether an administrator has begun this session while the member was closed.
    static IS_FOR_REPAIRS: Cell<bool> = const { Cell::new(false) };
    /// Whether a superuser or a member of `pg_monitor` has logged in.
    static IS_OF_MONITOR: Cell<bool> = const { Cell::new(false) };
}

/// Lets the current transaction take part in the group of another database. It changes only what
/// belongs to the whole server.
pub fn enter_group(database: u32) {
    ENTERED.set(database);
    derive();
}

/// Called when the transaction has ended, or does not take part after all.
pub fn leave_group() {
    if ENTERED.replace(0) != 0 {
        derive();
    }
}

/// The database whose group the current transaction belongs to, if there is one.
#[must_use]
pub fn database() -> u32 {
    match ENTERED.get() {
        0 => backend::database(),
        entered => entered,
    }
}

/// The number of that database.
#[must_use]
pub fn number() -> u32 {
    databases::number(database())
}

/// Whether that database belongs to this server's group.
#[must_use]
pub fn is_member() -> bool {
    databases::is_replicated(database())
}

/// Whether changes of this process are captured.
#[must_use]
pub fn enabled() -> bool {
    // SAFETY: a variable of the process, which has one thread.
    unsafe { pgr_enabled }
}

/// Determines [`enabled`] again.
pub fn derive() {
    if shmem::try_shared().is_none() {
        return;
    }
    // The epoch must be read first. So a later change leads to another check.
    let epoch = shmem::group().epoch.load(Ordering::SeqCst);
    // This must be read before the database of the group. START first sets that one and then clears
    // this one, so at least one of them names the database.
    let starting = starting::database();
    let database = shmem::group().database.load(Ordering::SeqCst);
    // Writes to this database are refused.
    let left = shmem::group().left.load(Ordering::SeqCst);
    // SAFETY: variables of the process, which has one thread.
    unsafe {
        // A helper sets this variable itself while it calls a trigger.
        if !sys::pgr_is_helper {
            let mine = sys::MyDatabaseId;
            let is_replicated = [starting, left].contains(&mine)
                || ENTERED.get() != 0
                || (database != 0 || left != 0) && databases::is_listed(mine);
            pgr_enabled = mine != 0 && is_replicated && !decoding::is_in_recovery();
        }
        pgr_epoch_seen = epoch;
    }
}

/// Determines [`enabled`] again, unless the transaction has an XID. A transaction must be captured
/// completely or not at all.
pub fn refresh() {
    if !transaction::has_xid() {
        derive();
    }
}

/// Calls [`refresh`] if the epoch has changed since the last check.
pub fn refresh_if_new() {
    // SAFETY: a variable of the process, and what it points at is never unmapped.
    let new = unsafe { pgr_epoch.read_volatile() != pgr_epoch_seen };
    if new {
        refresh();
    }
}

/// Lets this session read what its member has, until that is online.
pub fn begin_repairs() {
    IS_FOR_REPAIRS.set(true);
}

/// Whether the session has begun while the member was closed, and that still is.
pub fn is_repairing() -> bool {
    let is_closed = || !shmem::group().is_online();
    IS_FOR_REPAIRS.set(IS_FOR_REPAIRS.get() && is_closed());
    IS_FOR_REPAIRS.get()
}

/// Called when a client has logged in.
pub fn set_monitor(is_monitor: bool) {
    IS_OF_MONITOR.set(is_monitor);
}

/// Whether this session may work on a server that can't tell what the group has committed. Other
/// users could use rights there that they have lost.
#[must_use]
pub fn may_see_old_data() -> bool {
    IS_OF_MONITOR.get() || guc::reads() == guc::Reads::Eventual && guc::is_consistency_of_server()
}

/// What a file of this member's state says, if its data has reached `gid`.
#[must_use]
pub fn state_at(database: Oid, gid: Gid) -> State {
    let group = shmem::group();
    State {
        group: group.id(),
        name: group.group_name.get(),
        database,
        gid,
        level: group.level(),
        has_column_versions: group.has_column_versions(),
    }
}

/// Tells all processes which formats the group of a stored state uses.
pub fn adopt_formats(state: &State) {
    let group = shmem::group();
    (group.level).store(state.level.into(), Ordering::Relaxed);
    group.set_column_versions(state.has_column_versions);
}
