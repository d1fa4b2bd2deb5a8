//! Where SERIALIZABLE readers and late writers meet (`certifier/README.md`).
//!
//! A reader stamps a key with its snapshot, and then looks for a note on it. The coordinator notes
//! the keys of a late writer, and then looks for stamps. All of that is sequentially consistent, so
//! one of the two sees the other.
//!
//! Keys share cells, and so do relations. A key counts as stamped or noted only if its relation
//! does, too. So a busy table does not make the keys of a quiet one look used. No word ever falls,
//! and sharing only adds conflicts.

use super::sync::{AtomicU64, Ordering::SeqCst};
use crate::ids::Gid;
use crate::writeset::footprint::Access;

/// What is known of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotBounds {
    /// It shows this GID.
    pub low: Gid,
    /// It shows no later GID than this.
    pub high: Gid,
    /// It shows all late writers that have passed and whose notes have at most this number.
    pub settled: u64,
}

/// A reader asks whether a late writer stands between it and a serial order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadCheck {
    /// What it has read; `None` for everything.
    pub read: Option<Access>,
    /// Its snapshot shows this GID.
    pub low: Gid,
    /// Its snapshot shows no later GID than this.
    pub high: Gid,
}

crate::codec::fields!(ReadCheck { read, low, high });

/// The words that concern all keys. They begin as zeros.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Head {
    /// 1 if readers must stamp.
    is_needed: AtomicU64,
    /// The highest snapshot for whose readers this member answers.
    covered: AtomicU64,
    /// The stamp of all keys.
    everything: AtomicU64,
    last_note: AtomicU64,
    settled: AtomicU64,
    /// One more than the GID after which all writers name all kinds of index entries; else 0.
    named_after: AtomicU64,
}

/// The highest stamp and the last note of a relation.
#[repr(C)]
#[derive(Debug, Default)]
pub struct RelationCell {
    stamp: AtomicU64,
    note: AtomicU64,
}

/// The same of a key, for each mode.
#[repr(C)]
#[derive(Debug, Default)]
pub struct KeyCell {
    stamps: [AtomicU64; 4],
    notes: [AtomicU64; 4],
}

/// The stamps and notes of a server.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct Stamps<'a> {
    pub head: &'a Head,
    pub relations: &'a [RelationCell],
    pub keys: &'a [KeyCell],
}

/// Most keys have their stamp already, so the load saves a store to a shared cache line.
fn raise(word: &AtomicU64, value: u64) {
    if word.load(SeqCst) < value {
        word.fetch_max(value, SeqCst);
    }
}

impl<'a> Stamps<'a> {
    fn cells(self, access: Access) -> (&'a RelationCell, &'a KeyCell) {
        (
            &self.relations[access.relation as usize % self.relations.len()],
            &self.keys[access.hash as usize % self.keys.len()],
        )
    }

    /// Records that a key was used at this place of the serial order.
    pub fn stamp(self, access: Access, gid: Gid) {
        let (relation, key) = self.cells(access);
        raise(&relation.stamp, gid.0);
        raise(&key.stamps[access.mode as usize], gid.0);
    }

    /// Records that any key may have been used there.
    pub fn stamp_everything(self, gid: Gid) {
        raise(&self.head.everything, gid.0);
    }

    /// Whether a write may meet a use after this GID.
    #[must_use]
    pub fn is_stamped_after(self, written: Access, gid: Gid) -> bool {
        let (relation, key) = self.cells(written);
        let is_later = |word: &AtomicU64| word.load(SeqCst) > gid.0;
        is_later(&self.head.everything)
            || is_later(&relation.stamp)
                && (written.rival_modes()).any(|mode| is_later(&key.stamps[mode as usize]))
    }

    /// Notes the keys of a late writer. Returns the number of the note.
    pub fn note(self, written: &[Access]) -> u64 {
        let number = self.head.last_note.fetch_add(1, SeqCst) + 1;
        for access in written {
            let (relation, key) = self.cells(*access);
            relation.note.store(number, SeqCst);
            key.notes[access.mode as usize].store(number, SeqCst);
        }
        number
    }

    /// Whether a read may meet a late writer that its snapshot does not show. `None` stands for a
    /// read of everything.
    #[must_use]
    pub fn is_noted(self, read: Option<Access>, snapshot: SnapshotBounds) -> bool {
        let is_new = |word: &AtomicU64| word.load(SeqCst) > snapshot.settled;
        let Some(read) = read else {
            return is_new(&self.head.last_note);
        };
        let (relation, key) = self.cells(read);
        is_new(&relation.note) && (read.rival_modes()).any(|mode| is_new(&key.notes[mode as usize]))
    }

    /// [`SnapshotBounds::settled`] for a snapshot that is taken after this call.
    #[must_use]
    pub fn settled(self) -> u64 {
        self.head.settled.load(SeqCst)
    }

    /// Declares that the writers of all notes before this one have failed or are visible. `None`
    /// stands for the next note.
    pub fn settle_before(self, number: Option<u64>) {
        let last = number.map_or_else(|| self.head.last_note.load(SeqCst), |first| first - 1);
        raise(&self.head.settled, last);
    }

    /// Whether readers must stamp. A reader must, if this is true before or after its snapshot.
    #[must_use]
    pub fn is_needed(self) -> bool {
        self.head.is_needed.load(SeqCst) != 0
    }

    /// Sets [`Stamps::is_needed`].
    pub fn set_needed(self, is_needed: bool) {
        if self.is_needed() != is_needed {
            self.head.is_needed.store(is_needed.into(), SeqCst);
        }
    }

    /// Whether every late writer that a reader with this snapshot could be in the way of is known
    /// here, or will be before it passes. Once true, that stays so for the reader.
    #[must_use]
    pub fn covers(self, snapshot: SnapshotBounds) -> bool {
        self.head.covered.load(SeqCst) >= snapshot.high.0
    }

    /// Declares that no late writer passes without this member.
    pub fn cover_all(self) {
        raise(&self.head.covered, u64::MAX);
    }

    /// Declares that late writers with this snapshot or a later one pass without this member.
    pub fn cover_up_to(self, gid: Gid) {
        self.head.covered.fetch_min(gid.0, SeqCst);
    }

    /// Whether all writers after this GID name all kinds of index entries, or say that they don't.
    #[must_use]
    pub fn are_all_named_after(self, gid: Gid) -> bool {
        (1..=gid.0 + 1).contains(&self.head.named_after.load(SeqCst))
    }

    /// Makes [`Stamps::are_all_named_after`] true from this GID on, unless it is from an earlier
    /// one.
    pub fn name_all_after(self, gid: Gid) {
        let _ = (self.head.named_after).compare_exchange(0, gid.0 + 1, SeqCst, SeqCst);
    }
}
