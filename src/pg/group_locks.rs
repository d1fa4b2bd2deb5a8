//! What locks across members need of the lock manager, of sessions, and of rows.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::{shmem, sys};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::locks::key::{COMMIT_GATE, Key, Space, object};
use pgr_core::locks::table::Table;
use std::ffi::{CStr, c_int};
use std::time::Duration;

/// Runs `body` under the lock of the table. `body` must not call PostgreSQL.
pub fn with_table<T>(body: impl FnOnce(&mut Table<'_>) -> T) -> T {
    // SAFETY: the process has a PGPROC, and takes no other lock while it holds this one.
    unsafe { sys::pgr_shim_lock_table_lock() };
    // SAFETY: this process has just taken the lock. It is released even if `body` panics.
    let _release = std::mem::DropGuard::new((), |()| unsafe { sys::pgr_shim_lock_table_unlock() });
    // SAFETY: the lock keeps all others away.
    body(&mut unsafe { shmem::shared().lock_table() })
}

/// The key of a tag for which `pgr_is_shared_lock` holds. That of an object is in
/// [`Space::OBJECTS`]. `database` is the number of the session's database.
#[must_use]
pub fn key_of(tag: &sys::LOCKTAG, database: u32) -> Key {
    let (first, second) = (tag.locktag_field2, tag.locktag_field3);
    let (space, id) = match u32::from(tag.locktag_type) {
        sys::LOCKTAG_ADVISORY => (Space(tag.locktag_field4.into(), 0), object(first, second)),
        sys::LOCKTAG_RELATION => (Space::OBJECTS, object(sys::RelationRelationId, first)),
        _ => (Space::OBJECTS, object(first, second)),
    };
    let space = space.of(if tag.locktag_field1 == 0 { 0 } else { database });
    Key { space, id }
}

/// Whether the group can lock what this tag names in a database. Extensions make advisory locks of
/// other kinds for themselves.
#[must_use]
pub fn has_key(tag: &sys::LOCKTAG, database: u32) -> bool {
    let is_advisory = u32::from(tag.locktag_type) == sys::LOCKTAG_ADVISORY;
    let object = (!is_advisory).then(|| key_of(tag, 0).id);
    tag.locktag_field1 == database_of(object, database)
        && (!is_advisory || Space(tag.locktag_field4.into(), 0).is_advisory())
}

/// The database in the tag of an object. Roles, databases and shared catalogs have none.
fn database_of(object: Option<u64>, database: u32) -> u32 {
    // SAFETY: compares the OID with constants.
    let is_shared = |oid| oid < FIRST_NORMAL_OID && unsafe { sys::IsSharedRelation(oid) };
    match object.map(|id| ((id >> 32) as u32, id as u32)) {
        Some((sys::AuthIdRelationId | sys::AuthMemRelationId | sys::DatabaseRelationId, _)) => 0,
        Some((sys::RelationRelationId, oid)) if is_shared(oid) => 0,
        _ => database,
    }
}

/// Reverses [`key_of`]. The key of a row gives the tag of a tuple of its relation, at no position.
/// The commit gate has none. `database` is the OID of the database that has number 0.
#[must_use]
pub fn tag_of(key: Key, database: u32) -> Option<sys::LOCKTAG> {
    let database = if key.space.1 == 0 {
        database
    } else {
        key.space.1
    };
    let (first, second) = ((key.id >> 32) as u32, key.id as u32);
    let (kind, fields) = match key.space {
        space if space.is_relation() => (sys::LOCKTAG_TUPLE, (space.0, 0, 0)),
        space if space.is_advisory() => (sys::LOCKTAG_ADVISORY, (first, second, space.0 as u16)),
        _ if key.id == COMMIT_GATE => return None,
        _ if first == sys::RelationRelationId => (sys::LOCKTAG_RELATION, (second, 0, 0)),
        _ => (sys::LOCKTAG_OBJECT, (first, second, 0)),
    };
    let method = if key.space.is_advisory() {
        sys::USER_LOCKMETHOD
    } else {
        sys::DEFAULT_LOCKMETHOD
    };
    let is_object = matches!(kind, sys::LOCKTAG_OBJECT | sys::LOCKTAG_RELATION);
    Some(sys::LOCKTAG {
        locktag_field1: database_of(is_object.then_some(key.id), database),
        locktag_field2: fields.0,
        locktag_field3: fields.1,
        locktag_field4: fields.2,
        locktag_type: kind as u8,
        locktag_lockmethodid: method as u8,
    })
}

/// The lock manager's name for a transaction id.
#[must_use]
pub const fn transaction_tag(xid: u32) -> sys::LOCKTAG {
    sys::LOCKTAG {
        locktag_field1: xid,
        locktag_field2: 0,
        locktag_field3: 0,
        locktag_field4: 0,
        locktag_type: sys::LOCKTAG_TRANSACTION as u8,
        locktag_lockmethodid: sys::DEFAULT_LOCKMETHOD as u8,
    }
}

/// The wait event of a wait for this key: that of the same wait in the lock manager.
#[must_use]
pub fn wait_event(key: Key) -> u32 {
    let tag = tag_of(key, 0);
    tag.map_or(sys::WAIT_EVENT_REPLICATION_COMMIT_TURN, |tag| {
        sys::PG_WAIT_LOCK | u32::from(tag.locktag_type)
    })
}

/// Whether this process holds a lock of the lock manager in exactly this mode.
#[must_use]
pub fn is_held(tag: &sys::LOCKTAG, mode: c_int) -> bool {
    // SAFETY: looks into a table of this process.
    unsafe { sys::LockHeldByMe(tag, mode, false) }
}

/// Whether a tag is that of a system catalog, or of its index.
#[must_use]
pub fn is_of_catalog(tag: &sys::LOCKTAG) -> bool {
    u32::from(tag.locktag_type) == sys::LOCKTAG_RELATION && tag.locktag_field2 < FIRST_NORMAL_OID
}

/// A lock of the lock manager that is not free, while this process holds its partition.
pub struct Contended(*mut sys::LOCK);

impl Contended {
    /// # Safety
    /// The caller holds the partition of this lock as long as the result lives.
    pub unsafe fn from_raw(lock: *mut sys::LOCK) -> Contended {
        Contended(lock)
    }

    /// What it locks.
    #[must_use]
    pub fn tag(&self) -> sys::LOCKTAG {
        // SAFETY: see `from_raw`.
        unsafe { (*self.0).tag }
    }

    /// Whether a chosen process holds or awaits it, while no other holds it against this mode.
    /// `is_chosen` gets the numbers of PGPROCs, also those of prepared transactions.
    pub fn meets_only(&self, mode: c_int, is_chosen: extern "C" fn(c_int) -> bool) -> bool {
        // SAFETY: see `from_raw`.
        unsafe { sys::pgr_shim_meets_only(self.0, mode, Some(is_chosen)) }
    }
}

/// Waits for the end of the transactions that now hold a lock against this mode.
pub fn await_lockers(tag: &sys::LOCKTAG, mode: c_int) -> Result<()> {
    // SAFETY: a tag of the lock manager, in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_await_lockers(tag, mode, e) })
}

/// A row, as the heap is told of it.
#[derive(Clone, Copy)]
pub struct HeapRow {
    /// Its position.
    pub tid: sys::ItemPointerData,
    /// The command that uses it.
    pub command: u32,
}

/// A copy of a row in the current memory context. `None` if the heap would refuse to lock this
/// version, in FOR KEY SHARE or another mode.
pub fn live_row(rel: Handle, place: HeapRow, is_key_share: bool) -> Result<Option<Tuple>> {
    // SAFETY: an open relation, and a position that the caller of the heap has found in it.
    let copy = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_live_row(
            rel.raw(),
            &raw const place.tid,
            place.command,
            is_key_share,
            out,
            e,
        )
    })?;
    Ok((!copy.is_null()).then_some(Tuple(copy)))
}

/// The lock of the open transaction that has updated or deleted a row of [`live_row`]. An update
/// that keeps the row's keys does not count if `passes_update`.
pub fn writer_of(tuple: Tuple, passes_update: bool) -> Result<Option<sys::LOCKTAG>> {
    // SAFETY: all bytes 0 are a valid tag.
    let mut tag = unsafe { std::mem::zeroed() };
    // SAFETY: a live tuple and tag; in a transaction.
    let is_found = guard::call(false, |out, e| unsafe {
        sys::pgr_shim_row_writer(tuple.0, passes_update, &raw mut tag, out, e)
    })?;
    Ok(is_found.then_some(tag))
}

/// Lets a lock that the process has last until the end of the transaction or savepoint.
pub fn keep(catalog: u32, object: u32, mode: c_int) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_keep_lock(catalog, object, mode, e) })
}

/// Where `pg_class` has the row of a relation.
pub fn class_row(relation: u32) -> Result<sys::ItemPointerData> {
    // SAFETY: all bytes 0 are a valid position, which the shim replaces.
    guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
        sys::pgr_shim_class_row(relation, out, e)
    })
}

/// Whether the current transaction has made this version of a row.
#[must_use]
pub fn is_own_row(tuple: Tuple) -> bool {
    // SAFETY: a live tuple; the function raises no error.
    unsafe { sys::pgr_shim_is_own_row(tuple.0) }
}

/// Whether this is a process whose locks the group is told of.
#[must_use]
pub fn is_session() -> bool {
    // SAFETY: reads variables of this process.
    unsafe { sys::pgr_shim_is_session() }
}

/// The PID of this process, and the role with which its client has logged in.
#[must_use]
pub fn identity() -> (i32, String) {
    // SAFETY: variables of this process. The name is null, or a C string that lives as long.
    unsafe {
        let name = sys::pgr_shim_login_name()
            .as_ref()
            .map(|first| CStr::from_ptr(first));
        (
            sys::MyProcPid,
            name.unwrap_or_default().to_string_lossy().into_owned(),
        )
    }
}

/// The role with which the process in a slot has logged in.
#[must_use]
pub fn role_of(slot: u32) -> u32 {
    // SAFETY: a slot's number is below the number of PGPROCs.
    unsafe { sys::pgr_shim_role_of(slot.cast_signed()) }
}

/// The local id of the transaction in a slot.
#[must_use]
pub fn transaction_of(slot: u32) -> u32 {
    // SAFETY: a slot's number is below the number of PGPROCs.
    unsafe { sys::pgr_shim_transaction_of(slot.cast_signed()) }
}

/// Since when the process in a slot waits in the lock manager, and the PIDs in its way. Of a
/// long queue, it names only those that a search for deadlocks needs.
pub fn blocking_pids(slot: u32) -> Result<(u64, Vec<i32>)> {
    let (mut since, mut pids, mut n) = (0, std::ptr::NonNull::dangling().as_ptr(), 0);
    // SAFETY: as in `transaction_of`; writes to live locals.
    guard::call0(|e| unsafe {
        sys::pgr_shim_blocking_pids(
            slot.cast_signed(),
            &raw mut since,
            &raw mut pids,
            &raw mut n,
            e,
        )
    })?;
    // SAFETY: the shim returns n entries.
    Ok((
        since,
        unsafe { std::slice::from_raw_parts(pids, n as usize) }.to_vec(),
    ))
}

/// Waits until no other transaction of this server commits changes of a relation in a conflicting
/// `mode`, and keeps it so until this one has ended.
pub fn lock_commits(relation: u32, mode: i32) -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_lock_commits(relation, mode, e) })
}

/// Takes back [`lock_commits`].
pub fn unlock_commits(relation: u32, mode: i32) -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_unlock_commits(relation, mode, e) })
}

/// What the user lacks to signal a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lacks {
    /// The SUPERUSER attribute.
    Superuser,
    /// The privileges of the session's role, or of `pg_signal_backend`.
    Privileges,
}

/// What the user lacks to signal a session of this role.
pub fn may_signal(role: u32) -> Result<Option<Lacks>> {
    // SAFETY: in a transaction.
    let lacks = guard::call(0, |out, e| unsafe {
        sys::pgr_shim_may_signal(role, out, e)
    })?;
    Ok(match lacks {
        0 => None,
        1 => Some(Lacks::Superuser),
        _ => Some(Lacks::Privileges),
    })
}

/// Cancels the query of a session of this server, or ends the session.
pub fn signal(pid: i32, terminates: bool) {
    // SAFETY: sends a signal that sessions handle.
    unsafe { sys::pgr_shim_signal(pid, terminates) };
}

/// Whether a process of this server has this PID.
#[must_use]
pub fn has_process(pid: i32) -> bool {
    // SAFETY: reads shared memory.
    unsafe { sys::pgr_shim_has_process(pid) }
}

/// Serves a client's cancel request.
pub fn cancel(pid: i32, key: &[u8]) -> Result<()> {
    // SAFETY: a buffer of this length.
    guard::call0(|e| unsafe {
        sys::pgr_shim_cancel_request(pid, key.as_ptr(), key.len() as c_int, e)
    })
}

/// Has a timer of this process call a signal handler again and again, or with `None` no longer.
pub fn call_every(
    timer: sys::PgrTimer,
    handler: extern "C" fn(),
    interval: Option<Duration>,
) -> Result<()> {
    let milliseconds = interval.map_or(0, |interval| interval.as_millis() as c_int);
    // SAFETY: a timer of this process.
    guard::call0(|e| unsafe { sys::pgr_shim_call_every(timer, Some(handler), milliseconds, e) })
}

/// Ends the session with a FATAL error, as a failure of the server would.
pub fn end_session(message: &CStr, detail: &CStr) -> ! {
    // SAFETY: the process ends here; what Rust owns ends with it.
    unsafe { sys::pgr_shim_end_session(message.as_ptr(), detail.as_ptr()) };
    unreachable!("FATAL ends the process")
}

/// Counts a deadlock in `pg_stat_database`.
pub fn count_deadlock() {
    // SAFETY: counts in this process.
    unsafe { sys::pgr_shim_count_deadlock() };
}

/// `lock_timeout`.
#[must_use]
pub fn lock_timeout() -> Option<Duration> {
    // SAFETY: a setting, which only this process's main thread writes.
    let milliseconds = unsafe { sys::LockTimeout };
    (milliseconds > 0).then(|| Duration::from_millis(milliseconds as u64))
}

/// Has the releases of locks reported from now on.
pub fn set_takes_locks() {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_takes_locks = true };
}

/// Whether the end of the client's request is to be reported.
pub fn set_counts_trips(counts: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_counts_trips = counts };
}

/// Whether the result of the heap's next operation on a row is to be reported.
pub fn set_tries_row(tries: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_tries_row = tries };
}

/// The slot for which a parallel worker works; any other slot itself.
#[must_use]
pub fn leader_of(slot: u32) -> u32 {
    // SAFETY: as in `transaction_of`.
    unsafe { sys::pgr_shim_leader_of(slot.cast_signed()) }.cast_unsigned()
}

/// Since when this process waits in the lock manager, as [`blocking_pids`] tells it.
#[must_use]
pub fn wait_start() -> u64 {
    // SAFETY: reads the PGPROC of this process.
    unsafe { sys::pgr_shim_wait_start() }
}

/// Whether all new values of deferrable unique indexes are checked again.
pub fn set_rechecks_unique(rechecks: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_rechecks_unique = rechecks };
}
