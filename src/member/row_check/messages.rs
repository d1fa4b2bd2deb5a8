//! Sends questions and answers to all members.

use crate::capture::message::CHECKS;
use crate::pg::guard::Result;
use crate::pg::sequence::with_ranges;
use crate::pg::{elog, sys};
use crate::process::channel;
use crate::worker::detached::{self, Sent};
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::coordinator::row_check::{Content, UNKNOWN};
use pgr_core::ids::Gid;
use pgr_core::shmem::ranges::Ranges;
use pgr_core::shmem::row_hashes::Sums;

/// Sends a message to all members, this one included. They handle it in the order of commits.
pub fn send(content: Content) -> Result<Sent> {
    // These are about earlier messages.
    while channel::receive().is_some() {}
    let (ticket, text) = (with_ranges(Ranges::ticket), content.encode());
    detached::send(FLAG_SCHEMA, ticket, |builder, _| {
        builder.message(CHECKS, text.as_bytes())
    })
}

/// Sends all members a message that they can do without. A failure is only logged.
pub(super) fn say(content: Content) -> Result<()> {
    let text = content.encode();
    if let Err(error) = send(content) {
        let message = format!("could not tell the group \"{text}\": {error}");
        elog::log(sys::DEBUG1, &message);
    }
    Ok(())
}

/// Answers a question for which this server has no process.
pub fn does_not_know(gid: Gid) -> Result<()> {
    let digest = UNKNOWN;
    say(Content::Answer { gid, digest })
}

/// Tells the group what this member has added to the hashes of its tables.
pub fn tell_changes(gid: Gid, since: Gid, sums: Sums) -> Result<()> {
    say(Content::Changes { gid, since, sums })
}
