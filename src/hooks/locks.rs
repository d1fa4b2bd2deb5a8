//! Locks that span the group, as called by the lock manager, the heap and the functions for
//! sessions.

use crate::apply::blocked;
use crate::capture::row_locks::Use;
use crate::commands::lock_waits;
use crate::member::cancels;
use crate::pg::group_locks::{Contended, HeapRow, is_of_catalog};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::relation::{Handle, Tuple};
use crate::pg::sys;
use crate::process::answers;
use crate::worker::ahead;
use crate::worker::locks::rows::{self, Policy};
use crate::worker::locks::{catalog_rows, catalogs, objects, prepared, refusals};
use pgr_core::session::locker::state::Refusal;
use std::ffi::c_int;

/// The session has asked for a lock that the group may have to know of.
#[unsafe(no_mangle)]
pub static mut pgr_takes_locks: bool = false;

/// The transaction has row locks of the group that it may have to give back.
#[unsafe(no_mangle)]
pub static mut pgr_tries_row: bool = false;

/// The session counts the round trips that its client's request has cost.
#[unsafe(no_mangle)]
pub static mut pgr_counts_trips: bool = false;

#[unsafe(no_mangle)]
extern "C" fn pgr_do_request_done() {
    boundary_nofail(crate::worker::locks::request_done);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_lock(
    tag: &sys::LOCKTAG,
    mode: c_int,
    is_session: bool,
    dont_wait: bool,
) -> bool {
    // A session of this member may release it without a word to the group's grant.
    if u32::from(tag.locktag_type) == sys::LOCKTAG_ADVISORY {
        boundary_nofail(answers::meet_shown);
    }
    let ask = || match is_of_catalog(tag) {
        true => catalogs::before_lock(tag, mode, !dont_wait),
        false => objects::before_lock(tag, mode, is_session, !dont_wait),
    };
    boundary(|| match dont_wait {
        true => refusals::confirming(Refusal::Tells, || {
            Ok(ask()? && prepared::before_try(tag, mode).map(|()| true)?)
        }),
        false => ask(),
    })
}

/// NOWAIT or SKIP LOCKED has met the writer of a row in the heap.
#[unsafe(no_mangle)]
extern "C" fn pgr_do_try_transaction(tag: &sys::LOCKTAG, mode: c_int) {
    boundary(|| prepared::before_writer(tag, mode));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_aborts() {
    boundary_nofail(crate::worker::locks::aborts);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_aborts_subtransaction(id: sys::SubTransactionId) {
    boundary_nofail(|| crate::worker::locks::aborts_subtransaction(id));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_goes_on() {
    boundary_nofail(crate::worker::locks::goes_on);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_lock_statement(begins: bool) {
    boundary_nofail(|| catalogs::lock_statement(begins));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_passes_lock(
    process: c_int,
    pid: c_int,
    lock: *mut sys::LOCK,
    mode: c_int,
) -> bool {
    // SAFETY: the lock manager holds the partition of the lock during this call.
    let lock = unsafe { Contended::from_raw(lock) };
    boundary_nofail(|| blocked::passes(process, pid, &lock, mode))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_meets_only_streams(tag: &sys::LOCKTAG, mode: c_int) -> bool {
    boundary(|| objects::meets_only_streams(tag, mode))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_unlocked(tag: &sys::LOCKTAG, mode: c_int) {
    boundary_nofail(|| match is_of_catalog(tag) {
        true => catalogs::unlocked(tag, mode),
        false => objects::unlocked(tag, mode),
    });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_unlocked_all() {
    boundary_nofail(objects::unlocked_all);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_unlocks_session(begins: bool) {
    boundary_nofail(|| objects::unlocks_all(begins));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_wait_for_lockers(tag: &sys::LOCKTAG, mode: c_int) {
    boundary(|| objects::wait_for_lockers(tag, mode));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_lock_row(
    rel: sys::Relation,
    &tid: &sys::ItemPointerData,
    command: u32,
    mode: sys::LockTupleMode,
    policy: sys::LockWaitPolicy,
) -> bool {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    let policy = match policy {
        sys::LockWaitSkip => Policy::Skip,
        sys::LockWaitError => Policy::Fail,
        _ => Policy::Wait,
    };
    before_old(rel, HeapRow { tid, command }, Use::lock(mode), policy)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_locks_ahead(rel: sys::Relation, keys_updated: bool) -> bool {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| rows::locks_ahead(rel, keys_updated))
}

fn before_old(rel: Handle, place: HeapRow, usage: Use, policy: Policy) -> bool {
    let ask = || {
        Ok(ahead::before_old(rel, place, usage, policy)?
            && catalog_rows::before_old(rel, place, usage, policy)?
            && rows::before_old(rel, place, usage, policy)?)
    };
    boundary(|| match policy {
        Policy::Wait => ask(),
        Policy::Skip => refusals::confirming(Refusal::Skips, ask),
        Policy::Fail => refusals::confirming(Refusal::Tells, ask),
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_lock_old_row(
    rel: sys::Relation,
    &tid: &sys::ItemPointerData,
    command: u32,
    new: sys::HeapTuple,
) {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, new) = unsafe {
        (
            Handle::from_raw(rel),
            (!new.is_null()).then(|| Tuple::from_raw(new)),
        )
    };
    let usage = new.map_or(Use::Delete, Use::Update);
    before_old(rel, HeapRow { tid, command }, usage, Policy::Wait);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_lock_catalog_row(catalog: u32, &tid: &sys::ItemPointerData) {
    boundary(|| catalog_rows::before_catalog_row(catalog, tid));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_lock_new_row(rel: sys::Relation, tuple: sys::HeapTuple) -> bool {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    boundary(|| Ok(!ahead::before_new(rel, tuple)? && rows::before_new(rel, tuple)?))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_await_duplicate(
    rel: sys::Relation,
    &tid: &sys::ItemPointerData,
) -> bool {
    // SAFETY: the relation is open during this call.
    let (rel, place) = (unsafe { Handle::from_raw(rel) }, duplicate_at(tid));
    boundary(|| {
        ahead::before_old(rel, place, Use::Duplicate, Policy::Wait)?;
        rows::await_duplicate(rel, place)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_await_conflict(
    rel: sys::Relation,
    &tid: &sys::ItemPointerData,
    mode: sys::LockTupleMode,
) -> bool {
    // SAFETY: the relation is open during this call.
    let (rel, place) = (unsafe { Handle::from_raw(rel) }, duplicate_at(tid));
    boundary(|| {
        ahead::before_old(rel, place, Use::lock(mode), Policy::Wait)?;
        rows::await_conflict(rel, place, Use::lock(mode))
    })
}

/// With the last command, a row that the same statement has inserted is current, too.
fn duplicate_at(tid: sys::ItemPointerData) -> HeapRow {
    let command = u32::MAX;
    HeapRow { tid, command }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_row_done(is_locked: bool) {
    boundary(|| rows::done(is_locked));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_add_activity(call: sys::FunctionCallInfo, pid: i32) {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { lock_waits::add_activity(call, Some(pid).filter(|pid| *pid != -1)) });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_add_locks(data: *mut sys::LockData) {
    // SAFETY: PostgreSQL passes the locks that it has collected.
    boundary(|| unsafe { lock_waits::add_locks(data) });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_add_blockers(
    pid: c_int,
    pids: *mut *mut sys::Datum,
    count: *mut c_int,
) {
    // SAFETY: PostgreSQL passes the array that it has collected.
    boundary(|| unsafe { lock_waits::add_blockers(pid, pids, count) });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_signal_member(pid: c_int, terminates: bool) -> bool {
    boundary(|| lock_waits::signal(pid, terminates))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_forward_cancel(pid: c_int, key: *const u8, length: c_int) -> bool {
    // SAFETY: PostgreSQL passes a buffer of this size.
    let key = unsafe { std::slice::from_raw_parts(key, length as usize) }.to_vec();
    boundary_nofail(|| cancels::forward(pid, key))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_lock_waits(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { lock_waits::waits(call) })
}

/// See postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_rechecks_unique: bool = false;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_check_unique(rel: sys::Relation, index: u32, tuple: sys::HeapTuple) {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    boundary(|| rows::before_check(rel, index, tuple));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_checks_again(
    rel: sys::Relation,
    index: u32,
    tuple: sys::HeapTuple,
) -> bool {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    boundary(|| rows::after_check(rel, index, tuple))
}
