//! Schema changes, as reported by the commands that make them.

use crate::capture::scope::{self, Scope};
use crate::capture::{invalidation, large_object, schema};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::schema::Object;
use crate::pg::unlogged::Heap;
use crate::pg::{backend, maintenance, shmem, sys};
use crate::process::membership;
use crate::utility::{index_builds, reindex, unlogged};
use crate::worker::locks::catalog_rows;
use crate::worker::{large, sequence};
use std::ffi::{c_char, c_int};

/// The schema is being changed, so locks are captured.
#[unsafe(no_mangle)]
pub static mut pgr_captures_schema: bool = false;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_may_take_oid(rel: sys::Relation, oid: u32) -> bool {
    // SAFETY: the catalog is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    // A TOAST table belongs to its server.
    let is_toast = relation::form(rel).relkind as u8 == b't';
    boundary_nofail(|| {
        is_toast || shmem::try_shared().is_none() || large_object::may_take(relation::oid(rel), oid)
    })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_object_locked(class: u32, oid: u32, mode: c_int) {
    boundary(|| schema::locked(Object { class, oid }, mode));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_storage_created(locator: *const sys::RelFileLocator, kind: c_char) {
    // SAFETY: PostgreSQL passes a locator.
    let locator = unsafe { *locator };
    boundary(|| schema::file_created(locator.spcOid, locator.relNumber, kind as u8));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_storage_dropped(rel: sys::Relation) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| schema::file_dropped(rel));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_storage_copied(
    rel: sys::Relation,
    locator: *const sys::RelFileLocator,
) {
    // SAFETY: during this call the relation is open, and the locator stays in place.
    let (rel, file) = unsafe { (Handle::from_raw(rel), (*locator).relNumber) };
    boundary(|| schema::file_copied(rel, file));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_storage_preserved(locator: *const sys::RelFileLocator) {
    // SAFETY: PostgreSQL passes a locator.
    let file = unsafe { (*locator).relNumber };
    boundary(|| schema::file_kept(file));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_index_built(table: sys::Relation, index: sys::Relation, again: bool) {
    // SAFETY: both are open during this call.
    let (table, index) = unsafe { (Handle::from_raw(table), Handle::from_raw(index)) };
    boundary(|| {
        let form = relation::index_form(index);
        if !again && (form.indisunique || form.indisexclusion) {
            unlogged::before_check(table, false)?;
        }
        if scope::current() != Scope::Local {
            catalog_rows::before_storage_change(table)?;
        }
        if schema::index_built(table, index, again)? {
            large::send_ahead()?;
        }
        Ok(())
    });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_sequence_filled(rel: sys::Relation, tuple: sys::HeapTuple) {
    // SAFETY: during this call, the sequence is open and the tuple stays in place.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    boundary(|| {
        if scope::current() == Scope::Local {
            return Ok(());
        }
        schema::sequence_filled(rel, tuple)?;
        sequence::created(rel);
        Ok(())
    });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_missing_cleared(table: u32) {
    boundary(|| schema::missing_cleared(table));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_relcache_invalidated(relation: u32, persistence: c_char) {
    boundary(|| invalidation::relation(relation, persistence as u8));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_relsync_invalidated(relation: u32) {
    boundary(|| invalidation::decoding(relation));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_catalog_invalidated(catalog: u32) {
    boundary(|| invalidation::catalog(catalog));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_tuple_invalidated(rel: sys::Relation, tuple: sys::HeapTuple) {
    // SAFETY: during this call, the relation is open and the tuple stays in place.
    let (rel, tuple) = unsafe { (Handle::from_raw(rel), Tuple::from_raw(tuple)) };
    boundary(|| invalidation::row(rel, tuple));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_await_index(index: u32, built: bool) {
    boundary(|| index_builds::await_members(index, built));
}

/// See postgres_r.h.
#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_swap_index_files(new: *mut u32, old: *mut u32) -> bool {
    // SAFETY: PostgreSQL passes two variables of its own.
    let (new, old) = unsafe { (&mut *new, &mut *old) };
    boundary(|| {
        if !membership::enabled() {
            return Ok(false);
        }
        maintenance::swap_index_files(*new, *old)?;
        maintenance::report_reindexed(*old)?;
        std::mem::swap(new, old);
        Ok(true)
    })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_keeps_toast_table() -> bool {
    boundary_nofail(|| membership::enabled() || backend::is_helper())
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_stays_invalid(index: u32) -> bool {
    boundary(|| reindex::stays_invalid(index))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_local_work(begins: bool) {
    boundary_nofail(|| {
        if begins {
            scope::begin(Scope::Local)
        } else {
            scope::end()
        }
    });
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_raw_write(rel: sys::Relation) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| schema::check_raw_write(rel));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_check_rows(rel: sys::Relation, is_foreign_key: bool) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| unlogged::before_check(rel, is_foreign_key));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_begin_rewrite(
    old: sys::Relation,
    layout: sys::TupleDesc,
    new: sys::Relation,
) {
    // SAFETY: both are open during this call, and PostgreSQL passes the layout of the old rows.
    let (old, new) = unsafe {
        (
            Heap::with_layout(Handle::from_raw(old), layout),
            Handle::from_raw(new),
        )
    };
    boundary(|| unlogged::before_rewrite(old, new));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_end_rewrite(old: sys::Relation, new: sys::Relation) {
    // SAFETY: both are open during this call.
    let (old, new) = unsafe { (Handle::from_raw(old), Handle::from_raw(new)) };
    boundary(|| unlogged::after_rewrite(old, new));
}
