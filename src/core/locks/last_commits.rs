//! When sessions of this member have last committed keys of deferrable unique values.
//! `src/worker/locks/deferrable.rs` says why that matters.

use super::key::Key;
use crate::ids::Gid;

/// Keys that share a place displace each other.
const PLACES: usize = 1024;

/// The last commits of some keys. All bytes 0 stand for none.
#[derive(Debug)]
#[repr(C)]
pub struct LastCommits([(Key, Gid); PLACES]);

impl Default for LastCommits {
    fn default() -> LastCommits {
        LastCommits([Default::default(); PLACES])
    }
}

impl LastCommits {
    pub(super) fn note(&mut self, key: Key, gid: Gid) {
        self.0[key.bucket(PLACES)] = (key, gid);
    }

    /// A GID at which a session has committed this key, or 0.
    #[must_use]
    pub fn of(&self, key: Key) -> Gid {
        match self.0[key.bucket(PLACES)] {
            (noted, gid) if noted == key => gid,
            _ => Gid::ZERO,
        }
    }
}
