//! Applies changes of rows without an identity, which are found by their whole content.
//!
//! Equal rows with the same `xmin` are interchangeable: only their number matters. So consecutive
//! changes of one table are collected in a run, and done in the order in which a scan meets the
//! rows. A run needs one scan of the table. If an index can be used, it needs one index scan for
//! each distinct search value. A run ends before a change of a row that the run itself may produce.
//!
//! Nothing says which index the origin has used, and statistics may be missing or hide a frequent
//! value. So the indexes take turns: each may meet some rows, and more in each round. The one that
//! ends a run begins the next. So a run reads a small multiple of what the best index needs.
//!
//! Indexes with expressions or a predicate, and those of other kinds than B-tree and hash, are
//! probed. A probe may miss a row. If a table has only such indexes, one scan of the table follows
//! when all have missed, or when their turns would meet as many rows as the table has.
//!
//! Rows without a group id count as having one `xmin`. If no equal row has the `xmin` that the
//! origin has sent, a second scan takes any equal row.

use super::applier::Applier;
use super::current;
use super::row_change::{Change, Run};
use super::rows::{TRIES_MAX, missing, moved};
use super::shortcuts;
use super::tables::Table;
use crate::pg::guard::{Result, internal};
use crate::pg::heap::{self, Outcome};
use crate::pg::probe::{self, Probe};
use crate::pg::relation::Tuple;
use crate::pg::scan::TableScan;
use crate::pg::shmem;
use crate::pg::sys::Datum;
use crate::pg::tuple::{self, TupleBuffer, check};
use crate::pg::xact_log::{self, LOG};
use pgr_core::changeset::entry::{Update, XMIN_NONE, XMIN_OWN};
use pgr_core::row::image::{self, Values};
use pgr_core::row::layout::{self, Attr, Span};
use pgr_core::row::tuple::TupleBytes;
use pgr_core::writeset::hash::Digest;
use pgr_core::xact_log::id;
use std::collections::{BTreeMap, VecDeque};

/// Longer values are first compared only by their length. Most of them are compressed or stored out
/// of line, and a scan should not read them.
const WHOLE_MAX: usize = 2000;
/// An index may meet at least so many rows for each change before the next one has its turn.
const PATIENCE_MIN: usize = 8;

/// The digest of an old row, and its `xmin` if that matters.
type Sought = (u64, Option<u32>);
/// Indexes of the changes that are still to be done.
type Left = BTreeMap<Sought, VecDeque<usize>>;

/// Lets the changes take any equal row. Returns whether one of them had asked for an `xmin`.
fn forget_xmins(left: &mut Left) -> bool {
    let mut had_any = false;
    for ((mark, xmin), changes) in std::mem::take(left) {
        had_any |= xmin.is_some();
        left.entry((mark, None)).or_default().extend(changes);
    }
    had_any
}

/// Digest of a row. Equal rows have equal digests.
fn mark<'a>(attrs: &[Attr], row: Values<'a>) -> Result<u64> {
    image::digest(Digest::new(), attrs, row, WHOLE_MAX, heap::flat)
}

impl Applier<'_> {
    /// Whether the current changeset is one of several that are committed together, and gets no
    /// group id. Its rows may share their XID with those of the others.
    fn is_uncounted(&self) -> bool {
        let last = self.counted.last().map(|(gid, _)| *gid);
        current::are_several() && last != current::get().map(|cause| cause.gid)
    }

    /// The `xmin` that the origin has sent if it means this row of the heap.
    fn xmin_of(&self, row: Tuple) -> Result<u32> {
        let xmin = xact_log::sent_xmin(row)?;
        if xmin != XMIN_OWN || !current::are_several() {
            return Ok(xmin);
        }
        let stored = tuple::stored_xmin(row);
        let writer = self
            .counted
            .iter()
            .position(|(_, xid)| *xid as u32 == stored);
        Ok(match writer {
            None => XMIN_NONE,
            Some(nth) if nth + 1 == self.counted.len() && !self.is_uncounted() => XMIN_OWN,
            // The current changeset depends on that one, so all before the batch have committed.
            Some(nth) => {
                let first = LOG.next_number(shmem::group().id(), self.counted[0].0)?;
                id::xid(first + nth as u64)
            }
        })
    }

    /// The key in `left` of changes that may be meant for a row of the heap with this digest.
    fn waiting_for(&self, left: &Left, mark: u64, row: Tuple) -> Result<Option<Sought>> {
        let mut with_xmin = left.range((mark, Some(0))..=(mark, Some(u32::MAX)));
        let xmin = with_xmin.next().map(|_| self.xmin_of(row)).transpose()?;
        let keys = [(mark, xmin), (mark, None)];
        Ok(keys.into_iter().find(|key| left.contains_key(key)))
    }

    /// Adds a change of a row without an identity to the run. The run may be applied first.
    pub(super) fn change_whole<'c>(
        &mut self,
        oid: u32,
        old: TupleBytes<'c>,
        change: Change<'c>,
        run: &mut Run<'c>,
    ) -> Result<()> {
        let xmin = match run.next_xmin.take() {
            Some(XMIN_OWN) if self.is_uncounted() => Some(XMIN_NONE),
            xmin => xmin,
        };
        let memory = self.memory;
        memory.reset();
        let (table, mut spans) = (self.tables.get(oid)?, Vec::new());
        check(&table.attrs, &old, &mut spans)?;
        let before = Values {
            spans: &spans,
            data: old.data,
        };
        let found = memory.within(|| mark(&table.attrs, before))?;
        let result = match &change {
            Change::Update(_) => Some(memory.within(|| after(table, before, &change))?),
            Change::Delete { .. } => None,
        };
        let in_order = table.is_unique && result.is_some();
        if run.relation != oid || run.results.contains(&found) || in_order {
            self.finish_run(run)?;
        }
        run.relation = oid;
        run.changes.push((old, change, xmin));
        run.results.extend(result);
        if in_order {
            self.finish_run(run)
        } else {
            Ok(())
        }
    }

    /// Applies all changes of the run.
    pub fn finish_run(&mut self, run: &mut Run<'_>) -> Result<()> {
        if run.changes.is_empty() {
            return Ok(());
        }
        let run = std::mem::take(run);
        let oid = run.relation;
        self.show_written()?;
        let table = self.tables.get(oid)?;
        let (handle, finders) = (table.handle, 1 + table.other_finders.len());
        let mut patience = table.patience.max(PATIENCE_MIN);
        let only_probes = table.has_only_probes();
        // Probes are worth their turns up to so many rows.
        let worth = match table.finder {
            Some(_) if only_probes => probe::estimate_rows(handle)?,
            _ => 0,
        };
        let mut changes: Vec<usize> = (0..run.changes.len()).collect();
        // The turns in a row that have ended with rows to spare.
        let mut misses = 0;
        for turn in 1.. {
            let mut rows = match (finders, only_probes) {
                (1, false) => usize::MAX,
                _ => patience.saturating_mul(changes.len()),
            };
            if only_probes && (misses == finders || rows > worth) {
                rows = usize::MAX;
                heap::as_owner(handle, || self.do_part(&run, &[], changes, &mut rows))?;
                break;
            }
            changes = heap::as_owner(handle, || self.do_parts(&run, &changes, &mut rows))?;
            if changes.is_empty() {
                break;
            }
            misses = if rows > 0 { misses + 1 } else { 0 };
            // The snapshot stays. If the next index leads to a row that was changed so far, the
            // heap refuses to change it again.
            self.tables.switch_finder(oid)?;
            if turn % finders == 0 && misses < finders {
                patience = patience.saturating_mul(4);
            }
        }
        // If all indexes are poor, the next run need not find that out again. But one value that is
        // frequent in all of them must not excuse a poor index for good.
        self.tables.get(oid)?.patience = patience - patience / 8;
        Ok(())
    }

    /// Applies changes of a run until its searches have met so many `rows`. Returns the others.
    fn do_parts(
        &mut self,
        run: &Run<'_>,
        changes: &[usize],
        rows: &mut usize,
    ) -> Result<Vec<usize>> {
        // Group the changes by their search values in the index, and keep their order within each
        // group.
        let mut parts: BTreeMap<Vec<Option<&[u8]>>, Vec<usize>> = BTreeMap::new();
        for at in changes {
            let table = self.tables.get(run.relation)?;
            let values = sought(table, &run.changes[*at].0)?.unwrap_or_default();
            parts.entry(values).or_default().push(*at);
        }
        let mut undone = Vec::new();
        for (values, changes) in parts {
            undone.extend(match *rows {
                0 => changes,
                _ => self.do_part(run, &values, changes, rows)?,
            });
        }
        undone.sort_unstable();
        Ok(undone)
    }

    /// Applies those changes of a run whose rows have these values in the index columns. Without
    /// values, the whole table is scanned. Each row that is met counts `rows` down. Returns the
    /// changes that are left when it is 0, or that a probe has missed.
    fn do_part(
        &mut self,
        run: &Run<'_>,
        values: &[Option<&[u8]>],
        changes: Vec<usize>,
        rows: &mut usize,
    ) -> Result<Vec<usize>> {
        let (oid, memory) = (run.relation, self.memory);
        // An aligned copy of the first row, from which the search values are taken.
        let mut buffer = TupleBuffer::new();
        let first = &run.changes[changes[0]].0;
        let mut spans = Vec::new();
        let table = self.tables.get(oid)?;
        check(&table.attrs, first, &mut spans)?;
        let example = buffer.form(oid, first.natts, first.bitmap, first.data, true);
        let aligned = tuple::row(example).data;
        let probe = (table.finder.as_ref()).and_then(|f| f.probe.filter(|_| !values.is_empty()));
        if probe.is_some() && !shortcuts::are_allowed() {
            return Ok(changes);
        }
        let datums: Vec<_> = if values.is_empty() {
            Vec::new()
        } else {
            let columns = table
                .finder
                .as_ref()
                .map_or(&[][..], |f| f.columns.as_slice());
            let column = |c: &u16| {
                let i = usize::from(*c);
                let value = spans[i].of(aligned);
                value.map(|bytes| tuple::datum(table.attrs[i], bytes))
            };
            columns.iter().map(column).collect()
        };
        let mut left = Left::new();
        for at in changes {
            let (old, _, xmin) = &run.changes[at];
            let row = values_of(self.tables.get(oid)?, old, &mut spans)?;
            memory.reset();
            let mark = memory.within(|| mark(&self.tables.get(oid)?.attrs, row))?;
            left.entry((mark, *xmin)).or_default().push_back(at);
        }
        for _ in 0..TRIES_MAX {
            let moved = if let Some(probe) = probe {
                self.look_by_probe(run, (probe, example), &mut left, rows)?
            } else if datums.is_empty() {
                self.look_through_table(run, &mut left, rows)?
            } else {
                self.look_through_index(run, &datums, &mut left, rows)?
            };
            if left.is_empty() || *rows == 0 || probe.is_some() && !moved {
                return Ok(left.into_values().flatten().collect());
            }
            if moved {
                self.look_again(Outcome::Moved)?;
            } else if forget_xmins(&mut left) {
                // The rows that were changed so far must not be met again.
                self.show_written()?;
            } else {
                return Err(missing(oid));
            }
        }
        Err(moved(oid))
    }

    /// Applies changes to rows that the index has under these values. Returns whether a row has
    /// moved meanwhile.
    fn look_through_index(
        &mut self,
        run: &Run<'_>,
        values: &[Option<Datum>],
        left: &mut Left,
        rows: &mut usize,
    ) -> Result<bool> {
        let mut any_moved = false;
        let mut found = self.tables.find(run.relation, values, self.snapshot)?;
        while found {
            any_moved |= self.meet(run, left)? == Some(Outcome::Moved);
            *rows -= 1;
            found = !left.is_empty() && *rows > 0 && self.tables.find_next(run.relation)?;
        }
        Ok(any_moved)
    }

    /// Applies changes to rows that a probe for `example` finds. Returns whether a row has moved
    /// meanwhile.
    fn look_by_probe(
        &mut self,
        run: &Run<'_>,
        (probe, example): (Probe, Tuple),
        left: &mut Left,
        rows: &mut usize,
    ) -> Result<bool> {
        let (slot, mut any_moved) = (self.tables.get(run.relation)?.found, false);
        let mut scan = shortcuts::watch(probe.begin(example, self.snapshot))?;
        while !left.is_empty() && *rows > 0 && shortcuts::watch(scan.next(slot))? {
            *rows -= 1;
            any_moved |= self.meet(run, left)? == Some(Outcome::Moved);
        }
        *rows = rows.saturating_sub(scan.entries);
        heap::slot_clear(slot)?;
        scan.end()?;
        Ok(any_moved)
    }

    /// Applies changes to rows that a scan of the whole table meets, beginning where a row was
    /// found last. Returns whether a row has moved meanwhile.
    fn look_through_table(
        &mut self,
        run: &Run<'_>,
        left: &mut Left,
        rows: &mut usize,
    ) -> Result<bool> {
        let table = self.tables.get(run.relation)?;
        let (slot, mut any_moved) = (table.found, false);
        let mut scan = TableScan::begin(table.handle, self.snapshot, table.last_block)?;
        while !left.is_empty() && *rows > 0 && scan.next(slot)? {
            *rows -= 1;
            let block = heap::block_of(heap::slot_tid(slot));
            let outcome = self.meet(run, left)?;
            any_moved |= outcome == Some(Outcome::Moved);
            if outcome == Some(Outcome::Done) {
                self.tables.get(run.relation)?.last_block = block;
            }
        }
        heap::slot_clear(slot)?;
        scan.end()?;
        Ok(any_moved)
    }

    /// Handles the row that a scan has put into the table's `found` slot. If a change of an equal
    /// row is waiting, applies it.
    fn meet(&mut self, run: &Run<'_>, left: &mut Left) -> Result<Option<Outcome>> {
        let memory = self.memory;
        memory.reset();
        memory.within(|| {
            let table = self.tables.get(run.relation)?;
            let mut spans = Vec::new();
            let stored = heap::slot_tuple(table.found)?;
            let row = found_row(table, stored, &mut spans)?;
            let mark = mark(&table.attrs, row)?;
            let Some(key) = self.waiting_for(left, mark, stored)? else {
                return Ok(None);
            };
            let table = self.tables.get(run.relation)?;
            let waiting = left.entry(key).or_default();
            let mut theirs = Vec::new();
            let mut which = None;
            for (n, at) in waiting.iter().enumerate() {
                let old = values_of(table, &run.changes[*at].0, &mut theirs)?;
                if image::same(&table.attrs, row, old, heap::flat)? {
                    which = Some(n);
                    break;
                }
            }
            let Some(n) = which else {
                return Ok(None);
            };
            let (old, change, _) = &run.changes[waiting[n]];
            let outcome = self.change_found(run.relation, old, change)?;
            if outcome == Outcome::Done {
                waiting.remove(n);
                if waiting.is_empty() {
                    left.remove(&key);
                }
            }
            Ok(Some(outcome))
        })
    }
}

/// The values by which the table's index is searched for a row. `None` if no index can be used.
fn sought<'c>(table: &Table, row: &TupleBytes<'c>) -> Result<Option<Vec<Option<&'c [u8]>>>> {
    let Some(finder) = &table.finder else {
        return Ok(None);
    };
    let mut spans = Vec::new();
    check(&table.attrs, row, &mut spans)?;
    let columns = finder.columns.iter();
    let values: Vec<_> = columns
        .map(|c| spans[usize::from(*c)].of(row.data))
        .collect();
    let serves = finder.nulls || values.iter().all(Option::is_some);
    Ok(serves.then_some(values))
}

/// The values of a row that came from another member.
fn values_of<'a>(
    table: &Table,
    row: &TupleBytes<'a>,
    spans: &'a mut Vec<Span>,
) -> Result<Values<'a>> {
    check(&table.attrs, row, spans)?;
    let data = row.data;
    Ok(Values { spans, data })
}

/// The values of a row in the heap, with all columns that its table has now.
pub(super) fn found_row<'a>(
    table: &Table,
    tuple: Tuple,
    spans: &'a mut Vec<Span>,
) -> Result<Values<'a>> {
    let row = tuple::row(heap::expand(tuple, table.handle, table.attrs.len())?);
    layout::walk(&table.attrs, row.natts, row.bitmap, row.data, spans)
        .map_err(|e| internal(format!("row of relation {}: {e}", table.oid)))?;
    let data = row.data;
    Ok(Values { spans, data })
}

/// Digest of the row that a change produces.
fn after(table: &Table, before: Values, change: &Change) -> Result<u64> {
    let Change::Update(Update { changed, new, .. }) = change else {
        return Ok(0);
    };
    let mut spans = Vec::new();
    check(&table.attrs, new, &mut spans)?;
    let mut writer = layout::Writer::new();
    for (i, attr) in table.attrs.iter().enumerate() {
        writer.push(
            *attr,
            if changed.has(i) {
                spans[i].of(new.data)
            } else {
                before.spans[i].of(before.data)
            },
        );
    }
    let natts = table.attrs.len();
    layout::walk(
        &table.attrs,
        natts,
        writer.bitmap(),
        writer.data(),
        &mut spans,
    )?;
    let row = Values {
        spans: &spans,
        data: writer.data(),
    };
    mark(&table.attrs, row)
}
