//! Decodes a changeset, which may come from another member. Every length is checked. Nothing is
//! copied, and no memory is allocated because of an unchecked length.

use super::compress::{self, Opened, can_be_blocks};
use super::entry::{Entry, ReplOrigin};
use super::error::DecodeError;
use super::fragment_list::FragmentList;
use super::header::{CHECKSUM, FLAG_SCHEMA, Header, MAGIC, VERSION};
use super::outline::Outline;
use crate::codec::Codec;
use crate::limits::{CHANGESET_BYTES_MAX, CHANGESET_KEYS_MAX};
use crate::writeset::key::Keys;
use crate::writeset::varint;
use std::borrow::Cow;
use std::ffi::CStr;

/// A changeset with valid lengths and checksum. Certification needs no more. Apply must
/// [`Changeset::open`] it.
#[derive(Clone, Copy, Debug)]
pub struct Changeset<'a> {
    header: Header,
    keys: &'a [u8],
    entries: Stored<'a>,
    outline: Outline,
    fragments: Option<FragmentList<'a>>,
    replorigin: Option<ReplOrigin<'a>>,
}

/// The entries in their encoded form.
#[derive(Clone, Copy, Debug)]
enum Stored<'a> {
    Plain(&'a [u8]),
    /// Compressed blocks, and the size of the entries in them.
    Blocks(&'a [u8], usize),
}

impl<'a> Changeset<'a> {
    /// Checks the header, all lengths, the checksum and all keys. Entries are checked too, unless
    /// they are compressed; then [`Changeset::open`] checks them.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        if bytes.len() > CHANGESET_BYTES_MAX {
            return Err(DecodeError::TooBig);
        }
        let (crc, checked) = match bytes {
            [MAGIC, VERSION, rest @ ..] => rest.split_first_chunk().ok_or(DecodeError::Length)?,
            [MAGIC, version, ..] => return Err(DecodeError::Version(*version)),
            [] | [MAGIC] => return Err(DecodeError::Length),
            _ => return Err(DecodeError::Magic),
        };
        if crc32fast::hash(checked).to_le_bytes() != *crc {
            return Err(DecodeError::Checksum);
        }
        Self::split(checked, None)
    }

    /// Finds the parts of bytes that [`Changeset::parse`] has accepted with this `outline`.
    pub fn reopen(bytes: &'a [u8], outline: Outline) -> Result<Self, DecodeError> {
        let checked = bytes.get(CHECKSUM.end..).ok_or(DecodeError::Length)?;
        Self::split(checked, Some(outline))
    }

    /// Reads what follows the checksum. Keys and entries are checked unless their outline is
    /// `known`.
    fn split(bytes: &'a [u8], known: Option<Outline>) -> Result<Self, DecodeError> {
        let (header, are_blocks, keys_bytes, rest) =
            Header::decode(bytes).ok_or(DecodeError::Header)?;
        let (keys, entries) = rest
            .split_at_checked(keys_bytes)
            .ok_or(DecodeError::Length)?;
        let stored = if are_blocks {
            Stored::blocks(entries).ok_or(DecodeError::Block)?
        } else {
            Stored::Plain(entries)
        };
        let outline = known.map_or_else(|| check(&header, keys, stored), Ok)?;
        Ok(Changeset {
            header,
            keys,
            entries: stored,
            outline,
            fragments: outline.fragments(entries)?,
            replorigin: outline.replorigin(entries)?,
        })
    }

    /// The decoded header.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The keys of the writeset.
    #[must_use]
    pub fn keys(&self) -> Keys<'a> {
        Keys::new(self.keys)
    }

    /// The entries in execution order. Reading them can't fail. Allocates memory if they were
    /// compressed.
    pub fn open(&self) -> Result<Opened<'a>, DecodeError> {
        let bytes = match self.entries {
            Stored::Plain(entries) => Cow::Borrowed(entries),
            Stored::Blocks(blocks, bytes) => Cow::Owned(open_blocks(blocks, bytes)?),
        };
        let all = 0..bytes.len();
        Ok(Opened::new(bytes, all))
    }

    /// The first valid message with this prefix among its own entries.
    #[must_use]
    pub fn message<T: Codec>(&self, wanted: &CStr) -> Option<T> {
        let opened = self.open().ok()?;
        opened.entries().find_map(|entry| match entry {
            Ok(Entry::Message { prefix, content }) if prefix == wanted => T::decoded(content),
            _ => None,
        })
    }

    /// Size of the entries when they are open.
    #[must_use]
    pub fn entries_bytes(&self) -> usize {
        match self.entries {
            Stored::Plain(entries) => entries.len(),
            Stored::Blocks(_, bytes) => bytes,
        }
    }

    /// Whether the entries are compressed.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        matches!(self.entries, Stored::Blocks(..))
    }

    /// The fragments that precede the entries, if any.
    #[must_use]
    pub fn fragments(&self) -> Option<FragmentList<'a>> {
        self.fragments
    }

    /// What [`Changeset::reopen`] needs.
    #[must_use]
    pub fn outline(&self) -> Outline {
        self.outline
    }

    /// Whether it changes the schema, or has a TRUNCATE among its own entries.
    #[must_use]
    pub fn may_remove_files(&self) -> bool {
        let truncates = |opened: Opened<'_>| {
            opened
                .entries()
                .any(|entry| matches!(entry, Ok(Entry::Truncate(..))))
        };
        self.header().flags & FLAG_SCHEMA != 0
            || self.outline().has_more && self.open().is_ok_and(truncates)
    }

    /// The replication origin of the transaction, if it has one.
    #[must_use]
    pub fn replorigin(&self) -> Option<ReplOrigin<'a>> {
        self.replorigin
    }
}

impl<'a> Stored<'a> {
    /// Reads the size of the entries, and the blocks after it.
    fn blocks(bytes: &'a [u8]) -> Option<Stored<'a>> {
        let (entries, blocks) = varint::read(bytes)?;
        let entries = usize::try_from(entries).ok()?;
        can_be_blocks(blocks.len(), entries).then_some(Stored::Blocks(blocks, entries))
    }
}

/// Checks all keys, and the entries unless they are compressed.
fn check(header: &Header, keys: &[u8], entries: Stored<'_>) -> Result<Outline, DecodeError> {
    if Keys::new(keys).check().ok_or(DecodeError::Key)? > CHANGESET_KEYS_MAX {
        return Err(DecodeError::TooBig);
    }
    let mut outline = match entries {
        Stored::Plain(entries) => Outline::of(entries)?,
        Stored::Blocks(..) => Outline::default(),
    };
    outline.has_more |= header.flags & FLAG_SCHEMA != 0;
    Ok(outline)
}

/// Decompresses the blocks of a changeset, which must contain `bytes` bytes of entries about rows.
pub(super) fn open_blocks(blocks: &[u8], bytes: usize) -> Result<Vec<u8>, DecodeError> {
    let entries = compress::decompress(blocks, bytes)?;
    if Outline::of(&entries)? == Outline::default() {
        Ok(entries)
    } else {
        Err(DecodeError::Block)
    }
}
