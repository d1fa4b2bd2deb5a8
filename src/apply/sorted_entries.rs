//! Entries of B-trees that wait until many can be inserted in the order of their index. Then
//! neighbours share a descent, a lock of their leaf, and often its WAL record.
//!
//! Only an index that checks nothing, and in which the helper finds no rows, may lack entries for a
//! while. Other processes can't see these rows yet. So the entries must be inserted before the
//! transaction runs anything else than changes of rows: a trigger could search the index, and a
//! schema change could drop it.

use super::set_aside::{self, Failed};
use crate::pg::guard::Result;
use crate::pg::heap::{self, Context, PerRow, Slot};
use crate::pg::index::{Computed, SortEntry, TargetIndex};
use crate::pg::relation;
use pgr_core::bounds;

/// The waiting entries of one helper. Their indexes must stay open.
pub struct SortedEntries {
    lists: Vec<(TargetIndex, PerRow<SortEntry>)>,
    memory: Context,
    bytes: usize,
}

impl SortedEntries {
    /// Without any entries.
    pub fn new() -> Result<SortedEntries> {
        Ok(SortedEntries {
            lists: Vec::new(),
            memory: Context::scratch(c"pgr index entries")?,
            bytes: 0,
        })
    }

    /// Forms the entries of these rows, and keeps them.
    pub fn add(
        &mut self,
        target: TargetIndex,
        rows: &[Slot],
        computed: Option<&[Computed<'_>]>,
    ) -> Result<()> {
        let is_same = |t: &TargetIndex| (t.index, t.unchanged) == (target.index, target.unchanged);
        let at = self.lists.iter().rposition(|(t, _)| is_same(t));
        let at = at.unwrap_or_else(|| {
            self.lists.push((target, PerRow::new()));
            self.lists.len() - 1
        });
        let list = &mut self.lists[at].1;
        self.bytes += (self.memory).within(|| target.form_entries(rows, computed, true, list))?;
        Ok(())
    }

    /// Inserts all entries if there are enough.
    pub fn insert_if_many(&mut self) -> Result<()> {
        if bounds::APPLY_SORTED_BYTES_MAX.is_reached_by(self.bytes)
            || bounds::APPLY_SORTED_INDEXES_MAX.is_reached_by(self.lists.len())
        {
            self.insert()?;
        }
        Ok(())
    }

    /// Inserts all entries.
    pub fn insert(&mut self) -> Result<()> {
        if self.lists.is_empty() {
            return Ok(());
        }
        for (target, entries) in &mut self.lists {
            // Entries with equal keys stay in the order of their rows.
            entries.sort_by_key(|entry| entry.prefix);
            let insert = || heap::as_owner(target.heap, || target.insert_formed(entries));
            let failed = Failed::Entry(relation::oid(target.index));
            set_aside::watch(failed, || self.memory.within(insert))?;
        }
        self.forget();
        Ok(())
    }

    /// Drops all entries, because the transaction has failed.
    pub fn forget(&mut self) {
        self.lists.clear();
        self.memory.reset();
        self.bytes = 0;
    }
}
