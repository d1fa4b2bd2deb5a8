//! The lowest `since` of running transactions, which the other members need to know.

use super::control::CommitOrder;
use super::layout::{NO_LOCK_GID, ProcSlot};
use super::sync::Ordering;
use crate::ids::Gid;

/// Announces that keys of the transaction that begins now have this GID or a later one as their
/// `lock_gid`.
///
/// The loop makes [`of_member`] right. Suppose the coordinator read `last_committed` = c and then
/// missed the store below. Then the load after the store returns c or more, so the announced GID is
/// not below c.
pub fn publish(order: &CommitOrder, slot: &ProcSlot) -> Gid {
    loop {
        let gid = order.shown();
        slot.oldest_lock_gid.store(gid.0, Ordering::SeqCst);
        if order.shown() == gid {
            return gid;
        }
    }
}

/// Clears the announcement: the transaction is over, or the coordinator has its changeset.
pub fn clear(slot: &ProcSlot) {
    slot.oldest_lock_gid.store(NO_LOCK_GID, Ordering::SeqCst);
}

/// Lower bound for the snapshot GID and each `lock_gid` of all changesets that this member will
/// multicast.
pub fn of_member<'a>(order: &CommitOrder, slots: impl Iterator<Item = &'a ProcSlot>) -> Gid {
    let committed = order.shown().0;
    let active = slots
        .map(|s| s.oldest_lock_gid.load(Ordering::SeqCst))
        .min()
        .unwrap_or(NO_LOCK_GID);
    Gid(committed.min(active))
}
