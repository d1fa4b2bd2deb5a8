//! Fragments: entries of a large transaction that are sent ahead of its changeset.
//!
//! Each fragment can be read alone, because it opens its relation. The list at the end of the
//! changeset says which fragments count, and how many bytes of each. Some members apply fragments
//! before the changeset arrives. So each fragment also says which of the previous ones still count.

use super::compress::{self, Opened, can_be_blocks};
use super::entry::{Entries, Entry};
use super::error::DecodeError;
use std::borrow::Cow;

pub use super::fragment_list::{
    COUNTED_BYTES, Counted, FRAGMENTS_OF_BYTES, FragmentList, FragmentsOf,
};

/// Size of a fragment's header. `FORMAT.md` defines its fields.
pub const FRAGMENT_HEADER_BYTES: usize = FRAGMENTS_OF_BYTES + 4 + COUNTED_BYTES + 4 + 4;

/// Header of a fragment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FragmentHead {
    /// The transaction.
    pub of: FragmentsOf,
    /// Number of the fragment.
    pub number: u32,
    /// The last previous fragment that still counts, and its bytes that count. `None` if none does.
    pub after: Option<Counted>,
    /// Size of its entries before compression.
    pub bytes: u32,
}

/// The header of a fragment. `rest` are its entries or their compressed blocks.
#[must_use]
pub fn fragment_header(head: FragmentHead, rest: &[u8]) -> [u8; FRAGMENT_HEADER_BYTES] {
    let FragmentHead {
        of,
        number,
        after,
        bytes,
    } = head;
    let mut out = [0; FRAGMENT_HEADER_BYTES];
    let mut at = 0;
    let mut put = |bytes: &[u8]| {
        out[at..at + bytes.len()].copy_from_slice(bytes);
        at += bytes.len();
    };
    put(&of.encode());
    put(&number.to_le_bytes());
    put(&after.map_or([0; COUNTED_BYTES], Counted::encode));
    put(&bytes.to_le_bytes());
    let mut crc = crc32fast::Hasher::new();
    crc.update(&out);
    crc.update(rest);
    out[FRAGMENT_HEADER_BYTES - 4..].copy_from_slice(&crc.finalize().to_le_bytes());
    out
}

/// Decodes the header of a fragment. Returns `None` if it contradicts the fragment's length.
#[must_use]
pub fn fragment_head(fragment: &[u8]) -> Option<FragmentHead> {
    decode_header(fragment.first_chunk()?, fragment.len())
}

/// Like [`fragment_head`], for a fragment of `len` bytes that begins with `header`.
#[must_use]
pub fn decode_header(header: &[u8; FRAGMENT_HEADER_BYTES], len: usize) -> Option<FragmentHead> {
    let rest = len.checked_sub(FRAGMENT_HEADER_BYTES)?;
    let of = FragmentsOf::decode(header.first_chunk()?);
    let numbers = &header[FRAGMENTS_OF_BYTES..];
    let after = Counted::decode(*numbers[4..].first_chunk()?);
    let bytes = u32::from_le_bytes(*numbers[4 + COUNTED_BYTES..].first_chunk()?);
    let entries = bytes as usize;
    let whole = rest == entries || can_be_blocks(rest, entries);
    whole.then_some(FragmentHead {
        of,
        number: u32::from_le_bytes(*numbers.first_chunk()?),
        after: (after.bytes > 0).then_some(after),
        bytes,
    })
}

/// Whether the first entries of a fragment contain a step of a schema change. This is a hint only:
/// steps can come later, too.
#[must_use]
pub fn begins_schema_change(fragment: &[u8]) -> bool {
    let beginning = fragment_head(fragment).and_then(|head| {
        compress::beginning(&fragment[FRAGMENT_HEADER_BYTES..], head.bytes as usize)
    });
    beginning.is_some_and(|bytes| {
        let mut entries = Entries::new(&bytes).map_while(Result::ok);
        entries.any(|entry| matches!(entry, Entry::Schema(_)))
    })
}

/// Updates the list of fragments that count when another one arrives. A fragment without entries
/// only removes others. Returns false if the fragment that it follows is not in the list.
#[must_use]
pub fn count(list: &mut Vec<Counted>, head: FragmentHead) -> bool {
    let left = match head.after {
        None => 0,
        Some(last) => match list.binary_search_by_key(&last.number, |c| c.number) {
            Ok(at) if last.bytes <= list[at].bytes => {
                list[at] = last;
                at + 1
            }
            _ => return false,
        },
    };
    list.truncate(left);
    let FragmentHead { number, bytes, .. } = head;
    if bytes > 0 {
        list.push(Counted { number, bytes });
    }
    true
}

/// The entries of a fragment that count. Checks the fragment, and allocates memory if it was
/// compressed.
pub fn open<'a>(
    fragment: impl Into<Cow<'a, [u8]>>,
    counted: Counted,
) -> Result<Opened<'a>, DecodeError> {
    let fragment = fragment.into();
    let head = fragment_head(&fragment).ok_or(DecodeError::Length)?;
    let (header, rest) = fragment.split_at(FRAGMENT_HEADER_BYTES);
    if fragment_header(head, rest) != *header {
        return Err(DecodeError::Checksum);
    }
    if head.number != counted.number || head.bytes < counted.bytes {
        return Err(DecodeError::Length);
    }
    let (bytes, counting) = (head.bytes as usize, counted.bytes as usize);
    if rest.len() < bytes {
        let entries = compress::decompress(rest, bytes)?;
        return Ok(Opened::new(Cow::Owned(entries), 0..counting));
    }
    let range = FRAGMENT_HEADER_BYTES..FRAGMENT_HEADER_BYTES + counting;
    Ok(Opened::new(fragment, range))
}
