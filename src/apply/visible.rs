//! Which transactions are visible on this member, and a helper's wait for one.

use super::mailbox::Request;
use crate::pg::guard::Result;
use crate::pg::{shmem, sys};
use crate::process::wait::Wait;
use pgr_core::ids::Gid;
use std::cell::Cell;

thread_local! {
    /// Number of this helper.
    static NUMBER: Cell<u32> = const { Cell::new(0) };
}

/// Sets the number under which this helper waits.
pub(super) fn attach(number: u32) {
    NUMBER.set(number);
}

/// Waits until `gid` is visible. If a transaction is under way, the wait can end with an error,
/// because a transaction with a lower GID needs a lock of this one. `look` is called from time to
/// time, and can end the wait with an error too.
pub(super) fn wait_for(gid: Gid, look: impl Fn() -> Result<()>) -> Result<()> {
    let number = NUMBER.get();
    if shmem::order().shown() >= gid {
        return Ok(());
    }
    let (me, dependents) = (shmem::my_slot().0, &shmem::order().dependents);
    let result = Wait::on(sys::WAIT_EVENT_REPLICATION_DEPENDENCY).until(|| {
        Ok(dependents.wait(number, me, gid, &shmem::order().visible) || look().map(|()| false)?)
    });
    dependents.done(number);
    result.map(drop)
}

/// Whether the job is committed already. This happens if a worker was to be replaced, and reached
/// its turn first.
pub(super) fn is_committed(request: &Request) -> bool {
    shmem::order().shown() >= request.gid
}
