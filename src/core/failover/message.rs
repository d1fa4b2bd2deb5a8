//! A non-transactional message for logical decoding, on its way to the WAL of all members.

use crate::codec::fields;

/// What `pg_logical_emit_message` has got.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoneMessage {
    /// The slot of the process that waits for its LSN on the origin.
    pub slot: u32,
    /// The prefix.
    pub prefix: Vec<u8>,
    /// The content.
    pub content: Vec<u8>,
}

fields!(LoneMessage {
    slot,
    prefix,
    content
});
