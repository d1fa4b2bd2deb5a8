//! Unlogged tables whose next write this member must report.

use super::sync::{Array, AtomicU32, Ordering};

/// Watched tables are kept in sets, so that a writer looks at one cache line.
const SETS: usize = 509;
const WAYS: usize = 16;

/// Written by the helper that applies a schema change; there is one at a time. Only
/// [`Unlogged::unwatch`] is called by others.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Unlogged {
    /// Number of watched tables.
    watching: AtomicU32,
    /// Tables whose next write this member must report.
    watched: Array<[AtomicU32; WAYS], SETS>,
}

impl Unlogged {
    fn place(&self, table: u32, content: u32) -> Option<&AtomicU32> {
        let set = &self.watched[table as usize % SETS];
        set.iter().find(|way| way.load(Ordering::SeqCst) == content)
    }

    /// Whether the next write to a table must be reported.
    #[must_use]
    pub fn is_watched(&self, table: u32) -> bool {
        self.watching.load(Ordering::SeqCst) != 0
            && table != 0
            && self.place(table, table).is_some()
    }

    /// Watches a table, which the caller has locked against writers.
    ///
    /// # Errors
    /// If there is no room: another table, which must be reported and unwatched first.
    pub fn watch(&self, table: u32) -> Result<(), u32> {
        if self.is_watched(table) {
            return Ok(());
        }
        // The lowest OID is a free place, or else most likely the oldest table.
        let set = self.watched[table as usize % SETS].iter();
        let lowest = set
            .map(|way| (way.load(Ordering::SeqCst), way))
            .min_by_key(|w| w.0);
        match lowest.expect("a set has ways") {
            (0, free) => {
                self.watching.fetch_add(1, Ordering::SeqCst);
                free.store(table, Ordering::SeqCst);
                Ok(())
            }
            (other, _) => Err(other),
        }
    }

    /// Called when a write to a table has been reported.
    pub fn unwatch(&self, table: u32) {
        let clear =
            |way: &AtomicU32| way.compare_exchange(table, 0, Ordering::SeqCst, Ordering::SeqCst);
        if self
            .place(table, table)
            .is_some_and(|way| clear(way).is_ok())
        {
            self.watching.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_forgets_no_table_by_itself() {
        let state = Unlogged::default();
        let table = |n: usize| (20000 + n * SETS) as u32;
        for n in (0..WAYS).chain(0..WAYS) {
            assert_eq!(state.watch(table(n)), Ok(()));
        }
        assert_eq!(state.watch(table(WAYS)), Err(table(0)));
        assert!(state.is_watched(table(0)) && !state.is_watched(table(WAYS)));
        state.unwatch(table(0));
        assert_eq!(state.watch(table(WAYS)), Ok(()));
        assert!(!state.is_watched(table(0)) && (1..=WAYS).all(|n| state.is_watched(table(n))));
    }
}
