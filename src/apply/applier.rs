//! The state of one transaction that a helper applies, and its snapshot.
//!
//! The files about rows, schema changes, triggers and TRUNCATE add their methods to [`Applier`].

use super::new_version::Columns;
use super::schema::state::SchemaChange;
use super::tables::Tables;
use super::{current, visible};
use crate::member::collations;
use crate::pg::guard::Result;
use crate::pg::heap::{Context, Snapshot};
use crate::pg::tuple::TupleBuffer;
use crate::pg::{sys, transaction};
use crate::worker::fresh;
use pgr_core::changeset::entry::SequenceChange;
use pgr_core::changeset::header::{FLAG_DETACHED, FLAG_SCHEMA, Header};
use pgr_core::ids::Gid;
use pgr_core::ids::Oid;
use pgr_core::row::layout::Span;
use smallvec::SmallVec;
use std::collections::HashSet;

/// Applies entries of a changeset within one transaction.
pub struct Applier<'t> {
    pub(super) tables: &'t mut Tables,
    pub(super) snapshot: Snapshot,
    /// Working memory, reset for each entry.
    pub(super) memory: &'t Context,
    /// Something was written that the snapshot doesn't show yet.
    pub(super) written: bool,
    /// The `xmin` of the next rows, if their origin has inserted them frozen.
    pub(super) frozen_xmin: Option<u32>,
    /// Of the changesets so far that are committed together, those that get a group id: each GID,
    /// and the full XID of its rows.
    pub(super) counted: Vec<(Gid, u64)>,
    /// Changes of sequences that wait for the transaction's turn.
    pub(super) sequences: Vec<(Oid, SequenceChange)>,
    /// The schema change that this transaction makes.
    pub(super) schema: SchemaChange,
    /// All transactions with lower GIDs are visible.
    pub(super) in_order: bool,
    /// OIDs of triggers that have failed.
    pub(super) failed: HashSet<u32>,
    /// OIDs of triggers that took too long. They are not fired again.
    pub(super) overdue: HashSet<u32>,
    pub(super) spans: Vec<Span>,
    pub(super) columns: Columns,
    pub(super) buffers: Vec<TupleBuffer>,
    pub(super) values: SmallVec<Option<sys::Datum>, 4>,
}

impl<'t> Applier<'t> {
    /// Notes whether the changeset with this header changes the schema.
    pub(super) fn announce(&mut self, header: &Header) {
        self.schema.announced = header.flags & FLAG_SCHEMA != 0;
        if self.schema.announced && header.flags & FLAG_DETACHED == 0 {
            collations::schema_changes();
        }
    }

    /// To be called in a transaction that has just begun.
    pub fn new(
        tables: &'t mut Tables,
        memory: &'t Context,
        snapshot: Snapshot,
    ) -> Result<Applier<'t>> {
        tables.begin()?;
        Ok(Applier {
            tables,
            snapshot,
            memory,
            written: false,
            frozen_xmin: None,
            counted: Vec::new(),
            sequences: Vec::new(),
            schema: SchemaChange::default(),
            in_order: false,
            failed: HashSet::new(),
            overdue: HashSet::new(),
            spans: Vec::new(),
            columns: Columns::default(),
            buffers: Vec::new(),
            values: SmallVec::new(),
        })
    }

    /// Makes sure that there are `rows` buffers. Tuples and slots will point into them, so they may
    /// not move until these rows are done.
    pub(super) fn need_buffers(&mut self, rows: usize) {
        let buffers = rows.max(self.buffers.len());
        self.buffers.resize_with(buffers, TupleBuffer::new);
    }

    /// To be called after an operation that ran commands of its own. The snapshot must then show
    /// everything written before: if an earlier command has changed a row, PostgreSQL doesn't
    /// report that this transaction did it.
    pub fn catch_up(&mut self) -> Result<()> {
        self.show()
    }

    /// Releases all buffers before a pause.
    pub fn pause(&mut self) -> Result<()> {
        self.tables.rest()
    }

    /// Renews the snapshot. The entries that follow may depend on what was committed meanwhile.
    pub fn resume(&mut self) -> Result<()> {
        self.snapshot = transaction::renew_snapshot()?;
        Ok(())
    }

    /// To be called after the last entry.
    pub fn finish(mut self) -> Result<()> {
        let invalidates = self.schema.announced || !self.schema.truncated.is_empty();
        if self.schema.announced {
            self.finish_schema()?;
        }
        self.tables.rest()?;
        self.tables.count_changes();
        self.tables.settle_files()?;
        let Some((first, _)) = current::positions().filter(|_| invalidates) else {
            return Ok(());
        };
        // There is room for one announcement, so helpers make them in the order of their GIDs.
        visible::wait_for(Gid(first.gid.0 - 1), || Ok(()))?;
        fresh::announce_invalidations(first.gid)
    }

    /// Makes the snapshot show everything written so far, including changes by triggers.
    pub(super) fn show(&mut self) -> Result<()> {
        self.written = false;
        transaction::next_command()
    }

    /// Makes the snapshot show this applier's writes, if it has made any since the last time.
    pub(super) fn show_written(&mut self) -> Result<()> {
        if self.written { self.show() } else { Ok(()) }
    }
}
