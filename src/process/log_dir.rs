//! The disk that has the group log, for any process of the server.

use crate::pg::{latch, shmem};
use pgr_core::datadir::group_file::DIR;
use pgr_core::datadir::room;
use pgr_core::runtime::start::LOG_DIR;
use std::path::{Path, PathBuf};

/// The folder of the log.
#[must_use]
pub fn path() -> PathBuf {
    Path::new(shmem::DATA_DIR).join(DIR).join(LOG_DIR)
}

/// Whether a test simulates a full disk.
#[must_use]
pub fn seems_full() -> bool {
    latch::is_attached(c"replication-log-full")
}

/// Free bytes on that disk, or `None` if they can't be determined.
#[must_use]
pub fn free_bytes() -> Option<u64> {
    match seems_full() {
        true => Some(0),
        false => room::free_bytes(&path()),
    }
}
