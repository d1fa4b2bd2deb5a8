//! Why bytes can't be decoded.

use super::header::VERSION;
use crate::limits::{CHANGESET_BYTES_MAX, CHANGESET_KEYS_MAX};
use std::fmt;

/// The bytes are not a valid changeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecodeError {
    /// The length differs from that in the header.
    Length,
    /// Longer than [`CHANGESET_BYTES_MAX`], or more keys than [`CHANGESET_KEYS_MAX`].
    TooBig,
    /// The first byte is not [`MAGIC`](super::header::MAGIC).
    Magic,
    /// Another version of the format.
    Version(u8),
    /// The checksum does not match.
    Checksum,
    /// The header has an invalid field, or one that is not in its only valid form.
    Header,
    /// A key has an invalid field, or one that is not in its only valid form.
    Key,
    /// Compressed entries can't be decompressed to the given length, or contain other entries than
    /// rows.
    Block,
    /// An entry of an unknown kind, at this offset in the entries.
    Kind(u8, usize),
    /// An entry that is cut off or invalid, at this offset in the entries.
    Entry(usize),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Length => write!(f, "the changeset's length contradicts its header"),
            Self::TooBig => write!(
                f,
                "the changeset is larger than {CHANGESET_BYTES_MAX} bytes or {CHANGESET_KEYS_MAX} keys"
            ),
            Self::Magic => write!(f, "these bytes are no changeset"),
            Self::Version(v) => write!(
                f,
                "the changeset has format version {v}, this server knows {VERSION}"
            ),
            Self::Checksum => write!(f, "the changeset's checksum does not match"),
            Self::Header => write!(f, "the changeset has a broken header"),
            Self::Key => write!(f, "the changeset has a broken key"),
            Self::Block => write!(f, "the changeset's compressed entries are broken"),
            Self::Kind(kind, at) => write!(
                f,
                "the changeset has an entry of unknown kind {kind} at byte {at}"
            ),
            Self::Entry(at) => write!(f, "the changeset has a broken entry at byte {at}"),
        }
    }
}

impl std::error::Error for DecodeError {}
