//! Commit order in shared memory.
//!
//! Commit records are written in GID order, and commits become visible in GID order. Each of the
//! two orders is a [`Turn`]: a GID that only rises. The process whose turn it is moves it, by one
//! GID, or by as many as it commits together.

use super::sync::{Array, AtomicU64, Ordering, fence};
use crate::ids::Gid;
use crate::limits::COMMIT_TURNS;

/// Low bits of a word in `waiters`: the waiter's process slot + 1. PostgreSQL has at most 2^18
/// processes.
const SLOT_BITS: u32 = 20;

/// One commit order. It consists of atomics only, so a critical section may use it.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Turn<const N: usize = COMMIT_TURNS> {
    /// Last GID that has passed. Written by the process whose turn it is, read by all. Sequentially
    /// consistent with `waiters`: either the waiter sees the new GID, or the writer sees the
    /// waiter.
    passed: AtomicU64,
    /// For each remainder modulo `N`, the lowest GID that a process waits for; 0 for none. A word
    /// has the GID's quotient above `SLOT_BITS`, and the process slot + 1 below. Written by the
    /// waiter, cleared by the process that passes the turn to it.
    waiters: Array<AtomicU64, N>,
}

/// Result of [`Turn::wait`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Registration {
    /// It is the turn of this GID.
    Over,
    /// The process will be woken when it is.
    Registered,
    /// A process with a lower GID has the same place. Check again after a while.
    Crowded,
}

impl<const N: usize> Turn<N> {
    /// Sets the last GID, after recovery or when a group is formed. No process may be waiting.
    pub fn start(&self, gid: Gid) {
        self.passed.store(gid.0, Ordering::SeqCst);
    }

    /// The last GID that has passed.
    pub fn passed(&self) -> Gid {
        Gid(self.passed.load(Ordering::SeqCst))
    }

    /// Whether it is the turn of this GID.
    pub fn is(&self, gid: Gid) -> bool {
        self.passed.load(Ordering::SeqCst) + 1 == gid.0
    }

    /// Whether a GID that is lower by a multiple of `N` may still take the place of this one.
    pub fn is_far(&self, gid: Gid) -> bool {
        gid.0 > self.passed().0 + N as u64
    }

    /// Registers `slot` as waiting for the turn of `gid`. After [`Registration::Registered`] the
    /// process sleeps on its latch, and checks [`Turn::is`] whenever it wakes up. As long as the
    /// turn [is far](Turn::is_far), it must register again and again.
    pub fn wait(&self, gid: Gid, slot: u32) -> Registration {
        let (place, entry) = (self.place(gid), Self::entry(gid, slot));
        let mut there = place.load(Ordering::SeqCst);
        loop {
            let lower = there != 0 && there >> SLOT_BITS < entry >> SLOT_BITS;
            if lower && Self::gid(there, gid) > self.passed() {
                return Registration::Crowded;
            }
            match place.compare_exchange(there, entry, Ordering::SeqCst, Ordering::SeqCst) {
                Ok(_) => break,
                Err(now) => there = now,
            }
        }
        // The fence stands between the exchange and the load, and another between the store and the
        // load in `pass`. So either this sees the new GID, or the process that passes the turn sees
        // the entry.
        fence(Ordering::SeqCst);
        if self.is(gid) {
            let _ = place.compare_exchange(entry, 0, Ordering::SeqCst, Ordering::SeqCst);
            return Registration::Over;
        }
        Registration::Registered
    }

    /// Ends the turn of `gid`. Returns the slot to wake up, if one waits for the next GID.
    pub fn pass(&self, gid: Gid) -> Option<u32> {
        self.pass_all(gid, gid)
    }

    /// Ends the turn of all GIDs from `first` to `last`, which the caller commits together.
    pub fn pass_all(&self, first: Gid, last: Gid) -> Option<u32> {
        debug_assert!(self.is(first) && first <= last, "only the holder passes");
        self.passed.store(last.0, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        let (next, place) = (last.next(), self.place(last.next()));
        let entry = place.load(Ordering::SeqCst);
        // A waiter for another GID keeps its place. A waiter that comes now sees `passed`.
        if entry == 0 || Self::gid(entry, next) != next {
            return None;
        }
        let taken = place.compare_exchange(entry, 0, Ordering::SeqCst, Ordering::SeqCst);
        taken.ok().map(Self::slot)
    }

    fn place(&self, gid: Gid) -> &AtomicU64 {
        &self.waiters[gid.0 as usize % N]
    }

    fn entry(gid: Gid, slot: u32) -> u64 {
        (gid.0 / N as u64) << SLOT_BITS | u64::from(slot + 1)
    }

    /// The GID of an entry; `like` is any GID with the same place.
    fn gid(entry: u64, like: Gid) -> Gid {
        Gid((entry >> SLOT_BITS) * N as u64 + like.0 % N as u64)
    }

    fn slot(entry: u64) -> u32 {
        (entry as u32 & ((1 << SLOT_BITS) - 1)) - 1
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn the_next_waiter_is_woken_and_no_other() {
        let turn = Turn::<16>::default();
        turn.start(Gid(10));
        assert_eq!(turn.wait(Gid(13), 3), Registration::Registered);
        assert_eq!(turn.wait(Gid(12), 2), Registration::Registered);
        assert_eq!(turn.wait(Gid(11), 1), Registration::Over);
        assert_eq!(turn.pass(Gid(11)), Some(2));
        assert!(turn.is(Gid(12)));
        assert_eq!(turn.pass(Gid(12)), Some(3));
        assert_eq!(turn.pass(Gid(13)), None);
        assert_eq!(turn.passed(), Gid(13));
    }

    #[test]
    fn of_two_in_one_place_the_lower_gid_stays() {
        let turn = Turn::<4>::default();
        turn.start(Gid(3));
        assert_eq!(turn.wait(Gid(5), 50), Registration::Registered);
        assert_eq!(turn.wait(Gid(5 + 4), 90), Registration::Crowded);
        assert!(turn.is_far(Gid(5 + 4)) && !turn.is_far(Gid(5)));
        assert_eq!(turn.pass(Gid(4)), Some(50), "and not the one far behind");
        assert_eq!(turn.wait(Gid(5 + 4), 90), Registration::Registered);
        // A process that was woken for another reason registers again.
        assert_eq!(turn.wait(Gid(5), 50), Registration::Over);
        assert_eq!(turn.pass(Gid(5)), None);
    }

    #[test]
    fn who_waits_far_behind_is_not_woken_early() {
        let turn = Turn::<4>::default();
        turn.start(Gid(3));
        assert_eq!(turn.wait(Gid(9), 90), Registration::Registered);
        assert_eq!(turn.pass(Gid(4)), None);
        for gid in 5..8 {
            assert_eq!(turn.pass(Gid(gid)), None);
        }
        assert_eq!(turn.pass(Gid(8)), Some(90));
    }

    #[test]
    fn who_is_behind_those_that_pass_together_is_woken() {
        let turn = Turn::<4>::default();
        turn.start(Gid(3));
        assert_eq!(turn.wait(Gid(7), 70), Registration::Registered);
        assert_eq!(turn.pass_all(Gid(4), Gid(6)), Some(70));
        assert_eq!(turn.passed(), Gid(6));
    }

    #[test]
    fn a_helper_takes_the_place_of_the_worker_that_it_replaces() {
        let turn = Turn::<4>::default();
        turn.start(Gid(3));
        assert_eq!(turn.wait(Gid(5), 1), Registration::Registered);
        assert_eq!(turn.wait(Gid(5), 2), Registration::Registered);
        assert_eq!(turn.pass(Gid(4)), Some(2));
    }
}

#[cfg(all(test, pgr_loom))]
mod loom_tests {
    use super::*;
    use loom::sync::Arc;

    #[test]
    fn no_wake_up_is_lost() {
        loom::model(|| {
            // With two places, two waiters share one.
            let turn = Arc::new(Turn::<2>::default());
            let waiters: Vec<_> = [(Gid(2), 20), (Gid(4), 40)]
                .map(|(gid, slot)| {
                    let turn = Arc::clone(&turn);
                    loom::thread::spawn(move || turn.wait(gid, slot))
                })
                .into();
            let woken = turn.pass(Gid(1));
            let waits: Vec<_> = waiters.into_iter().map(|w| w.join().unwrap()).collect();
            assert!(
                woken == Some(20) || waits[0] == Registration::Over,
                "it sleeps and nobody wakes it"
            );
            assert_ne!(woken, Some(40));
            // GID 4 is woken at its turn if it still has its place. If not, it checks by itself.
            let entry = Turn::<2>::entry(Gid(4), 40);
            let kept = turn.place(Gid(4)).load(Ordering::SeqCst) == entry;
            assert!(!kept || waits[1] == Registration::Registered);
            turn.pass(Gid(2));
            assert_eq!(turn.pass(Gid(3)) == Some(40), kept);
        });
    }
}
