//! Table locks that no statement has asked for (`fairness.rs`). The client does not know of them,
//! and may wait for a session that they keep out. So a timer tells when the holder has stood still
//! for long.

use super::session::with;
use crate::pg::guard::Result;
use crate::pg::{backend, group_locks, locks, sys};
use pgr_core::writeset::table_mode::SHARE_ROW_EXCLUSIVE;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU32};
use std::time::Duration;

// A signal handler uses these.
/// The seconds for which the holder may stand still; 0 without locks.
static PATIENCE: AtomicU32 = AtomicU32::new(0);
/// The seconds for which it has, and the start of its last statement then.
static STILL: AtomicU32 = AtomicU32::new(0);
static STATEMENT: AtomicI64 = AtomicI64::new(0);

/// Notes that the transaction has locked a table, and may stand still for so many seconds.
pub fn note(table: u32, patience: u32) -> Result<()> {
    with(|s| s.unasked.push(table));
    match PATIENCE.swap(patience, Relaxed) {
        0 => group_locks::call_every(sys::PGR_TIMER_UNASKED, look, Some(Duration::from_secs(1))),
        _ => Ok(()),
    }
}

extern "C" fn look() {
    let statement = backend::statement_start();
    if STATEMENT.swap(statement, Relaxed) == statement && backend::waits_for_others() {
        STILL.fetch_add(1, Relaxed);
    } else {
        STILL.store(1, Relaxed);
    }
    if is_due() {
        backend::want_interrupt();
    }
}

/// Whether the transaction has any.
#[must_use]
pub fn are_held() -> bool {
    PATIENCE.load(Relaxed) != 0
}

/// Whether the locks are to be given up.
#[must_use]
pub fn is_due() -> bool {
    (1..=STILL.load(Relaxed)).contains(&PATIENCE.load(Relaxed))
}

/// Releases them. Returns false if one must stay for now, because the session waits for a stronger
/// lock on its table.
pub fn release() -> Result<bool> {
    let mut kept = Vec::new();
    let tables = with(|s| std::mem::take(&mut s.unasked));
    with(|s| s.releases_unasked = true);
    let released: Result<()> = tables.into_iter().try_for_each(|table| {
        let is_gone = locks::release_held(table, SHARE_ROW_EXCLUSIVE)?;
        kept.extend((!is_gone).then_some(table));
        Ok(())
    });
    with(|s| s.releases_unasked = false);
    released?;
    let is_done = kept.is_empty();
    match is_done {
        true => forget(),
        false => with(|s| s.unasked = kept),
    }
    Ok(is_done)
}

/// Whether [`release`] is at work. It may run during a wait for something else, so it waits for no
/// answer.
#[must_use]
pub fn is_releasing() -> bool {
    with(|s| s.releases_unasked)
}

/// Called when the locks have ended.
pub fn forget() {
    if PATIENCE.swap(0, Relaxed) != 0 {
        with(|s| s.unasked.clear());
        // An error does no harm: if the timer keeps running, it finds nothing to do.
        let _ = group_locks::call_every(sys::PGR_TIMER_UNASKED, look, None);
        STILL.store(0, Relaxed);
    }
}
