//! The disk that has the group log, for any process of the server.

use crate::pg::{latch, shmem};
use nix::sys::statvfs::statvfs;
use pgr_core::datadir::group_file::DIR;
use std::path::Path;

/// Free bytes on that disk, or `None` if they can't be determined.
#[must_use]
pub fn free_bytes() -> Option<u64> {
    // Tests attach to this point to simulate a full disk.
    if latch::is_attached(c"replication-log-full") {
        return Some(0);
    }
    let dir = Path::new(shmem::DATA_DIR).join(DIR);
    let of = statvfs(&dir).ok()?;
    Some(of.blocks_available() * of.fragment_size())
}
