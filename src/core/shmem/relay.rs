//! Wake-ups that the coordinator leaves to the processes that it wakes.
//!
//! Each costs a system call, and the coordinator is one process for all commits. So it notes those
//! of a turn here, and wakes one process that sleeps. Every process that wakes up helps with the
//! rest, one at a time, so none that stands still holds up the others.

use super::slot_no::SlotNo;
use super::sync::{AtomicU32, AtomicU64, Ordering::SeqCst, fence};

/// So few processes are woken sooner by the coordinator itself.
const DIRECT_MAX: usize = 2;

/// One bit for each slot whose process is to be woken.
#[derive(Clone, Copy, Debug)]
pub struct Relay<'a>(pub(super) &'a [AtomicU64]);

/// Whether a process will call [`Relay::pass_on`] as soon as it is woken.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Asleep(AtomicU32);

impl Relay<'_> {
    /// Has all these processes woken. `flag_of` gives the flag of one.
    pub fn wake_all<'a>(
        self,
        slots: &[SlotNo],
        flag_of: impl Fn(SlotNo) -> &'a Asleep,
        mut wake: impl FnMut(SlotNo),
    ) {
        if slots.len() <= DIRECT_MAX {
            return slots.iter().copied().for_each(wake);
        }
        for slot in slots {
            self.0[slot.0 as usize / 64].fetch_or(1 << (slot.0 % 64), SeqCst);
        }
        // Either the process is still asleep, or it has not looked at the bits yet. loom knows that
        // order only from fences.
        fence(SeqCst);
        match slots
            .iter()
            .find(|slot| flag_of(**slot).0.load(SeqCst) != 0)
        {
            Some(first) => wake(*first),
            None => self.pass_on(wake),
        }
    }

    /// Runs the `sleep` of the process with this flag, and then helps.
    pub fn sleep(self, own: &Asleep, sleep: impl FnOnce(), wake: impl FnMut(SlotNo)) {
        own.0.store(1, SeqCst);
        sleep();
        own.0.store(0, SeqCst);
        fence(SeqCst);
        self.pass_on(wake);
    }

    /// Wakes all processes that are still to be woken.
    pub fn pass_on(self, mut wake: impl FnMut(SlotNo)) {
        for (first, word) in (0..).step_by(64).zip(self.0) {
            let without_lowest = |bits: u64| Some(bits & bits.checked_sub(1)?);
            while let Ok(bits) = word.try_update(SeqCst, SeqCst, without_lowest) {
                wake(SlotNo(first + bits.trailing_zeros()));
            }
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn the_first_that_sleeps_wakes_the_others() {
        let (words, flags) = <([AtomicU64; 2], [Asleep; 2])>::default();
        let (relay, slots) = (Relay(&words), [70, 3, 64].map(SlotNo));
        let wake_all = |slots: &[SlotNo]| {
            let mut woken = Vec::new();
            let flag_of = |slot: SlotNo| &flags[usize::from(slot.0 == 3)];
            relay.wake_all(slots, flag_of, |slot| woken.push(slot.0));
            woken
        };
        assert_eq!(wake_all(&slots), [3, 64, 70], "nobody sleeps");
        let mut passed = Vec::new();
        let sleep = || {
            assert_eq!(wake_all(&slots[..2]), [70, 3]);
            assert_eq!(wake_all(&slots), [3]);
        };
        relay.sleep(&flags[1], sleep, |slot| passed.push(slot.0));
        assert_eq!(passed, [3, 64, 70]);
    }
}

#[cfg(all(test, pgr_loom))]
mod loom_tests {
    use super::*;
    use loom::sync::Arc;

    #[test]
    fn no_wake_up_is_lost_when_a_sleep_ends_by_itself() {
        loom::model(|| {
            let shared = Arc::new(<([AtomicU64; 1], Asleep)>::default());
            let theirs = Arc::clone(&shared);
            let sleeper = loom::thread::spawn(move || {
                let mut woken = Vec::new();
                Relay(&theirs.0).sleep(&theirs.1, || (), |slot| woken.push(slot));
                woken
            });
            let (slots, mut woken) = ([0, 1, 2].map(SlotNo), Vec::new());
            Relay(&shared.0).wake_all(&slots, |_| &shared.1, |slot| woken.push(slot));
            woken.extend(sleeper.join().unwrap());
            assert!(slots.iter().all(|slot| woken.contains(slot)));
        });
    }
}
