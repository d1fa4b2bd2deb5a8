//! What a changeset has beside rows, and where. The coordinator finds that when it checks the
//! changeset, and passes it on. So no helper has to check or search the same bytes again.

use super::entry::{Entries, Entry, ReplOrigin};
use super::error::DecodeError;
use super::fragment_list::FragmentList;
use crate::codec::fields;
use crate::limits::CHANGESET_BYTES_MAX;

/// Bits of a place in [`Outline::to_bits`].
const PLACE_BITS: u32 = 31;
const _: () = assert!(CHANGESET_BYTES_MAX < 1 << PLACE_BITS);

/// The outline of one changeset. A place is the number of bytes from an entry to the end of the
/// changeset, or 0 if there is no such entry. By default, it has only rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outline {
    replorigin: u32,
    fragments: u32,
    /// It changes the schema, or has further kinds of entries, such as notifications.
    pub(super) has_more: bool,
}

fields!(Outline {
    replorigin,
    fragments,
    has_more
});

impl Outline {
    /// Checks all entries.
    pub(super) fn of(bytes: &[u8]) -> Result<Outline, DecodeError> {
        let (mut outline, mut entries) = (Outline::default(), Entries::new(bytes));
        loop {
            let place = entries.bytes_left() as u32;
            let Some(entry) = entries.next() else {
                return Ok(outline);
            };
            if outline.fragments != 0 {
                return Err(DecodeError::Length);
            }
            match entry? {
                Entry::Fragments(_) => outline.fragments = place,
                Entry::ReplOrigin(_) if outline.replorigin != 0 => return Err(DecodeError::Length),
                Entry::ReplOrigin(_) => outline.replorigin = place,
                entry => outline.has_more |= !entry.is_about_rows(),
            }
        }
    }

    /// Whether the changeset has all its entries itself, and only changes rows. It may have a
    /// replication origin.
    #[must_use]
    pub fn has_only_rows(self) -> bool {
        !self.has_more && self.fragments == 0
    }

    /// The replication origin in the changeset that ends with these bytes.
    pub fn replorigin(self, bytes: &[u8]) -> Result<Option<ReplOrigin<'_>>, DecodeError> {
        match entry_at(bytes, self.replorigin)? {
            None => Ok(None),
            Some(Entry::ReplOrigin(replorigin)) => Ok(Some(replorigin)),
            Some(_) => Err(DecodeError::Length),
        }
    }

    /// The list of fragments in the changeset that ends with these bytes.
    pub(super) fn fragments(self, bytes: &[u8]) -> Result<Option<FragmentList<'_>>, DecodeError> {
        match entry_at(bytes, self.fragments)? {
            None => Ok(None),
            Some(Entry::Fragments(list)) => Ok(Some(list)),
            Some(_) => Err(DecodeError::Length),
        }
    }

    /// The form for an imessage.
    #[must_use]
    pub fn to_bits(self) -> u64 {
        let places = u64::from(self.fragments) << PLACE_BITS | u64::from(self.replorigin);
        places << 1 | u64::from(self.has_more)
    }

    /// Reverses [`Outline::to_bits`].
    #[must_use]
    pub fn from_bits(bits: u64) -> Outline {
        let place = |bits: u64| (bits % (1 << PLACE_BITS)) as u32;
        Outline {
            replorigin: place(bits >> 1),
            fragments: place(bits >> (1 + PLACE_BITS)),
            has_more: bits & 1 != 0,
        }
    }
}

#[inline]
fn entry_at(bytes: &[u8], place: u32) -> Result<Option<Entry<'_>>, DecodeError> {
    if place == 0 {
        return Ok(None);
    }
    let at = bytes.len().checked_sub(place as usize);
    let rest = &bytes[at.ok_or(DecodeError::Length)?..];
    Entries::new(rest).next().transpose()
}
