//! Non-transactional messages for logical decoding. Each is a changeset of its own, so that it has
//! one place among the commits on all members, whatever becomes of its sender's transaction.

use super::{barrier, detached, fresh, outcome, trips};
use crate::capture::message::LONE;
use crate::pg::guard::Result;
use crate::pg::sequence::with_ranges;
use crate::pg::{backend, databases, decoding, shmem, sys, transaction};
use crate::process::{channel, membership};
use pgr_core::codec::Codec;
use pgr_core::failover::message::LoneMessage;
use pgr_core::failover::wal::WalPoint;
use pgr_core::shmem::ranges::Ranges;
use pgr_core::shmem::trips::Purpose;
use std::cell::Cell;
use std::ffi::CStr;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

thread_local! {
    static LAST: Cell<Option<WalPoint>> = const { Cell::new(None) };
}

/// Sends a message, and waits until this member's WAL has it. `None` if it is for that WAL alone.
pub fn send(prefix: &CStr, content: &[u8]) -> Result<Option<WalPoint>> {
    LAST.set(None);
    let travels = decoding::is_possible()
        && (backend::is_client() || databases::is_extension_worker())
        && transaction::is_in_progress()
        && !decoding::is_in_recovery()
        && membership::is_member()
        && !shmem::group().may_have_previous_release();
    if !travels {
        return Ok(None);
    }
    channel::attach(false);
    let message = LoneMessage {
        slot: shmem::my_slot().0,
        prefix: prefix.to_bytes().into(),
        content: content.into(),
    };
    let since = Instant::now();
    let sent = detached::send(0, with_ranges(Ranges::ticket), |builder, _| {
        builder.message(LONE, &message.encoded())
    })?;
    let gid = match sent.await_order(sys::WAIT_EVENT_REPLICATION_VERDICT) {
        Err(error) if error.sqlstate() == "25006" => None,
        ordered => ordered?,
    };
    let gid = gid.ok_or_else(outcome::message_unknown)?;
    trips::note(Purpose::Commit, 1, since);
    if !barrier::await_visible(gid)? {
        return Err(outcome::message_unknown());
    }
    fresh::spread(gid);
    let lsn = channel::slot().message_lsn.load(SeqCst);
    LAST.set(Some(WalPoint { lsn, gid }));
    Ok(LAST.get())
}

/// What [`send`] has returned last.
#[must_use]
pub fn last() -> Option<WalPoint> {
    LAST.get()
}
