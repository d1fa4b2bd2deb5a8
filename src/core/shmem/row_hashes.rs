//! Hashes of changed rows, which members compare (`member/row_check.rs`).
//!
//! Members with equal tables replace and delete equal rows. So each adds up the hashes of the rows
//! that go, and a sum that differs shows that tables did. Tables share a few sums.

use super::members::Words;
use super::sync::{AtomicU32, AtomicU64, Ordering};
use crate::ids::Gid;

/// Number of sums.
pub const GROUPS: usize = 16;
/// One bit for each of them.
pub const ALL_GROUPS: u32 = (1 << GROUPS) - 1;

/// What was added to the hashes of the tables in each group.
pub type Sums = [u64; GROUPS];

/// The group of a table.
#[must_use]
pub const fn group_of(relation: u32) -> usize {
    relation as usize % GROUPS
}

/// The sums of this server.
#[repr(C)]
#[derive(Debug, Default)]
pub struct RowHashes {
    /// Sums since the last question. Written by the process whose turn it is to become visible.
    sums: [AtomicU64; GROUPS],
    /// GID of the last question. 0 if changes after it are missing here. Written by any process.
    since: AtomicU64,
    /// The last question: its GID, the one before it, and the sums in between. Written by the
    /// helper that applies questions.
    last: Words<{ GROUPS + 2 }>,
    /// Groups whose tables are to be read, one bit for each.
    unread: AtomicU32,
}

impl RowHashes {
    /// Adds the changes of a transaction. Only atomics are used, because the caller is in a
    /// critical section.
    pub fn add(&self, changes: &Sums) {
        for (sum, change) in self.sums.iter().zip(changes).filter(|(_, c)| **c != 0) {
            sum.fetch_add(*change, Ordering::Relaxed);
        }
    }

    /// Whether anything was added since the last question.
    pub fn has_changes(&self) -> bool {
        self.sums.iter().any(|sum| sum.load(Ordering::Relaxed) != 0)
    }

    /// Notes that a change was not added.
    pub fn miss(&self) {
        if self.since.load(Ordering::Relaxed) != 0 {
            self.since.store(0, Ordering::Relaxed);
        }
    }

    /// Ends the sums at the question with this GID, when all lower ones are visible and no higher
    /// one is. Returns them with the GID of the question before it, unless changes are missing.
    pub fn end(&self, gid: Gid) -> Option<(Gid, Sums)> {
        let sums: Sums = std::array::from_fn(|i| self.sums[i].swap(0, Ordering::Relaxed));
        let since = self.since.swap(gid.0, Ordering::Relaxed);
        let mut last = [0; GROUPS + 2];
        last[..2].copy_from_slice(&[gid.0, since]);
        last[2..].copy_from_slice(&sums);
        self.last.store(&last);
        (since != 0).then_some((Gid(since), sums))
    }

    /// Compares the sums of another member with those of this one. Returns whether they differ; the
    /// tables are then to be read. They can't be compared if one of the two has missed something.
    pub fn compare(&self, gid: Gid, since: Gid, theirs: &Sums) -> bool {
        let last = self.last.load();
        if last[..2] != [gid.0, since.0] {
            return false;
        }
        let differ = |i: &usize| last[2 + i] != theirs[*i];
        let groups = (0..GROUPS).filter(differ).fold(0, |all, i| all | 1 << i);
        self.unread.fetch_or(groups, Ordering::Relaxed);
        groups != 0
    }

    /// Notes that all tables are to be read.
    pub fn want_all(&self) {
        self.unread.store(ALL_GROUPS, Ordering::Relaxed);
    }

    /// Whether any table is to be read.
    pub fn has_unread(&self) -> bool {
        self.unread.load(Ordering::Relaxed) != 0
    }

    /// Returns the groups whose tables are to be read, one bit for each, and forgets them.
    pub fn take_unread(&self) -> u32 {
        self.unread.swap(0, Ordering::Relaxed)
    }

    /// Forgets everything, because GIDs begin anew.
    pub fn clear(&self) {
        self.end(Gid::ZERO);
        self.take_unread();
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    fn sums(relation: u32, sum: u64) -> Sums {
        let mut sums = [0; GROUPS];
        sums[group_of(relation)] = sum;
        sums
    }

    #[test]
    fn what_differs_is_found_by_its_group() {
        let hashes = RowHashes::default();
        hashes.add(&sums(16385, 1));
        assert!(hashes.has_changes());
        assert_eq!(hashes.end(Gid(5)), None, "nobody knows what came before");
        assert!(!hashes.has_changes());
        for _ in 0..2 {
            hashes.add(&sums(16385, u64::MAX));
        }
        let ours = sums(16385, u64::MAX - 1);
        assert_eq!(hashes.end(Gid(9)), Some((Gid(5), ours)));
        assert!(!hashes.compare(Gid(9), Gid(5), &ours));
        assert!(!hashes.compare(Gid(9), Gid(4), &sums(1, 1)), "another time");
        assert_eq!(hashes.take_unread(), 0);
        assert!(hashes.compare(Gid(9), Gid(5), &sums(16386, 7)));
        assert_eq!(hashes.take_unread(), 0b110);
        assert_eq!(hashes.take_unread(), 0);
        hashes.want_all();
        assert!(hashes.has_unread());
        assert_eq!(hashes.take_unread(), 0xffff);
        assert!(!hashes.has_unread());
    }

    #[test]
    fn sums_with_a_gap_are_not_compared() {
        let hashes = RowHashes::default();
        hashes.end(Gid(5));
        hashes.miss();
        assert_eq!(hashes.end(Gid(6)), None);
        assert!(!hashes.compare(Gid(6), Gid(5), &sums(1, 1)));
        assert_eq!(hashes.end(Gid(7)), Some((Gid(6), [0; GROUPS])));
        hashes.clear();
        assert_eq!(hashes.end(Gid(2)), None);
    }
}
