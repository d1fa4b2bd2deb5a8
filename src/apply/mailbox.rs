//! A helper's messages from and to the coordinator.

use crate::pg::guard::{PgError, Result, internal};
use crate::pg::{elog, shmem, sys};
use crate::process::channel::{self, slot};
use crate::process::wait::{Topic, Wait};
use bytes::Bytes;
use pgr_core::ids::Gid;
use pgr_core::shmem::imsg::message::{ApplyRequest, HelperWork, ToCoordinator, ToHelper};
use pgr_core::shmem::imsg::queue::QueueFull;
use pgr_core::shmem::imsg::{run, wake};
use pgr_core::shmem::{Chain, Class};
use std::cell::RefCell;
use std::collections::VecDeque;

/// A changeset that is to be applied, in this process's memory.
pub(super) type Request = ApplyRequest<Bytes>;

/// Places that a message needs in the queue of results. The last one is kept for the end of this
/// process.
const ROOM_NEEDED: usize = 2;

thread_local! {
    /// Messages that were taken out of shared memory, in their order.
    static INBOX: RefCell<VecDeque<ToHelper<Bytes>>> = const { RefCell::new(VecDeque::new()) };
}

/// Calls `f` with all messages that have come, and frees their shared memory, which a lower GID may
/// need. What was sent to an earlier process in this slot is skipped.
fn with_inbox<T>(f: impl FnOnce(&mut VecDeque<ToHelper<Bytes>>) -> T) -> T {
    INBOX.with_borrow_mut(|inbox| {
        while let Some(words) = slot().requests_down.pop() {
            match HelperWork::try_from(words) {
                Ok(HelperWork::Run(chain)) => {
                    let mut run = accept(&chain).unwrap_or_default();
                    inbox.extend(std::iter::from_fn(|| run::take(&mut run)).map(ToHelper::Apply));
                }
                Ok(HelperWork::One(message)) => inbox.extend(message.place(accept)),
                Err(_) => {}
            }
        }
        f(inbox)
    })
}

/// Takes the next message.
pub(super) fn next() -> Option<ToHelper<Bytes>> {
    with_inbox(VecDeque::pop_front)
}

/// Whether no message waits.
pub(super) fn is_empty() -> bool {
    with_inbox(|inbox| inbox.is_empty())
}

/// Returns `first`, and takes the next messages as long as they are changesets of consecutive GIDs
/// that are `wanted`.
pub(super) fn consecutive(
    first: Request,
    mut wanted: impl FnMut(&Request) -> bool,
) -> Vec<Request> {
    with_inbox(|inbox| {
        let mut requests = Vec::new();
        let mut gid = first.gid.next();
        requests.push(first);
        while let Some(ToHelper::Apply(request)) = inbox
            .pop_front_if(|next| matches!(next, ToHelper::Apply(r) if r.gid == gid && wanted(r)))
        {
            requests.push(request);
            gid = gid.next();
        }
        requests
    })
}

/// The next changesets beyond a GID, as long as they are `wanted`. They stay where they are.
pub(super) fn waiting(after: Gid, wanted: impl Fn(&Request) -> bool) -> Vec<Request> {
    with_inbox(|inbox| {
        let requests = inbox.iter().map_while(|message| match message {
            ToHelper::Apply(request) if wanted(request) => Some(request),
            _ => None,
        });
        requests
            .filter(|request| request.gid > after)
            .cloned()
            .collect()
    })
}

/// Makes these changesets the next messages again.
pub(super) fn put_back(requests: &[Request]) {
    INBOX.with_borrow_mut(|inbox| {
        for request in requests.iter().rev() {
            inbox.push_front(ToHelper::Apply(request.clone()));
        }
    });
}

/// Tells the coordinator that `gid` is blocked, and leaves the changesets behind it to other
/// helpers. This does not wait, because it runs within a wait for a lock. If the queue of results
/// is full, the next call does it.
pub(super) fn hand_on(gid: Gid) -> Result<()> {
    if slot().replies_up.room() < ROOM_NEEDED {
        wake::wake(shmem::bell());
        return Ok(());
    }
    let mut dropped = None;
    with_inbox(|inbox| {
        inbox.retain(|message| {
            let ToHelper::Apply(request) = message else {
                return true;
            };
            let (first, _) = dropped.unwrap_or((request.gid, request.gid));
            dropped = Some((first, request.gid));
            false
        });
    });
    channel::reply(ToCoordinator::HelperBlocked { gid, dropped }).map_err(not_taken)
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

/// A run can have more results than the queue has places.
fn await_room() -> Result<()> {
    let has_room = || slot().replies_up.room() >= ROOM_NEEDED || !channel::has_coordinator();
    if !has_room() {
        wake::wake(shmem::bell());
        Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY)
            .woken_by(Topic::Room)
            .until(|| Ok(has_room()))?;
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
            None => {
                Wait::on(sys::WAIT_EVENT_REPLICATION_FRAGMENTS).until(|| Ok(!is_empty()))?;
            }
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
