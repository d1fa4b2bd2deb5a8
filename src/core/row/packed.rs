//! Rows of a table, one after the other, for a server that takes a copy of the table.
//!
//! Each row, little endian: number of attributes (u16), whether there is a null bitmap (u8), length
//! of the data (u32), the bitmap, the data. All rows together are one LZ4 block after their length
//! (u32).

use super::tuple::{TupleBytes, bitmap_bytes};
use lz4_flex::block;

/// Maximum ratio of LZ4 compression.
const RATIO_MAX: usize = 255;

/// The bytes are not rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damaged;

/// Appends a row.
pub fn push(rows: &mut Vec<u8>, row: &TupleBytes<'_>) {
    rows.extend_from_slice(&row.natts.to_le_bytes());
    rows.push(row.bitmap.is_some().into());
    rows.extend_from_slice(&(row.data.len() as u32).to_le_bytes());
    rows.extend_from_slice(row.bitmap.unwrap_or_default());
    rows.extend_from_slice(row.data);
}

/// Compresses rows.
#[must_use]
pub fn compress(rows: &[u8]) -> Vec<u8> {
    let mut bytes = (rows.len() as u32).to_le_bytes().to_vec();
    bytes.resize(4 + block::get_maximum_output_size(rows.len()), 0);
    let length =
        block::compress_into(rows, &mut bytes[4..]).expect("there is room for the worst case");
    bytes.truncate(4 + length);
    bytes
}

/// Reverses [`compress`].
pub fn decompress(bytes: &[u8]) -> Result<Vec<u8>, Damaged> {
    let (length, block) = bytes.split_first_chunk().ok_or(Damaged)?;
    let length = u32::from_le_bytes(*length) as usize;
    if length / RATIO_MAX > block.len() {
        return Err(Damaged);
    }
    let mut rows = vec![0; length];
    let filled = block::decompress_into(block, &mut rows).map_err(|_| Damaged)?;
    (filled == length).then_some(rows).ok_or(Damaged)
}

/// Iterator over rows. It ends after the first error.
pub struct Rows<'a>(pub &'a [u8]);

impl<'a> Rows<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(bytes)?;
        self.0 = rest;
        Some(taken)
    }

    fn row(&mut self) -> Option<TupleBytes<'a>> {
        let natts = u16::from_le_bytes(self.take(2)?.try_into().ok()?);
        let has_bitmap = match self.take(1)? {
            [flag @ 0..=1] => *flag == 1,
            _ => return None,
        };
        let length = u32::from_le_bytes(self.take(4)?.try_into().ok()?) as usize;
        let bitmap = if has_bitmap {
            Some(self.take(bitmap_bytes(natts))?)
        } else {
            None
        };
        Some(TupleBytes {
            natts,
            bitmap,
            data: self.take(length)?,
        })
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<TupleBytes<'a>, Damaged>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let row = self.row().ok_or(Damaged);
        if row.is_err() {
            self.0 = &[];
        }
        Some(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn rows_come_back(rows in prop::collection::vec((0..40u16, any::<bool>(), prop::collection::vec(any::<u8>(), 0..200)), 0..20)) {
            let bitmaps: Vec<Vec<u8>> = rows.iter().map(|(natts, ..)| vec![0x5a; bitmap_bytes(*natts)]).collect();
            let rows: Vec<TupleBytes> = rows
                .iter()
                .zip(&bitmaps)
                .map(|((natts, nulls, data), bitmap)| TupleBytes {
                    natts: *natts,
                    bitmap: nulls.then_some(bitmap),
                    data,
                })
                .collect();
            let mut packed = Vec::new();
            rows.iter().for_each(|row| push(&mut packed, row));
            let packed = decompress(&compress(&packed)).expect("rows");
            let read: Result<Vec<_>, _> = Rows(&packed).collect();
            prop_assert_eq!(read.expect("rows"), rows);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = decompress(&bytes);
            prop_assert!(Rows(&bytes).count() <= bytes.len());
        }
    }

    #[test]
    fn what_is_cut_off_is_refused() {
        let row = TupleBytes {
            natts: 3,
            bitmap: Some(&[5]),
            data: b"data",
        };
        let mut packed = Vec::new();
        push(&mut packed, &row);
        for length in 1..packed.len() {
            assert_eq!(
                Rows(&packed[..length]).next(),
                Some(Err(Damaged)),
                "{length}"
            );
        }
        let whole = compress(&packed);
        assert_eq!(decompress(&whole[..3]), Err(Damaged));
        assert_eq!(decompress(&[0xff; 8]), Err(Damaged));
    }
}
