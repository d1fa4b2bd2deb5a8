//! The process that makes this member's copy of a failover slot. It waits for open transactions,
//! as the creation of any logical slot does, so the keeper can't do that itself.

use crate::pg::guard::Result;
use crate::pg::text::c_string;
use crate::pg::{self, elog, latch, shmem, slots, sys, transaction};
use crate::process::failover;
use crate::worker::inquiry;
use pgr_core::failover::mark::SlotMark;
use pgr_core::failover::registry::{NO_TWO_PHASE, Slot};
use pgr_core::ids::Oid;
use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;

/// Main function of the process.
pub fn main() -> Result<()> {
    super::connect(pg::databases::of_worker())?;
    transaction::before_exit(on_exit)?;
    failover::shared().copier.store(std::process::id(), SeqCst);
    let Some(slot) = failover::by_id(slots::copied_slot()) else {
        return Ok(());
    };
    transaction::begin()?;
    let failure = copy(&slot).err();
    let failure = failure.map(|error| (error.sqlstate(), error.message()));
    match failure {
        None => transaction::commit()?,
        Some(_) => transaction::abort()?,
    }
    slots::release()?;
    // A session that has lost the race for this name is about to drop its slot. The keeper waits
    // for that, and starts another copier.
    if failure.as_ref().is_some_and(|(code, _)| code == "42710")
        && slots::find(&slot.name).is_none_or(|local| local.is_ephemeral)
    {
        return Ok(());
    }
    if let Some((_, why)) = &failure {
        let title = slot.title();
        let news = format!("this member has no copy of failover slot \"{title}\": {why}");
        elog::log(sys::WARNING, &news);
    }
    if slot.is_announced() {
        inquiry::reply(Oid(slot.task), slot.id, failure);
    }
    Ok(())
}

extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    let copier = &failover::shared().copier;
    let _ = copier.compare_exchange(std::process::id(), 0, SeqCst, SeqCst);
}

fn copy(slot: &Slot) -> Result<()> {
    slots::create(&c_string(&slot.name)?, &c_string(&slot.plugin)?)?;
    let local = slots::acquired();
    let mark = SlotMark {
        group: shmem::group().id(),
        id: slot.id,
        since: failover::first_gid(&local)?,
        two_phase: NO_TWO_PHASE,
        is_original: false,
    };
    failover::set_mark(&local, mark)?;
    latch::stop_point(c"replication-slot-copied");
    slots::persist()
}
