//! Replication origins: where a transaction came from that another system committed first.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::sys;
use pgr_core::changeset::entry::ReplOrigin;
use std::cell::Cell;
use std::ffi::{CStr, CString};

/// OID of the catalog of replication origins.
pub const CATALOG: u32 = sys::ReplicationOriginRelationId;

thread_local! {
    /// The session's replication origin, while the local work of a transaction is rolled back that
    /// a helper commits.
    static ASIDE: Cell<u16> = const { Cell::new(0) };
    /// Position with which this process has committed last. A worker of a subscription leaves it in
    /// place when it then changes the state of a table.
    static COMMITTED: Cell<u64> = const { Cell::new(0) };
}

/// The replication origin with which the current transaction is about to commit.
pub struct CurrentOrigin {
    name: CString,
    lsn: u64,
    timestamp: i64,
}

impl CurrentOrigin {
    /// Returns this origin as an entry for the changeset.
    pub fn entry(&self) -> ReplOrigin<'_> {
        ReplOrigin {
            name: &self.name,
            lsn: self.lsn,
            timestamp: self.timestamp,
        }
    }

    /// Whether this server already has everything of the origin up to this position. It may have
    /// come from any member.
    pub fn is_here(&self) -> bool {
        self.lsn != 0 && progress() >= self.lsn
    }

    /// Whether no other member may go on with the origin at the same time.
    pub fn is_exclusive(&self) -> bool {
        self.lsn != 0 || is_subscriber()
    }
}

/// Notes that the current transaction commits.
pub fn committed() {
    // SAFETY: a variable of this process.
    COMMITTED.set(unsafe { sys::replorigin_session_origin_lsn });
}

/// Name of the origin that a row of the catalog describes.
pub fn name_of(catalog: Handle, row: Tuple) -> Result<CString> {
    // SAFETY: a row of this open catalog, and a live local.
    let name = guard::call(std::ptr::null(), |out, e| unsafe {
        sys::pgr_shim_origin_row_name(catalog.raw(), row.0, out, e)
    })?;
    // SAFETY: a C string in the current memory context.
    Ok(unsafe { CStr::from_ptr(name) }.to_owned())
}

/// Creates an origin, unless it exists.
pub fn create(name: &CStr) -> Result<()> {
    // SAFETY: a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_origin_create(name.as_ptr(), e) })
}

/// Drops an origin if it exists. A worker of a subscription that uses it is stopped.
pub fn remove(name: &CStr) -> Result<()> {
    // SAFETY: a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_origin_drop(name.as_ptr(), e) })
}

/// The origin of the current transaction. `None` if its session has none.
pub fn current() -> Result<Option<CurrentOrigin>> {
    // SAFETY: variables of this process.
    let (node, lsn, timestamp) = unsafe {
        (
            sys::replorigin_session_origin,
            sys::replorigin_session_origin_lsn,
            sys::replorigin_session_origin_timestamp,
        )
    };
    if [sys::InvalidRepOriginId, sys::DoNotReplicateId].contains(&u32::from(node)) {
        return Ok(None);
    }
    let is_counted = is_subscriber() && lsn == COMMITTED.get();
    let lsn = if is_counted { 0 } else { lsn };
    // SAFETY: writes to a live local.
    let name = guard::call(std::ptr::null(), |out, e| unsafe {
        sys::pgr_shim_origin_name(node, out, e)
    })?;
    // SAFETY: a C string in the current memory context.
    let name = unsafe { CStr::from_ptr(name) }.to_owned();
    Ok(Some(CurrentOrigin {
        name,
        lsn,
        timestamp,
    }))
}

/// The position up to which this server has everything of the session's origin. The session must
/// have set one up.
#[must_use]
pub fn progress() -> u64 {
    // SAFETY: the caller guarantees that the session has set up an origin.
    unsafe { sys::pgr_shim_origin_progress() }
}

/// Whether this process applies the changes of a subscription.
#[must_use]
pub fn is_subscriber() -> bool {
    // SAFETY: reads a variable of this process.
    unsafe { sys::pgr_shim_is_logical_worker() }
}

/// Hides the session's origin before the local work of a transaction is rolled back that a helper
/// commits. Otherwise the rollback would count as progress of the origin.
pub fn set_aside() {
    // SAFETY: a variable of this process.
    unsafe {
        ASIDE.set(sys::replorigin_session_origin);
        sys::replorigin_session_origin = sys::InvalidRepOriginId as u16;
    }
}

/// Restores the origin after [`set_aside`], when the rollback is done.
pub fn restore() {
    // SAFETY: a variable of this process.
    unsafe { sys::replorigin_session_origin = ASIDE.replace(0) };
}

/// Gives everything that this helper writes and commits a replication origin, until it is dropped.
/// Must be dropped before a rollback, which would count as progress of the origin.
pub struct OriginSession;

impl OriginSession {
    /// Must be called in a transaction. Fails if its commit would fail because of the origin.
    pub fn new(replorigin: ReplOrigin<'_>) -> Result<OriginSession> {
        let name = replorigin.name.as_ptr();
        // SAFETY: a C string.
        guard::call0(|e| unsafe { sys::pgr_shim_origin_assume(name, e) })?;
        let origin_session = OriginSession;
        origin_session.advance(replorigin);
        Ok(origin_session)
    }

    /// Sets the position that the commit record has for the origin.
    pub fn advance(&self, replorigin: ReplOrigin<'_>) {
        // SAFETY: variables of this process.
        unsafe {
            sys::replorigin_session_origin_lsn = replorigin.lsn;
            sys::replorigin_session_origin_timestamp = replorigin.timestamp;
        }
    }
}

impl Drop for OriginSession {
    fn drop(&mut self) {
        // SAFETY: variables of this process. The origin that was set up stays so until the next
        // one.
        unsafe {
            sys::replorigin_session_origin = sys::InvalidRepOriginId as u16;
            sys::replorigin_session_origin_lsn = 0;
            sys::replorigin_session_origin_timestamp = 0;
        }
    }
}
