//! Comparison of whole rows, for tables without a replica identity.
//!
//! Two rows are equal if all their values have the same bytes, after decompression and detoasting.
//! Members may differ in the compression, in the place of storage, and in the length of headers. A
//! dropped column counts as null.

use super::layout::{Attr, Span};
use crate::writeset::hash::Digest;

const POINTER: u8 = 0x01;
/// Tag of a pointer to a value in a TOAST table (`VARTAG_ONDISK`).
const ON_DISK: u8 = 18;

/// The values of a row: their positions in its data.
#[derive(Clone, Copy)]
pub struct Values<'a> {
    /// Position of each column's value.
    pub spans: &'a [Span],
    /// Data of the row.
    pub data: &'a [u8],
}

impl<'a> Values<'a> {
    fn of(self, i: usize, attr: Attr) -> Option<&'a [u8]> {
        if attr.dropped {
            return None;
        }
        self.spans[i].of(self.data)
    }
}

/// The content of a value without its header. `None` if it is compressed or stored out of line.
#[must_use]
pub fn plain(attr: Attr, value: &[u8]) -> Option<&[u8]> {
    if attr.len != -1 {
        return Some(value);
    }
    let header = match *value.first()? {
        POINTER => return None,
        short if short & 1 == 1 => 1,
        long if long & 3 == 0 => 4,
        _ => return None,
    };
    value.get(header..)
}

/// Size of a value's content, no matter how it is stored. `None` if only the detoasted value can
/// tell.
fn plain_len(attr: Attr, value: &[u8]) -> Option<usize> {
    let number = |at: usize| Some(u32::from_le_bytes(value.get(at..at + 4)?.try_into().ok()?));
    match plain(attr, value) {
        Some(plain) => Some(plain.len()),
        None if value.first() == Some(&POINTER) => {
            // varatt_external: the size with a header.
            let whole = (value.get(1) == Some(&ON_DISK)).then(|| number(2))??;
            (whole as usize).checked_sub(4)
        }
        // varattrib_4b.va_compressed: the size, and two bits for the compression method.
        None => Some((number(4)? & 0x3fff_ffff) as usize),
    }
}

/// What counts of a value when rows are compared quickly.
pub enum ComparedPart<'a> {
    /// It is null.
    Null,
    /// It is longer than the limit, and only its size counts.
    Size(usize),
    /// Its content, in the form in which it is stored.
    Content(&'a [u8]),
    /// It must be detoasted first.
    Toasted(&'a [u8]),
}

/// The part of a value that counts; see [`digest`].
#[must_use]
pub fn part(attr: Attr, value: Option<&[u8]>, whole_max: usize) -> ComparedPart<'_> {
    let Some(value) = value else {
        return ComparedPart::Null;
    };
    match plain_len(attr, value) {
        Some(len) if len > whole_max => ComparedPart::Size(len),
        _ => plain(attr, value).map_or(ComparedPart::Toasted(value), ComparedPart::Content),
    }
}

/// Digest of a row. For values with more than `whole_max` bytes, only the size counts. `flat`
/// returns the content of values that are compressed or stored out of line.
pub fn digest<'a, E>(
    start: Digest,
    attrs: &[Attr],
    row: Values<'a>,
    whole_max: usize,
    mut flat: impl FnMut(&'a [u8]) -> Result<&'a [u8], E>,
) -> Result<u64, E> {
    let mut digest = start;
    for (i, attr) in attrs.iter().enumerate() {
        digest = match part(*attr, row.of(i, *attr), whole_max) {
            ComparedPart::Null => digest.number(0),
            ComparedPart::Size(len) => digest.number(1).number(len as u64),
            ComparedPart::Content(bytes) => digest.number(2).bytes(bytes),
            ComparedPart::Toasted(value) => digest.number(2).bytes(flat(value)?),
        };
    }
    Ok(digest.finish())
}

/// Whether two rows are equal.
pub fn same<'a, E>(
    attrs: &[Attr],
    one: Values<'a>,
    other: Values<'a>,
    mut flat: impl FnMut(&'a [u8]) -> Result<&'a [u8], E>,
) -> Result<bool, E> {
    // Values that need no detoasting are compared first.
    let mut left = Vec::new();
    for (i, attr) in attrs.iter().enumerate() {
        let (a, b) = match (one.of(i, *attr), other.of(i, *attr)) {
            (None, None) => continue,
            (Some(a), Some(b)) => (a, b),
            _ => return Ok(false),
        };
        match (plain(*attr, a), plain(*attr, b)) {
            (Some(a), Some(b)) if a == b => {}
            (Some(_), Some(_)) => return Ok(false),
            _ => match (plain_len(*attr, a), plain_len(*attr, b)) {
                (Some(a), Some(b)) if a != b => return Ok(false),
                _ => left.push((*attr, a, b)),
            },
        }
    }
    for (attr, a, b) in left {
        let a = plain(attr, a).map_or_else(|| flat(a), Ok)?;
        let b = plain(attr, b).map_or_else(|| flat(b), Ok)?;
        if a != b {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::super::hash;
    use super::super::layout::{self, Attrs, Malformed, Writer};
    use super::*;
    use std::convert::Infallible;

    const TEXT: Attr = Attr {
        len: -1,
        align: 4,
        by_value: false,
        dropped: false,
    };
    const INT4: Attr = Attr {
        len: 4,
        align: 4,
        by_value: true,
        dropped: false,
    };
    const GONE: Attr = Attr {
        dropped: true,
        ..INT4
    };

    fn short(text: &[u8]) -> Vec<u8> {
        [&[((text.len() as u8 + 1) << 1) | 1][..], text].concat()
    }

    fn long(text: &[u8]) -> Vec<u8> {
        let header = ((text.len() as u32 + 4) << 2).to_le_bytes();
        [&header[..], text].concat()
    }

    /// A compressed value in a simple test format: one byte, repeated `times` times.
    fn compressed(byte: u8, times: u32) -> Vec<u8> {
        let header = (9u32 << 2 | 2).to_le_bytes();
        [&header[..], &times.to_le_bytes()[..], &[byte][..]].concat()
    }

    /// A value stored out of line. The byte and its number are in the OIDs of the value and its
    /// table.
    fn elsewhere(byte: u8, times: u32) -> Vec<u8> {
        let size = (times + 4).to_le_bytes();
        [
            &[POINTER, ON_DISK][..],
            &size[..],
            &[0; 4],
            &[byte, 0, 0, 0],
            &[0; 4],
        ]
        .concat()
    }

    fn flat(value: &[u8]) -> Result<&[u8], Infallible> {
        let (byte, times) = if value[0] == POINTER {
            (value[10], plain_len(TEXT, value))
        } else {
            (value[8], plain_len(TEXT, value))
        };
        Ok(vec![byte; times.expect("known")].leak())
    }

    struct Row {
        attrs: Attrs,
        spans: Vec<Span>,
        bitmap: Option<Vec<u8>>,
        data: Vec<u8>,
    }

    impl Row {
        fn new(columns: &[(Attr, Option<Vec<u8>>)]) -> Row {
            let attrs: Attrs = columns.iter().map(|c| c.0).collect();
            let mut writer = Writer::new();
            for (attr, value) in columns {
                writer.push(*attr, value.as_deref());
            }
            let mut spans = Vec::new();
            let (bitmap, data) = (writer.bitmap(), writer.data());
            layout::walk(&attrs, attrs.len(), bitmap, data, &mut spans).expect("a row");
            Row {
                attrs,
                spans,
                bitmap: bitmap.map(<[u8]>::to_vec),
                data: data.to_vec(),
            }
        }

        fn values(&self) -> Values<'_> {
            Values {
                spans: &self.spans,
                data: &self.data,
            }
        }

        fn digest(&self, whole_max: usize) -> u64 {
            let Ok(digest) = digest(Digest::new(), &self.attrs, self.values(), whole_max, flat);
            digest
        }

        fn hash(&self) -> u64 {
            let flat = |value| Ok(flat(value).expect("infallible"));
            let hash =
                hash::hash::<Malformed>(0, &self.attrs, self.bitmap.as_deref(), &self.data, flat);
            hash.expect("a row")
        }

        fn is(&self, other: &Row) -> bool {
            let Ok(same) = same(&self.attrs, self.values(), other.values(), flat);
            let Ok(back) = super::same(&self.attrs, other.values(), self.values(), flat);
            assert_eq!(same, back);
            same
        }
    }

    fn text(value: Vec<u8>) -> Row {
        Row::new(&[(INT4, Some(vec![1, 2, 3, 4])), (TEXT, Some(value))])
    }

    #[test]
    fn a_row_is_the_same_however_its_values_are_stored() {
        let forms = [
            text(short(&[b'x'; 40])),
            text(long(&[b'x'; 40])),
            text(compressed(b'x', 40)),
            text(elsewhere(b'x', 40)),
        ];
        for one in &forms {
            for other in &forms {
                assert!(one.is(other));
                assert_eq!(one.hash(), other.hash());
                for whole_max in [0, 39, 40, usize::MAX] {
                    assert_eq!(one.digest(whole_max), other.digest(whole_max));
                }
            }
        }
    }

    #[test]
    fn a_row_differs_in_one_byte_a_length_or_a_null() {
        let rows = [
            text(short(&[b'x'; 40])),
            text(compressed(b'y', 40)),
            text(elsewhere(b'x', 41)),
            text(short(b"")),
            Row::new(&[(INT4, Some(vec![1, 2, 3, 4])), (TEXT, None)]),
            Row::new(&[(INT4, None), (TEXT, Some(short(&[b'x'; 40])))]),
            Row::new(&[(INT4, Some(vec![1, 2, 3, 5])), (TEXT, None)]),
        ];
        for (i, one) in rows.iter().enumerate() {
            for (j, other) in rows.iter().enumerate() {
                assert_eq!(one.is(other), i == j, "{i} {j}");
                let equal = one.digest(usize::MAX) == other.digest(usize::MAX);
                assert_eq!(equal, i == j, "{i} {j}");
                assert_eq!(one.hash() == other.hash(), i == j, "{i} {j}");
            }
        }
        assert_eq!(rows[0].digest(39), rows[1].digest(39));
    }

    #[test]
    fn what_is_left_of_a_dropped_column_does_not_count() {
        let row = |left: Option<Vec<u8>>| Row::new(&[(GONE, left), (TEXT, Some(short(b"a")))]);
        let (old, new) = (row(Some(vec![7, 7, 7, 7])), row(None));
        assert!(old.is(&new));
        assert_eq!(old.digest(usize::MAX), new.digest(usize::MAX));
        assert_eq!(old.hash(), new.hash());
    }
}
