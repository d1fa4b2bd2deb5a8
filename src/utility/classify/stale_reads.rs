//! A fresh statement that may show old data reads no replicated rows. Catalogs and statistics views
//! stay readable, so that an administrator can see what is wrong.

use super::nodes::{node, nodes};
use crate::pg::guard::{Result, boundary};
use crate::pg::{relation, sys};
use crate::worker::{consistency, errors, fresh};
use pgr_core::ids::FIRST_NORMAL_OID;

/// Sets `ExecutorCheckPerms_hook`, which COPY calls too. Runs in the postmaster before any library
/// can set it.
pub(super) fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet.
    unsafe { sys::ExecutorCheckPerms_hook = Some(check_permissions) };
}

extern "C" fn check_permissions(
    entries: *mut sys::List,
    _permissions: *mut sys::List,
    _reports: bool,
) -> bool {
    if fresh::refuses_rows() {
        boundary(|| refuse(entries));
    }
    true
}

fn refuse(entries: *mut sys::List) -> Result<()> {
    let mut strongest = None;
    for entry in nodes(entries) {
        // SAFETY: a range table.
        let entry = unsafe { node::<sys::RangeTblEntry>(entry) };
        if entry.relid >= FIRST_NORMAL_OID
            && matches!(
                relation::persistence_and_kind(entry.relid)?,
                (b'p', b'r' | b'p' | b'm' | b'S')
            )
        {
            strongest = strongest.max(Some(entry.rellockmode.cast_unsigned()));
        }
    }
    match strongest {
        None => Ok(()),
        Some(sys::AccessShareLock) => Err(consistency::unordered()),
        Some(_) => Err(errors::unavailable()),
    }
}
