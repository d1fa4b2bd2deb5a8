//! Why bytes can't be decoded.

use super::header::VERSION;
use crate::limits::{CHANGESET_BYTES_MAX, CHANGESET_KEYS_MAX};

/// The bytes are not a valid changeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The length differs from that in the header.
    #[error("the changeset's length contradicts its header")]
    Length,
    /// Longer than [`CHANGESET_BYTES_MAX`], or more keys than [`CHANGESET_KEYS_MAX`].
    #[error(
        "the changeset is larger than {CHANGESET_BYTES_MAX} bytes or {CHANGESET_KEYS_MAX} keys"
    )]
    TooBig,
    /// The first byte is not [`MAGIC`](super::header::MAGIC).
    #[error("these bytes are no changeset")]
    Magic,
    /// Another version of the format.
    #[error("the changeset has format version {0}, this server knows {VERSION}")]
    Version(u8),
    /// The checksum does not match.
    #[error("the changeset's checksum does not match")]
    Checksum,
    /// The header has an invalid field, or one that is not in its only valid form.
    #[error("the changeset has a broken header")]
    Header,
    /// A key has an invalid field, or one that is not in its only valid form.
    #[error("the changeset has a broken key")]
    Key,
    /// Compressed entries can't be decompressed to the given length, or contain other entries than
    /// rows.
    #[error("the changeset's compressed entries are broken")]
    Block,
    /// An entry of an unknown kind, at this offset in the entries.
    #[error("the changeset has an entry of unknown kind {0} at byte {1}")]
    Kind(u8, usize),
    /// An entry that is cut off or invalid, at this offset in the entries.
    #[error("the changeset has a broken entry at byte {0}")]
    Entry(usize),
}
