//! NOTIFY: listeners on other members are notified too.

use super::message::NOTIFIER;
use super::transaction;
use crate::pg::guard::Result;
use crate::pg::shmem;
use crate::pg::transaction::local_id;
use crate::process::pids;
use pgr_core::codec::Codec;
use pgr_core::mode::Release;
use std::cell::Cell;
use std::ffi::CStr;

thread_local! {
    /// Local id of the last transaction whose changeset names this session.
    static NAMED: Cell<u32> = const { Cell::new(0) };
}

/// Captures one notification when the transaction is about to commit. By then the list is final: it
/// has no duplicates, and nothing that was rolled back.
pub fn notify(channel: &CStr, payload: &CStr) -> Result<()> {
    transaction::enter()?;
    if NAMED.replace(local_id()) != local_id()
        && shmem::lock_state().mode().has_group_pids()
        && shmem::group().all_run(Release::V0_4)
    {
        let pid = pids::of_group(shmem::group().me(), std::process::id().cast_signed());
        transaction::append(|builder| builder.message(NOTIFIER, &pid.encoded()))?;
    }
    transaction::notification(channel, payload)
}
