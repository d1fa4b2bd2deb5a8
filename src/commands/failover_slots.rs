//! The function of the view `pg_stat_replication_failover_slots`.

use super::stat::{Rows, null, some};
use crate::member::failover::can_hold;
use crate::pg::guard::Result;
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{backend, shmem, sys};
use crate::process::{databases, failover};
use pgr_core::failover::position;
use pgr_core::failover::registry::Slot;
use pgr_core::ids::Gid;

/// Whether a consumer that has everything up to `confirmed` can go on at this member.
fn state(slot: &Slot, locals: &[LocalSlot], confirmed: Gid) -> &'static str {
    let is_copy = |local: &&LocalSlot| local.name.as_bytes() == slot.name && !local.is_ephemeral;
    let copy = locals.iter().find(is_copy).and_then(|local| {
        let mark = failover::mark(local).ok()??;
        (mark.id == slot.id).then_some((local, mark))
    });
    match copy {
        _ if slot.is_announced() => "creating",
        None => "missing",
        Some((local, _)) if local.is_invalid => "invalidated",
        Some((_, mark)) if mark.since > confirmed => "waiting",
        Some(_) => "ready",
    }
}

/// Returns a row for each failover slot of this server's group.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn rows(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let mut rows = unsafe { Rows::begin(call) }?;
    let shown = |gid| some(position::text(position::after(gid)));
    let locals = slots::all();
    for slot in failover::all() {
        let confirmed = failover::confirmed(&slot);
        let current = shmem::order().shown().max(confirmed);
        let holder = Some(slot.hold.member).filter(|m| *m == shmem::group().me() || can_hold(*m));
        let placed = (!slot.is_announced()).then_some(confirmed);
        rows.add(&[
            some(slot.title()),
            backend::database_name(databases::oid(slot.database))?,
            some(String::from_utf8_lossy(&slot.plugin)),
            some(state(&slot, &locals, confirmed)),
            holder.and_then(some),
            placed.and_then(shown),
            shown(current),
            placed.and_then(|gid| some(current.0 - gid.0)),
        ])?;
    }
    Ok(null())
}
