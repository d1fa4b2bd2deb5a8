//! Writes the fields of entries.

use super::entry::{IndexEntries, TUPLE_BITMAP, TUPLE_CHANGED, TUPLE_SHIFT, TUPLE_SHORT};
use super::sink::{Full, Sink};
use crate::row::tuple::{Bitmap, TupleBytes, bitmap_bytes};
use crate::writeset::varint::{self, VARINT_BYTES_MAX};

/// Writes directly into the sink. So no part of a row is copied first, and an error of PostgreSQL
/// can't leak memory.
pub(super) struct SinkWriter<'a, S: Sink> {
    pub(super) sink: &'a mut S,
}

impl<S: Sink> SinkWriter<'_, S> {
    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<(), Full> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.sink.append(bytes)
    }

    pub(super) fn varints<const N: usize>(&mut self, values: [u64; N]) -> Result<(), Full> {
        const { assert!(N <= 2) };
        let mut bytes = [0; 2 * VARINT_BYTES_MAX];
        let mut at = 0;
        for value in values {
            at += varint::write(value, &mut bytes[at..]);
        }
        self.put(&bytes[..at])
    }

    /// Writes a tuple of a relation with `natts` attributes. `FORMAT.md` defines the bytes.
    pub(super) fn tuple(&mut self, row: &TupleBytes<'_>, natts: u16) -> Result<(), Full> {
        assert!(row.natts <= natts, "a row of its relation");
        let length = (row.data.len() as u64) << TUPLE_SHIFT;
        let bitmap = if row.bitmap.is_some() {
            TUPLE_BITMAP
        } else {
            0
        };
        if row.natts < natts {
            self.varints([length | bitmap | TUPLE_SHORT, row.natts.into()])?;
        } else {
            self.varints([length | bitmap])?;
        }
        if let Some(bitmap) = row.bitmap {
            self.put(&bitmap[..bitmap_bytes(row.natts)])?;
        }
        self.put(row.data)
    }

    /// Writes a digest u32, the number of values, and the values as a tuple.
    pub(super) fn index_entries(&mut self, indexes: &IndexEntries<'_>) -> Result<(), Full> {
        let natts = indexes.values.natts;
        assert_ne!(natts, 0, "some index has a value");
        self.put(&indexes.digest.to_le_bytes())?;
        self.varints([natts.into()])?;
        self.tuple(&indexes.values, natts)
    }

    /// Writes the new tuple of an update. `FORMAT.md` defines the bytes.
    pub(super) fn changed_tuple(
        &mut self,
        row: &TupleBytes<'_>,
        changed: Bitmap<'_>,
    ) -> Result<(), Full> {
        let length = (row.data.len() as u64) << TUPLE_SHIFT;
        match row.bitmap.map(|b| &b[..changed.0.len()]) {
            None => self.varints([length])?,
            Some(bitmap) if bitmap == changed.0 => self.varints([length | TUPLE_CHANGED])?,
            Some(bitmap) => {
                self.varints([length | TUPLE_BITMAP])?;
                self.put(bitmap)?;
            }
        }
        self.put(row.data)
    }
}
