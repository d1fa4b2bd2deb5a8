//! The replicated databases beside the group's first one. The catalogs have the truth
//! (`process/databases.rs`); this is for processes that can't read them.
//!
//! Writers hold a lock of the server. An entry never moves, so readers need none.

use super::members::Text;
use super::sync::{AtomicU32, Ordering::SeqCst};
use crate::limits::DATABASES_MAX;

/// Members check the limit before the order, so several may pass at once.
const ROOM: usize = DATABASES_MAX + 1024;

/// Work that a process must do in a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub enum Chore {
    /// It may have indexes to build.
    Indexes = 1,
    /// It came with a copy, whose provider may have been building an index.
    Copied = 2,
}

#[repr(C)]
#[derive(Debug)]
struct Entry {
    /// 0 while the entry is free.
    oid: AtomicU32,
    /// Checksum of the name, for sessions that have only named their database; 0 if unknown.
    name: AtomicU32,
    chores: AtomicU32,
}

/// The further databases of the group that this server is in, or has left.
#[repr(C)]
#[derive(Debug)]
pub struct Databases {
    /// What the marks of this group have in the catalogs; 0 without a group.
    pub tag: AtomicU32,
    /// 1 if new databases are replicated.
    pub is_whole: AtomicU32,
    /// 1 once all marks were read. Before that, only databases with sessions are here.
    pub is_loaded: AtomicU32,
    /// The database whose processes a helper waits for to end, or 0.
    pub closing: AtomicU32,
    /// Why the last process that was to add a database failed: SQLSTATE and message.
    pub refusal: [Text; 2],
    /// The chores of the first database.
    first_chores: AtomicU32,
    /// Entries from here on were never used.
    used: AtomicU32,
    entries: [Entry; ROOM],
}

fn checksum(name: &[u8]) -> u32 {
    crc32fast::hash(name).max(1)
}

impl Databases {
    pub(super) fn new() -> Self {
        let zero = || AtomicU32::new(0);
        Self {
            tag: zero(),
            is_whole: zero(),
            is_loaded: zero(),
            closing: zero(),
            refusal: std::array::from_fn(|_| Text::new()),
            first_chores: zero(),
            used: zero(),
            entries: std::array::from_fn(|_| Entry {
                oid: zero(),
                name: zero(),
                chores: zero(),
            }),
        }
    }

    fn used(&self) -> impl Iterator<Item = &Entry> {
        self.entries[..self.used.load(SeqCst) as usize].iter()
    }

    fn find(&self, oid: u32) -> Option<&Entry> {
        self.used().find(|entry| entry.oid.load(SeqCst) == oid)
    }

    /// Forgets all, and begins with the group that has this tag.
    pub fn reset(&self, tag: u32) {
        for word in [&self.used, &self.is_whole, &self.is_loaded] {
            word.store(0, SeqCst);
        }
        self.tag.store(tag, SeqCst);
    }

    /// Whether this database is one of them.
    #[must_use]
    pub fn contains(&self, oid: u32) -> bool {
        oid != 0 && self.find(oid).is_some()
    }

    /// Whether one of them has this name. Rarely, that is said of another name, too.
    #[must_use]
    pub fn has_name(&self, name: &[u8]) -> bool {
        let wanted = checksum(name);
        self.used().any(|entry| entry.name.load(SeqCst) == wanted)
    }

    /// Their OIDs.
    pub fn all(&self) -> impl Iterator<Item = u32> {
        self.used()
            .map(|entry| entry.oid.load(SeqCst))
            .filter(|oid| *oid != 0)
    }

    /// Adds a database, or changes its name.
    ///
    /// # Panics
    /// If there is no room.
    pub fn insert(&self, oid: u32, name: Option<&[u8]>) {
        let entry = self.find(oid).unwrap_or_else(|| {
            let free = self.find(0).unwrap_or_else(|| {
                let next = &self.entries[self.used.load(SeqCst) as usize];
                next.oid.store(0, SeqCst);
                self.used.fetch_add(1, SeqCst);
                next
            });
            free.chores.store(0, SeqCst);
            free
        });
        entry.name.store(name.map_or(0, checksum), SeqCst);
        entry.oid.store(oid, SeqCst);
    }

    /// Removes a database.
    pub fn remove(&self, oid: u32) {
        if let Some(entry) = self.find(oid) {
            for word in [&entry.name, &entry.chores, &entry.oid] {
                word.store(0, SeqCst);
            }
        }
    }

    fn chores(&self, number: u32) -> Option<&AtomicU32> {
        match number {
            0 => Some(&self.first_chores),
            oid => self.find(oid).map(|entry| &entry.chores),
        }
    }

    /// Notes a chore in the database with this number.
    pub fn want(&self, number: u32, chore: Chore) {
        if let Some(chores) = self.chores(number) {
            chores.fetch_or(chore as u32, SeqCst);
        }
    }

    /// Takes a chore. Returns whether it was wanted.
    pub fn take(&self, number: u32, chore: Chore) -> bool {
        let taken = |chores: &AtomicU32| chores.fetch_and(!(chore as u32), SeqCst) & chore as u32;
        self.chores(number).is_some_and(|chores| taken(chores) != 0)
    }

    /// The numbers of the databases that have a chore.
    pub fn wanting(&self, chore: Chore) -> impl Iterator<Item = u32> {
        let has = move |chores: &AtomicU32| chores.load(SeqCst) & chore as u32 != 0;
        let further = self.used().filter(move |entry| has(&entry.chores));
        let first = has(&self.first_chores).then_some(0);
        first
            .into_iter()
            .chain(further.map(|entry| entry.oid.load(SeqCst)))
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_takes_the_place_of_a_dropped_one_inherits_nothing() {
        let databases = Databases::new();
        databases.insert(7, Some(b"old"));
        databases.insert(8, None);
        databases.want(7, Chore::Indexes);
        databases.want(0, Chore::Indexes);
        assert!(databases.wanting(Chore::Indexes).eq([0, 7]));
        databases.remove(7);
        assert!(!databases.contains(7) && !databases.contains(0));
        databases.insert(9, Some(b"new"));
        assert!(databases.all().eq([9, 8]));
        assert!(databases.has_name(b"new") && !databases.has_name(b"old"));
        assert!(!databases.take(9, Chore::Indexes) && databases.take(0, Chore::Indexes));
        databases.reset(1);
        databases.insert(3, None);
        assert!(databases.all().eq([3]));
    }
}
