//! Values of sequences that the group has given to this member and that no session has taken yet.
//!
//! One lock of the server protects all fields (`pg/sequence.rs`), so accesses are relaxed. A crash
//! loses the values, which leaves a gap.

use super::sync::{Array, AtomicU32, AtomicU64, Ordering};
use crate::ids::Gid;
use crate::sequence::Range;

const BUCKETS: usize = 64;
/// Ranges in a bucket, over all its sequences. When it is full, the least recently used range is
/// dropped.
const CELLS: usize = 16;
/// Sequences of a bucket for which the GID of their last setting is known.
const RESETS: usize = 8;

/// First ticket of waits for values. Transactions have lower numbers, other waits higher ones.
const TICKETS: u64 = 1 << 62;

#[repr(C)]
#[derive(Debug, Default)]
struct Cell {
    /// The sequence (see [`name`]), 0 while the cell is free.
    sequence: AtomicU64,
    /// GID at which the range was given to this member.
    gid: AtomicU64,
    first: AtomicU64,
    step: AtomicU64,
    /// Values left; never 0.
    count: AtomicU64,
    /// Time of the last use on `Ranges::clock`: a value was taken, or the range was stored.
    used: AtomicU64,
}

impl Cell {
    fn range(&self) -> Range {
        Range {
            first: load(&self.first).cast_signed(),
            step: load(&self.step).cast_signed(),
            count: load(&self.count),
        }
    }
}

/// A sequence was set at this GID, so its ranges with a lower GID are no longer valid.
#[repr(C)]
#[derive(Debug, Default)]
struct Reset {
    sequence: AtomicU64,
    gid: AtomicU64,
}

#[repr(C)]
#[derive(Debug, Default)]
struct Bucket {
    /// The newest resets. They don't concern the other sequences, which would get gaps.
    resets: Array<Reset, RESETS>,
    /// Highest GID of the other resets, which counts for all sequences of the bucket.
    floor: AtomicU64,
    cells: Array<Cell, CELLS>,
}

/// The ranges of all sequences.
#[repr(C)]
#[derive(Debug)]
pub struct Ranges {
    tickets: AtomicU64,
    clock: AtomicU64,
    buckets: Array<Bucket, BUCKETS>,
}

/// How the ranges know a sequence: by the number of its database, and its OID.
#[must_use]
pub const fn name(database: u32, sequence: u32) -> u64 {
    (database as u64) << 32 | sequence as u64
}

fn load(word: &AtomicU64) -> u64 {
    word.load(Ordering::Relaxed)
}

fn store(word: &AtomicU64, value: u64) {
    word.store(value, Ordering::Relaxed);
}

impl Default for Ranges {
    fn default() -> Self {
        Self {
            tickets: AtomicU64::new(TICKETS),
            clock: AtomicU64::new(0),
            buckets: Array::default(),
        }
    }
}

impl Ranges {
    /// Drops everything. Called when a new group begins, whose first GID is 1.
    pub fn clear(&self) {
        for bucket in &self.buckets {
            store(&bucket.floor, 0);
            for reset in &bucket.resets {
                store(&reset.gid, 0);
            }
            for cell in &bucket.cells {
                cell.sequence.store(0, Ordering::Relaxed);
            }
        }
    }

    /// Drops the ranges of a database, whose number a new one gets.
    pub fn forget_database(&self, database: u32) {
        let cells = self.buckets.iter().flat_map(|bucket| &bucket.cells);
        for cell in cells.filter(|cell| load(&cell.sequence) >> 32 == u64::from(database)) {
            store(&cell.sequence, 0);
        }
    }

    /// A new ticket for a wait. It is unique until the server restarts.
    #[must_use]
    pub fn ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Takes the next value of a sequence, from the range with the lowest GID.
    #[must_use]
    pub fn next(&self, sequence: u64) -> Option<i64> {
        let cell = self
            .of(sequence)
            .filter(|c| c.sequence.load(Ordering::Relaxed) == sequence)
            .min_by_key(|c| load(&c.gid))?;
        let range = cell.range();
        match range.rest() {
            Some(rest) => self.fill(cell, rest),
            None => cell.sequence.store(0, Ordering::Relaxed),
        }
        Some(range.first)
    }

    /// Stores a range that was given to this member at `gid`. The range is dropped if the sequence
    /// was set after that.
    pub fn keep(&self, sequence: u64, gid: Gid, range: Range) {
        let bucket = self.bucket(sequence);
        let is_newer =
            |r: &Reset| r.sequence.load(Ordering::Relaxed) == sequence && gid.0 < load(&r.gid);
        if gid.0 < load(&bucket.floor) || bucket.resets.iter().any(is_newer) {
            return;
        }
        self.put(sequence, gid, range);
    }

    /// Stores a range. Adjacent ranges are merged: sessions that ask at the same time get such
    /// ranges.
    fn put(&self, sequence: u64, gid: Gid, range: Range) {
        let neighbour = self
            .of(sequence)
            .filter(|c| c.sequence.load(Ordering::Relaxed) == sequence)
            .find_map(|c| Some((c, c.range().join(range)?)));
        if let Some((cell, whole)) = neighbour {
            cell.sequence.store(0, Ordering::Relaxed);
            return self.put(sequence, gid.min(Gid(load(&cell.gid))), whole);
        }
        let free_first = |c: &&Cell| (c.sequence.load(Ordering::Relaxed) != 0, load(&c.used));
        let Some(cell) = self.of(sequence).min_by_key(free_first) else {
            return;
        };
        cell.sequence.store(sequence, Ordering::Relaxed);
        store(&cell.gid, gid.0);
        self.fill(cell, range);
    }

    /// Drops the ranges that are older than `gid`, at which the sequence was set.
    pub fn forget(&self, sequence: u64, gid: Gid) {
        let Bucket { resets, floor, .. } = self.bucket(sequence);
        let is_other = |r: &Reset| r.sequence.load(Ordering::Relaxed) != sequence;
        let own_or_oldest = resets.iter().min_by_key(|r| (is_other(r), load(&r.gid)));
        let reset = own_or_oldest.expect("a bucket has resets");
        if is_other(reset) {
            floor.fetch_max(reset.gid.swap(0, Ordering::Relaxed), Ordering::Relaxed);
            reset.sequence.store(sequence, Ordering::Relaxed);
        }
        reset.gid.fetch_max(gid.0, Ordering::Relaxed);
        for cell in self.of(sequence) {
            if cell.sequence.load(Ordering::Relaxed) == sequence && load(&cell.gid) < gid.0 {
                cell.sequence.store(0, Ordering::Relaxed);
            }
        }
    }

    fn fill(&self, cell: &Cell, range: Range) {
        store(&cell.first, range.first.cast_unsigned());
        store(&cell.step, range.step.cast_unsigned());
        store(&cell.count, range.count);
        store(&cell.used, self.clock.fetch_add(1, Ordering::Relaxed) + 1);
    }

    fn bucket(&self, sequence: u64) -> &Bucket {
        // OIDs of sequences of serial columns often differ by a constant.
        let mixed = (sequence ^ sequence >> 29) as u32;
        &self.buckets[(mixed.wrapping_mul(0x9e37_79b9) >> 26) as usize]
    }

    fn of(&self, sequence: u64) -> impl Iterator<Item = &Cell> {
        self.bucket(sequence).cells.iter()
    }
}

const _: () = assert!(BUCKETS == 1 << (32 - 26));

/// Answer to a session that waits for values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The values, and the GID at which they were given to this member.
    Values(Gid, Range),
    /// The sequence has reached its limit.
    Ended,
}

/// The slot's place for the answer to its session. Protected by the same lock.
#[repr(C)]
#[derive(Debug, Default)]
pub struct RangeReply {
    /// Ticket of the session's wait, 0 while it does not wait.
    ticket: AtomicU64,
    /// 0 while there is no answer, then `VALUES` or `ENDED`.
    answered: AtomicU32,
    gid: AtomicU64,
    first: AtomicU64,
    step: AtomicU64,
    count: AtomicU64,
}

const VALUES: u32 = 1;
const ENDED: u32 = 2;

impl RangeReply {
    /// Begins a wait.
    pub fn wait(&self, ticket: u64) {
        self.answered.store(0, Ordering::Relaxed);
        store(&self.ticket, ticket);
    }

    /// Stores the answer. Returns false if the session does not wait for it, or no longer.
    #[must_use]
    pub fn give(&self, ticket: u64, answer: Answer) -> bool {
        if load(&self.ticket) != ticket || self.is_answered() {
            return false;
        }
        let answered = match answer {
            Answer::Values(gid, range) => {
                store(&self.gid, gid.0);
                store(&self.first, range.first.cast_unsigned());
                store(&self.step, range.step.cast_unsigned());
                store(&self.count, range.count);
                VALUES
            }
            Answer::Ended => ENDED,
        };
        self.answered.store(answered, Ordering::Relaxed);
        true
    }

    /// Whether there is an answer. Only this call needs no lock; the answer itself is taken under
    /// the lock.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed) != 0
    }

    /// Ends the wait, and returns the answer if there is one.
    #[must_use]
    pub fn end(&self) -> Option<Answer> {
        store(&self.ticket, 0);
        match self.answered.swap(0, Ordering::Relaxed) {
            VALUES => {
                let range = Range {
                    first: load(&self.first).cast_signed(),
                    step: load(&self.step).cast_signed(),
                    count: load(&self.count),
                };
                Some(Answer::Values(Gid(load(&self.gid)), range))
            }
            ENDED => Some(Answer::Ended),
            _ => None,
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    fn range(first: i64, count: u64) -> Range {
        Range {
            first,
            step: 1,
            count,
        }
    }

    fn all(ranges: &Ranges, sequence: u64) -> Vec<i64> {
        std::iter::from_fn(|| ranges.next(sequence)).collect()
    }

    #[test]
    fn each_value_is_handed_out_once_and_the_earliest_first() {
        let ranges = Ranges::default();
        ranges.keep(7, Gid(9), range(30, 2));
        ranges.keep(7, Gid(5), range(10, 3));
        ranges.keep(8, Gid(6), range(1, 1));
        assert_eq!(all(&ranges, 7), [10, 11, 12, 30, 31]);
        assert_eq!((all(&ranges, 8), ranges.next(7)), (vec![1], None));
    }

    #[test]
    fn what_was_handed_out_before_a_sequence_was_set_is_forgotten_whenever_it_comes() {
        let ranges = Ranges::default();
        ranges.keep(7, Gid(5), range(10, 3));
        ranges.keep(7, Gid(9), range(50, 2));
        ranges.forget(7, Gid(8));
        ranges.keep(7, Gid(6), range(13, 3));
        assert_eq!(all(&ranges, 7), [50, 51]);
        ranges.keep(7, Gid(8), range(1, 1));
        assert_eq!(all(&ranges, 7), [1]);
    }

    #[test]
    fn ranges_in_a_row_are_one_in_whatever_order_they_come() {
        let ranges = Ranges::default();
        let row = |n: i64| range(10 * n, 10);
        for n in [3, 1, 2, 5, 4] {
            ranges.keep(7, Gid(10 + n as u64), row(n));
        }
        let cells = |s| {
            let of = ranges.of(s);
            of.filter(|c| c.sequence.load(Ordering::Relaxed) == s)
                .count()
        };
        assert_eq!(cells(7), 1);
        assert!(all(&ranges, 7).into_iter().eq(10..60));
        // The merged range has the lower GID, so all of it is dropped.
        ranges.keep(7, Gid(21), row(1));
        ranges.keep(7, Gid(23), row(2));
        ranges.forget(7, Gid(22));
        assert_eq!(ranges.next(7), None);
    }

    #[test]
    fn a_new_group_finds_nothing_of_the_one_before() {
        let ranges = Ranges::default();
        ranges.keep(7, Gid(5), range(10, 3));
        ranges.forget(7, Gid(100));
        ranges.keep(7, Gid(101), range(10, 3));
        ranges.clear();
        assert_eq!(ranges.next(7), None);
        ranges.keep(7, Gid(1), range(3, 1));
        assert_eq!(ranges.next(7), Some(3));
    }

    #[test]
    fn of_too_many_the_one_that_was_not_used_for_longest_goes() {
        let ranges = Ranges::default();
        // Sequences that share a bucket.
        let bucket = |s: u64| std::ptr::from_ref(ranges.bucket(s));
        let mates: Vec<u64> = (1..u64::MAX)
            .filter(|s| bucket(*s) == bucket(1))
            .take(CELLS + 1)
            .collect();
        let mut gids = (1..).map(Gid);
        let mut keep = |s| ranges.keep(s, gids.next().expect("endless"), range(10, 5));
        mates[..CELLS].iter().for_each(|s| keep(*s));
        assert_eq!(ranges.next(mates[0]), Some(10));
        keep(mates[CELLS]);
        assert_eq!(ranges.next(mates[1]), None);
        assert_eq!(ranges.next(mates[0]), Some(11));
        assert_eq!(ranges.next(mates[CELLS]), Some(10));
        assert_eq!(all(&ranges, mates[2]), [10, 11, 12, 13, 14]);
    }

    #[test]
    fn only_who_waits_gets_an_answer_and_once() {
        let (ranges, grant) = (Ranges::default(), RangeReply::default());
        let (first, second) = (ranges.ticket(), ranges.ticket());
        assert_ne!(first, second);
        let values = |n| Answer::Values(Gid(3), range(n, 2));
        assert!(!grant.give(first, values(1)));
        grant.wait(first);
        assert!(!grant.give(second, values(2)) && !grant.is_answered());
        assert!(grant.give(first, values(1)) && grant.is_answered());
        assert!(!grant.give(first, values(3)));
        assert_eq!(grant.end(), Some(values(1)));
        assert_eq!(grant.end(), None);
        assert!(!grant.give(first, values(4)));
        grant.wait(second);
        assert!(grant.give(second, Answer::Ended));
        assert_eq!(grant.end(), Some(Answer::Ended));
    }

    #[test]
    fn a_range_on_its_way_is_dropped_for_its_own_reset_and_not_for_a_neighbour() {
        let ranges = Ranges::default();
        let is_neighbour = |other: &u64| std::ptr::eq(ranges.bucket(*other), ranges.bucket(1));
        let neighbours: Vec<u64> = (2..).filter(is_neighbour).take(RESETS + 1).collect();
        let is_kept = |sequence, gid| {
            let (first, step, count) = (1, 1, 1);
            ranges.keep(sequence, Gid(gid), Range { first, step, count });
            ranges.next(sequence).is_some()
        };
        ranges.forget(neighbours[0], Gid(10));
        assert!(is_kept(1, 9) && !is_kept(neighbours[0], 9));
        for (gid, other) in (11..).zip(&neighbours[1..]) {
            ranges.forget(*other, Gid(gid));
        }
        assert!(!is_kept(neighbours[0], 9), "its reset has been replaced");
        assert!(is_kept(1, 10));
        ranges.clear();
        assert!(is_kept(neighbours[1], 1));
    }
}
