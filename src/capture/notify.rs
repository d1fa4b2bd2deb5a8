//! NOTIFY: listeners on other members are notified too.

use super::message::NOTIFIER;
use super::state;
use super::transaction;
use crate::pg::guard::Result;
use crate::pg::shmem;
use crate::process::pids;
use pgr_core::codec::Codec;
use std::ffi::CStr;

/// Captures one notification when the transaction is about to commit. By then the list is final: it
/// has no duplicates, and nothing that was rolled back.
pub fn notify(channel: &CStr, payload: &CStr) -> Result<()> {
    transaction::enter()?;
    if !state::with(|t| std::mem::replace(&mut t.names_notifier, true)) {
        let pid = pids::of_group(shmem::group().me(), std::process::id().cast_signed());
        transaction::append(|builder| builder.message(NOTIFIER, &pid.encoded()))?;
    }
    transaction::notification(channel, payload)
}
