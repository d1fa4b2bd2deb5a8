//! Tells a session whether helpers have changed a table meanwhile.

use super::sync::{AtomicU64, Ordering::SeqCst};

/// Tables share a counter if their OIDs are equal modulo this.
const COUNTERS: usize = 1021;

/// Counts the transactions of helpers by the tables that they have used.
#[repr(C)]
#[derive(Debug)]
pub struct TableChanges([AtomicU64; COUNTERS]);

impl Default for TableChanges {
    fn default() -> Self {
        TableChanges(std::array::from_fn(|_| AtomicU64::default()))
    }
}

impl TableChanges {
    /// Called when a helper has written all rows and index entries, and before it commits them.
    pub fn add(&self, table: u32) {
        self.0[table as usize % COUNTERS].fetch_add(1, SeqCst);
    }

    /// A number that stays the same only as long as no helper changes the table.
    pub fn count(&self, table: u32) -> u64 {
        self.0[table as usize % COUNTERS].load(SeqCst)
    }
}
