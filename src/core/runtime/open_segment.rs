//! The segment of the group log that is being written.
//!
//! An append is one write with `O_DIRECT | O_DSYNC`, for which io_uring needs no worker thread, and
//! the kernel no new pages. Large entries go through the page cache, because fragments are read
//! again soon. Either way whole blocks are written once the last one is known. So what reaches the
//! disk never depends on a cached page that a direct write has outdated.

use super::backend::{Flush, Op};
use super::direct::{self, BLOCK_BYTES};
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::path::Path;
use std::rc::Rc;

/// Largest entry that is written directly.
const DIRECT_ENTRY_BYTES_MAX: usize = 32 << 10;
/// Largest direct write. It needs an aligned copy.
const DIRECT_BYTES_MAX: usize = 4 << 20;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

pub struct OpenSegment {
    pub number: u64,
    size: u64,
    buffered: Rc<File>,
    /// `None` if the file system has no direct I/O of such blocks.
    direct: Option<Rc<File>>,
    /// Where the last append ended, and the bytes of its last block up to there, as far as they are
    /// known.
    end: u64,
    tail: Bytes,
    /// Whether all earlier appends are durable. A direct write makes only itself so.
    is_synced: bool,
}

impl OpenSegment {
    /// `is_new` says that the segment is durable, and has no appends yet.
    pub fn new(
        number: u64,
        path: &Path,
        buffered: Rc<File>,
        is_new: bool,
    ) -> io::Result<OpenSegment> {
        Ok(OpenSegment {
            number,
            size: buffered.metadata()?.len(),
            buffered,
            direct: direct::open(path).ok().map(Rc::new),
            end: 0,
            tail: Bytes::new(),
            is_synced: is_new,
        })
    }

    /// The operation for an append, whose largest entry has `entry_bytes`. The one before it must
    /// have succeeded.
    pub fn append(
        &mut self,
        mut offset: u64,
        mut data: Vec<Bytes>,
        mut flush: Flush,
        entry_bytes: usize,
    ) -> Op {
        let was_synced = std::mem::replace(&mut self.is_synced, flush != Flush::No);
        let mut file = self.buffered.clone();
        if !data.is_empty() {
            if offset == self.end {
                offset -= self.tail.len() as u64;
                data.insert(0, self.tail.clone());
            }
            self.end = offset + data.iter().map(|piece| piece.len() as u64).sum::<u64>();
            self.tail = last_bytes(&data, self.end as usize % BLOCK_BYTES);
            let until = self.end.next_multiple_of(BLOCK_BYTES as u64).min(self.size);
            data.push(Bytes::from_static(
                &ZEROS[..until.saturating_sub(self.end) as usize],
            ));
            let bytes: usize = data.iter().map(Bytes::len).sum();
            if let Some(direct) = &self.direct
                && was_synced
                && entry_bytes <= DIRECT_ENTRY_BYTES_MAX
                && bytes <= DIRECT_BYTES_MAX
                && bytes.is_multiple_of(BLOCK_BYTES)
                && offset.is_multiple_of(BLOCK_BYTES as u64)
            {
                (file, data, flush) = (direct.clone(), vec![direct::aligned(&data)], Flush::No);
            }
        }
        Op::Write {
            file,
            offset,
            data,
            flush,
        }
    }
}

/// A copy of the last `count` bytes, or of all if there are fewer.
fn last_bytes(data: &[Bytes], count: usize) -> Bytes {
    let mut skipped = data
        .iter()
        .map(Bytes::len)
        .sum::<usize>()
        .saturating_sub(count);
    let mut last = Vec::with_capacity(count);
    for piece in data {
        last.extend_from_slice(&piece[skipped.min(piece.len())..]);
        skipped = skipped.saturating_sub(piece.len());
    }
    last.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn segment(size: usize) -> OpenSegment {
        let file = || Rc::new(File::open("/dev/null").unwrap());
        OpenSegment {
            number: 1,
            size: size as u64,
            buffered: file(),
            direct: Some(file()),
            end: 0,
            tail: Bytes::new(),
            is_synced: false,
        }
    }

    #[test]
    fn small_entries_are_direct_once_their_block_is_known() {
        let (mut segment, mut end) = (segment(16 << 20), 100);
        let mut is_direct = |entry: usize, count: usize| {
            let op = segment.append(
                end,
                vec![vec![1; entry * count].into()],
                Flush::Content,
                entry,
            );
            end += (entry * count) as u64;
            matches!(op, Op::Write { file, .. } if !Rc::ptr_eq(&file, &segment.buffered))
        };
        let are_direct = [100, 100, 4000, 100, 40_000, 100].map(|bytes| is_direct(bytes, 1));
        assert_eq!(are_direct, [false, false, false, true, false, true]);
        assert!(is_direct(100, 10_000) && !is_direct(100, 50_000));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_disk_has_exactly_what_was_appended_and_flushed(
            before in 0..9000usize,
            spare in 0..9000usize,
            appends in prop::collection::vec((prop_oneof![0..300usize, 0..40_000usize], prop::bool::weighted(0.8)), 1..30),
        ) {
            let size = before + appends.iter().map(|a| a.0).sum::<usize>() + spare;
            let mut wanted = vec![255; before];
            wanted.resize(size, 0);
            let (mut segment, mut end) = (segment(size), before);
            let (mut disk, mut cached) = (wanted.clone(), Vec::new());
            for (value, (bytes, flushes)) in (1..).zip(appends) {
                wanted[end..end + bytes].fill(value);
                let pieces = wanted[end..end + bytes].chunks(1000).map(Bytes::copy_from_slice).collect();
                let flush = if flushes { Flush::Content } else { Flush::No };
                let Op::Write { file, offset, data, flush } = segment.append(end as u64, pieces, flush, bytes) else {
                    unreachable!()
                };
                end += bytes;
                let mut store = |(at, bytes): (usize, Vec<u8>)| disk[at..at + bytes.len()].copy_from_slice(&bytes);
                if Rc::ptr_eq(&file, &segment.buffered) {
                    cached.push((offset as usize, data.concat()));
                } else {
                    let units = [offset as usize, data[0].len(), data[0].as_ptr().addr()];
                    prop_assert_eq!(units.map(|n| n % BLOCK_BYTES), [0; 3]);
                    store((offset as usize, data.concat()));
                }
                if flush != Flush::No {
                    cached.drain(..).for_each(store);
                }
                prop_assert!(!flushes || disk == wanted);
            }
        }
    }
}
