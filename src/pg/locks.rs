//! Relation locks: those of the current transaction, and those that are free.

use super::guard::{self, Result};
use super::{backend, sys};
use std::ffi::c_int;

/// The lock of a relation. `database` is 0 for a shared relation.
pub type RelationLock = sys::PgrRelationLock;

impl RelationLock {
    /// The lock modes that are held, with PostgreSQL's numbers.
    pub fn modes(self) -> impl Iterator<Item = i32> {
        (1..c_int::BITS.cast_signed()).filter(move |mode| self.modes & (1 << mode) != 0)
    }
}

/// All relation locks of the transaction. A relation may appear twice.
pub fn of_relations() -> Result<Vec<RelationLock>> {
    let (mut list, mut n) = (std::ptr::null_mut(), 0);
    // SAFETY: the answer is palloc'd.
    guard::call0(|e| unsafe { sys::pgr_shim_relation_locks(&raw mut list, &raw mut n, e) })?;
    // SAFETY: the shim returns n entries.
    let locks = unsafe { std::slice::from_raw_parts(list, n as usize) }.to_vec();
    // SAFETY: the shim palloc'd it for us.
    unsafe { sys::pfree(list.cast()) };
    Ok(locks)
}

/// The locks of all processes on relations that users have made. It leaves garbage in the current
/// memory context.
pub fn on_user_relations() -> Result<Vec<sys::PgrHeldLock>> {
    let (mut list, mut n) = (std::ptr::null_mut(), 0);
    // SAFETY: writes to live locals.
    guard::call0(|e| unsafe { sys::pgr_shim_held_locks(&raw mut list, &raw mut n, e) })?;
    // SAFETY: the shim returns n entries.
    Ok(unsafe { std::slice::from_raw_parts(list, n as usize) }.to_vec())
}

/// Releases a lock in this mode, however often it was taken. Only for the end of a transaction that
/// does nothing more.
pub fn release(lock: RelationLock, mode: i32) -> Result<()> {
    let RelationLock {
        database, relation, ..
    } = lock;
    // SAFETY: nothing that is open needs the lock any more.
    guard::call0(|e| unsafe { sys::pgr_shim_release_relation(database, relation, mode, e) })
}

/// Locks of relations that the transaction did not hold before. They can be released together,
/// unless the transaction keeps them.
#[derive(Debug, Default)]
pub struct Tentative(Vec<(u32, i32)>);

impl Tentative {
    /// Locks another relation, unless the transaction holds this lock already. Never waits; returns
    /// false if another transaction is in the way.
    pub fn add(&mut self, relation: u32, mode: i32) -> Result<bool> {
        let (held, got) = lock_if_free(relation, mode)?;
        if got {
            self.0.push((relation, mode));
        }
        Ok(held || got)
    }

    /// Releases all these locks. Nothing may have been done under them.
    pub fn give_back(self) -> Result<()> {
        for (relation, mode) in self.0 {
            let lock = RelationLock {
                database: backend::database(),
                relation,
                modes: 0,
            };
            release(lock, mode)?;
        }
        Ok(())
    }
}

/// Whether no other transaction has a relation locked in conflict with this mode.
pub fn is_free(relation: u32, mode: i32) -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_lock_free(relation, mode, out, e)
    })
}

/// Whether anybody waits for a relation that this transaction has locked in ACCESS EXCLUSIVE mode.
pub fn is_exclusive_awaited() -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_exclusive_awaited(out, e)
    })
}

/// Whether anybody waits for any lock that this transaction holds.
pub fn is_any_awaited() -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_any_awaited(out, e)
    })
}

/// Locks a relation of this database until the end of the transaction. Returns false if another
/// transaction is in the way.
pub fn take_if_free(relation: u32, mode: i32) -> Result<bool> {
    let (held, got) = lock_if_free(relation, mode)?;
    Ok(held || got)
}

/// Returns whether the transaction held the lock before, and whether it got it now.
fn lock_if_free(relation: u32, mode: c_int) -> Result<(bool, bool)> {
    let (mut held, mut got) = (false, false);
    // SAFETY: writes to live locals.
    guard::call0(|e| unsafe {
        sys::pgr_shim_lock_if_free(relation, mode, &raw mut held, &raw mut got, e)
    })?;
    Ok((held, got))
}

/// Lock tag of a relation.
#[must_use]
pub fn relation_tag(database: u32, relation: u32) -> sys::LOCKTAG {
    let mut tag = std::mem::MaybeUninit::uninit();
    // SAFETY: the shim fills in the whole tag.
    unsafe {
        sys::pgr_shim_relation_tag(database, relation, tag.as_mut_ptr());
        tag.assume_init()
    }
}

/// Takes a lock for the transaction. Returns false if it is not free, and the caller doesn't wait.
pub fn take_tag(tag: &sys::LOCKTAG, mode: c_int, waits: bool) -> Result<bool> {
    // SAFETY: a live tag; in a transaction.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_take_lock(tag, mode, waits, out, e)
    })
}

/// Releases a lock of [`take_tag`].
pub fn release_tag(tag: &sys::LOCKTAG, mode: c_int) -> Result<()> {
    // SAFETY: a live tag.
    guard::call0(|e| unsafe { sys::pgr_shim_release_tag(tag, mode, e) })
}
