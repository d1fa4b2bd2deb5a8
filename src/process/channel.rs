//! Imessages to and from the coordinator, and the slot of this process in shared memory.

use super::wait::{self, Topic, Wait};
use crate::pg::{commit_gid, shmem, sys};
use pgr_core::ids::Gid;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::imsg::message::{HelperWork, ToCoordinator, ToWorker};
use pgr_core::shmem::imsg::queue::{QueueFull, Words};
use pgr_core::shmem::imsg::wake;
use pgr_core::shmem::layout::role;
use pgr_core::shmem::{ProcSlot, horizon};
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;

/// The room in the queue of requests that [`hint`] leaves.
const KEPT_ROOM: usize = 4;

thread_local! {
    /// The last request, if it was a hint.
    static LAST_HINT: Cell<Option<Words>> = const { Cell::new(None) };
    static ATTACHED: Cell<bool> = const { Cell::new(false) };
    static PHASE: Cell<Phase> = const { Cell::new(Phase::Open) };
    /// Answers about fragments, for [`take_ordered`].
    static ORDERED: RefCell<Vec<(u64, bool)>> = const { RefCell::new(Vec::new()) };
    /// The ticket of the request for versions of columns, and its answer, for [`take_versions`].
    static VERSIONS: Cell<(u64, Option<ToWorker>)> = const { Cell::new((0, None)) };
}

/// This process's slot.
pub fn slot() -> &'static ProcSlot {
    shmem::shared().slot(shmem::my_slot())
}

/// Takes this process's slot on the first call. Afterwards the process can send and receive.
pub fn attach(helper: bool) {
    if ATTACHED.get() {
        return;
    }
    let slot = slot();
    // These answers were meant for the previous process in this slot. Its own messages stay in the
    // upward queues. Their cursors must not be reset, because the coordinator may be reading.
    while slot.replies_down.pop().is_some() {}
    drop_work();
    slot.victim_ticket.store(0, Ordering::SeqCst);
    slot.maintenance.store(0, Ordering::SeqCst);
    slot.gid.store(0, Ordering::SeqCst);
    slot.phase.store(Phase::Open.shared(), Ordering::SeqCst);
    slot.role.store(
        if helper { role::HELPER } else { role::WORKER },
        Ordering::SeqCst,
    );
    ATTACHED.set(true);
}

/// Frees changesets that were sent to this slot and that no process will apply.
fn drop_work() {
    while let Some(words) = slot().requests_down.pop() {
        if let Ok(work) = HelperWork::try_from(words)
            && let Some(chain) = work.chain()
        {
            shmem::shared().pool().free(chain);
        }
    }
}

/// Whether a slot belongs to a helper.
pub fn is_helper(slot: &ProcSlot) -> bool {
    slot.role.load(Ordering::SeqCst) == role::HELPER
}

/// Phase of the current transaction.
pub fn phase() -> Phase {
    PHASE.get()
}

/// Changes the transaction's phase and publishes it to other processes.
pub fn set_phase(next: Phase) {
    let now = PHASE.get();
    assert!(
        now.allows(next),
        "a transaction can't go from {now:?} to {next:?}"
    );
    PHASE.set(next);
    slot().phase.store(next.shared(), Ordering::SeqCst);
    if now != next && matches!(next, Phase::Open | Phase::Certified) {
        wait::notify(Topic::Transactions);
    }
}

/// Sends a request to the coordinator.
pub fn request(message: ToCoordinator) -> std::result::Result<(), QueueFull> {
    let notify = match message {
        ToCoordinator::Multicast { .. } => wake::notify_commit,
        _ => wake::notify,
    };
    slot().requests_up.push(message.into())?;
    LAST_HINT.set(None);
    notify(shmem::shared(), shmem::my_slot());
    wait::notify(Topic::Requests);
    Ok(())
}

/// Sends a request that is not awaited, and whose repetition adds nothing. A process may have any
/// number of them in a row, so they leave room for the requests that it can't do without.
pub fn hint(message: ToCoordinator) -> std::result::Result<(), QueueFull> {
    let (words, queue) = (Some(message.into()), &slot().requests_up);
    if LAST_HINT.get() == words && !queue.is_empty() {
        return Ok(());
    }
    if queue.room() <= KEPT_ROOM {
        return Err(QueueFull);
    }
    request(message).map(|()| LAST_HINT.set(words))
}

/// Sends a result to the coordinator.
pub fn reply(message: ToCoordinator) -> std::result::Result<(), QueueFull> {
    slot().replies_up.push(message.into())?;
    wake::notify(shmem::shared(), shmem::my_slot());
    Ok(())
}

/// Sends a result that wakes the coordinator only if it waits for helpers.
pub fn report(message: ToCoordinator) -> std::result::Result<(), QueueFull> {
    slot().replies_up.push(message.into())?;
    wake::note(shmem::shared(), shmem::my_slot());
    Ok(())
}

/// Wakes the coordinator if it waits for commits to show. Helpers do so by their reports.
pub fn note_shown() {
    wake::note(shmem::shared(), shmem::my_slot());
}

/// Returns the next message for a worker, if there is one. Answers about fragments and versions of
/// columns are stored, because they can come during any wait.
pub fn receive() -> Option<ToWorker> {
    loop {
        match ToWorker::try_from(slot().replies_down.pop()?) {
            Ok(ToWorker::Fragment { ticket, kept }) => {
                ORDERED.with_borrow_mut(|ordered| ordered.push((ticket, kept)));
            }
            Ok(
                answer
                @ (ToWorker::ColumnVersions { ticket, .. } | ToWorker::NotPrimary { ticket }),
            ) if ticket != 0 && ticket == VERSIONS.get().0 => VERSIONS.set((ticket, Some(answer))),
            Ok(message) => return Some(message),
            // Invalid words mean that the memory is damaged. The message is ignored, and the wait
            // continues.
            Err(_) => {}
        }
    }
}

/// Returns the fragments that were ordered since the last call: the ticket of the transaction, and
/// whether the group keeps the fragment.
pub fn take_ordered() -> Vec<(u64, bool)> {
    ORDERED.take()
}

/// Asks for versions of columns. The answer to an earlier such request is dropped.
pub fn request_versions(ticket: u64, highest: u64) -> std::result::Result<(), QueueFull> {
    hint(ToCoordinator::ColumnVersions { ticket, highest }).map(|()| VERSIONS.set((ticket, None)))
}

/// Whether the last such request has no answer yet.
pub fn awaits_versions() -> bool {
    take_versions().is_none() && VERSIONS.get().0 != 0
}

/// The answer to [`request_versions`], once it has come: the first version, or a refusal. The
/// process must wait for no other message.
pub fn take_versions() -> Option<Option<u64>> {
    while receive().is_some() {}
    VERSIONS.get().1.map(|answer| match answer {
        ToWorker::ColumnVersions { first, .. } => Some(first),
        _ => None,
    })
}

/// Whether a coordinator is running.
pub fn has_coordinator() -> bool {
    shmem::reports().coordinator_slot.load(Ordering::SeqCst) != 0
}

/// Whether this process runs a maintenance command, such as CLUSTER.
pub fn in_maintenance() -> bool {
    slot().maintenance.load(Ordering::Relaxed) != 0
}

/// Number of the current transaction in this slot.
pub fn ticket() -> u64 {
    slot().ticket.load(Ordering::Relaxed)
}

/// Ends the transaction in this slot, whether it has committed or not.
pub fn release() {
    if ATTACHED.get() {
        // Other members commit the transaction, but here its turn would never pass. So the server
        // must restart, and gets the transaction from the group's log.
        assert!(
            commit_gid::get() == Gid::ZERO,
            "a certified transaction failed between its commit turn and its commit record"
        );
        let slot = slot();
        horizon::clear(slot);
        set_phase(Phase::Open);
        slot.gid.store(Gid::ZERO.0, Ordering::SeqCst);
        slot.victim_ticket.store(0, Ordering::SeqCst);
    }
}

/// Tells the coordinator that this process won't commit its multicast, and lets go of its locks.
pub fn abandon() {
    if phase() == Phase::Certified {
        let gid = slot().gid.load(Ordering::SeqCst);
        shmem::order().replaced_gid.fetch_max(gid, Ordering::SeqCst);
    }
    leave_to_helper();
}

/// Tells the coordinator that this process won't commit its multicast, but keeps the locks, as a
/// prepared transaction must. The phase changes first. So a coordinator that starts meanwhile
/// either sees the phase or gets the message.
pub fn leave_to_helper() {
    if phase() == Phase::Certified {
        set_phase(Phase::Replaced);
    }
    let ticket = ticket();
    // The queue can be full only while there is no coordinator.
    let is_told = || request(ToCoordinator::Abandon { ticket }).is_ok() || !has_coordinator();
    if !is_told() {
        Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY)
            .woken_by(Topic::Room)
            .until_quietly(is_told);
    }
}

/// Called when the process exits. The group or another helper completes its work.
pub fn leaves() {
    if is_helper(slot()) {
        // This message goes to the queue of results, so it precedes the messages of the slot's next
        // helper.
        let _ = reply(ToCoordinator::HelperGone);
        drop_work();
    } else if matches!(phase(), Phase::Multicast | Phase::Certified) {
        abandon();
    }
}

/// Gives the slot back. The process exits, and its transaction has ended.
pub fn detach() {
    release();
    slot().role.store(role::NONE, Ordering::SeqCst);
    shmem::shared().pool().reclaim(shmem::my_slot());
    ATTACHED.set(false);
    wait::notify(Topic::Transactions);
}

/// Whether this process has taken its slot.
pub fn is_attached() -> bool {
    ATTACHED.get()
}

/// Takes messages until `wanted` makes something of one. The others are about earlier waits.
pub fn find<T>(wanted: impl FnMut(ToWorker) -> Option<T>) -> Option<T> {
    std::iter::from_fn(receive).find_map(wanted)
}
