//! Owners and privileges of large objects, by the names of roles.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::sys;
use std::ffi::{CStr, CString};

/// `pg_largeobject`: the pages of large objects, which are captured like other rows.
pub const PAGES: u32 = sys::LargeObjectRelationId;
/// The index of `pg_largeobject`.
pub const PAGES_INDEX: u32 = sys::LargeObjectLOidPNIndexId;
/// `pg_largeobject_metadata`: the large objects, with owners and privileges.
pub const METADATA: u32 = sys::LargeObjectMetadataRelationId;

/// The content of a row of [`METADATA`].
pub struct Described {
    /// Name of the owner.
    pub owner: CString,
    /// Items of the ACL as texts that end with a NUL. `None` if the object has no ACL.
    pub acl: Option<Vec<u8>>,
}

/// Reads a row of [`METADATA`].
pub fn describe(rel: Handle, tuple: Tuple) -> Result<Described> {
    let (mut owner, mut items, mut bytes, mut has_acl) =
        (std::ptr::null(), std::ptr::null(), 0, false);
    // SAFETY: an open relation and a row of it; writes to live locals.
    guard::call0(|e| unsafe {
        sys::pgr_shim_large_object(
            rel.raw(),
            tuple.0,
            &raw mut owner,
            &raw mut items,
            &raw mut bytes,
            &raw mut has_acl,
            e,
        )
    })?;
    // SAFETY: a C string, and an array of this size, in the current memory context.
    let (owner, items) = unsafe {
        (
            CStr::from_ptr(owner).to_owned(),
            std::slice::from_raw_parts(items.cast::<u8>(), bytes),
        )
    };
    let acl = has_acl.then(|| items.to_vec());
    Ok(Described { owner, acl })
}

/// Creates a large object, or changes its owner and privileges. `acl` is as in [`Described`].
pub fn set(oid: u32, owner: &CStr, acl: Option<&[u8]>) -> Result<()> {
    super::roles::forget_cached()?;
    let items = acl.unwrap_or_default();
    // SAFETY: a C string, and bytes that hold C strings, as a changeset does.
    guard::call0(|e| unsafe {
        sys::pgr_shim_large_object_set(
            oid,
            owner.as_ptr(),
            items.as_ptr().cast(),
            items.len(),
            acl.is_some(),
            e,
        )
    })
}

/// Drops a large object, except for its pages.
pub fn gone(oid: u32) -> Result<()> {
    // SAFETY: no pointers.
    guard::call0(|e| unsafe { sys::pgr_shim_large_object_gone(oid, e) })
}
