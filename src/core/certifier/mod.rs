//! Certification: decides which of the ordered changesets commit. See `README.md` beside this file.
//!
//! The verdicts are a pure function of the total order. No clock, thread, randomness, setting,
//! catalog or iteration order of a hash table may influence them, so that all members reach the
//! same ones.

mod checkpoint;
mod claims;
mod digests;
mod history;
mod index;
pub mod open_transactions;
pub mod parameters;
pub mod pins;
pub mod questions;
#[cfg(test)]
mod reference;
pub mod replicated;
pub mod reports;
pub mod reshapes;
pub mod ruling;
mod summary;
#[cfg(test)]
mod tests;

pub use checkpoint::DecodeError;
pub use summary::Source;

use crate::bounds;
use crate::changeset::Key;
use crate::ids::{Gid, MemberId};
use crate::past::reservation::Reservations;
use crate::writeset::key::{
    BEFORE_FIRST, KEY_BLIND, KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_PLAIN, KEY_READ,
    KEY_WRITES_ONLY,
};
use history::History;
use index::{GID_MAX, Index, Slot};
use std::collections::BTreeMap;
use summary::{Scope, Summary};

/// Parameters on which all members of a group must agree.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    /// Limit for the retained history: GIDs above the floor and their entries, counted together.
    /// The summary has at most as many entries, and a sixteenth more for single rows.
    pub keys_max: usize,
}

/// Result of certification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The changeset passed, and its transaction commits.
    Pass {
        /// The transaction's GID.
        gid: Gid,
        /// GID that must be committed before the changeset may be applied. It is the highest GID
        /// that wrote under a conflicting key, and never below the floor.
        depends_on: Gid,
    },
    /// The changeset conflicts with one that passed before it and that its transaction did not see.
    Conflict {
        /// Relation of the conflicting key.
        relation: u32,
        /// GID of the transaction that won.
        gid: Gid,
        /// Member on which that transaction ran.
        origin: MemberId,
    },
    /// Another member has reserved a relation that the transaction writes, or whose rows it locks.
    Reserved {
        /// The reserved relation.
        relation: u32,
        /// Member that has the reservation.
        member: MemberId,
    },
    /// A window begins below the floor, and the summary can't rule a conflict out. Also the
    /// verdict if a snapshot GID is above the last GID, which only a broken origin sends.
    BelowFloor,
}

/// State of certification after a prefix of the total order.
///
/// All members must call every `&mut self` method at the same point of the order with the same
/// arguments.
#[derive(Debug)]
pub struct Certifier {
    config: Config,
    /// Entries at or below this GID don't count, whether they have been purged or not. It never
    /// falls.
    floor: Gid,
    /// Lowest GID that windows of each member can still begin at, as reported by the member.
    horizons: BTreeMap<MemberId, Gid>,
    digest: u64,
    history: History,
    index: Index,
    /// `None` until [`Certifier::begin_summary`].
    summary: Option<Summary>,
    /// Only messages of the total order may change them.
    pub reservations: Reservations,
    /// Entries of the changeset that is being certified; empty between calls.
    pending: Vec<(u64, Slot, Scope)>,
}

/// Entries purged for each new entry. With a factor above 1, memory shrinks in small steps after
/// the floor has jumped.
const PURGE_FACTOR: usize = 2;
/// Entries purged in addition at each call.
const PURGE_BASE: usize = 32;
/// If at least so many entries are to be purged, and few others remain, the index is built anew.
const REBUILD_FROM: usize = 1 << 10;
/// Most entries that are indexed again in one step.
const REBUILD_MAX: usize = 1 << 16;
/// Keys or entries whose index cells are loaded into the cache together, ahead of their use.
const AHEAD: usize = 16;
/// Capacity of `pending` that is kept between changesets.
const PENDING_KEPT: usize = 1 << 16;

impl Certifier {
    /// State at the beginning of a group: no GID and no member.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            config,
            floor: Gid::ZERO,
            horizons: BTreeMap::new(),
            digest: 0,
            history: History::new(Gid::ZERO),
            index: Index::with_capacity(0),
            summary: None,
            reservations: Reservations::default(),
            pending: Vec::new(),
        }
    }

    /// From now on, a window may reach below the floor, as far as the last GID so far.
    pub fn begin_summary(&mut self) {
        let last = self.last_gid();
        self.summary.get_or_insert_with(|| Summary::new(last));
    }

    /// [`Certifier::certify_from`], for changes of rows in the group's first database.
    pub fn certify(
        &mut self,
        origin: MemberId,
        snapshot: Gid,
        keys: impl Iterator<Item = Key>,
    ) -> Verdict {
        self.certify_from(Source::default(), origin, snapshot, keys)
    }

    /// Certifies the next changeset of the order. `snapshot` is the last committed GID of its
    /// origin at the time of the multicast; `keys` is its writeset. If the member made a
    /// reservation for this transaction, [`Reservations::end`] must follow.
    pub fn certify_from(
        &mut self,
        source: Source,
        origin: MemberId,
        snapshot: Gid,
        keys: impl Iterator<Item = Key>,
    ) -> Verdict {
        let verdict = match self.judge((source, origin), snapshot, keys) {
            Ok(depends_on) => Verdict::Pass {
                gid: self.enter(origin),
                depends_on,
            },
            Err(verdict) => verdict,
        };
        self.pending.clear();
        self.pending.shrink_to(PENDING_KEPT);
        self.reservations.judged(origin);
        self.extend_digest(verdict);
        verdict
    }

    /// Whether [`Certifier::certify_from`] would pass these keys. It changes nothing.
    pub fn admits(
        &mut self,
        from: (Source, MemberId),
        snapshot: Gid,
        keys: impl Iterator<Item = Key>,
    ) -> bool {
        let admits = self.judge(from, snapshot, keys).is_ok();
        self.pending.clear();
        admits
    }

    /// Stores a member's report: it has committed everything up to `horizon`, and none of its
    /// windows will begin below. Unknown members and lower reports are ignored.
    pub fn report_horizon(&mut self, member: MemberId, horizon: Gid) {
        let last = self.last_gid();
        if let Some(known) = self.horizons.get_mut(&member) {
            *known = horizon.min(last).max(*known);
            self.raise_floor();
            self.purge(PURGE_BASE);
        }
    }

    /// Adds a member. Its windows begin at `horizon` or above, but never below the floor.
    pub fn member_added(&mut self, member: MemberId, horizon: Gid) {
        let horizon = horizon.min(self.last_gid());
        self.horizons.entry(member).or_insert(horizon);
        self.raise_floor();
    }

    /// Removes a member, whose last report no longer keeps the floor low.
    pub fn member_removed(&mut self, member: MemberId) {
        self.horizons.remove(&member);
        self.reservations.forget(member);
        self.raise_floor();
    }

    /// The last GID that was assigned.
    #[must_use]
    pub fn last_gid(&self) -> Gid {
        self.history.last()
    }

    /// The floor: only the summary knows of entries up to it.
    #[must_use]
    pub fn floor(&self) -> Gid {
        self.floor
    }

    /// Running digest of all verdicts in order. It is equal on members that reached the same
    /// verdicts.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// GIDs above the floor and their entries, as limited by [`Config::keys_max`].
    #[must_use]
    pub fn retained(&self) -> u64 {
        self.history.weight_above(self.floor)
    }

    /// Checks all keys and collects their entries in `pending`. The first key that fails decides
    /// the verdict, so that all members return the same one. Returns the GID that the changeset
    /// depends on.
    fn judge(
        &mut self,
        from: (Source, MemberId),
        snapshot: Gid,
        mut keys: impl Iterator<Item = Key>,
    ) -> Result<Gid, Verdict> {
        if snapshot > self.last_gid() {
            return Err(Verdict::BelowFloor);
        }
        let mut depends_on = self.floor;
        let mut some = [BEFORE_FIRST; AHEAD];
        loop {
            let mut count = 0;
            for (place, key) in some.iter_mut().zip(&mut keys) {
                *place = key;
                count += 1;
            }
            self.index.touch(some[..count].iter().map(|key| key.hash));
            for key in &some[..count] {
                let writer = self.judge_key(from, snapshot, key)?;
                depends_on = depends_on.max(writer);
            }
            if count < AHEAD {
                return Ok(depends_on);
            }
        }
    }

    /// Checks one key. If several entries conflict, the highest GID is reported. Returns the
    /// highest GID that wrote under a conflicting key, or the floor.
    fn judge_key(
        &mut self,
        (source, origin): (Source, MemberId),
        snapshot: Gid,
        key: &Key,
    ) -> Result<Gid, Verdict> {
        if let Some(member) = self.reservations.refuses(origin, key) {
            let relation = key.relation;
            return Err(Verdict::Reserved { relation, member });
        }
        let floor = self.floor;
        let lock_only = key.flags & KEY_LOCK_ONLY != 0;
        let read = key.flags & KEY_READ != 0;
        let blind = key.flags & KEY_BLIND != 0;
        let writes_only = read || key.flags & KEY_WRITES_ONLY != 0;
        let lock_gid = key.lock_gid.min(snapshot);
        let written_above = if read || key.flags & KEY_CHECK_FROM_LOCK != 0 {
            lock_gid
        } else {
            snapshot
        };
        let meets = |slot: Slot| slot.conflicts(key.mode) && !(writes_only && slot.is_lock_only());
        let is_in_window = |slot: Slot, gid: Gid| {
            let bound = if slot.is_lock_only() {
                lock_gid
            } else {
                written_above
            };
            gid > bound && !blind && !(read && slot.is_plain())
        };
        // The search starts at the floor, so entries at or below it don't count even if they are
        // not purged.
        let (mut winner, mut writer) = (floor, floor);
        self.index.visit(key.hash, |slot, gid| {
            if !meets(slot) {
                return;
            }
            if is_in_window(slot, gid) {
                winner = winner.max(gid);
            }
            if !slot.is_lock_only() && !lock_only && (!read || blind) {
                writer = writer.max(gid);
            }
        });
        if winner > floor {
            return Err(Verdict::Conflict {
                relation: key.relation,
                gid: winner,
                origin: self.history.origin(winner),
            });
        }
        if lock_gid < floor && !blind {
            let summary = self.summary.as_ref().filter(|s| lock_gid >= s.floor());
            let older = summary.ok_or(Verdict::BelowFloor)?.find(source, key);
            let rivals =
                older.filter(|found| meets(found.slot) && is_in_window(found.slot, found.gid));
            if let Some(found) = rivals.max_by_key(|found| (found.origin.is_some(), found.gid)) {
                let (relation, gid) = (key.relation, found.gid);
                let conflict = |origin| Verdict::Conflict {
                    relation,
                    gid,
                    origin,
                };
                return Err(found.origin.map_or(Verdict::BelowFloor, conflict));
            }
        }
        if !read {
            let slot = Slot::new(key.mode, lock_only);
            let is_plain = key.flags & KEY_PLAIN != 0;
            let scope = match self.summary {
                Some(_) => Scope::of(source, key),
                None => Scope::default(),
            };
            let slot = if is_plain { slot.plain() } else { slot };
            self.pending.push((key.hash, slot, scope));
        }
        Ok(writer)
    }

    /// Assigns the next GID to the changeset whose entries are in `pending`.
    fn enter(&mut self, origin: MemberId) -> Gid {
        let gid = self.last_gid().next();
        assert!(gid <= GID_MAX, "GIDs have run out");
        for &(hash, slot, scope) in &self.pending {
            if self.index.set(hash, slot, gid) {
                self.history.push(hash, slot, scope);
            }
        }
        self.history.close(origin);
        while self.history.weight_above(self.floor) > self.config.keys_max as u64 {
            bounds::CERTIFIER_KEYS_MAX.note(true);
            let next = self.floor.next();
            if let Some(summary) = &mut self.summary {
                let by = (next, self.history.origin(next));
                for entry in self.history.entries_after(self.floor) {
                    summary.add(entry, by, self.config.keys_max);
                }
                summary.bound(self.config.keys_max);
            }
            self.floor = next;
        }
        self.purge(PURGE_BASE + PURGE_FACTOR * self.pending.len());
        gid
    }

    /// Raises the floor to the lowest report of a member. Without members it stays.
    fn raise_floor(&mut self) {
        if let Some(&horizon) = self.horizons.values().min().filter(|h| **h >= self.floor) {
            self.floor = horizon;
            if let Some(summary) = &mut self.summary {
                summary.clear(horizon);
            }
        }
    }

    /// Removes at most `count` of the oldest entries at or below the floor. If it takes much less
    /// time to index the others again, it removes all of them.
    fn purge(&mut self, count: usize) {
        let (old, retained) = self.history.split_at(self.floor);
        if old >= REBUILD_FROM && old >= 2 * retained && retained <= REBUILD_MAX {
            return self.rebuild();
        }
        for nth in 0..count {
            if nth % AHEAD == 0 {
                let next = self.history.oldest_hashes(self.floor).take(AHEAD);
                self.index.touch(next);
            }
            let Some((hash, slot, gid)) = self.history.take_oldest(self.floor) else {
                return;
            };
            self.index.remove(hash, slot, gid);
        }
    }

    fn rebuild(&mut self) {
        self.history.drop_up_to(self.floor);
        let mut entries =
            (self.history.hashes_above(self.floor)).zip(self.history.slots_above(self.floor));
        self.index = Index::with_capacity(entries.len());
        for (gid, (_, count)) in (self.floor.next().0..).zip(self.history.commits_above(self.floor))
        {
            for (hash, slot) in entries.by_ref().take(count as usize) {
                self.index.set(hash, slot, Gid(gid));
            }
        }
    }

    fn extend_digest(&mut self, verdict: Verdict) {
        let (kind, other) = match verdict {
            Verdict::Pass { .. } => (1, Gid::ZERO),
            Verdict::Conflict { gid, .. } => (2, gid),
            Verdict::BelowFloor => (3, Gid::ZERO),
            Verdict::Reserved { member, .. } => (4, Gid(member.0.into())),
        };
        // Each step is a bijection of the digest, so two different digests become equal again only
        // by chance.
        for word in [kind, self.last_gid().0, other.0] {
            let mixed = (self.digest.rotate_left(23) ^ word).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            self.digest = mixed ^ mixed >> 32;
        }
    }
}
