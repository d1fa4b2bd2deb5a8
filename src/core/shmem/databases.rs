//! The list of replicated databases. The catalogs have the truth (`process/databases.rs`).
//!
//! Writers hold a lock of the server. An entry never moves, so readers need none.

use super::members::Text;
use super::sync::Ordering::SeqCst;
use super::sync::{Array, AtomicU32};
use crate::datadir::database_list::{self, List, checksum};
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
    /// Its schema has changed, so it may use other collations.
    Collations = 4,
}

#[repr(C)]
#[derive(Debug, Default)]
struct Entry {
    /// 0 while the entry is free.
    oid: AtomicU32,
    /// Checksum of the name, for sessions that have only named their database; 0 if unknown.
    name: AtomicU32,
    is_invalid: AtomicU32,
    chores: AtomicU32,
    /// See [`Databases::collations`].
    collations: AtomicU32,
}

impl Entry {
    fn read(&self) -> database_list::Entry {
        database_list::Entry {
            oid: self.oid.load(SeqCst),
            name: self.name.load(SeqCst),
            is_invalid: self.is_invalid.load(SeqCst) != 0,
        }
    }
}

/// The collations of a database that nobody has looked at.
const UNKNOWN: u32 = u32::MAX;

/// The databases of the group that this server is in, or has left.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Databases {
    /// What the marks of this group have in the catalogs; 0 without a group.
    pub tag: AtomicU32,
    /// 1 if new databases are replicated.
    pub is_whole: AtomicU32,
    /// 1 once all marks were read.
    pub is_loaded: AtomicU32,
    /// The database whose processes a helper waits for to end, or 0.
    pub closing: AtomicU32,
    /// What the last process that has visited a database says: SQLSTATE and message.
    pub answer: (Text, Text<256>),
    /// How often helper 0 has tried to read the marks.
    pub attempts: AtomicU32,
    /// Entries from here on were never used.
    used: AtomicU32,
    entries: Array<Entry, ROOM>,
}

impl Databases {
    fn used(&self) -> impl Iterator<Item = &Entry> {
        self.entries[..self.used.load(SeqCst) as usize].iter()
    }

    fn find(&self, oid: u32) -> Option<&Entry> {
        self.used().find(|entry| entry.oid.load(SeqCst) == oid)
    }

    /// Replaces all by this list.
    pub fn reset(&self, list: &List) {
        for word in [&self.used, &self.is_loaded, &self.attempts] {
            word.store(0, SeqCst);
        }
        self.is_whole.store(list.is_whole.into(), SeqCst);
        self.tag.store(list.tag, SeqCst);
        list.entries
            .iter()
            .take(ROOM)
            .for_each(|entry| self.insert(*entry));
    }

    /// Reverses [`Databases::reset`].
    #[must_use]
    pub fn list(&self) -> List {
        List {
            tag: self.tag.load(SeqCst),
            is_whole: self.is_whole.load(SeqCst) != 0,
            entries: self.all().collect(),
        }
    }

    /// The database with this OID.
    #[must_use]
    pub fn get(&self, oid: u32) -> Option<database_list::Entry> {
        self.find(oid).filter(|_| oid != 0).map(Entry::read)
    }

    /// Whether one of them has this name. Rarely, that is said of another name, too.
    #[must_use]
    pub fn has_name(&self, name: &[u8]) -> bool {
        let wanted = checksum(name);
        self.used().any(|entry| entry.name.load(SeqCst) == wanted)
    }

    /// All of them.
    pub fn all(&self) -> impl Iterator<Item = database_list::Entry> {
        self.used().map(Entry::read).filter(|entry| entry.oid != 0)
    }

    /// Adds a database, or changes it.
    ///
    /// # Panics
    /// If there is no room.
    pub fn insert(
        &self,
        database_list::Entry {
            oid,
            name,
            is_invalid,
        }: database_list::Entry,
    ) {
        let entry = self.find(oid).unwrap_or_else(|| {
            let free = self.find(0).unwrap_or_else(|| {
                let next = &self.entries[self.used.load(SeqCst) as usize];
                next.oid.store(0, SeqCst);
                self.used.fetch_add(1, SeqCst);
                next
            });
            free.chores.store(0, SeqCst);
            free.collations.store(UNKNOWN, SeqCst);
            free
        });
        entry.name.store(name, SeqCst);
        entry.is_invalid.store(is_invalid.into(), SeqCst);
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

    /// Notes a chore in a database.
    pub fn want(&self, oid: u32, chore: Chore) {
        if let Some(entry) = self.find(oid) {
            entry.chores.fetch_or(chore as u32, SeqCst);
        }
    }

    /// Takes a chore. Returns whether it was wanted.
    pub fn take(&self, oid: u32, chore: Chore) -> bool {
        let taken = |entry: &Entry| entry.chores.fetch_and(!(chore as u32), SeqCst) & chore as u32;
        self.find(oid).is_some_and(|entry| taken(entry) != 0)
    }

    fn usable(&self) -> impl Iterator<Item = (u32, &Entry)> {
        let valid = self
            .used()
            .filter(|entry| entry.is_invalid.load(SeqCst) == 0);
        valid
            .map(|entry| (entry.oid.load(SeqCst), entry))
            .filter(|(oid, _)| *oid != 0)
    }

    /// The databases that have a chore.
    pub fn wanting(&self, chore: Chore) -> impl Iterator<Item = u32> {
        self.usable().filter_map(move |(oid, entry)| {
            (entry.chores.load(SeqCst) & chore as u32 != 0).then_some(oid)
        })
    }

    /// Each database with a bit for each collation library that it uses, if that is known.
    pub fn collations(&self) -> impl Iterator<Item = (u32, Option<u32>)> {
        self.usable().map(|(oid, entry)| {
            (
                oid,
                Some(entry.collations.load(SeqCst)).filter(|bits| *bits != UNKNOWN),
            )
        })
    }

    /// Sets these bits.
    pub fn set_collations(&self, oid: u32, bits: Option<u32>) {
        if let Some(entry) = self.find(oid) {
            entry.collations.store(bits.unwrap_or(UNKNOWN), SeqCst);
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_takes_the_place_of_a_dropped_one_inherits_nothing() {
        let named = |oid, name: &[u8]| database_list::Entry {
            oid,
            name: checksum(name),
            is_invalid: false,
        };
        let databases = Databases::default();
        for entry in [named(7, b"old"), named(8, b"other")] {
            databases.insert(entry);
            databases.want(entry.oid, Chore::Indexes);
            databases.set_collations(entry.oid, Some(1));
        }
        assert!(databases.wanting(Chore::Indexes).eq([7, 8]));
        databases.remove(7);
        assert_eq!((databases.get(7), databases.get(0)), (None, None));
        databases.insert(named(9, b"new"));
        assert!(databases.collations().eq([(9, None), (8, Some(1))]));
        assert!(databases.has_name(b"new") && !databases.has_name(b"old"));
        assert!(!databases.take(9, Chore::Indexes) && databases.take(8, Chore::Indexes));
        let list = List {
            tag: 1,
            is_whole: true,
            entries: vec![named(3, b"only")],
        };
        databases.reset(&list);
        assert_eq!(databases.list(), list);
    }
}
