//! Barriers in the total order, and the wait until this member shows a GID.

use super::errors::closed;
use super::state;
use crate::pg::guard::Result;
use crate::pg::guc::Reads;
use crate::pg::{shmem, sys};
use crate::process::channel;
use crate::process::wait::{RequiredState, Wait};
use pgr_core::changeset::LockMode;
use pgr_core::ids::Gid;
use pgr_core::shmem::clock::since_boot;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use pgr_core::shmem::stamps::ReadCheck;
use std::sync::atomic::Ordering;

/// The tickets of this file's requests count on from here. Those of transactions are lower, so the
/// answers can't be confused.
const WAITS: u64 = 1 << 63;
/// The bits of a ticket below its PID, which has at most 22.
const WAIT_BITS: u32 = 40;

/// Waits until this member shows everything that the group has committed by now.
pub fn catch_up() -> Result<()> {
    let gid = ask(|ticket| ToCoordinator::ReadBarrier { ticket })?.ok_or_else(closed)?;
    if await_visible(gid)? {
        Ok(())
    } else {
        Err(closed())
    }
}

/// Waits until a GID is visible here. Returns false if this member leaves the group first. If the
/// transaction blocks others, an interrupt can abort it meanwhile.
pub fn await_visible(gid: Gid) -> Result<bool> {
    await_visible_unless(gid, sys::WAIT_EVENT_REPLICATION_APPLY, || false)
}

/// Waits under this wait event until a GID is visible here. Returns false if this member leaves the
/// group first, or as soon as the session `gives_up`.
pub fn await_visible_unless(gid: Gid, event: u32, gives_up: impl Fn() -> bool) -> Result<bool> {
    let is_visible = || shmem::order().shown() >= gid;
    Wait::on(event)
        .woken_at(gid)
        .while_member(RequiredState::InGroup)
        .until(|| Ok(is_visible() || gives_up()))?;
    Ok(is_visible())
}

/// Waits until the GID of this session's own commit is visible here, and raises no error. Returns
/// false if an interrupt or the end of the member comes first.
pub(super) fn await_own_commit(gid: Gid) -> bool {
    Wait::on(sys::WAIT_EVENT_REPLICATION_COMMIT_TURN)
        .woken_at(gid)
        .while_member(RequiredState::Applying)
        .or_interrupt()
        .until_quietly(|| shmem::order().shown() >= gid)
}

/// Sends a request that needs a message of this member in the total order. Returns the highest GID
/// that can have been acknowledged when the message was sent, or `None` if messages can't be
/// ordered now.
pub fn ask(question: impl FnOnce(u64) -> ToCoordinator) -> Result<Option<Gid>> {
    ask_unless(question, || false)
}

/// Like [`ask`], but returns `None` as soon as the session `gives_up`.
pub(super) fn ask_unless(
    question: impl FnOnce(u64) -> ToCoordinator,
    gives_up: impl Fn() -> bool,
) -> Result<Option<Gid>> {
    let wanted = next_wait();
    let question = question(wanted);
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY);
    if !shmem::group().is_online() || gives_up() || !send(question) {
        return Ok(None);
    }
    let look = || Ok(answer(wanted).or_else(|| gives_up().then_some(None)));
    Ok(wait
        .while_member(RequiredState::Online)
        .find(look)?
        .flatten())
}

/// The answer to the question of which prepared transaction has pinned a key.
pub(super) enum Holder {
    /// The holder was prepared at this GID, which is visible here.
    At(Gid),
    /// No prepared transaction holds the key, and the ends of all that did are visible here.
    Nobody,
    /// The group can't tell.
    Unknown,
}

/// The first transaction that was prepared after a GID, and holds a key in conflict with `mode`.
pub(super) fn next_holder(hash: u64, mode: LockMode, after: Gid) -> Result<Holder> {
    let wanted = next_wait();
    if !send(ToCoordinator::NextHolder {
        ticket: wanted,
        hash,
        mode,
        after,
    }) {
        return Ok(Holder::Unknown);
    }
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY);
    let reply = wait
        .while_member(RequiredState::Online)
        .find(|| Ok(reply(wanted)))?;
    Ok(match reply.flatten() {
        Some(Reply { gid, is_holder }) if await_visible(gid)? => match is_holder {
            true => Holder::At(gid),
            false => Holder::Nobody,
        },
        _ => Holder::Unknown,
    })
}

/// The GID of a late writer that is in a reader's way, if there is one. `None` if this member can't
/// tell.
pub(super) fn late_writer(check: ReadCheck) -> Result<Option<Option<Gid>>> {
    let ticket = next_wait();
    let incarnation = shmem::group().incarnation.load(Ordering::SeqCst);
    if !send(ToCoordinator::CheckRead { ticket, check }) {
        return Ok(None);
    }
    let is_lost = || !shmem::group().is_open_in(incarnation);
    let reply = Wait::on(sys::WAIT_EVENT_REPLICATION_VERDICT)
        .while_member(RequiredState::Online)
        .find(|| Ok(reply(ticket).or_else(|| is_lost().then_some(None))))?;
    let writer = |Reply { gid, is_holder }| is_holder.then_some(gid);
    Ok(reply.flatten().map(writer))
}

fn send(question: ToCoordinator) -> bool {
    channel::has_coordinator() && channel::request(question).is_ok()
}

/// A GID that the coordinator has named.
struct Reply {
    gid: Gid,
    /// Whether `gid` is that of a transaction which has the key in question.
    is_holder: bool,
}

/// `None` while the reply may still come, and `Some(None)` if there will be none.
fn reply(wanted: u64) -> Option<Option<Reply>> {
    let named = |gid, is_holder| Some(Some(Reply { gid, is_holder }));
    let reply = channel::find(|message| match message {
        ToWorker::BarrierReached { ticket, gid } if ticket == wanted => named(gid, false),
        ToWorker::Conflict { ticket, gid, .. } if ticket == wanted => named(gid, true),
        ToWorker::NotPrimary { ticket } if ticket == wanted => Some(None),
        _ => None,
    });
    reply.or_else(|| (!channel::has_coordinator()).then_some(None))
}

fn answer(wanted: u64) -> Option<Option<Gid>> {
    reply(wanted).map(|reply| reply.map(|reply| reply.gid))
}

/// The highest GID that any member can have acknowledged by now. With `Reads::Fresh` and a valid
/// read lease, this member knows it without asking. Otherwise it takes a read barrier, and the
/// result is `None` if that fails or the session `gives_up`.
pub(super) fn acknowledged(reads: Reads, gives_up: impl Fn() -> bool) -> Result<Option<Gid>> {
    match (reads == Reads::Fresh)
        .then(|| shmem::lock_state().fresh_from(since_boot()))
        .flatten()
    {
        None => ask_unless(|ticket| ToCoordinator::ReadBarrier { ticket }, gives_up),
        promised => Ok(promised),
    }
}

/// Waits until all members show a GID. Returns false if that can't be known, or the session was
/// interrupted.
pub(super) fn await_shown(gid: Gid) -> bool {
    let ticket = next_wait();
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY)
        .while_member(RequiredState::InGroup)
        .or_interrupt();
    send(ToCoordinator::AwaitVisibleEverywhere { ticket, gid })
        && wait.find_quietly(|| answer(ticket)).flatten().is_some()
}

pub(super) fn next_wait() -> u64 {
    state::session(|s| {
        s.waits += 1;
        // The previous session in this slot may have left an answer behind.
        WAITS | (u64::from(std::process::id()) << WAIT_BITS) | (s.waits % (1 << WAIT_BITS))
    })
}
