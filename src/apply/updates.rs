//! Applies consecutive updates. Rows are looked up one by one, and written to the heap and the
//! indexes together.

use super::applier::Applier;
use super::index_entries::insert_index_entries;
use super::new_version::Columns;
use super::row_change::{Change, Run};
use super::rows::{TRIES_MAX, hash, moved};
use super::tables::BATCH_BYTES;
use crate::capture::relation::is_catalog;
use crate::capture::row_hashes;
use crate::pg::guard::Result;
use crate::pg::heap::{self, Indexes, Outcome, PerRow};
use crate::pg::relation::Tuple;
use crate::pg::sys;
use crate::pg::transaction;
use pgr_core::changeset::entry::Update;

impl Applier<'_> {
    /// Updates rows of a relation in order. Rows without an identity are added to `run`.
    pub fn update<'c>(
        &mut self,
        oid: u32,
        updates: &[Update<'c>],
        run: &mut Run<'c>,
    ) -> Result<()> {
        if is_catalog(oid) {
            return (updates.iter()).try_for_each(|update| self.update_catalog(oid, update));
        }
        let table = self.tables.get(oid)?;
        if table.has_triggers || !table.has_identity {
            return updates
                .iter()
                .try_for_each(|u| self.change(oid, u.identity, Change::Update(*u), run));
        }
        let (handle, memory) = (table.handle, self.memory);
        let (mut left, mut tries) = (updates, 0);
        let mut columns = std::mem::take(&mut self.columns);
        while !left.is_empty() {
            memory.reset();
            let update = || self.update_together(oid, left, &mut columns);
            let done = memory.within(|| heap::as_owner(handle, update))?;
            left = &left[done..];
            tries = if done == 0 { tries + 1 } else { 0 };
            if tries == TRIES_MAX {
                return Err(moved(oid));
            }
        }
        self.columns = columns;
        Ok(())
    }

    /// Updates the first of these rows, and as many of the next ones as possible together with it.
    /// They must change the same columns. Returns how many rows were updated. If none was, the
    /// first one must be looked up again.
    fn update_together(
        &mut self,
        oid: u32,
        updates: &[Update],
        columns: &mut Columns,
    ) -> Result<usize> {
        if self.in_order {
            self.show()?;
        }
        let changed = updates[0].changed;
        columns.begin(&self.tables.get(oid)?.attrs, changed);
        let (mut old, mut new, mut bytes) = (PerRow::new(), PerRow::new(), 0);
        let (mut highest, mut again, mut hashes) = (0, false, PerRow::new());
        self.need_buffers(updates.len());
        for update in updates {
            if update.changed != changed || bytes >= BATCH_BYTES {
                break;
            }
            if !self.find_in_snapshot(oid, &update.identity)? {
                // An earlier update of this group may produce the row.
                if !old.is_empty() {
                    break;
                }
                self.find_written(oid, &update.identity)?;
            }
            let table = self.tables.get(oid)?;
            let found = heap::slot_tuple(table.found)?;
            // An earlier update of this group changes the same row. The snapshot must show that
            // update first.
            let at = place(&found.tid());
            again = at <= highest && old.iter().any(|tid| place(tid) == at);
            if again {
                break;
            }
            highest = highest.max(at);
            let buffer = &mut self.buffers[old.len()];
            let tuple = columns.replace(table, found, update, &mut self.spans, buffer)?;
            hashes.push(hash(table, found, [update.identity.data, update.new.data])?);
            bytes += tuple.bytes();
            old.push(found.tid());
            new.push(tuple);
        }
        heap::slot_clear(self.tables.get(oid)?.found)?;
        let (done, outcome) = self.replace(oid, &mut old, &new, updates, &columns.changed)?;
        for hash in &hashes[..done] {
            row_hashes::replaced(oid, *hash);
        }
        if outcome != Outcome::Done {
            self.look_again(outcome)?;
        } else if again {
            self.show_written()?;
        }
        Ok(done)
    }

    /// Replaces the rows at `old` by `new`, in order, in the heap and the indexes. `updates`
    /// begins with their entries. Returns how many rows were replaced, and `Done` or the
    /// reason why the next one was not.
    pub(super) fn replace(
        &mut self,
        oid: u32,
        old: &mut [sys::ItemPointerData],
        new: &[Tuple],
        updates: &[Update<'_>],
        changed: &[bool],
    ) -> Result<(usize, Outcome)> {
        let table = self.tables.get_with_slots(oid, new.len())?;
        let cid = transaction::command_id()?;
        let is_exclusive = |row: usize| updates[row].is_exclusive;
        let updated = heap::update_many(table.handle, old, new, is_exclusive, cid)?;
        let done = updated.indexes.len();
        self.written |= done > 0;
        // Insert the index entries before the snapshot shows the new rows, and so before anybody
        // looks for them.
        let (table, sorted) = self.tables.with_sorted(oid);
        for which in [Indexes::All, Indexes::Summarizing] {
            let these = updated.indexes.iter().zip(new.iter().zip(updates));
            let mut rows = PerRow::new();
            for (_, (tuple, update)) in these.filter(|(w, _)| **w == which) {
                heap::slot_store(table.slots[rows.len()], *tuple)?;
                rows.push(update.indexes);
            }
            if !rows.is_empty() {
                insert_index_entries((table, sorted), &rows, which, Some(changed))?;
            }
            for slot in &table.slots[..rows.len()] {
                heap::slot_clear(*slot)?;
            }
        }
        Ok((done, updated.outcome))
    }
}

/// Position of a row as a number. It ascends as in the heap, and is never 0.
fn place(tid: &sys::ItemPointerData) -> u64 {
    u64::from(heap::block_of(*tid)) << 16 | u64::from(tid.ip_posid)
}
