//! Writes a non-transactional message for logical decoding (`worker/messages.rs`).

use super::visible;
use crate::pg::guard::{Result, internal};
use crate::pg::text::c_string;
use crate::pg::{shmem, transaction};
use crate::process::failover;
use pgr_core::changeset::header::Header;
use pgr_core::codec::Codec;
use pgr_core::failover::message::LoneMessage;
use pgr_core::ids::Gid;
use std::sync::atomic::Ordering::SeqCst;

/// Handles the message in the changeset with this header and GID. Consumers get its record at once,
/// so that must follow all earlier commits.
pub(super) fn handle(content: &[u8], header: &Header, gid: Gid) -> Result<()> {
    let message = LoneMessage::decoded(content)
        .ok_or_else(|| internal("a message for logical decoding is damaged"))?;
    let prefix = c_string(&message.prefix)?;
    visible::wait_for(Gid(gid.0 - 1), || Ok(()))?;
    failover::label(transaction::xid()? as u32, gid)?;
    let lsn = transaction::emit_message(&prefix, &message.content, false)?;
    let sender = shmem::shared().slots().get(message.slot as usize);
    if let Some(sender) = sender.filter(|_| header.origin == shmem::group().me()) {
        sender.message_lsn.store(lsn, SeqCst);
    }
    Ok(())
}
