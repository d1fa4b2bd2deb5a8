//! The retained history: the origin and the entries of each GID, oldest first.
//!
//! The index can be rebuilt from the history: it has the last GID of each entry. So a checkpoint
//! contains only the history.

use super::index::Slot;
use super::summary::Scope;
use crate::ids::{Gid, MemberId};
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug)]
struct Commit {
    /// Number of entries pushed so far, including those of this GID.
    end: u64,
    origin: MemberId,
}

/// The retained history. Stored in columns, it takes 13 bytes for each entry and 16 for each GID.
#[derive(Debug)]
pub(super) struct History {
    /// GID before the first one in `commits`, which has no gaps.
    base: Gid,
    /// Number of entries pushed so far, including those of `base`.
    base_end: u64,
    commits: VecDeque<Commit>,
    /// Number of entries taken from the front. It can exceed `base_end`, because a GID's entries
    /// are taken one by one.
    taken: u64,
    hashes: VecDeque<u64>,
    slots: VecDeque<Slot>,
    scopes: VecDeque<Scope>,
}

impl History {
    /// An empty history. Its first GID will be the one after `base`.
    pub(super) fn new(base: Gid) -> Self {
        Self {
            base,
            base_end: 0,
            commits: VecDeque::new(),
            taken: 0,
            hashes: VecDeque::new(),
            slots: VecDeque::new(),
            scopes: VecDeque::new(),
        }
    }

    /// The highest GID.
    pub(super) fn last(&self) -> Gid {
        Gid(self.base.0 + self.commits.len() as u64)
    }

    /// Adds an entry to the GID that the next [`History::close`] completes.
    pub(super) fn push(&mut self, hash: u64, slot: Slot, scope: Scope) {
        self.hashes.push_back(hash);
        self.slots.push_back(slot);
        self.scopes.push_back(scope);
    }

    /// Completes the next GID.
    pub(super) fn close(&mut self, origin: MemberId) {
        let end = self.taken + self.hashes.len() as u64;
        self.commits.push_back(Commit { end, origin });
    }

    /// Origin of a retained GID.
    pub(super) fn origin(&self, gid: Gid) -> MemberId {
        assert!(gid > self.base && gid <= self.last(), "GID {gid} is gone");
        self.commits[(gid.0 - self.base.0 - 1) as usize].origin
    }

    /// Number of GIDs above `gid` and of their entries.
    pub(super) fn weight_above(&self, gid: Gid) -> u64 {
        let end = self.taken + self.hashes.len() as u64;
        (self.last().0 - gid.0) + (end - self.end_of(gid))
    }

    /// Hashes of the oldest entries with GIDs up to `floor`.
    pub(super) fn oldest_hashes(&self, floor: Gid) -> impl Iterator<Item = u64> {
        self.hashes.range(..self.skipped(floor)).copied()
    }

    /// Number of entries with GIDs up to `floor`, and of those above it.
    pub(super) fn split_at(&self, floor: Gid) -> (usize, usize) {
        let old = self.skipped(floor);
        (old, self.hashes.len() - old)
    }

    /// Removes all GIDs up to `floor` with their entries.
    pub(super) fn drop_up_to(&mut self, floor: Gid) {
        let (old, end) = (self.skipped(floor), self.end_of(floor));
        self.hashes.drain(..old);
        self.slots.drain(..old);
        self.scopes.drain(..old);
        self.commits.drain(..(floor.0 - self.base.0) as usize);
        (self.base, self.base_end, self.taken) = (floor, end, end);
    }

    /// Removes the oldest entry if its GID is not above `floor`.
    pub(super) fn take_oldest(&mut self, floor: Gid) -> Option<(u64, Slot, Gid)> {
        while self.base < floor {
            let commit = self.commits[0];
            let gid = self.base.next();
            if self.taken < commit.end {
                self.taken += 1;
                let hash = self.hashes.pop_front();
                let slot = self.slots.pop_front();
                self.scopes.pop_front();
                return Some((hash?, slot?, gid));
            }
            self.commits.pop_front();
            self.base = gid;
            self.base_end = commit.end;
        }
        None
    }

    /// Origin and number of entries of each GID above `floor`, in order.
    pub(super) fn commits_above(&self, floor: Gid) -> impl Iterator<Item = (MemberId, u64)> {
        let mut begin = self.end_of(floor);
        let skip = (floor.0 - self.base.0) as usize;
        self.commits.range(skip..).map(move |commit| {
            let count = commit.end - begin;
            begin = commit.end;
            (commit.origin, count)
        })
    }

    /// Hashes of the entries with GIDs above `floor`, in order.
    pub(super) fn hashes_above(&self, floor: Gid) -> impl ExactSizeIterator<Item = u64> {
        self.hashes.range(self.skipped(floor)..).copied()
    }

    /// Slots of the same entries.
    pub(super) fn slots_above(&self, floor: Gid) -> impl ExactSizeIterator<Item = Slot> {
        self.slots.range(self.skipped(floor)..).copied()
    }

    /// Scopes of the same entries.
    pub(super) fn scopes_above(&self, floor: Gid) -> impl Iterator<Item = Scope> {
        self.scopes.range(self.skipped(floor)..).copied()
    }

    /// The entries of the first GID above `floor`.
    pub(super) fn entries_after(&self, floor: Gid) -> impl Iterator<Item = (u64, Slot, Scope)> {
        let places = self.skipped(floor)..self.skipped(floor.next());
        places.map(|at| (self.hashes[at], self.slots[at], self.scopes[at]))
    }

    fn end_of(&self, gid: Gid) -> u64 {
        assert!(gid >= self.base && gid <= self.last(), "GID {gid} is gone");
        match gid.0 - self.base.0 {
            0 => self.base_end,
            n => self.commits[n as usize - 1].end,
        }
    }

    /// Number of entries at the front with GIDs up to `floor`. No entry above it is ever taken.
    fn skipped(&self, floor: Gid) -> usize {
        (self.end_of(floor) - self.taken) as usize
    }
}
