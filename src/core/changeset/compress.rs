//! Compresses entries into LZ4 blocks, if these are much shorter.

use super::entry::Entries;
use super::error::DecodeError;
use super::sink::Sink;
use crate::limits::CHANGESET_BYTES_MAX;
use crate::writeset::varint::{self, VARINT_BYTES_MAX};
use lz4_flex::block;
use std::borrow::Cow;
use std::ops::Range;

/// Bytes of entries in each block except the last; part of the format. The limit keeps the extra
/// memory small. Up to 64 kB, LZ4 also uses a smaller table, and loses no matches.
pub(super) const BLOCK_BYTES: usize = 60 << 10;
/// Maximum ratio of LZ4 compression.
const RATIO_MAX: usize = 255;

/// Appends a range of entries to `to` as blocks, if the blocks are at least one eighth shorter. If
/// the first block is not, the others are not tried.
pub fn compress<S: Sink>(entries: &S, range: Range<usize>, to: Vec<u8>) -> Option<Vec<u8>> {
    let (bytes, most) = (range.len(), range.len().min(BLOCK_BYTES));
    let mut blocks = Blocks {
        entries: Vec::with_capacity(most),
        block: vec![0; block::get_maximum_output_size(most)],
        start: to.len(),
        to,
    };
    let mut done = Some(());
    entries.each_of(range, &mut |piece| {
        done = done.and_then(|()| blocks.push(piece));
    });
    done.and_then(|()| blocks.end())?;
    can_be_blocks(blocks.bytes(), bytes).then_some(blocks.to)
}

/// State of a compression.
struct Blocks {
    /// Entries of the next block.
    entries: Vec<u8>,
    /// Buffer for the compressed block.
    block: Vec<u8>,
    to: Vec<u8>,
    /// Start of the blocks in `to`.
    start: usize,
}

impl Blocks {
    fn bytes(&self) -> usize {
        self.to.len() - self.start
    }

    fn push(&mut self, mut piece: &[u8]) -> Option<()> {
        while self.entries.len() + piece.len() >= BLOCK_BYTES {
            let (whole, rest) = piece.split_at(BLOCK_BYTES - self.entries.len());
            self.entries.extend_from_slice(whole);
            self.end()?;
            piece = rest;
        }
        self.entries.extend_from_slice(piece);
        Some(())
    }

    /// Writes a block, if there are entries for it.
    fn end(&mut self) -> Option<()> {
        if self.entries.is_empty() {
            return Some(());
        }
        let bytes = block::compress_into(&self.entries, &mut self.block).ok()?;
        if self.bytes() == 0 && !can_be_blocks(bytes, self.entries.len()) {
            return None;
        }
        let mut number = [0; VARINT_BYTES_MAX];
        let len = varint::write(bytes as u64, &mut number);
        self.to.extend_from_slice(&number[..len]);
        self.to.extend_from_slice(&self.block[..bytes]);
        self.entries.clear();
        Some(())
    }
}

/// Whether blocks of `bytes` bytes can contain `entries` bytes. Checked before memory is allocated
/// for the entries.
#[must_use]
pub(super) fn can_be_blocks(bytes: usize, entries: usize) -> bool {
    let saves = entries > 0 && bytes + entries.div_ceil(8) <= entries;
    saves && entries <= CHANGESET_BYTES_MAX && entries.div_ceil(RATIO_MAX) <= bytes
}

/// Decompresses blocks with `entries` bytes of entries.
pub(super) fn decompress(blocks: &[u8], entries: usize) -> Result<Vec<u8>, DecodeError> {
    let mut out = vec![0; entries];
    let mut rest = blocks;
    for part in out.chunks_mut(BLOCK_BYTES) {
        rest = decompress_first(rest, part).ok_or(DecodeError::Block)?;
    }
    if rest.is_empty() {
        Ok(out)
    } else {
        Err(DecodeError::Block)
    }
}

/// The first entries, in as many bytes as the first block has.
pub(super) fn beginning(rest: &[u8], entries: usize) -> Option<Cow<'_, [u8]>> {
    let most = entries.min(BLOCK_BYTES);
    if rest.len() == entries {
        return Some(Cow::Borrowed(&rest[..most]));
    }
    let mut part = vec![0; most];
    decompress_first(rest, &mut part)?;
    Some(Cow::Owned(part))
}

/// Decompresses the first block into `part`, and returns the remaining blocks.
fn decompress_first<'a>(blocks: &'a [u8], part: &mut [u8]) -> Option<&'a [u8]> {
    let (bytes, rest) = varint::read(blocks)?;
    let (block, rest) = rest.split_at_checked(usize::try_from(bytes).ok()?)?;
    let filled = block::decompress_into(block, part).ok()?;
    (filled == part.len()).then_some(rest)
}

/// Entries that can be read, after decompression if necessary.
#[derive(Debug)]
pub struct Opened<'a> {
    bytes: Cow<'a, [u8]>,
    entries: Range<usize>,
}

impl<'a> Opened<'a> {
    /// The entries in this range of `bytes`.
    pub(super) fn new(bytes: Cow<'a, [u8]>, entries: Range<usize>) -> Opened<'a> {
        Opened { bytes, entries }
    }

    /// Iterator over the entries.
    #[must_use]
    pub fn entries(&self) -> Entries<'_> {
        Entries::new(self.bytes())
    }

    /// The bytes of all entries.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[self.entries.clone()]
    }
}
