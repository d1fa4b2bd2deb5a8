//! Triggers that ended the helper that fired them. The transaction is then applied again without
//! them.
//!
//! Only one transaction at a time fires triggers while changes are applied. So if a helper dies,
//! the fields here still name the trigger that it was firing, and the transaction.

use super::sync::{Array, AtomicU32, AtomicU64, Ordering};
use crate::ids::Gid;

/// Fatal triggers that are remembered for one transaction. At this number, none of its triggers is
/// fired any more.
const FATAL_MAX: usize = 4;

/// One for each server. Written by the helper whose turn it is, and by the coordinator when it
/// starts the member again.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Firing {
    /// Transaction whose trigger is being fired; 0 for none.
    gid: AtomicU64,
    /// OID of that trigger.
    trigger: AtomicU32,
    /// Transaction that the triggers in `fatal` belong to.
    fatal_gid: AtomicU64,
    /// Triggers that ended a helper, followed by zeros.
    fatal: Array<AtomicU32, FATAL_MAX>,
}

impl Firing {
    /// Clears the current trigger, so that it is not blamed for a process that ended before this
    /// call.
    pub fn reset(&self) {
        self.gid.store(0, Ordering::SeqCst);
    }

    /// Begins the turn of a transaction. Returns the trigger that ended the helper at the previous
    /// attempt, if any.
    pub fn turn(&self, gid: Gid) -> Option<u32> {
        if self.fatal_gid.swap(gid.0, Ordering::SeqCst) != gid.0 {
            for trigger in &self.fatal {
                trigger.store(0, Ordering::SeqCst);
            }
        }
        if self.gid.swap(0, Ordering::SeqCst) != gid.0 {
            return None;
        }
        let trigger = self.trigger.load(Ordering::SeqCst);
        let free = |t: &&AtomicU32| t.load(Ordering::SeqCst) == 0;
        if let Some(place) = self.fatal.iter().find(free) {
            place.store(trigger, Ordering::SeqCst);
        }
        Some(trigger)
    }

    /// Whether a trigger must not be fired for the transaction whose turn it is.
    pub fn is_fatal(&self, trigger: u32) -> bool {
        let fatal = || self.fatal.iter().map(|t| t.load(Ordering::SeqCst));
        fatal().any(|t| t == trigger) || fatal().all(|t| t != 0)
    }

    /// Records that a trigger is about to be fired.
    pub fn begins(&self, gid: Gid, trigger: u32) {
        self.trigger.store(trigger, Ordering::SeqCst);
        self.gid.store(gid.0, Ordering::SeqCst);
    }

    /// Records that the trigger has returned.
    pub fn ends(&self) {
        self.gid.store(0, Ordering::SeqCst);
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_trigger_that_ends_its_process_is_not_fired_again_for_that_transaction() {
        let firing = Firing::default();
        assert_eq!(firing.turn(Gid(7)), None);
        firing.begins(Gid(7), 100);
        firing.ends();
        firing.begins(Gid(7), 101);
        // The process is gone, and the next one has its turn.
        assert_eq!(firing.turn(Gid(7)), Some(101));
        assert!(firing.is_fatal(101) && !firing.is_fatal(100));
        firing.begins(Gid(7), 102);
        assert_eq!(firing.turn(Gid(7)), Some(102));
        assert!(firing.is_fatal(101) && firing.is_fatal(102));
        assert_eq!(firing.turn(Gid(8)), None);
        assert!(!firing.is_fatal(101));
    }

    #[test]
    fn a_transaction_with_many_of_them_goes_without_triggers() {
        let firing = Firing::default();
        for trigger in 1..=FATAL_MAX as u32 {
            assert!(!firing.is_fatal(99));
            firing.begins(Gid(7), trigger);
            assert_eq!(firing.turn(Gid(7)), Some(trigger));
        }
        assert!(firing.is_fatal(99));
    }

    #[test]
    fn who_was_told_to_end_is_not_to_blame() {
        let firing = Firing::default();
        firing.begins(Gid(7), 100);
        firing.reset();
        assert_eq!(firing.turn(Gid(7)), None);
        assert!(!firing.is_fatal(100));
    }
}
