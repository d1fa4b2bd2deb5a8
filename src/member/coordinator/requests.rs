//! Requests of sessions while no member runs.

use crate::member::admission::abandon_membership;
use crate::pg::{latch, shmem};
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use pgr_core::shmem::imsg::wake;
use std::sync::atomic::Ordering;

pub(super) fn answer(to: SlotNo, message: ToWorker) {
    // The session waits only for this answer, so its queue has room.
    let _ = shmem::shared().slot(to).replies_down.push(message.into());
    latch::wake(to);
}

pub(super) fn refuse(to: SlotNo, reason: &str) {
    shmem::group().failure.set(reason);
    answer(to, ToWorker::Failed);
}

/// Handles requests of sessions while no incarnation of the member runs. Returns the session that
/// has requested START REPLICATION, if any.
pub(super) fn serve() -> Option<SlotNo> {
    let shared = shmem::shared();
    // All slots are checked, because the marks of requests to an earlier coordinator are gone.
    wake::take_dirty(shared, |_| ());
    let mut start = None;
    for (from, slot) in (0..).map(SlotNo).zip(shared.slots()) {
        while slot.replies_up.pop().is_some() {}
        while let Some(words) = slot.requests_up.pop() {
            match ToCoordinator::try_from(words) {
                Ok(ToCoordinator::StartGroup)
                    if start.is_none() && shmem::group().database.load(Ordering::SeqCst) == 0 =>
                {
                    start = Some(from);
                }
                // The session has repeated its request before this process began.
                Ok(ToCoordinator::StartGroup) if start == Some(from) => {}
                Ok(ToCoordinator::StartGroup) => {
                    refuse(from, "this server is a member of a group already")
                }
                Ok(ToCoordinator::StopGroup) => match abandon_membership() {
                    Ok(()) => answer(from, ToWorker::Done),
                    Err(e) => refuse(from, &e.to_string()),
                },
                Ok(ToCoordinator::Multicast {
                    ticket, changeset, ..
                }) => {
                    shared.pool().free(changeset);
                    answer(from, ToWorker::NotPrimary { ticket });
                }
                Ok(
                    ToCoordinator::ReadBarrier { ticket }
                    | ToCoordinator::OrderBarrier { ticket }
                    | ToCoordinator::ColumnVersions { ticket, .. }
                    | ToCoordinator::AwaitVisibleEverywhere { ticket, .. }
                    | ToCoordinator::NextHolder { ticket, .. }
                    | ToCoordinator::CheckRead { ticket, .. },
                ) => answer(from, ToWorker::NotPrimary { ticket }),
                _ => {}
            }
        }
    }
    start
}
