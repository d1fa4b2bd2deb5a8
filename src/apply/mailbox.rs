//! A helper's messages from and to the coordinator.

use crate::ids::Gid;
use crate::imsg::message::{ApplyRequest, HelperWork, ToCoordinator, ToHelper};
use crate::imsg::queue::QueueFull;
use crate::imsg::{Chain, Class, run, wake};
use crate::pg::guard::{PgError, Result};
use crate::pg::heap::internal;
use crate::pg::{elog, latch, shmem, sys};
use crate::process::channel::{self, control, slot};
use bytes::Bytes;
use std::cell::RefCell;
use std::time::Duration;

/// A changeset that is to be applied, in this process's memory.
pub(super) type Request = ApplyRequest<Bytes>;

/// How often a helper looks whether the coordinator has taken its results.
const ROOM_RECHECK_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    /// What is left of the last run.
    static RUN: RefCell<Bytes> = const { RefCell::new(Bytes::new()) };
}

/// Takes the next message, and frees its shared memory. What was sent to an earlier process in this slot is skipped.
pub(super) fn next() -> Option<ToHelper<Bytes>> {
    loop {
        if let Some(request) = RUN.with_borrow_mut(run::take) {
            return Some(ToHelper::Apply(request));
        }
        match HelperWork::try_from(slot().requests_down.pop()?) {
            Ok(HelperWork::Run(chain)) => RUN.set(accept(&chain).unwrap_or_default()),
            Ok(HelperWork::One(message)) => {
                if let Some(message) = message.place(accept) {
                    return Some(message);
                }
            }
            Err(_) => {}
        }
    }
}

/// Whether no message waits.
pub(super) fn is_empty() -> bool {
    RUN.with_borrow(Bytes::is_empty) && slot().requests_down.is_empty()
}

fn accept(chain: &Chain) -> Option<Bytes> {
    let pool = shmem::shared().pool();
    let chain = pool.accept(*chain, shmem::my_slot())?;
    let bytes = pool.copy(chain);
    pool.free(chain);
    Some(bytes.into())
}

/// Sends a message, and wakes the coordinator.
pub(super) fn send(message: ToCoordinator) -> Result<()> {
    await_room()?;
    channel::reply(message).map_err(not_taken)
}

/// Reports a committed changeset. This need not wake the coordinator before there is more to do.
pub(super) fn applied(gid: Gid) -> Result<()> {
    await_room()?;
    channel::report(ToCoordinator::Applied { gid }).map_err(not_taken)
}

/// A run can have more results than the queue has places. The last place is kept for the end of this process.
fn await_room() -> Result<()> {
    while slot().replies_up.room() < 2 && channel::has_coordinator() {
        wake::wake(control());
        let event = sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY;
        latch::sleep_interruptible(Some(ROOM_RECHECK_INTERVAL), event)?;
    }
    Ok(())
}

fn not_taken(_: QueueFull) -> PgError {
    internal("the coordinator does not take messages")
}

/// Asks the coordinator for a fragment of the current transaction, which it reads from the group
/// log.
pub(super) fn fetch(gid: Gid, nth: u32) -> Result<Vec<u8>> {
    send(ToCoordinator::FragmentWanted { gid, nth })?;
    let wanted = (gid, nth);
    loop {
        match next() {
            Some(ToHelper::Fragment { gid, nth, fragment }) if (gid, nth) == wanted => {
                return Ok(fragment.into());
            }
            // These belong to an attempt that was given up.
            Some(ToHelper::Fragment { .. } | ToHelper::StreamFragment { .. }) => {}
            Some(_) => return Err(internal("the coordinator sent other work meanwhile")),
            None => latch::sleep_interruptible(None, sys::WAIT_EVENT_REPLICATION_HELPER_MAIN)?,
        }
    }
}

/// Logs how much of the shared memory for changesets is in use.
pub(super) fn log_pool() {
    let pool = shmem::shared().pool();
    let [local, remote] = [Class::Local, Class::Apply].map(|class| {
        pool.total_blocks(class)
            .saturating_sub(pool.free_blocks(class))
    });
    elog::log(
        sys::LOG_SERVER_ONLY,
        &format!("imessage buffers in use: {local} local, {remote} remote"),
    );
}
