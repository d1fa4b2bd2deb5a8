//! Applies changes of rows to the heap and the indexes.

use super::applier::Applier;
use super::index_entries::insert_index_entries;
use super::row_change::{Change, Run};
use super::tables::{BATCH_BYTES, Table};
use crate::capture::relation::is_catalog;
use crate::capture::row_hashes;
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::heap::{self, Indexes, Outcome, PerRow};
use crate::pg::relation::Tuple;
use crate::pg::transaction;
use crate::pg::trigger::{self, Event, When};
use crate::pg::tuple::{self, check, has_varwidth};
use pgr_core::bounds;
use pgr_core::changeset::entry::IndexEntries;
use pgr_core::row::tuple::TupleBytes;

/// How often a row that has moved is looked up again. Each time, another transaction must have
/// changed it that certification should have put after this one. So more tries are an error.
pub(super) const TRIES_MAX: u32 = 8;

/// A new row, and its computed index entries if they came with it.
pub type NewRow<'c> = (TupleBytes<'c>, Option<IndexEntries<'c>>);

impl Applier<'_> {
    /// Begins entries for this relation. Its rows must be laid out as at the origin.
    pub fn relation(&mut self, oid: u32, fingerprint: u64, natts: u16) -> Result<()> {
        if is_catalog(oid) {
            return self.catalog(oid, fingerprint);
        }
        if self.schema.announced {
            self.before_rows()?;
        }
        let table = self.tables.get(oid)?;
        if table.fingerprint != fingerprint || table.attrs.len() != usize::from(natts) {
            return Err(internal(format!(
                "the columns of relation {oid} differ from those at the origin"
            )));
        }
        if table.has_triggers {
            self.take_turn()?;
        }
        Ok(())
    }

    /// Inserts rows into a relation.
    pub fn insert<'a>(
        &mut self,
        oid: u32,
        mut rows: impl Iterator<Item = NewRow<'a>>,
    ) -> Result<()> {
        if is_catalog(oid) {
            return rows.try_for_each(|(row, _)| self.insert_into_catalog(oid, &row));
        }
        let (handle, memory) = (self.tables.get(oid)?.handle, self.memory);
        memory.reset();
        memory.within(|| heap::as_owner(handle, || self.insert_rows(oid, rows)))
    }

    fn insert_rows<'a>(&mut self, oid: u32, rows: impl Iterator<Item = NewRow<'a>>) -> Result<()> {
        let mut rows = rows.fuse();
        let has_triggers = self.tables.get(oid)?.has_triggers;
        // This member may have failed to repeat the CLUSTER that gave the origin its new file.
        let frozen_xmin = match self.frozen_xmin {
            Some(xmin) if heap::has_new_file(self.tables.get(oid)?.handle)? => Some(xmin),
            _ => None,
        };
        let together = if has_triggers {
            1
        } else {
            bounds::APPLY_ROWS_TOGETHER.get()
        };
        loop {
            let (mut batch, mut indexes, mut bytes) = (PerRow::new(), PerRow::new(), 0);
            while batch.len() < together && bytes < BATCH_BYTES {
                let Some((row, its)) = rows.next() else {
                    break;
                };
                bytes += row.data.len();
                batch.push(row);
                indexes.push(its);
            }
            let n = batch.len();
            if n == 0 {
                return Ok(());
            }
            self.need_buffers(n);
            let table = self.tables.get_with_slots(oid, n)?;
            for (i, row) in batch.iter().enumerate() {
                check(&table.attrs, row, &mut self.spans)?;
                let varwidth = has_varwidth(&table.attrs, &self.spans);
                let tuple = self.buffers[i].form(oid, row.natts, row.bitmap, row.data, varwidth);
                heap::slot_store(table.slots[i], tuple)?;
            }
            let table = if has_triggers {
                let new = Event::Insert(heap::slot_tuple(table.slots[0])?);
                self.fire(oid, When::Before, new)?;
                self.tables.get(oid)?
            } else {
                table
            };
            let cid = transaction::command_id()?;
            self.written = true;
            let single = (n == 1)
                .then(|| heap::slot_tuple(table.slots[0]))
                .transpose()?;
            if let Some(xmin) = frozen_xmin {
                heap::insert_frozen(table.handle, &mut table.slots[..n], cid, xmin)?;
            } else if let Some(tuple) = single {
                heap::insert(table.handle, tuple, cid)?;
                heap::slot_store(table.slots[0], tuple)?;
            } else {
                heap::insert_many(table.handle, &mut table.slots[..n], cid)?;
            }
            insert_index_entries(self.tables.with_sorted(oid), &indexes, Indexes::All, None)?;
            if has_triggers {
                let tuple = heap::slot_tuple(self.tables.get(oid)?.slots[0])?;
                self.fire(oid, When::After, Event::Insert(tuple))?;
            }
            row_hashes::inserted(oid, n);
            for slot in &self.tables.get(oid)?.slots[..n] {
                heap::slot_clear(*slot)?;
            }
        }
    }

    /// Changes the row with this identity.
    pub fn change<'c>(
        &mut self,
        oid: u32,
        identity: TupleBytes<'c>,
        change: Change<'c>,
        run: &mut Run<'c>,
    ) -> Result<()> {
        if is_catalog(oid) {
            return self.delete_from_catalog(oid, &identity);
        }
        let table = self.tables.get(oid)?;
        if !table.has_identity {
            return self.change_whole(oid, identity, change, run);
        }
        let handle = table.handle;
        if self.in_order {
            // A trigger must see the current version of the row, and fire once for it.
            self.show()?;
        }
        let memory = self.memory;
        memory.reset();
        let change = || {
            for _ in 0..TRIES_MAX {
                self.find(oid, &identity)?;
                let outcome = self.change_found(oid, &identity, &change)?;
                if outcome == Outcome::Done {
                    return Ok(());
                }
                self.look_again(outcome)?;
            }
            Err(moved(oid))
        };
        memory.within(|| heap::as_owner(handle, change))
    }

    /// Changes the row in the table's `found` slot. CurrentMemoryContext must be the working
    /// memory.
    pub(super) fn change_found(
        &mut self,
        oid: u32,
        identity: &TupleBytes,
        change: &Change,
    ) -> Result<Outcome> {
        self.need_buffers(1);
        let table = self.tables.get(oid)?;
        let (found, has_triggers) = (table.found, table.has_triggers);
        let old = heap::slot_tuple(found)?;
        // Triggers need the old row as it was, even after the heap has changed it.
        let before = if has_triggers {
            trigger::copy(old)?
        } else {
            old
        };
        let tid = old.tid();
        let new = match change {
            Change::Update(update) => update.new.data,
            Change::Delete { .. } => &[],
        };
        let was = hash(table, old, [identity.data, new])?;
        let mut columns = std::mem::take(&mut self.columns);
        let (outcome, event) = match change {
            Change::Delete { leaves } => {
                let (handle, event) = (table.handle, Event::Delete(before));
                if has_triggers {
                    self.fire(oid, When::Before, event)?;
                }
                let cid = transaction::command_id()?;
                (heap::delete(handle, tid, cid, *leaves)?, event)
            }
            Change::Update(update) => {
                columns.begin(&table.attrs, update.changed);
                let buffer = &mut self.buffers[0];
                let tuple = columns.replace(table, old, update, &mut self.spans, buffer)?;
                let event = Event::Update {
                    old: before,
                    new: tuple,
                    changed: &columns.changed,
                };
                if has_triggers {
                    self.fire(oid, When::Before, event)?;
                }
                let (_, outcome) =
                    self.replace(oid, &mut [tid], &[tuple], &[*update], &columns.changed)?;
                (outcome, event)
            }
        };
        let done = outcome == Outcome::Done;
        self.written |= done;
        if done {
            row_hashes::replaced(oid, was);
        }
        if has_triggers && done {
            self.fire(oid, When::After, event)?;
        }
        self.columns = columns;
        heap::slot_clear(found)?;
        Ok(outcome)
    }

    /// Finds the row with this identity, and puts it into the table's `found` slot.
    ///
    /// The snapshot was taken when everything that this changeset depends on was visible. It shows
    /// exactly one version of each row, so a version that moves meanwhile can't be missed.
    ///
    /// The snapshot is made to show this transaction's own changes only if necessary. If a row is
    /// found that this transaction has not changed, it is the right one.
    fn find(&mut self, oid: u32, identity: &TupleBytes) -> Result<()> {
        if self.find_in_snapshot(oid, identity)? {
            return Ok(());
        }
        self.find_written(oid, identity)
    }

    /// Finds a row that the snapshot has not shown so far, by making it show this applier's writes.
    /// Puts the row into the table's `found` slot, or fails if it is missing.
    pub(super) fn find_written(&mut self, oid: u32, identity: &TupleBytes) -> Result<()> {
        if self.written {
            self.show_written()?;
            if self.find_in_snapshot(oid, identity)? {
                return Ok(());
            }
        }
        Err(missing(oid))
    }

    pub(super) fn find_in_snapshot(&mut self, oid: u32, identity: &TupleBytes) -> Result<bool> {
        let table = self.tables.get(oid)?;
        check(&table.attrs, identity, &mut self.spans)?;
        self.values.clear();
        for column in table.finder.iter().flat_map(|f| &f.columns) {
            let i = usize::from(*column);
            let bytes = self.spans[i]
                .of(identity.data)
                .ok_or_else(|| internal(format!("row of relation {oid} named by a null")))?;
            self.values.push(Some(tuple::datum(table.attrs[i], bytes)));
        }
        self.tables.find(oid, &self.values, self.snapshot)
    }

    /// Prepares another search after the row that was found turned out to be outdated. Either this
    /// transaction changed it, or another one did so after the snapshot. Certification has put that
    /// other one before this one.
    pub(super) fn look_again(&mut self, outcome: Outcome) -> Result<()> {
        if outcome == Outcome::Moved {
            self.snapshot = transaction::renew_snapshot()?;
        }
        self.show_written()
    }
}

/// Hash of a row in the heap that is changed; see [`row_hashes::hash`].
pub(super) fn hash(table: &Table, old: Tuple, change: [&[u8]; 2]) -> Result<u64> {
    if table.own_xid.is_some() {
        return Ok(0);
    }
    let attrs = &table.attrs;
    row_hashes::hash(table.oid, attrs, change, || {
        Ok(tuple::row(heap::expand(old, table.handle, attrs.len())?))
    })
}

/// The error for a missing row. Certification says that the row must be here.
pub(super) fn missing(oid: u32) -> PgError {
    internal(format!(
        "a row of relation {oid} that was changed is not here"
    ))
}

pub(super) fn moved(oid: u32) -> PgError {
    internal(format!(
        "a row of relation {oid} is being changed by others again and again"
    ))
}
