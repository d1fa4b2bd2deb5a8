//! Whether the writers of the session's database get their ids early
//! (`src/core/xact_log/readers.rs`).

use crate::pg::guard::Result;
use crate::pg::xact_log::LOG;
use crate::pg::{guc, shmem};
use crate::process::channel::slot;
use crate::process::membership;
use pgr_core::xact_log::readers::Readers;
use std::cell::Cell;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

thread_local! {
    /// The readers as they were last read, with the version and the database of that time.
    static KNOWN: Cell<Option<((u64, u32), Readers)>> = const { Cell::new(None) };
}

/// The readers of the session's database.
pub fn readers() -> Result<Readers> {
    let database = membership::number();
    let of = (shmem::server().readers_version.load(SeqCst), database);
    if let Some((_, readers)) = KNOWN.get().filter(|known| known.0 == of) {
        return Ok(readers);
    }
    let readers = LOG.readers(database)?;
    KNOWN.set(Some((of, readers)));
    Ok(readers)
}

/// Whether the session's transactions get their ids with their first writes.
pub fn are_on() -> Result<bool> {
    Ok(readers()? != Readers::None || guc::stores_early_xids())
}

/// Called when a transaction without an id writes. Returns whether it must get one now. Otherwise
/// it counts as late, until [`forget_writer`].
pub fn note_writer() -> Result<bool> {
    let is_on = are_on()?;
    if is_on || slot().writes_late_in.load(Relaxed) != 0 {
        return Ok(is_on);
    }
    // A member looks for this mark after it has changed the readers. So one sees the other.
    (slot().writes_late_in).store(u64::from(membership::number()) + 1, SeqCst);
    are_on()
}

/// Called when the transaction has got its id, or has ended.
pub fn forget_writer() {
    if shmem::try_shared().is_some() && slot().writes_late_in.load(Relaxed) != 0 {
        slot().writes_late_in.store(0, SeqCst);
    }
}
