//! A fresh statement that may show old data reads no replicated rows. Catalogs and statistics views
//! stay readable, so that an administrator can see what is wrong.

use super::nodes::{node, nodes};
use crate::pg::guard::{PgError, Result, boundary};
use crate::pg::{backend, decoding, relation, sys};
use crate::process::{left, membership, rights};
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
    if refuses_rows() {
        boundary(|| refuse(entries));
    }
    true
}

/// Called before a large object is opened, or the value of a sequence is shown.
pub fn check_outside_executor() -> Result<()> {
    match refuses_rows() {
        true => Err(refusal(sys::AccessShareLock)),
        false => Ok(()),
    }
}

fn refuses_rows() -> bool {
    fresh::refuses_rows() || doubt_in_local_database().is_some()
}

fn doubt_in_local_database() -> Option<&'static str> {
    let is_local = !membership::is_member() && !left::has(backend::database());
    (is_local && backend::is_client() && !decoding::is_in_recovery()).then(rights::doubt)?
}

/// The error for a statement that locks rows in this mode.
fn refusal(mode: u32) -> PgError {
    if let Some(why) = doubt_in_local_database() {
        return rights::unknown(why);
    }
    match (fresh::is_left_behind(), mode) {
        (true, sys::AccessShareLock) => left::closed(),
        (true, _) => left::refused(),
        (false, sys::AccessShareLock) => consistency::unordered(),
        (false, _) => errors::unavailable(),
    }
}

fn refuse(entries: *mut sys::List) -> Result<()> {
    let mut strongest = None;
    for entry in nodes(entries) {
        // SAFETY: a range table.
        let entry = unsafe { node::<sys::RangeTblEntry>(entry) };
        let has_rows = match entry.relid {
            sys::LargeObjectRelationId => true,
            // These have samples of rows.
            sys::StatisticRelationId | sys::StatisticExtDataRelationId => {
                !membership::may_see_old_data()
            }
            other => other >= FIRST_NORMAL_OID,
        };
        if has_rows
            && matches!(
                relation::persistence_and_kind(entry.relid)?,
                (b'p', b'r' | b'p' | b'm' | b'S')
            )
        {
            strongest = strongest.max(Some(entry.rellockmode.cast_unsigned()));
        }
    }
    strongest.map_or(Ok(()), |mode| Err(refusal(mode)))
}
