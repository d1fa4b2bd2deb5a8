//! The locks that sessions of other members have from this home.
//!
//! A transaction may have a million. So no operation passes over the locks of a session: they end
//! in batches, and [`Holdings::sweep`] frees the memory of a large batch afterwards.

use super::key::{Key, Lock, Mode, Owner, Space};
use super::table::Table;
use crate::bounds;
use crate::ids::{Gid, MemberId};
use smallvec::SmallVec;
use std::collections::BTreeMap;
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

#[derive(Debug)]
struct Batch {
    name: Name,
    /// Ids of the keys, with their modes.
    locks: Vec<(u64, Mode)>,
    has_ended: bool,
}

impl Batch {
    fn locks(&self) -> impl Iterator<Item = Lock> {
        (self.locks.iter()).map(|(id, mode)| Lock::new(self.name.space, *id, *mode))
    }
}

/// Where a lock is: the number of its batch, and its index there.
type Place = (u64, usize);

#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// A tree, because a hash table would grow in one long step.
    places: BTreeMap<Key, SmallVec<[Place; 1]>>,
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
        let places = self.places.get(&key).into_iter().flatten();
        places.filter_map(|&(number, at)| {
            let batch = &self.batches[&number];
            (!batch.has_ended).then(|| ((number, at), (batch.name.owner, batch.locks[at].1)))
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
        batch.into_iter().flat_map(|b| &b.locks).map(|(id, _)| *id)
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
        let at = locks.len();
        locks.push((lock.key.id, lock.mode));
        self.places.entry(lock.key).or_default().push((number, at));
        table.contest(lock, 1);
    }

    /// Releases the newest such lock of a session. Returns false if it has none.
    pub fn release(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock) -> bool {
        let own = self
            .held(lock.key)
            .filter(|(_, holder)| *holder == (owner, lock.mode));
        let Some((place @ (number, at), _)) = own.last() else {
            return false;
        };
        self.unlist(table, lock, place);
        let Batch { name, locks, .. } = self.batch(number);
        locks.swap_remove(at);
        let (name, left) = (*name, locks.len());
        if let Some(&(id, _)) = locks.get(at) {
            let places = self.places.get_mut(&Key { id, ..lock.key });
            let moved = places.into_iter().flatten().find(|p| **p == (number, left));
            *moved.expect("a listed lock") = place;
        } else if left == 0 {
            self.batches.remove(&number);
            self.open.remove(&name);
        }
        true
    }

    fn unlist(&mut self, table: &mut Table<'_>, lock: Lock, place: Place) {
        let places = self.places.get_mut(&lock.key).expect("a listed lock");
        places.retain(|other| *other != place);
        if places.is_empty() {
            self.places.remove(&lock.key);
        }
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
        let numbers: SmallVec<[u64; 8]> = numbers.collect();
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
        let Some((id, mode)) = locks.pop() else {
            self.batches.remove(&number);
            return None;
        };
        let (lock, place) = (Lock::new(name.space, id, mode), (number, locks.len()));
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
