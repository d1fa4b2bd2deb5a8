//! Tuples in a changeset.

/// A tuple, or the part of it that is replicated. The null bitmap and the attributes have the same
/// bytes as in the heap (`t_bits`, and the data from `t_hoff` on). No value is stored out of line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TupleBytes<'a> {
    /// Number of stored attributes, as returned by `HeapTupleHeaderGetNatts`.
    pub natts: u16,
    /// The null bitmap (`t_bits`): a bit for each attribute, set if it is not null. `None` if no
    /// attribute is null.
    pub bitmap: Option<&'a [u8]>,
    /// Bytes of the attributes. Offsets are relative to the start of a heap tuple's data, which is
    /// maximally aligned. A slice of a changeset is not aligned, so it must be copied to aligned
    /// memory.
    pub data: &'a [u8],
}

/// Size of a bitmap with one bit for each attribute (`BITMAPLEN`).
#[must_use]
pub const fn bitmap_bytes(natts: u16) -> usize {
    (natts as usize).div_ceil(8)
}

/// The columns that an update changed. Bit `i % 8` of byte `i / 8` stands for attribute number `i +
/// 1`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bitmap<'a>(pub &'a [u8]);

impl Bitmap<'_> {
    /// Whether the bit of this attribute (from 0) is set.
    #[must_use]
    pub fn has(self, i: usize) -> bool {
        self.0.get(i / 8).is_some_and(|b| b & (1 << (i % 8)) != 0)
    }
}
