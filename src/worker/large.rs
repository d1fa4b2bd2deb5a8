//! Large transactions: a part of their changes is sent ahead of COMMIT.

use super::fragments;
use crate::capture::transaction::{self as captured, Pending};
use crate::pg::guard::Result;

/// Makes room before anything more is captured. If the changes need too much memory, sends entries
/// ahead and replaces keys by keys of whole relations.
///
/// This may wait and serves interrupts. So it must not be called while the process holds a
/// short-term lock.
pub fn make_room() -> Result<()> {
    let excess = captured::excess();
    if excess.keys {
        captured::coarsen()?;
    }
    if excess.entries {
        send_ahead()?;
    } else if fragments::are_left() {
        fragments::send()?;
    }
    Ok(())
}

/// Sends all entries so far, if there is a group. Serves interrupts.
pub fn send_ahead() -> Result<()> {
    if !fragments::are_left() && !fragments::has_group() {
        return Ok(());
    }
    fragments::send()?;
    if let Some(taken) = captured::take_ahead() {
        fragments::put(taken);
    }
    fragments::send()
}

/// Called after a subtransaction was rolled back. Tells the other members at once which of the
/// fragments no longer count. Helpers that have applied them still hold their locks, and the
/// session may now stay idle for long.
pub fn subtransaction_aborted() {
    if fragments::try_send()
        && let Some(correction) = captured::take_correction()
    {
        fragments::put(correction);
        fragments::try_send();
    }
}

/// Sends the last entries of a large transaction as fragments, too. Called at COMMIT, before
/// anything is added to the changeset. Other members can then apply all of it before its turn in
/// the commit order, when every later transaction would have to wait for that work.
pub fn send_rest(pending: &mut Pending) -> Result<()> {
    if let Some(taken) = pending.take_rest() {
        fragments::send()?;
        fragments::put(taken);
        fragments::send()?;
    }
    Ok(())
}

/// Sends the remaining fragments and completes the changeset. Returns the relations whose keys were
/// replaced by one key.
pub fn complete(pending: &mut Pending) -> Result<Vec<u32>> {
    fragments::send()?;
    if let Some(correction) = pending.take_correction() {
        fragments::put(correction);
    }
    fragments::settle()?;
    pending.complete(fragments::of())
}
