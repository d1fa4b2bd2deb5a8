//! Hash of a row, by which members compare their tables.

use super::image::{self, ComparedPart};
use super::layout::{self, Attrs, Malformed};
use rapidhash::v3::rapidhash_v3;

/// Of longer values only the size counts. They may be compressed or stored out of line.
const WHOLE_MAX: usize = 64;
/// An odd number without structure: 2^64 divided by the golden ratio.
pub const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Bytes of a change that choose whether it counts.
const HEAD_BYTES: usize = 32;

/// Whether the old row of a change is hashed. Of a table with many columns only some are, so that
/// hashes never cost much of a change. `change` has bytes that members have in common, and that
/// differ from one change of a row to the next.
#[must_use]
pub fn is_chosen(attrs: &Attrs, change: [&[u8]; 2]) -> bool {
    let one_in = attrs.movable().div_ceil(2) as u64;
    let head = |bytes: &[u8]| rapidhash_v3(&bytes[..bytes.len().min(HEAD_BYTES)]);
    one_in <= 1 || (head(change[0]) ^ head(change[1]).rotate_left(32)).is_multiple_of(one_in)
}

/// Hash of a row with all attributes of its table. It is the same however the values are stored.
/// `flat` returns the content of values that are compressed or stored out of line.
///
/// # Errors
/// If the row does not fit its table, or `flat` has an error.
pub fn hash<'a, E: From<Malformed>>(
    start: u64,
    attrs: &Attrs,
    bitmap: Option<&[u8]>,
    data: &'a [u8],
    mut flat: impl FnMut(&'a [u8]) -> Result<&'a [u8], E>,
) -> Result<u64, E> {
    // The attributes at known places are hashed together, with the zeros between them.
    let known = attrs.known(attrs.len(), bitmap);
    let end = known.last().map_or(0, |span| span.end as usize);
    let mut hash = start ^ data.get(..end).map_or(0, rapidhash_v3);
    layout::walk_on::<E>(attrs, known, bitmap, data, |attr, span| {
        let value = span.of(data).filter(|_| !attr.dropped);
        let value = match (attr.len, value) {
            (4, Some(&[a, b, c, d])) => u64::from(u32::from_le_bytes([a, b, c, d])),
            (8, Some(&[a, b, c, d, e, f, g, h])) => u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            _ => match image::part(attr, value, WHOLE_MAX) {
                ComparedPart::Null => MULTIPLIER,
                ComparedPart::Size(len) => len as u64,
                ComparedPart::Content(bytes) => rapidhash_v3(bytes),
                ComparedPart::Toasted(value) => rapidhash_v3(flat(value)?),
            },
        };
        hash = (hash ^ value).wrapping_mul(MULTIPLIER).rotate_left(29);
        Ok(())
    })?;
    Ok(hash)
}
