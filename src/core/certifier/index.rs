//! The index: the last GID for each pair of key hash and slot.
//!
//! It uses open addressing with linear probing over cells of 16 bytes. The home of a cell depends
//! only on its hash. So all slots of a key are in one run of cells, and a key costs one cache miss.
//! Only resizing iterates over the table, so its order influences no verdict and no checkpoint.

use crate::changeset::LockMode;
use crate::ids::Gid;
use std::hint::black_box;

/// Kind of an entry: its lock mode, whether the key was written or only locked, and whether reads
/// ignore the write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Slot(u8);

/// Number of slots that a key can have.
const SLOTS: u8 = 12;
const MODE: u8 = 3;
const LOCK_ONLY: u8 = 4;
const PLAIN: u8 = 8;
const SLOT_BITS: u32 = 4;

impl Slot {
    pub(super) const FIRST: Slot = Slot(0);
    pub(super) const LAST: Slot = Slot(SLOTS - 1);

    pub(super) fn new(mode: LockMode, lock_only: bool) -> Self {
        Self(mode as u8 | if lock_only { LOCK_ONLY } else { 0 })
    }

    /// The slot of the same write by a transaction that reads ignore. They ignore all locks anyway.
    pub(super) fn plain(self) -> Self {
        Self(self.0 | if self.is_lock_only() { 0 } else { PLAIN })
    }

    pub(super) fn is_plain(self) -> bool {
        self.0 & PLAIN != 0
    }

    /// The slot for a byte of a checkpoint.
    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        (byte < SLOTS).then_some(Self(byte))
    }

    pub(super) fn byte(self) -> u8 {
        self.0
    }

    pub(super) fn is_lock_only(self) -> bool {
        self.0 & LOCK_ONLY != 0
    }

    pub(super) fn conflicts(self, mode: LockMode) -> bool {
        CONFLICTS[mode as usize] & (1 << (self.0 & MODE)) != 0
    }
}

/// Conflict table: bit `m` of element `n` is set if the lock modes `n` and `m` conflict.
const CONFLICTS: [u8; 4] = {
    let mut table = [0; 4];
    let mut n = 0;
    while n < 4 {
        let mut m = 0;
        while m < 4 {
            if LockMode::ALL[n].conflicts(LockMode::ALL[m]) {
                table[n] |= 1 << m;
            }
            m += 1;
        }
        n += 1;
    }
    table
};

/// Highest GID that the index can hold, because some bits of a cell's word are the slot.
pub(super) const GID_MAX: Gid = Gid(u64::MAX >> SLOT_BITS);

#[derive(Clone, Copy, Debug)]
struct Cell {
    hash: u64,
    /// `gid << SLOT_BITS | slot`. An empty cell has 0, because no entry has GID 0.
    word: u64,
}

const EMPTY: Cell = Cell { hash: 0, word: 0 };
const CELLS_MIN: usize = 1 << 10;
/// The table shrinks if it has more than so many cells for each entry.
const SPARSE_FROM: usize = 16;

impl Cell {
    fn new(hash: u64, slot: Slot, gid: Gid) -> Self {
        let word = gid.0 << SLOT_BITS | u64::from(slot.0);
        Self { hash, word }
    }

    fn gid(self) -> Gid {
        Gid(self.word >> SLOT_BITS)
    }

    fn slot(self) -> Slot {
        Slot(self.word as u8 & ((1 << SLOT_BITS) - 1))
    }
}

/// The last GID of each key and slot.
#[derive(Debug)]
pub(super) struct Index {
    /// Their number is a power of two. At least three eighths are empty, so searches are short.
    cells: Vec<Cell>,
    len: usize,
    /// 64 minus the binary logarithm of the number of cells.
    shift: u32,
}

impl Index {
    /// An index that can hold this many entries before it grows.
    pub(super) fn with_capacity(entries: usize) -> Self {
        let cells = (entries * 8 / 5 + 1).next_power_of_two().max(CELLS_MIN);
        Self {
            cells: vec![EMPTY; cells],
            len: 0,
            shift: 64 - cells.trailing_zeros(),
        }
    }

    /// Loads the cells of these keys into the processor's caches in parallel; later searches would
    /// otherwise wait for them one by one. It has no other effect.
    #[inline]
    pub(super) fn touch(&self, hashes: impl Iterator<Item = u64>) {
        black_box(hashes.fold(0, |sum, hash| sum ^ self.cells[self.home(hash)].word));
    }

    /// Calls `visit` with every slot of a key and its last GID. The order has no meaning.
    #[inline]
    pub(super) fn visit(&self, hash: u64, mut visit: impl FnMut(Slot, Gid)) {
        let mut at = self.home(hash);
        loop {
            let cell = self.cells[at];
            if cell.word == 0 {
                return;
            }
            if cell.hash == hash {
                visit(cell.slot(), cell.gid());
            }
            at = self.after(at);
        }
    }

    /// Sets the GID of a key and slot. Returns false if it was set to the same GID already.
    pub(super) fn set(&mut self, hash: u64, slot: Slot, gid: Gid) -> bool {
        assert!(gid > Gid::ZERO && gid <= GID_MAX, "GID {gid} in the index");
        if (self.len + 1) * 8 > self.cells.len() * 5 {
            self.resize(self.cells.len());
        }
        let at = self.find(hash, slot);
        let cell = Cell::new(hash, slot, gid);
        let before = std::mem::replace(&mut self.cells[at], cell);
        self.len += usize::from(before.word == 0);
        before.word != cell.word
    }

    /// Removes the entry of a key and slot if it has this GID. An entry with a later GID stays.
    pub(super) fn remove(&mut self, hash: u64, slot: Slot, gid: Gid) {
        let at = self.find(hash, slot);
        if self.cells[at].word == Cell::new(hash, slot, gid).word {
            self.empty(at);
        }
        // After a burst of keys, the few that are left should fit the processor's caches again.
        if self.len * SPARSE_FROM < self.cells.len() && self.cells.len() > CELLS_MIN {
            self.resize(2 * self.len);
        }
    }

    /// The cell of a key and slot, or the empty cell where it belongs.
    fn find(&self, hash: u64, slot: Slot) -> usize {
        let mut at = self.home(hash);
        loop {
            let cell = self.cells[at];
            if cell.word == 0 || (cell.hash == hash && cell.slot() == slot) {
                return at;
            }
            at = self.after(at);
        }
    }

    /// Empties a cell and closes the gap. Later cells of the run move up, but never before their
    /// home.
    fn empty(&mut self, mut hole: usize) {
        let mask = self.cells.len() - 1;
        let mut at = hole;
        loop {
            at = self.after(at);
            let cell = self.cells[at];
            if cell.word == 0 {
                break;
            }
            let from_home = at.wrapping_sub(self.home(cell.hash)) & mask;
            if from_home >= at.wrapping_sub(hole) & mask {
                self.cells[hole] = cell;
                hole = at;
            }
        }
        self.cells[hole] = EMPTY;
        self.len -= 1;
    }

    fn resize(&mut self, entries: usize) {
        let mut new = Self::with_capacity(entries);
        for cell in self.cells.iter().filter(|c| c.word != 0) {
            let at = new.find(cell.hash, cell.slot());
            new.cells[at] = *cell;
        }
        new.len = self.len;
        *self = new;
    }

    /// The multiplication spreads hashes that differ only in their low bits.
    #[inline]
    fn home(&self, hash: u64) -> usize {
        (hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> self.shift) as usize
    }

    #[inline]
    fn after(&self, at: usize) -> usize {
        (at + 1) & (self.cells.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn entry() -> impl Strategy<Value = (u64, Slot)> {
        // A few hashes with neighbouring homes, so that runs meet, wrap around and share cells.
        let inverse = 0x9e37_79b9_7f4a_7c15u64;
        (0u64..40, 0..SLOTS).prop_map(move |(home, slot)| {
            let mut product = inverse;
            for _ in 0..5 {
                // Newton's iteration for the inverse modulo 2^64.
                product = product.wrapping_mul(2u64.wrapping_sub(inverse.wrapping_mul(product)));
            }
            let hash = (home.wrapping_sub(20) << 54).wrapping_mul(product);
            (hash, Slot(slot))
        })
    }

    proptest! {
        #[test]
        fn entry_lost_when_a_neighbour_goes(
            steps in prop::collection::vec((entry(), 1u64..50, any::<bool>()), 1..400),
        ) {
            let mut index = Index::with_capacity(0);
            let mut model: BTreeMap<(u64, u8), u64> = BTreeMap::new();
            for ((hash, slot), gid, set) in steps {
                let key = (hash, slot.0);
                if set {
                    let fresh = index.set(hash, slot, Gid(gid));
                    prop_assert_eq!(model.insert(key, gid) != Some(gid), fresh);
                } else {
                    index.remove(hash, slot, Gid(gid));
                    if model.get(&key) == Some(&gid) {
                        model.remove(&key);
                    }
                }
                prop_assert_eq!(index.len, model.len());
            }
            let mut found = BTreeMap::new();
            let hashes: std::collections::BTreeSet<u64> = model.keys().map(|k| k.0).collect();
            for hash in hashes {
                index.visit(hash, |slot, gid| {
                    assert_eq!(found.insert((hash, slot.0), gid.0), None);
                });
            }
            prop_assert_eq!(found, model);
        }
    }

    #[test]
    fn entry_lost_when_the_table_grows() {
        let mut index = Index::with_capacity(0);
        let slot = Slot::new(LockMode::Update, false);
        for hash in 0..10_000 {
            assert!(index.set(hash, slot, Gid(hash + 1)));
        }
        for hash in 0..10_000 {
            let mut found = Vec::new();
            index.visit(hash, |s, gid| found.push((s, gid)));
            assert_eq!(found, [(slot, Gid(hash + 1))]);
        }
    }

    #[test]
    fn the_table_shrinks_and_keeps_what_is_left() {
        let mut index = Index::with_capacity(0);
        let slot = Slot::new(LockMode::Update, false);
        (0..10_000).for_each(|hash| assert!(index.set(hash, slot, Gid(1))));
        (10..10_000).for_each(|hash| index.remove(hash, slot, Gid(1)));
        assert_eq!((index.len, index.cells.len()), (10, CELLS_MIN));
        (0..10).for_each(|hash| assert!(!index.set(hash, slot, Gid(1))));
    }

    #[test]
    fn conflict_table_differs_from_the_modes() {
        for a in LockMode::ALL {
            for b in LockMode::ALL {
                for lock_only in [false, true] {
                    assert_eq!(Slot::new(a, lock_only).conflicts(b), a.conflicts(b));
                    assert_eq!(Slot::new(a, lock_only).is_lock_only(), lock_only);
                }
            }
        }
    }
}
