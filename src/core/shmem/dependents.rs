//! Helpers that wait until the GID on which their changeset depends is visible.
//!
//! Any number of helpers can wait for the same GID; a [`Turn`] has one waiter for each. Most GIDs
//! have no waiter at all. The process that makes such a GID visible then pays one load for each 64
//! helpers.

use super::sync::{Array, AtomicU32, AtomicU64, Ordering};
use super::turn::Turn;
use crate::ids::Gid;
use crate::limits::HELPERS_MAX;

/// Helpers are numbered from 0 to `HELPERS_MAX`.
const PLACES: usize = HELPERS_MAX + 1;
const WORDS: usize = PLACES.div_ceil(64);

/// The waiting helpers and the GIDs that they wait for.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Dependents {
    /// One bit for each helper that waits. The helper sets its bit after it has written the two
    /// fields below, and clears it itself. Sequentially consistent with the turn: either the helper
    /// sees the new GID, or the committer sees the bit.
    waiting: Array<AtomicU64, WORDS>,
    /// GID that must become visible. Written by the helper.
    wants: Array<AtomicU64, PLACES>,
    /// Process slot of the helper. Written by the helper.
    slots: Array<AtomicU32, PLACES>,
}

impl Dependents {
    /// Registers a helper as waiting for `gid`. Returns true if `gid` is visible already. Otherwise
    /// the helper sleeps on its latch, and checks [`Turn::passed`] whenever it wakes up.
    pub fn wait(&self, helper: u32, slot: u32, gid: Gid, visible: &Turn) -> bool {
        let helper = helper as usize;
        self.slots[helper].store(slot, Ordering::Relaxed);
        self.wants[helper].store(gid.0, Ordering::Relaxed);
        self.waiting[helper / 64].fetch_or(1 << (helper % 64), Ordering::SeqCst);
        // The load comes after the bit is set: either it sees a concurrent commit, or the committer
        // sees the bit.
        visible.passed() >= gid
    }

    /// Ends the helper's wait.
    pub fn done(&self, helper: u32) {
        let helper = helper as usize;
        self.waiting[helper / 64].fetch_and(!(1 << (helper % 64)), Ordering::SeqCst);
    }

    /// Calls `wake` with the slot of each helper that waited for `gid`, which has just become
    /// visible.
    pub fn passed(&self, gid: Gid, mut wake: impl FnMut(u32)) {
        for (word, waiting) in self.waiting.iter().enumerate() {
            let mut bits = waiting.load(Ordering::SeqCst);
            while bits != 0 {
                let helper = word * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                if self.wants[helper].load(Ordering::Relaxed) <= gid.0 {
                    wake(self.slots[helper].load(Ordering::Relaxed));
                }
            }
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn those_that_wait_for_what_passed_are_woken_and_no_others() {
        let (dependents, visible) = (Dependents::default(), Turn::default());
        visible.start(Gid(4));
        assert!(dependents.wait(0, 10, Gid(4), &visible));
        dependents.done(0);
        assert!(!dependents.wait(1, 11, Gid(5), &visible));
        assert!(!dependents.wait(2, 12, Gid(6), &visible));
        assert!(!dependents.wait(64, 13, Gid(5), &visible));
        let passed = |gid| {
            visible.pass(gid);
            let mut woken = Vec::new();
            dependents.passed(gid, |slot| woken.push(slot));
            woken
        };
        assert_eq!(passed(Gid(5)), [11, 13]);
        dependents.done(1);
        dependents.done(64);
        assert_eq!(passed(Gid(6)), [12]);
    }
}
