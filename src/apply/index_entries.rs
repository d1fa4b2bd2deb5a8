//! Inserts index entries for applied rows. Entries in indexes with expressions or a predicate come
//! from the origin. They are computed here only if the changeset lacks them.

use super::set_aside::{self, Failed};
use super::sorted_entries::SortedEntries;
use super::tables::{Computations, Index, Table};
use crate::pg::guard::Result;
use crate::pg::guc;
use crate::pg::heap::{Indexes, PerRow, Slot};
use crate::pg::index::{Computed, TargetIndex, UniqueCheck};
use crate::pg::relation;
use crate::pg::tuple::check;
use pgr_core::changeset::entry::IndexEntries;

/// Inserts index entries for the rows in the table's first slots, or adds them to `sorted`. The
/// heap has these rows already. `said` has the computed entries of each row that came with it.
/// `changed` marks the columns that an update changed; it is `None` for new rows.
pub(super) fn insert_index_entries(
    (table, sorted): (&mut Table, &mut SortedEntries),
    said: &[Option<IndexEntries<'_>>],
    which: Indexes,
    changed: Option<&[bool]>,
) -> Result<()> {
    let slots = &table.slots[..said.len()];
    // The computed values point into this memory.
    let mut memory = Vec::new();
    if let Some(computations) = &mut table.computed {
        computations.fill(slots, said, &mut memory)?;
    }
    for index in &table.indexes {
        if which == Indexes::Summarizing && !index.summarizing {
            continue;
        }
        let computed = table.computed.as_ref().zip(index.computed);
        let computed = computed.map(|(computations, place)| {
            let rows = computations.rows[..slots.len()].iter();
            rows.map(|row| row.of(place)).collect::<Vec<_>>()
        });
        set_aside::watch(Failed::Entry(relation::oid(index.handle)), || {
            insert(table, index, sorted, slots, computed.as_deref(), changed)
        })?;
    }
    sorted.insert_if_many()
}

impl Computations {
    /// Stores the computed values of the rows in these slots in the first elements of `rows`.
    fn fill(
        &mut self,
        slots: &[Slot],
        said: &[Option<IndexEntries<'_>>],
        memory: &mut Vec<u64>,
    ) -> Result<()> {
        let shape = &self.shape;
        // If the definitions differ on this member, the values that came mean something else here.
        let known = |said: &IndexEntries<'_>| said.digest == shape.digest;
        let words = |data: &[u8]| data.len().div_ceil(8);
        let all = said.iter().flatten().filter(|s| known(s));
        memory.resize(all.map(|s| words(s.values.data)).sum(), 0);
        let (mut left, mut spans) = (&mut memory[..], Vec::new());
        let rows = slots.len().max(self.rows.len());
        self.rows.resize_with(rows, Default::default);
        self.computer.reset()?;
        for (row, (slot, said)) in self.rows.iter_mut().zip(slots.iter().zip(said)) {
            let Some(said) = said.filter(known) else {
                row.compute(shape, &self.computer, *slot, false, |_| true)?;
                continue;
            };
            check(&shape.attrs, &said.values, &mut spans)?;
            let (aligned, rest) = left.split_at_mut(words(said.values.data));
            left = rest;
            row.read(shape, &spans, said.values.data, aligned);
        }
        Ok(())
    }
}

fn insert(
    table: &Table,
    index: &Index,
    sorted: &mut SortedEntries,
    slots: &[Slot],
    computed: Option<&[Computed<'_>]>,
    changed: Option<&[bool]>,
) -> Result<()> {
    // An unchanged key can't belong to another row. A transaction that wants it waits for this row,
    // or has been told to abort by now.
    let unchanged = changed.is_some_and(|c| index.keeps_key(c));
    // The origin checked a deferrable constraint at the end of the transaction, and certification
    // covers the time since that check. Until the end, two rows may share a key here as they did
    // there.
    let check = match (index.unique && !unchanged, index.immediate) {
        (false, _) => UniqueCheck::No,
        (true, true) => UniqueCheck::Now,
        (true, false) => UniqueCheck::Later,
    };
    let target = TargetIndex {
        heap: table.handle,
        index: index.handle,
        info: index.info,
        check,
        unchanged,
    };
    if !guc::enable_btree_paths() {
        target.insert(slots, computed)
    } else if index.is_sorted && !table.is_searched_by(index) {
        sorted.add(target, slots, computed)
    } else if index.is_btree && check != UniqueCheck::Later {
        let mut entries = PerRow::new();
        target.form_entries(slots, computed, false, &mut entries)?;
        target.insert_formed(&entries)
    } else {
        target.insert(slots, computed)
    }
}
