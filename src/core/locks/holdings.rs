//! The locks that sessions of other members have from this home.
//!
//! A transaction may have millions. So a lock takes about 40 bytes, as on its own member, and no
//! operation passes over the locks of a session: they end in batches, and [`Holdings::sweep`] frees
//! the memory of a large batch afterwards.

use super::key::{Key, Lock, Mode, Owner, Space};
use super::table::Table;
use crate::bounds;
use crate::ids::{Gid, MemberId};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

/// Names locks that end together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Name {
    pub owner: Owner,
    pub space: Space,
    /// The round of row locks; 0 for others.
    pub round: u32,
}

impl Name {
    /// All names of a session.
    pub fn of(owner: Owner) -> impl RangeBounds<Name> {
        let bound = |n| Name {
            owner,
            space: Space(n, n),
            round: n,
        };
        bound(0)..=bound(u32::MAX)
    }
}

/// A lock without its space. Padding would nearly double its size.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed)]
struct Entry {
    id: u64,
    mode: Mode,
}

impl Entry {
    fn lock(self, space: Space) -> Lock {
        Lock::new(space, self.id, self.mode)
    }
}

#[derive(Debug)]
struct Batch {
    name: Name,
    locks: Vec<Entry>,
    has_ended: bool,
}

impl Batch {
    fn locks(&self) -> impl Iterator<Item = Lock> {
        (self.locks.iter()).map(|entry| entry.lock(self.name.space))
    }
}

/// Where a lock is. The places of a key are neighbours in this order, with the oldest batch first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Place {
    hash_code: u32,
    batch: u64,
    index: u32,
}

impl Place {
    fn new(key: Key, batch: u64, index: usize) -> Place {
        Place {
            hash_code: key.hash_code(),
            batch,
            index: u32::try_from(index).expect("a member numbers its locks in 32 bits"),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// A tree, because a hash table would grow in one long step.
    places: BTreeSet<Place>,
    batches: BTreeMap<u64, Batch>,
    last_number: u64,
    open: BTreeMap<Name, u64>,
    /// Batches of expelled members, whose sessions may not know yet that they have lost them.
    withheld: Vec<u64>,
    /// Batches that have ended, and are not swept yet.
    ended: Vec<u64>,
}

impl Holdings {
    fn held(&self, key: Key) -> impl Iterator<Item = (Place, (Owner, Mode))> {
        let first = Place::new(key, 0, 0);
        let places = self.places.range(first..);
        let candidates = places.take_while(move |place| place.hash_code == first.hash_code);
        candidates.filter_map(move |place| {
            let batch = &self.batches[&place.batch];
            let lock = batch.locks[place.index as usize].lock(batch.name.space);
            (lock.key == key && !batch.has_ended).then_some((*place, (batch.name.owner, lock.mode)))
        })
    }

    pub fn holders(&self, key: Key) -> impl Iterator<Item = (Owner, Mode)> {
        self.held(key).map(|(_, holder)| holder)
    }

    pub fn names(&self, range: impl RangeBounds<Name>) -> impl Iterator<Item = Name> {
        self.open.range(range).map(|(name, _)| *name)
    }

    /// The ids of the keys of a batch.
    pub fn keys(&self, name: Name) -> impl Iterator<Item = u64> {
        let batch = self.open.get(&name).map(|number| &self.batches[number]);
        batch
            .into_iter()
            .flat_map(|b| &b.locks)
            .map(|entry| entry.id)
    }

    /// The locks that sessions hold.
    pub fn all(&self) -> impl Iterator<Item = (Owner, Lock)> {
        let open = self.open.values().map(|number| &self.batches[number]);
        open.flat_map(|batch| batch.locks().map(|lock| (batch.name.owner, lock)))
    }

    /// The locks that the table counts as contested: also those that are withheld, or not swept.
    pub fn counted(&self) -> impl Iterator<Item = Lock> {
        self.batches.values().flat_map(Batch::locks)
    }

    /// The number of those.
    pub fn len(&self) -> usize {
        self.batches.values().map(|batch| batch.locks.len()).sum()
    }

    /// The number of the locks in a space that members other than this one hold.
    pub fn count_beside(&self, space: Space, member: MemberId) -> usize {
        let counts = |name: &Name| name.space == space && name.owner.member != member;
        let open = self.open.iter().filter(|(name, _)| counts(name));
        open.map(|(_, number)| self.batches[number].locks.len())
            .sum()
    }

    fn batch(&mut self, number: u64) -> &mut Batch {
        self.batches.get_mut(&number).expect("a batch")
    }

    pub fn hold(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock, round: u32) {
        let space = lock.key.space;
        let round = if space.is_relation() { round } else { 0 };
        let name = Name {
            owner,
            space,
            round,
        };
        let number = *self.open.entry(name).or_insert_with(|| {
            self.last_number += 1;
            let batch = Batch {
                name,
                locks: Vec::new(),
                has_ended: false,
            };
            self.batches.insert(self.last_number, batch);
            self.last_number
        });
        let locks = &mut self.batch(number).locks;
        let place = Place::new(lock.key, number, locks.len());
        locks.push(Entry {
            id: lock.key.id,
            mode: lock.mode,
        });
        self.places.insert(place);
        table.contest(lock, 1);
    }

    /// Releases the newest such lock of a session. Returns false if it has none.
    pub fn release(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock) -> bool {
        let own = self
            .held(lock.key)
            .filter(|(_, holder)| *holder == (owner, lock.mode));
        let Some((place, _)) = own.last() else {
            return false;
        };
        let (number, at) = (place.batch, place.index as usize);
        self.unlist(table, lock, place);
        let Batch { name, locks, .. } = self.batch(number);
        locks.swap_remove(at);
        let (name, left) = (*name, locks.len());
        if let Some(moved) = locks.get(at).map(|entry| entry.lock(name.space).key) {
            let was_listed = self.places.remove(&Place::new(moved, number, left));
            assert!(was_listed, "a lock without a place");
            self.places.insert(Place::new(moved, number, at));
        } else if left == 0 {
            self.batches.remove(&number);
            self.open.remove(&name);
        }
        true
    }

    fn unlist(&mut self, table: &mut Table<'_>, lock: Lock, place: Place) {
        let was_listed = self.places.remove(&place);
        assert!(was_listed, "a lock without a place");
        table.contest(lock, -1);
    }

    /// Releases batches. What was done under them is visible with `gid`. Returns false if they have
    /// too many keys to show them to `freed`.
    pub fn end(
        &mut self,
        table: &mut Table<'_>,
        names: &[Name],
        gid: Gid,
        mut freed: impl FnMut(Key),
    ) -> bool {
        let numbers = names.iter().filter_map(|name| self.open.remove(name));
        let numbers: SmallVec<u64, 8> = numbers.collect();
        let count: usize = numbers.iter().map(|n| self.batches[n].locks.len()).sum();
        if bounds::LOCKS_IN_SLICE.is_exceeded_by(count) {
            table.raise_floor(gid);
            numbers.into_iter().for_each(|number| self.discard(number));
            return false;
        }
        for number in numbers {
            while let Some(lock) = self.pop(table, number) {
                table.note_gid(lock, gid);
                freed(lock.key);
            }
        }
        true
    }

    fn discard(&mut self, number: u64) {
        self.batch(number).has_ended = true;
        self.ended.push(number);
    }

    /// Removes the last lock of a batch, or the batch if it has none.
    fn pop(&mut self, table: &mut Table<'_>, number: u64) -> Option<Lock> {
        let Batch { name, locks, .. } = self.batch(number);
        let Some(entry) = locks.pop() else {
            self.batches.remove(&number);
            return None;
        };
        let lock = entry.lock(name.space);
        let place = Place::new(lock.key, number, locks.len());
        self.unlist(table, lock, place);
        Some(lock)
    }

    /// Takes a batch from its session, and keeps its keys taken until [`Holdings::free_withheld`].
    pub fn withhold(&mut self, name: Name) {
        if let Some(number) = self.open.remove(&name) {
            self.batch(number).name.owner = Owner::default();
            self.withheld.push(number);
        }
    }

    pub fn free_withheld(&mut self) {
        for number in std::mem::take(&mut self.withheld) {
            self.discard(number);
        }
    }

    pub fn needs_sweep(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Forgets a slice of the locks that have ended. Until then, sessions of this member ask their
    /// manager for such keys.
    pub fn sweep(&mut self, table: &mut Table<'_>) {
        for _ in 0..bounds::LOCKS_IN_SLICE.get() {
            let Some(&number) = self.ended.last() else {
                return;
            };
            if self.pop(table, number).is_none() {
                self.ended.pop();
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && self.batches.is_empty()
    }
}
