//! Shares blocks of the pool with the coordinator, so that changesets are sent from where workers
//! have put them.
//!
//! A message is kept until the group has ordered it, which can take any time. So only a small part
//! of the pool is shared. What is beyond that is copied, and its blocks are free at once. So are
//! small changesets.

use super::pool::{Chain, Class, Pool};
use crate::gcs::Chunks;
use crate::limits::SHARED_FROM_BYTES;
use bytes::Bytes;
use std::sync::Arc;

/// At most one in this many of the local blocks is shared.
const SHARED_MAX_ONE_IN: usize = 16;

/// Turns chains of local blocks into bytes.
#[derive(Debug)]
pub struct ZeroCopy {
    /// Each shared block has a reference, so these count the blocks.
    pool: Arc<SendPool>,
    all_blocks: usize,
}

#[derive(Debug)]
struct SendPool(Pool<'static>);

// SAFETY: processes share the pool already. Threads need nothing else: its state is atomic, and
// each block has one owner.
unsafe impl Send for SendPool {}
// SAFETY: as above.
unsafe impl Sync for SendPool {}

/// A block that is freed when nobody needs its bytes any more.
struct SharedBlock {
    pool: Arc<SendPool>,
    /// A chain of one block.
    block: Chain,
}

impl AsRef<[u8]> for SharedBlock {
    fn as_ref(&self) -> &[u8] {
        self.pool.0.pieces(self.block).next().unwrap_or_default()
    }
}

impl Drop for SharedBlock {
    fn drop(&mut self) {
        self.pool.0.free(self.block);
    }
}

impl ZeroCopy {
    /// Nothing is shared yet.
    #[must_use]
    pub fn new(pool: Pool<'static>) -> ZeroCopy {
        ZeroCopy {
            all_blocks: pool.total_blocks(Class::Local) as usize,
            pool: Arc::new(SendPool(pool)),
        }
    }

    /// Takes over a chain that the caller owns.
    #[must_use]
    pub fn bytes(&self, chain: Chain) -> Chunks {
        let pool = self.pool.0;
        if !self.shares(chain) {
            let copy = pool.copy(chain);
            pool.free(chain);
            return copy.into();
        }
        let share = |block| {
            let pool = self.pool.clone();
            Bytes::from_owner(SharedBlock { pool, block })
        };
        pool.split(chain).map(share).collect()
    }

    fn shares(&self, chain: Chain) -> bool {
        let shared = Arc::strong_count(&self.pool) - 1;
        chain.len as usize >= SHARED_FROM_BYTES
            && shared + chain.blocks as usize <= self.all_blocks / SHARED_MAX_ONE_IN
            && self.pool.0.free_blocks(Class::Local) as usize >= self.all_blocks / 2
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;
    use crate::changeset::sink::Sink;
    use crate::limits::POOL_BLOCK_BYTES;
    use crate::shmem::layout::tests::Region;
    use crate::shmem::{ChainWriter, SlotNo};

    /// A chain of so many blocks, and its bytes.
    fn chain(pool: Pool, blocks: usize) -> (Chain, Vec<u8>) {
        let bytes = (1..blocks * POOL_BLOCK_BYTES).map(|i| (i % 251) as u8);
        let bytes: Vec<u8> = bytes.collect();
        let mut writer = ChainWriter::new(pool, Class::Local, SlotNo(1));
        writer.append(&bytes).expect("room");
        (writer.finish(), bytes)
    }

    #[test]
    fn blocks_are_shared_until_their_last_user_is_gone() {
        let region = Region::new(4, 200);
        let pool = region.shared().pool();
        let (zero_copy, all) = (ZeroCopy::new(pool), pool.free_blocks(Class::Local));
        let (chain, bytes) = chain(pool, 3);
        let places: Vec<_> = pool.pieces(chain).map(<[u8]>::as_ptr).collect();
        let shared = zero_copy.bytes(chain);
        assert!(shared.equals(&bytes));
        assert!(shared.as_slice().iter().map(|c| c.as_ptr()).eq(places));
        let in_a_frame = shared.as_slice()[1].slice(5..9);
        assert_eq!(pool.free_blocks(Class::Local), all - 3);
        drop(shared);
        assert_eq!(pool.free_blocks(Class::Local), all - 1);
        drop(in_a_frame);
        assert_eq!(pool.free_blocks(Class::Local), all);
    }

    #[test]
    fn messages_that_wait_for_long_keep_a_small_part_of_the_pool() {
        let region = Region::new(4, 200);
        let pool = region.shared().pool();
        let (zero_copy, all) = (ZeroCopy::new(pool), pool.free_blocks(Class::Local));
        let take = || {
            let (chain, bytes) = chain(pool, 1);
            let taken = zero_copy.bytes(chain);
            assert!(taken.equals(&bytes));
            taken
        };
        let waiting: Vec<Chunks> = (0..2 * all).map(|_| take()).collect();
        assert_eq!(pool.free_blocks(Class::Local), all - all / 16);
        drop(waiting);

        let (large, _) = chain(pool, all as usize / 2 + 1);
        let _beside_it = take();
        pool.free(large);
        assert_eq!(pool.free_blocks(Class::Local), all, "memory was short");
    }
}
