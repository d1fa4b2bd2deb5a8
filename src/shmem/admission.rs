//! Admission control for sessions that have committed.
//!
//! An entry of the log ends the commits of many sessions at once. Under a CPU quota they use it up in a burst, push each other
//! out of the caches, and then stand still together with the coordinator. So only as many go on as can use the quota. Each
//! one that reaches its next commit lets the next one in.
//!
//! This concerns only speed: a session that wakes up for another reason goes on at once. Nobody who waits is forgotten.
//! Whoever changes a seat or the limit calls [`Admission::admit`] afterwards. For those who wait for a session that does not
//! come back, the coordinator calls it in time.

use super::layout::SlotNo;
use super::sync::{AtomicU64, Ordering, fence};
use std::time::Duration;

/// Processor time in a unit of time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Share(pub u32);

impl Share {
    /// All the time of one processor.
    pub const PROCESSOR: Share = Share(1 << 10);

    /// The share of who gets `used` of each `period`.
    #[must_use]
    pub fn of(used: u64, period: u64) -> Share {
        let share = used.saturating_mul(Self::PROCESSOR.0.into()) / period.max(1);
        Share(share.try_into().unwrap_or(u32::MAX))
    }
}

/// How many sessions go on at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit {
    /// Another session goes on while those that run need less than this.
    pub capacity: Share,
    /// No session waits longer, and none counts as running for longer.
    pub longest: Duration,
}

/// What a process does. A share is what the session needs while it runs; a time is by [`super::clock`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Seat {
    /// Takes no part.
    Empty,
    /// Waits for its commit.
    Committing(Share),
    /// Is committed, and has not been woken.
    Waiting { share: Share, since: u64 },
    /// Is on its way to its next commit.
    Running { share: Share, since: u64 },
}

const STAGE_BITS: u32 = 2;
const SHARE_BITS: u32 = Share::PROCESSOR.0.ilog2() + 1;

impl From<Seat> for u64 {
    fn from(seat: Seat) -> u64 {
        let (stage, share, since) = match seat {
            Seat::Empty => return 0,
            Seat::Committing(share) => (1, share, 0),
            Seat::Waiting { share, since } => (2, share, since),
            Seat::Running { share, since } => (3, share, since),
        };
        (since << SHARE_BITS | u64::from(share.min(Share::PROCESSOR).0)) << STAGE_BITS | stage
    }
}

impl From<u64> for Seat {
    fn from(word: u64) -> Seat {
        let share = Share((word >> STAGE_BITS) as u32 & ((1 << SHARE_BITS) - 1));
        let since = word >> (STAGE_BITS + SHARE_BITS);
        match word & ((1 << STAGE_BITS) - 1) {
            0 => Seat::Empty,
            1 => Seat::Committing(share),
            2 => Seat::Waiting { share, since },
            _ => Seat::Running { share, since },
        }
    }
}

/// The limit, and a seat for each process slot. All of them begin as 0.
#[derive(Clone, Copy, Debug)]
pub struct Admission<'a> {
    pub(super) limit: &'a AtomicU64,
    pub(super) seats: &'a [AtomicU64],
}

/// What a look at all seats has found.
#[derive(Default)]
struct Census {
    /// What the running sessions need.
    load: u32,
    /// Since when the oldest session runs or waits, and its slot.
    running: Option<(u64, SlotNo)>,
    waiting: Option<(u64, SlotNo)>,
}

impl Admission<'_> {
    /// The limit, if there is one.
    #[must_use]
    pub fn limit(self) -> Option<Limit> {
        let word = self.limit.load(Ordering::SeqCst);
        (word != 0).then(|| Limit {
            capacity: Share((word >> 32) as u32),
            longest: Duration::from_micros(word & u64::from(u32::MAX)),
        })
    }

    /// Called by the coordinator. Returns true if the limit has changed.
    #[must_use]
    pub fn set_limit(self, limit: Option<Limit>) -> bool {
        let word = limit.map_or(0, |limit| {
            let longest = u32::try_from(limit.longest.as_micros()).unwrap_or(u32::MAX);
            u64::from(limit.capacity.0) << 32 | u64::from(longest)
        });
        self.limit.swap(word, Ordering::SeqCst) != word
    }

    /// Called by a session that begins a commit. Without a share, it will be woken at once. Returns false if it did not count
    /// as running.
    #[must_use]
    pub fn commits(self, slot: SlotNo, share: Option<Share>) -> bool {
        let seat = share.map_or(Seat::Empty, Seat::Committing);
        let before = self.seat(slot).swap(seat.into(), Ordering::SeqCst);
        matches!(before.into(), Seat::Running { .. })
    }

    /// Called for a session that sleeps, when it is committed. Returns false if the caller must wake it.
    #[must_use]
    pub fn enqueue(self, slot: SlotNo, now: u64) -> bool {
        self.change(slot, |seat| match seat {
            Seat::Committing(share) => Some(Seat::Waiting { share, since: now }),
            _ => None,
        })
    }

    /// Called by a session that goes on after a commit, for whatever reason.
    pub fn runs(self, slot: SlotNo, share: Option<Share>, now: u64) {
        let seat = share.map_or(Seat::Empty, |share| Seat::Running { share, since: now });
        self.seat(slot).store(seat.into(), Ordering::SeqCst);
    }

    /// Calls `wake` for the sessions that may go on, the oldest first. Returns the time until that can change by itself; `None`
    /// without a limit.
    pub fn admit(self, now: u64, mut wake: impl FnMut(SlotNo)) -> Option<Duration> {
        // Of two processes that have changed something at the same time, at least one sees both changes.
        fence(Ordering::SeqCst);
        loop {
            let limit = self.limit();
            let census = self.census();
            let Some((since, waiter)) = census.waiting else {
                return limit.map(|limit| limit.longest);
            };
            if let Some(Limit { capacity, longest }) = limit
                && census.load >= capacity.0
            {
                let left = |since| longest.saturating_sub(elapsed(since, now));
                match census.running {
                    Some((began, runner)) if left(began).is_zero() => {
                        self.evict(runner, began);
                        continue;
                    }
                    Some((began, _)) if !left(since).is_zero() => {
                        return Some(left(since.min(began)));
                    }
                    _ => {}
                }
            }
            let is_admitted = self.change(waiter, |seat| match seat {
                Seat::Waiting { share, .. } => Some(Seat::Running { share, since: now }),
                _ => None,
            });
            if is_admitted {
                wake(waiter);
            }
        }
    }

    /// Stops counting a session that has been running since `began`, unless it has come back meanwhile.
    fn evict(self, slot: SlotNo, began: u64) {
        self.change(slot, |seat| {
            matches!(seat, Seat::Running { since, .. } if since == began).then_some(Seat::Empty)
        });
    }

    fn census(self) -> Census {
        let mut census = Census::default();
        for (slot, seat) in (0..).map(SlotNo).zip(self.seats) {
            let (oldest, since) = match seat.load(Ordering::SeqCst).into() {
                Seat::Empty | Seat::Committing(_) => continue,
                Seat::Waiting { since, .. } => (&mut census.waiting, since),
                Seat::Running { share, since } => {
                    census.load += share.0;
                    (&mut census.running, since)
                }
            };
            if oldest.is_none_or(|(oldest, _)| since < oldest) {
                *oldest = Some((since, slot));
            }
        }
        census
    }

    fn change(self, slot: SlotNo, next: impl Fn(Seat) -> Option<Seat>) -> bool {
        let next = |word: u64| next(word.into()).map(u64::from);
        (self.seat(slot))
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, next)
            .is_ok()
    }

    fn seat(&self, slot: SlotNo) -> &AtomicU64 {
        &self.seats[slot.0 as usize]
    }
}

/// Another process may have read the clock later than this one.
fn elapsed(since: u64, now: u64) -> Duration {
    Duration::from_micros(now.saturating_sub(since))
}

#[cfg(test)]
struct Memory(AtomicU64, Vec<AtomicU64>);

#[cfg(test)]
impl Memory {
    const HALF: Share = Share(Share::PROCESSOR.0 / 2);

    /// Sessions that need half a processor each, and wait for their commits. None waits for more than 1000 µs.
    fn committing(sessions: u32, capacity: Share) -> Memory {
        let seat = |_| AtomicU64::new(Seat::Committing(Self::HALF).into());
        let memory = Memory(AtomicU64::new(0), (0..sessions).map(seat).collect());
        let longest = Duration::from_millis(1);
        assert!(memory.get().set_limit(Some(Limit { capacity, longest })));
        memory
    }

    fn get(&self) -> Admission<'_> {
        Admission {
            limit: &self.0,
            seats: &self.1,
        }
    }

    /// Who is woken, and the µs until the next call.
    fn admit(&self, now: u64) -> (Vec<u32>, Option<u128>) {
        let mut woken = Vec::new();
        let left = self.get().admit(now, |slot| woken.push(slot.0));
        (woken, left.map(|left| left.as_micros()))
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    /// The sessions were committed at the times 0, 10, 20 and so on, in this order.
    fn committed(order: &[u32], capacity: Share) -> Memory {
        let memory = Memory::committing(order.len() as u32, capacity);
        for (now, slot) in (0..).step_by(10).zip(order) {
            assert!(memory.get().enqueue(SlotNo(*slot), now));
        }
        memory
    }

    #[test]
    fn as_many_run_as_fill_the_capacity_and_the_oldest_follows() {
        let memory = committed(&[3, 1, 2, 0], Share::PROCESSOR);
        assert_eq!(memory.admit(100), (vec![3, 1], Some(920)));
        assert_eq!(memory.admit(200), (vec![], Some(820)));
        assert!(memory.get().commits(SlotNo(1), Some(Memory::HALF)));
        assert_eq!(memory.admit(300), (vec![2], Some(730)));
        assert!(memory.get().commits(SlotNo(2), None));
        assert_eq!(memory.admit(400), (vec![0], Some(1000)));
    }

    #[test]
    fn one_runs_however_small_the_capacity_is() {
        assert_eq!(committed(&[0, 1], Share(0)).admit(10).0, [0]);
    }

    #[test]
    fn nobody_waits_longer_than_the_limit_says() {
        let memory = committed(&[0, 1, 2], Memory::HALF);
        assert_eq!(memory.admit(500), (vec![0], Some(510)));
        assert_eq!(memory.admit(1009), (vec![], Some(1)));
        assert_eq!(memory.admit(1010), (vec![1], Some(10)));
        assert_eq!(memory.admit(1020).0, [2]);
        assert!(memory.get().commits(SlotNo(0), None), "it was in time");
    }

    #[test]
    fn a_session_that_stays_away_loses_its_place_and_learns_of_it() {
        let memory = Memory::committing(2, Memory::HALF);
        memory.get().runs(SlotNo(0), Some(Memory::HALF), 0);
        assert!(memory.get().enqueue(SlotNo(1), 900));
        assert_eq!(memory.admit(900), (vec![], Some(100)));
        assert_eq!(memory.admit(1000).0, [1]);
        assert!(!memory.get().commits(SlotNo(0), None));
    }

    #[test]
    fn all_go_on_when_the_limit_ends() {
        let memory = committed(&[2, 0, 1], Memory::HALF);
        assert_eq!(memory.admit(20).0, [2]);
        assert!(memory.get().set_limit(None) && !memory.get().set_limit(None));
        assert_eq!(memory.admit(20), (vec![0, 1], None));
    }

    #[test]
    fn idle_sessions_and_those_that_woke_up_by_themselves_do_not_wait() {
        let memory = Memory::committing(2, Memory::HALF);
        assert!(!memory.get().commits(SlotNo(0), None));
        memory.get().runs(SlotNo(1), Some(Memory::HALF), 0);
        for slot in [0, 1] {
            assert!(!memory.get().enqueue(SlotNo(slot), 0));
        }
    }

    #[test]
    fn a_seat_holds_a_whole_processor_and_decades() {
        let (share, since) = (Share::PROCESSOR, 70 * 365 * 86_400 * 1_000_000);
        for seat in [
            Seat::Waiting { share, since },
            Seat::Running { share, since },
        ] {
            assert_eq!(Seat::from(u64::from(seat)), seat);
        }
        let too_much = u64::from(Seat::Committing(Share::of(5, 1)));
        assert_eq!(Seat::from(too_much), Seat::Committing(share));
    }
}

#[cfg(all(test, pgr_loom))]
mod loom_tests {
    use super::*;
    use loom::sync::Arc;

    #[test]
    fn a_session_is_woken_once_if_room_is_made_while_it_begins_to_wait() {
        let commit = |admission: Admission| admission.commits(SlotNo(0), None);
        let end_limit = |admission: Admission| admission.set_limit(None);
        for make_room in [commit, end_limit] {
            loom::model(move || {
                let memory = Arc::new(Memory::committing(2, Memory::HALF));
                memory.get().runs(SlotNo(0), Some(Memory::HALF), 0);
                let theirs = Arc::clone(&memory);
                let other = loom::thread::spawn(move || {
                    assert!(make_room(theirs.get()));
                    theirs.admit(0).0
                });
                assert!(memory.get().enqueue(SlotNo(1), 0));
                let woken = [memory.admit(0).0, other.join().unwrap()];
                assert_eq!(woken.concat(), [1]);
            });
        }
    }
}
