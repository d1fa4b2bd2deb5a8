//! Roles that values and statements name, and rows of shared catalogs that the transaction has
//! written.

use super::guard::{self, Result};
use super::{relation, sys};
use std::ffi::CStr;

/// Whether [`in_value`] can ever find a role in values of this type.
pub fn may_be_in(typid: u32) -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_may_name_roles(typid, out, e)
    })
}

/// The OIDs in all parts of a value that are of type `regrole` or `aclitem`.
pub fn in_value(typid: u32, value: sys::Datum) -> Result<Vec<u32>> {
    // SAFETY: a value of this type; the answer is a list of OIDs.
    unsafe {
        let list = guard::call(std::ptr::null_mut(), |out, e| {
            sys::pgr_shim_value_roles(typid, value, out, e)
        })?;
        Ok(relation::oids(list))
    }
}

/// OID of a role that a statement names. Fails if there is none.
pub fn specified(role: &sys::RoleSpec) -> Result<u32> {
    // SAFETY: a node of the parser, and a live local.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_specified_role(role, out, e)
    })
}

/// Whether an earlier command of this transaction has created or changed the role.
pub fn is_written(role: u32) -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_role_written(role, out, e)
    })
}

/// Whether the transaction, which is at its end, has changed this row of `pg_database`.
pub fn is_database_written(database: u32) -> Result<bool> {
    // SAFETY: writes to a live local.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_database_written(database, out, e)
    })
}

/// Lets the next lookups of roles see all that is visible. A commit sends its invalidations later.
pub fn forget_cached() -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_forget_cached_roles(e) })
}

/// The role that has this name after all visible commits.
pub fn find(name: &CStr) -> Result<Option<u32>> {
    forget_cached()?;
    super::names::plain(sys::AuthIdRelationId, name)
}

/// Whether the transaction has locked `pg_database` to change it.
#[must_use]
pub fn has_locked_databases() -> bool {
    // SAFETY: reads the locks of this process.
    unsafe { sys::pgr_shim_has_locked_databases() }
}

/// The role that initdb makes.
pub const BOOTSTRAP_SUPERUSER: u32 = 10;
