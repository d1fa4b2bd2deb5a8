//! Prepared transactions, and the locks that they keep.

use super::guard::{self, Result};
use super::sys;
use std::ffi::{CStr, c_void};

/// A prepared transaction of this server.
pub type Prepared = sys::PgrPrepared;

/// The entry that PostgreSQL has reserved for the transaction that is being prepared.
#[derive(Clone, Copy)]
pub struct Reserved(pub *mut c_void);

/// Longest identifier of a prepared transaction, in bytes: `GIDSIZE` without the final NUL.
pub const NAME_BYTES_MAX: usize = 199;

/// The prepared transaction with this identifier.
#[must_use]
pub fn find(name: &CStr) -> Option<Prepared> {
    // SAFETY: a C string; raises nothing.
    Some(unsafe { sys::pgr_shim_find_prepared(name.as_ptr()) }).filter(|found| found.xid != 0)
}

/// Whether all members have prepared this transaction.
pub fn is_of_group(prepared: Prepared) -> Result<bool> {
    // SAFETY: in a transaction.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_prepared_by_group(prepared.xid, out, e)
    })
}

/// `max_prepared_transactions`.
#[must_use]
pub fn limit() -> u32 {
    // SAFETY: reads a setting.
    unsafe { sys::pgr_shim_max_prepared() }.cast_unsigned()
}

/// Whether this server has any prepared transaction.
#[must_use]
pub fn has_any() -> bool {
    // SAFETY: reads a counter in shared memory.
    unsafe { sys::pgr_shim_has_prepared() }
}

/// The advisory lock that a transaction has beside this lock on a relation if only its own server
/// prepares it. `None` for other objects.
#[must_use]
pub fn unpinned_mark(tag: sys::LOCKTAG) -> Option<sys::LOCKTAG> {
    (u32::from(tag.locktag_type) == sys::LOCKTAG_RELATION).then_some(sys::LOCKTAG {
        locktag_field4: sys::PGR_MARK_UNPINNED as u16,
        locktag_type: sys::LOCKTAG_ADVISORY as u8,
        locktag_lockmethodid: sys::USER_LOCKMETHOD as u8,
        ..tag
    })
}

/// Makes the checks with which PREPARE TRANSACTION could still fail after its turn has come.
pub fn check() -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_check_prepare(e) })
}

/// Reserves an identifier for the current transaction, which must be prepared or rolled back next.
pub fn reserve(name: &CStr, at: i64, owner: u32) -> Result<Reserved> {
    // SAFETY: a C string; in a transaction that has an XID.
    let entry = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_reserve_prepared(name.as_ptr(), at, owner, out, e)
    });
    entry.map(Reserved)
}

/// Prepares the transaction of a helper.
pub fn prepare(name: &CStr) -> Result<()> {
    // SAFETY: a C string; in a transaction of `transaction::begin`.
    guard::call0(|e| unsafe { sys::pgr_shim_prepare(name.as_ptr(), e) })
}

/// Commits a prepared transaction, or rolls it back.
pub fn finish(name: &CStr, commits: bool) -> Result<()> {
    // SAFETY: a C string; in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_finish_prepared(name.as_ptr(), commits, e) })
}

/// Releases the transaction's locks on objects other than relations.
pub fn release_object_locks() -> Result<()> {
    // SAFETY: in a transaction without a subtransaction.
    guard::call0(|e| unsafe { sys::pgr_shim_release_object_locks(e) })
}

/// The current user.
#[must_use]
pub fn user() -> u32 {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_user() }
}

/// Whether `pgr_prepared` is to be called.
pub fn set_prepares(prepares: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_prepares = prepares };
}

/// Whether `pgr_before_foreign_commit` is to be called.
pub fn set_writes_foreign(writes: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_writes_foreign = writes };
}
