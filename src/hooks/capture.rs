//! Changes and locks of rows, as reported by heapam.c and others.

use crate::capture::{change, large_object, message, roles, row_locks, table_lock, truncate};
use crate::pg::guard::{Result, boundary, boundary_nofail};
use crate::pg::heap::{self, Slot};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::{decoding, sys};
use crate::worker::foreign;
use crate::worker::locks::{catalog_rows, rows};
use crate::worker::{self, group_xid, large, messages, unlogged};
use pgr_core::changeset::entry::TruncateOptions;
use std::ffi::{CStr, c_char, c_int};

/// Makes room in the changeset, and then runs `body`, which captures something.
pub(super) fn capture(body: impl FnOnce() -> Result<()>) {
    boundary(|| {
        let captured = large::make_room().and_then(|()| rows::capture(body));
        match roles::take() {
            Some(roles) if captured.is_ok() => worker::roles::check(roles),
            _ => captured,
        }
    });
}

/// Like [`capture`], for a write that may be the transaction's first.
fn capture_write(body: impl FnOnce() -> Result<()>) {
    capture(body);
    boundary(group_xid::after_write);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_insert(
    rel: sys::Relation,
    stored: sys::HeapTuple,
    original: sys::HeapTuple,
) {
    // SAFETY: during this call, the relation is open and the tuples stay in place.
    let (rel, stored, original) = unsafe {
        (
            Handle::from_raw(rel),
            Tuple::from_raw(stored),
            Tuple::from_raw(original),
        )
    };
    boundary(|| worker::ahead::before_new(rel, stored));
    capture_write(|| change::insert(rel, stored, original));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_multi_insert(
    rel: sys::Relation,
    slots: *mut *mut sys::TupleTableSlot,
    tuples: *mut sys::HeapTuple,
    ntuples: c_int,
) {
    let n = ntuples as usize;
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    // SAFETY: heap_multi_insert passes `ntuples` tuples, which stay in place during this call.
    let tuple = move |i: usize| unsafe { Tuple::from_raw(*tuples.add(i)) };
    boundary(|| worker::ahead::before_copied_rows(rel, (0..n).map(tuple)));
    capture_write(|| {
        // SAFETY: it passes as many slots.
        let slot = |i: usize| unsafe { Slot::from_raw(*slots.add(i)) };
        change::insert_many(rel, n, tuple, |i| heap::slot_tuple(slot(i)))
    });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_update(
    rel: sys::Relation,
    old: sys::HeapTuple,
    new: sys::HeapTuple,
    original: sys::HeapTuple,
    key_intact: bool,
) {
    // SAFETY: during this call, the relation is open and the tuples stay in place.
    let (rel, old, new, original) = unsafe {
        (
            Handle::from_raw(rel),
            Tuple::from_raw(old),
            Tuple::from_raw(new),
            Tuple::from_raw(original),
        )
    };
    capture_write(|| change::update(rel, old, new, original, key_intact));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_delete(rel: sys::Relation, old: sys::HeapTuple, moved: bool) {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, old) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(old)) };
    capture_write(|| change::delete(rel, old, moved));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_lock(
    rel: sys::Relation,
    tuple: sys::HeapTuple,
    mode: sys::LockTupleMode,
) {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    capture(|| change::lock(rel, tuple, row_locks::lock_mode(mode)));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_may_choose(oid: u32) -> bool {
    boundary_nofail(|| large_object::may_choose(oid))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_table_locked(relation: u32, mode: c_int, children: bool) {
    capture(|| table_lock::locked(relation, mode, children));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_relation_locked(relation: u32, mode: c_int) {
    boundary(|| {
        if mode == sys::RowExclusiveLock as c_int {
            unlogged::before_write(relation)?;
        }
        table_lock::granted(relation, mode)
    });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_truncates(rel: sys::Relation) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    if relation::form(rel).relkind as u8 == b'f' {
        return boundary(|| foreign::before_write(&relation::name(rel)));
    }
    capture(|| truncate::begins(rel));
    boundary(|| catalog_rows::before_storage_change(rel));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_truncate(
    rels: *const sys::List,
    cascade: bool,
    restart_identity: bool,
) {
    let options = TruncateOptions {
        cascade,
        restart_identity,
    };
    capture(|| {
        // SAFETY: a list of relations that are open during this call.
        let rels = unsafe { relation::list(rels) };
        truncate::truncated(rels.into_iter(), options)
    });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_capture_message(
    prefix: *const c_char,
    content: *const c_char,
    size: usize,
) {
    // SAFETY: PostgreSQL passes a C string, and a buffer of this size.
    let (prefix, content) = unsafe {
        (
            CStr::from_ptr(prefix),
            std::slice::from_raw_parts(content.cast(), size),
        )
    };
    capture_write(|| message::message(prefix, content));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_orders_message(
    prefix: *const c_char,
    content: *const c_char,
    size: usize,
    flushes: bool,
    lsn: *mut u64,
) -> bool {
    // SAFETY: PostgreSQL passes a C string, a buffer of this size, and a variable.
    let (prefix, content, lsn) = unsafe {
        let content = std::slice::from_raw_parts(content.cast(), size);
        (CStr::from_ptr(prefix), content, &mut *lsn)
    };
    boundary(|| {
        let Some(place) = messages::send(prefix, content)? else {
            return Ok(false);
        };
        *lsn = place.lsn;
        flushes.then(|| decoding::flush(place.lsn)).transpose()?;
        Ok(true)
    })
}
