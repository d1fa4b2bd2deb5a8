//! Begins to read the pages that coming changes need, so that the disk works on many at a time.
//!
//! Changes name their rows by keys. Each stage asks for all its pages before the next one waits for
//! any: the leaves for these keys, the rows that the leaves name, and the leaves for the index
//! entries of the new versions. Only speed depends on this. A helper whose pages are in shared
//! buffers skips it.

use super::applier::Applier;
use super::current::set_relation;
use super::mailbox::{self, Request};
use super::shortcuts;
use crate::capture::relation::is_catalog;
use crate::pg::guard::Result;
use crate::pg::scan::{self, Pages};
use crate::pg::{guc, heap, shmem, sys, tuple};
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::entry::{Entries, Entry};
use pgr_core::ids::Gid;
use pgr_core::limits::POOL_BLOCK_BYTES;
use pgr_core::row::layout::{self, Attrs, Span};
use pgr_core::row::tuple::{Bitmap, TupleBytes};
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::BTreeSet;

/// Most changes that are looked at together, except for the rest of a batch of inserted rows. Their
/// pages must stay in the kernel's cache until they are used.
const CHANGES_MAX: usize = pgr_core::limits::APPLY_ROWS_TOGETHER;
/// While it doesn't read ahead, a helper looks again after so many entries of a changeset. It reads
/// ahead for the first ones together with other changesets.
const SKIPPED_ENTRIES: usize = 16;
/// A helper stops to read ahead when it has needed no page for so many looks.
const LOOKS_MAX: u32 = 8;

thread_local! {
    /// [`scan::pages_read`] at the last look, and the looks since it has changed.
    static READS: Cell<(i64, u32)> = const { Cell::new((0, LOOKS_MAX)) };
    /// The last of the waiting changesets that was looked at.
    static LAST: Cell<Gid> = const { Cell::new(Gid::ZERO) };
}

fn is_worthwhile() -> bool {
    let (now, (before, looks)) = (scan::pages_read(), READS.get());
    let looks = if now == before {
        LOOKS_MAX.min(looks + 1)
    } else {
        0
    };
    READS.set((now, looks));
    looks < LOOKS_MAX && shortcuts::are_allowed() && guc::prefetches() && guc::enable_btree_paths()
}

/// The OID of a table, and the digest of the origin's row layout unless that is known to be ours.
type Named = (u32, Option<u64>);

#[derive(Clone, Copy)]
enum Change<'c> {
    Insert(TupleBytes<'c>),
    /// The identity, the columns that change, and their values.
    Update(TupleBytes<'c>, Bitmap<'c>, TupleBytes<'c>),
    Delete(TupleBytes<'c>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Leaves,
    Rows,
    NewEntries,
}

/// How far the entries of a changeset or a fragment were looked at.
pub(super) struct Window {
    /// Entries that were looked at and are not applied yet.
    ahead: usize,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            ahead: SKIPPED_ENTRIES,
        }
    }
}

impl Window {
    /// Takes changes of rows from `entries`, up to anything else. That may change or lock the
    /// tables behind it.
    fn fill<'c>(
        &mut self,
        entries: Entries<'c>,
        mut table: Named,
        changes: &mut Vec<(Named, Change<'c>)>,
    ) {
        let most = changes.len() + CHANGES_MAX;
        for entry in entries.map_while(std::result::Result::ok) {
            self.ahead += 1;
            let mut add = |change| changes.push((table, change));
            match entry {
                Entry::Relation {
                    oid, fingerprint, ..
                } => table = (oid.0, Some(fingerprint)),
                Entry::Insert(row, _) => add(Change::Insert(row)),
                Entry::Batch(rows) => rows.take(CHANGES_MAX).map(Change::Insert).for_each(add),
                Entry::Update(u) => add(Change::Update(u.identity, u.changed, u.new)),
                Entry::Delete(identity) | Entry::Leave(identity) => add(Change::Delete(identity)),
                Entry::ReplOrigin(_) | Entry::Xmin(_) => {}
                _ => return,
            }
            if changes.len() >= most {
                return;
            }
        }
    }

    /// Called before the first of these entries is applied. `table` is that of the entries before.
    pub fn advance(
        &mut self,
        entries: &Entries<'_>,
        table: u32,
        applier: &mut Applier<'_>,
    ) -> Result<()> {
        if self.ahead == 0 && (applier.schema.announced || !is_worthwhile()) {
            self.ahead = SKIPPED_ENTRIES;
        } else if self.ahead == 0 {
            let mut changes = Vec::new();
            self.fill(entries.clone(), (table, None), &mut changes);
            applier.read_ahead(&changes)?;
            set_relation(table);
        }
        self.ahead = self.ahead.saturating_sub(1);
        Ok(())
    }
}

impl Applier<'_> {
    /// Reads ahead for the changesets of this transaction, and for those that wait behind it.
    pub(super) fn read_ahead_for<'r>(
        &mut self,
        own: impl Iterator<Item = &'r Request>,
    ) -> Result<()> {
        if !is_worthwhile() {
            return Ok(());
        }
        // The tables of a changeset may change until all is visible that it depends on.
        let shown = shmem::order().shown();
        let waiting = mailbox::waiting(LAST.get(), |request| request.depends_on <= shown);
        let is_new = |r: &Request| r.gid > LAST.get() && r.outline.has_only_rows();
        let requests: Vec<Request> = own.cloned().chain(waiting).filter(is_new).collect();
        // A large one is read ahead while it is applied.
        let opened = requests.iter().filter_map(|request| {
            let small = Changeset::reopen(&request.changeset, request.outline)
                .ok()
                .filter(|c| c.entries_bytes() <= POOL_BLOCK_BYTES)?;
            Some((request.gid, small.open().ok()?))
        });
        let opened: Vec<_> = opened.collect();
        let (mut changes, mut tables) = (Vec::new(), BTreeSet::new());
        for (gid, changeset) in &opened {
            let before = changes.len();
            if before >= 4 * CHANGES_MAX {
                break;
            }
            Window::default().fill(changeset.entries(), (0, None), &mut changes);
            // These tables stay locked, also if their changesets are left to a later transaction.
            tables.extend(changes[before..].iter().map(|((oid, _), _)| *oid));
            if tables.len() > guc::lock_share() / 2 {
                changes.truncate(before);
                break;
            }
            LAST.set(*gid);
        }
        self.read_ahead(&changes)
    }

    fn read_ahead(&mut self, changes: &[(Named, Change<'_>)]) -> Result<()> {
        for stage in [Stage::Leaves, Stage::Rows, Stage::NewEntries] {
            for same in changes.chunk_by(|a, b| a.0 == b.0) {
                let done = self.read_for_table(same[0].0, same.iter().map(|c| c.1), stage);
                shortcuts::watch(done)?;
            }
        }
        Ok(())
    }

    fn read_for_table<'c>(
        &mut self,
        (oid, fingerprint): Named,
        mut changes: impl Iterator<Item = Change<'c>>,
        stage: Stage,
    ) -> Result<()> {
        if is_catalog(oid) {
            return Ok(());
        }
        // Whoever has to give way is told the table.
        set_relation(oid);
        let table = self.tables.get(oid)?;
        if fingerprint.is_some_and(|origins| origins != table.fingerprint) {
            return Ok(());
        }
        let (handle, memory) = (table.handle, self.memory);
        let read = || {
            changes.try_for_each(|change| match (change, stage) {
                (Change::Insert(row), Stage::Leaves) => self.prefetch(oid, &row, None),
                (Change::Update(identity, ..) | Change::Delete(identity), Stage::Leaves) => {
                    self.prefetch(oid, &identity, Some(Pages::Leaf))
                }
                (Change::Update(identity, ..) | Change::Delete(identity), Stage::Rows) => {
                    self.prefetch(oid, &identity, Some(Pages::Rows))
                }
                (Change::Update(identity, changed, new), Stage::NewEntries) => {
                    self.prefetch_new_entries(oid, &identity, changed, &new)
                }
                _ => Ok(()),
            })
        };
        memory.reset();
        memory.within(|| heap::as_owner(handle, read))
    }

    /// Reads the leaves of all indexes for a new row, or `of_identity` for an existing one.
    fn prefetch(
        &mut self,
        oid: u32,
        row: &TupleBytes<'_>,
        of_identity: Option<Pages>,
    ) -> Result<()> {
        let (attrs, trees) = self.tables.trees(oid)?;
        tuple::check(attrs, row, &mut self.spans)?;
        for tree in trees
            .iter_mut()
            .filter(|t| t.is_identity || of_identity.is_none())
        {
            if let Some(key) = key(&tree.columns, |i| value(attrs, &self.spans, row.data, i)) {
                tree.finger
                    .prefetch(&key, of_identity.unwrap_or(Pages::Leaf))?;
            }
        }
        Ok(())
    }

    /// If an update changes an indexed column, all indexes get an entry.
    fn prefetch_new_entries(
        &mut self,
        oid: u32,
        identity: &TupleBytes<'_>,
        changed: Bitmap<'_>,
        new: &TupleBytes<'_>,
    ) -> Result<()> {
        let (_, trees) = self.tables.trees(oid)?;
        let is_indexed = trees
            .iter()
            .flat_map(|t| &t.columns)
            .any(|c| changed.has((*c).into()));
        if !is_indexed
            || !trees.iter().any(|t| t.is_identity)
            || !self.find_in_snapshot(oid, identity)?
        {
            return Ok(());
        }
        let table = self.tables.get(oid)?;
        let found = table.found;
        let old = heap::expand(heap::slot_tuple(found)?, table.handle, table.attrs.len())?;
        let (old, mut old_spans) = (tuple::row(old).bytes(), Vec::new());
        let (attrs, trees) = self.tables.trees(oid)?;
        layout::walk(attrs, attrs.len(), old.bitmap, old.data, &mut old_spans)?;
        tuple::check(attrs, new, &mut self.spans)?;
        let newest = |i| match changed.has(i) {
            true => value(attrs, &self.spans, new.data, i),
            false => value(attrs, &old_spans, old.data, i),
        };
        for tree in trees {
            if let Some(key) = key(&tree.columns, newest) {
                tree.finger.prefetch(&key, Pages::Leaf)?;
            }
        }
        heap::slot_clear(found)
    }
}

/// The value of a column. `None` for a null, and for one that is stored out of line.
fn value(attrs: &Attrs, spans: &[Span], data: &[u8], column: usize) -> Option<sys::Datum> {
    let bytes = spans[column].of(data)?;
    (!layout::is_external(attrs[column], bytes)).then(|| tuple::datum(attrs[column], bytes))
}

fn key(
    columns: &[u16],
    value: impl Fn(usize) -> Option<sys::Datum>,
) -> Option<SmallVec<sys::Datum, 4>> {
    columns
        .iter()
        .map(|column| value((*column).into()))
        .collect()
}
