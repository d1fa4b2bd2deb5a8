//! Tables that a helper keeps open over transactions, with their indexes, slots and searches. Only
//! locks are taken anew in each transaction.
//!
//! A session locks the indexes of a table only for a statement, so a transaction may change more
//! tables than the lock table has room for with their indexes. Hence a helper works in stints. A
//! stint ends when it has `max_locks_per_transaction` locks of indexes, and releases them.
//!
//! One resource owner and one memory context own everything that is open for a table. After an
//! error, or after a change of any relation's definition, all tables are closed. They are opened
//! again as needed. No state is ever repaired.

use super::sorted_entries::SortedEntries;
use crate::capture::relation::takes_rows;
use crate::pg::guard::{Result, internal};
use crate::pg::heap::{self, Context, Slot, Snapshot};
use crate::pg::index::{self, Computer, Info, RowValues};
use crate::pg::owner::Owner;
use crate::pg::probe::Probe;
use crate::pg::relation::{self, Handle};
use crate::pg::scan::{EqualityScan, Finger};
use crate::pg::trigger::{self, Triggers};
use crate::pg::{extensions, guc, guess, shmem, sys};
use pgr_core::bounds;
use pgr_core::row::computed::{Shape, ValuePositions};
use pgr_core::row::layout::Attrs;
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// A batch with this many bytes takes no more rows.
pub const BATCH_BYTES: usize = 256 * 1024;

/// An index of an open table.
pub struct Index {
    /// The open index.
    pub handle: Handle,
    /// PostgreSQL's `IndexInfo`.
    pub info: Info,
    /// Whether the index is unique.
    pub unique: bool,
    /// Whether uniqueness is checked at once, and not at the end of the transaction.
    pub immediate: bool,
    /// Where a row's computed entry in this index is. `None` without expressions and a predicate.
    pub computed: Option<ValuePositions>,
    /// Whether the index only summarizes blocks, as BRIN does.
    pub summarizing: bool,
    /// Whether it is a B-tree. Helpers insert into those with their own code.
    pub is_btree: bool,
    /// Whether its entries wait in [`SortedEntries`], unless the table is searched by it.
    pub is_sorted: bool,
    /// For each column of the table, whether index entries depend on it.
    reads: Vec<bool>,
}

impl Index {
    /// Whether a row keeps its key if only the columns marked in `changed` change.
    pub fn keeps_key(&self, changed: &[bool]) -> bool {
        !self.reads.iter().zip(changed).any(|(r, c)| *r && *c)
    }
}

/// An index in which rows can be looked up.
pub struct Finder {
    /// One of the table's open indexes.
    index: Handle,
    /// Columns (from 0) that the search compares, in the order of the index. A probe has all that
    /// its entries depend on.
    pub columns: Vec<u16>,
    /// Whether the index can find rows with nulls in these columns.
    pub nulls: bool,
    /// How the index is searched, if a search by equality would not find every row.
    pub probe: Option<Probe>,
    search: Option<EqualityScan>,
}

impl Finder {
    /// Releases all buffers until the next search. The table's `found` slot must be empty.
    fn rest(&self) -> Result<()> {
        self.search.as_ref().map_or(Ok(()), EqualityScan::rest)
    }
}

/// A B-tree of plain columns, whose pages can be read ahead.
pub struct Tree {
    /// Finds the pages.
    pub finger: Finger,
    /// Columns (from 0) of its keys.
    pub columns: Vec<u16>,
    /// Whether they identify a row.
    pub is_identity: bool,
}

/// Computed entries of a table's rows in indexes with expressions or a predicate.
pub struct Computations {
    /// Layout of the computed values.
    pub shape: Shape,
    /// Computes values for rows that came without them, as stored logs may have some.
    pub computer: Computer,
    /// Computed values of the rows in the table's slots.
    pub rows: Vec<RowValues>,
}

/// An open table.
pub struct Table {
    /// OID of the table.
    pub oid: u32,
    /// The open table.
    pub handle: Handle,
    /// Storage of each column.
    pub attrs: Attrs,
    /// Digest of the row layout. It must equal the origin's.
    pub fingerprint: u64,
    /// All indexes that take entries.
    pub indexes: Vec<Index>,
    /// Whether the columns of `finder` identify a row. Otherwise its whole content does.
    pub has_identity: bool,
    /// The index in which rows are looked up, if one can be used.
    pub finder: Option<Finder>,
    /// Without an identity, the other indexes that could be used, in the order of their turns.
    pub other_finders: VecDeque<Finder>,
    /// How many rows for each change a search could meet lately, before the next index took over.
    pub patience: usize,
    /// Whether the order of changes matters, because some unique index checks each change at once.
    pub is_unique: bool,
    /// Block in which a scan of the whole table last found a row.
    pub last_block: u32,
    /// Whether triggers of this table fire where changes are applied.
    pub has_triggers: bool,
    /// The column in which an update stores the XID of this member instead of the origin's.
    pub own_xid: Option<usize>,
    /// The open triggers, once one had to fire in the current transaction.
    pub triggers: Option<Triggers>,
    /// Slots for rows that go to the heap. The first one also serves single rows.
    pub slots: Vec<Slot>,
    /// Slot for the row that a search has found.
    pub found: Slot,
    /// Computed entries of rows in indexes with expressions or a predicate.
    pub computed: Option<Computations>,
    /// The indexes for reading ahead, once that was needed.
    trees: Option<Vec<Tree>>,
    finger: Option<Finger>,
    /// Number of the last transaction that locked the table.
    locked_in: u64,
    /// Number of the last stint that locked its indexes.
    used_in: u64,
}

impl Table {
    /// Whether rows are looked up in this index now.
    pub fn is_searched_by(&self, index: &Index) -> bool {
        self.finder
            .as_ref()
            .is_some_and(|f| f.index == index.handle)
    }

    /// Whether rows that no index finds may still exist.
    pub fn has_only_probes(&self) -> bool {
        let mut finders = self.finder.iter().chain(&self.other_finders);
        finders.all(|finder| finder.probe.is_some())
    }
}

/// Most tables that stay open within a transaction, whose rows may alternate between partitions.
fn open_max() -> usize {
    4 * bounds::APPLY_TABLES_KEPT.get()
}

/// An open table, with the owners of its resources and memory.
struct Kept {
    table: Box<Table>,
    owner: Owner,
    context: Context,
}

/// All tables that a helper keeps open.
pub struct Tables {
    open: BTreeMap<u32, Kept>,
    /// Entries that their indexes still lack.
    pub sorted: SortedEntries,
    /// Number of the current transaction.
    transaction: u64,
    /// The tables that it has locked.
    locked: Vec<u32>,
    /// Number of the current stint.
    stint: u64,
    /// The indexes that it has locked, each as often as it did.
    index_locks: Vec<u32>,
    /// Whether the current transaction has given relations new files.
    new_files: bool,
    changes_seen: u64,
}

thread_local! {
    /// Number of relcache invalidations so far.
    static CHANGES: Cell<u64> = const { Cell::new(0) };
}

/// Relcache callback.
extern "C" fn changed(_arg: sys::Datum, _relation: sys::Oid) {
    CHANGES.set(CHANGES.get() + 1);
}

impl Tables {
    /// Without any open table. To be called once in a process.
    pub fn new() -> Result<Tables> {
        relation::on_change(Some(changed))?;
        Ok(Tables {
            open: BTreeMap::new(),
            sorted: SortedEntries::new()?,
            transaction: 0,
            locked: Vec::new(),
            stint: 0,
            index_locks: Vec::new(),
            new_files: false,
            changes_seen: CHANGES.get(),
        })
    }

    /// Whether no table is open from earlier transactions.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Begins a transaction, in which tables must be locked anew. If too many tables are open,
    /// closes some.
    pub fn begin(&mut self) -> Result<()> {
        self.transaction += 1;
        self.stint += 1;
        self.locked.clear();
        self.index_locks.clear();
        self.new_files = false;
        self.close_beyond(bounds::APPLY_TABLES_KEPT.get())
    }

    /// If more than `most` tables are open, closes the least recently used. Three quarters of that
    /// number stay open. None may be in use.
    fn close_beyond(&mut self, most: usize) -> Result<()> {
        if !bounds::APPLY_TABLES_KEPT.note(self.open.len() > most) {
            return Ok(());
        }
        let age = |kept: &Kept| (kept.table.used_in, kept.table.oid);
        let mut used: Vec<_> = self.open.values().map(age).collect();
        used.sort_unstable();
        let oldest = used[used.len() - most * 3 / 4];
        let gone = self.open.extract_if(.., |_, kept| age(kept) < oldest);
        gone.into_iter().try_for_each(|(_, kept)| kept.close())
    }

    /// Whether the transaction has locked as many tables as the lock table has room for in each
    /// process. Only its current changeset may add more, because the origin had room for those.
    pub fn has_used_lock_share(&self) -> bool {
        self.locked.len() >= guc::lock_share()
    }

    /// Closes all tables, because the current transaction is about to give relations and their
    /// indexes new files. Nobody may have these relations open then.
    pub fn replace_files(&mut self) -> Result<()> {
        self.rest()?;
        self.new_files = true;
        self.forget()
    }

    /// Must be called before the end of a transaction. The end settles which files relations have,
    /// so relations with new files may not be open then.
    pub fn settle_files(&mut self) -> Result<()> {
        if self.new_files {
            self.forget()
        } else {
            Ok(())
        }
    }

    /// Tells sessions which tables the transaction has changed. It has all its index entries.
    pub fn count_changes(&self) {
        let changes = &shmem::applied().table_changes;
        self.locked.iter().for_each(|table| changes.add(*table));
    }

    /// Returns the table, open and locked until the end of the transaction. Its indexes are locked
    /// until another table is asked for.
    pub fn get(&mut self, oid: u32) -> Result<&mut Table> {
        if self
            .open
            .get(&oid)
            .is_none_or(|k| k.table.used_in != self.stint)
        {
            self.lock(oid)?;
        }
        let kept = match self.open.entry(oid) {
            Entry::Occupied(kept) => kept.into_mut(),
            Entry::Vacant(place) => place.insert(Kept::open(oid, &mut self.index_locks)?),
        };
        (kept.table.locked_in, kept.table.used_in) = (self.transaction, self.stint);
        Ok(&mut kept.table)
    }

    /// Locks a table, and its indexes if it is open. It is closed if it may have changed.
    fn lock(&mut self, oid: u32) -> Result<()> {
        if self.index_locks.len() >= guc::lock_share() || self.open.len() > open_max() {
            self.end_stint()?;
        }
        let table = self.open.get(&oid).map(|kept| &kept.table);
        // Taking a lock processes invalidations. So the definition is examined after that.
        if table.is_none_or(|table| table.locked_in != self.transaction) {
            relation::lock(oid, sys::RowExclusiveLock as i32)?;
            self.locked.push(oid);
        }
        // As in ExecOpenIndices(): who gives an index another file may lock only the index.
        let indexes = table.into_iter().flat_map(|table| &table.indexes);
        for index in indexes.take_while(|_| CHANGES.get() == self.changes_seen) {
            lock_index(relation::oid(index.handle), &mut self.index_locks)?;
        }
        if CHANGES.get() != self.changes_seen {
            // Tables that this transaction has used are locked, so they are opened again with the
            // same columns.
            self.rest()?;
            self.forget()?;
        }
        Ok(())
    }

    /// Completes the indexes and releases their locks, as ExecCloseIndices() does.
    fn end_stint(&mut self) -> Result<()> {
        self.rest()?;
        self.stint += 1;
        for index in self.index_locks.drain(..) {
            relation::unlock(index, sys::RowExclusiveLock as i32)?;
        }
        self.close_beyond(open_max())
    }

    /// A table that [`Tables::get`] has just returned, and the entries that wait.
    pub fn with_sorted(&mut self, oid: u32) -> (&mut Table, &mut SortedEntries) {
        let kept = self.open.get_mut(&oid).expect("an open table");
        (&mut kept.table, &mut self.sorted)
    }

    /// Like [`Tables::get`], but the table has at least `n` slots.
    pub fn get_with_slots(&mut self, oid: u32, n: usize) -> Result<&mut Table> {
        if self.get(oid)?.slots.len() < n
            && let Some(kept) = self.open.get_mut(&oid)
        {
            let Kept {
                table,
                owner,
                context,
            } = kept;
            while table.slots.len() < n {
                let handle = table.handle;
                let slot = owner.within(|| context.within(|| heap::slot_new(handle)))?;
                table.slots.push(slot);
            }
        }
        self.get(oid)
    }

    /// The columns and the B-trees of a table that [`Tables::get`] has just returned.
    pub fn trees(&mut self, oid: u32) -> Result<(&Attrs, &mut [Tree])> {
        let Kept {
            table,
            owner,
            context,
        } = self.open.get_mut(&oid).expect("an open table");
        if table.trees.is_none() {
            table.trees = Some(owner.within(|| context.within(|| trees(table)))?);
        }
        Ok((&table.attrs, table.trees.as_deref_mut().unwrap_or_default()))
    }

    /// Finds a row with these values in the columns of the table's `finder`, as `snapshot` shows
    /// it. Puts it into the table's `found` slot.
    pub fn find(
        &mut self,
        oid: u32,
        values: &[Option<sys::Datum>],
        snapshot: Snapshot,
    ) -> Result<bool> {
        let Some(Kept {
            table,
            owner,
            context,
        }) = self.open.get_mut(&oid)
        else {
            return Err(internal("search in a table that is not open"));
        };
        let found = table.found;
        if guc::enable_btree_paths()
            && let Some(finger) = &mut table.finger
            && let Some(answer) = finger.find(values, snapshot, found)?
        {
            return Ok(answer);
        }
        let Some(finder) = &mut table.finder else {
            return Err(internal("search in a table without an index for it"));
        };
        let search = match &mut finder.search {
            Some(search) => search,
            none => {
                let (handle, index, nkeys) = (table.handle, finder.index, finder.columns.len());
                let begin = || EqualityScan::begin(handle, index, nkeys, snapshot);
                none.insert(owner.within(|| context.within(begin))?)
            }
        };
        // Memory that a search allocates must live as long as the search.
        context.within(|| search.find(values, snapshot, found))
    }

    /// Finds the next row of the search that [`Tables::find`] began.
    pub fn find_next(&mut self, oid: u32) -> Result<bool> {
        let kept = self.open.get_mut(&oid).map(|k| (&mut k.table, &k.context));
        let Some((found, search, context)) = kept
            .and_then(|(t, context)| Some((t.found, t.finder.as_mut()?.search.as_mut()?, context)))
        else {
            return Err(internal("a search goes on that did not begin"));
        };
        context.within(|| search.next(found))
    }

    /// Gives the turn to the next index of a table that [`Tables::get`] has just returned.
    pub fn switch_finder(&mut self, oid: u32) -> Result<()> {
        let (table, sorted) = self.with_sorted(oid);
        // That index may lack entries.
        sorted.insert()?;
        heap::slot_clear(table.found)?;
        if let Some(finder) = table.finder.take() {
            finder.rest()?;
            table.other_finders.push_back(finder);
        }
        table.finder = table.other_finders.pop_front();
        Ok(())
    }

    /// Completes the indexes, and releases all buffers. Must be called before the end of a
    /// transaction.
    pub fn rest(&mut self) -> Result<()> {
        self.sorted.insert()?;
        let tables = self.open.values_mut().map(|kept| &mut kept.table);
        for table in tables.filter(|t| t.used_in == self.stint) {
            heap::slot_clear(table.slots[0])?;
            if let Some(triggers) = table.triggers.take() {
                triggers.close()?;
            }
            heap::slot_clear(table.found)?;
            if let Some(finger) = &table.finger {
                finger.rest()?;
            }
            if let Some(finder) = &table.finder {
                finder.rest()?;
            }
            for index in &table.indexes {
                index::insert_done(index.handle, index.info)?;
            }
        }
        Ok(())
    }

    /// Closes all tables, after an error or a change of a definition.
    pub fn forget(&mut self) -> Result<()> {
        self.changes_seen = CHANGES.get();
        self.sorted.forget();
        let all = std::mem::take(&mut self.open).into_values();
        all.map(Kept::close).fold(Ok(()), Result::and)
    }
}

/// The transaction owns this lock, and not the owner of the table's resources.
fn lock_index(index: u32, index_locks: &mut Vec<u32>) -> Result<()> {
    relation::lock(index, sys::RowExclusiveLock as i32)?;
    index_locks.push(index);
    Ok(())
}

impl Kept {
    /// Opens a table that the transaction has locked, and locks its indexes.
    fn open(oid: u32, index_locks: &mut Vec<u32>) -> Result<Kept> {
        let owner = Owner::new()?;
        let context = Context::under_cache(c"pgr helper table")?;
        let opened = Self::open_with(oid, &owner, &context, index_locks);
        match opened {
            Ok(table) => Ok(Kept {
                table: Box::new(table),
                owner,
                context,
            }),
            Err(error) => {
                owner.free()?;
                Err(error)
            }
        }
    }

    fn open_with(
        oid: u32,
        owner: &Owner,
        context: &Context,
        index_locks: &mut Vec<u32>,
    ) -> Result<Table> {
        let keep = |f: &dyn Fn() -> Result<Option<Handle>>| owner.within(f);
        let handle = keep(&|| relation::open(oid, 0))?
            .ok_or_else(|| internal(format!("relation {oid} does not exist here")))?;
        if !takes_rows(handle) {
            return Err(internal(format!(
                "rows of relation {oid} are not replicated"
            )));
        }
        let mut indexes = Vec::new();
        for index in relation::indexes(handle)? {
            lock_index(index, index_locks)?;
            indexes.extend(keep(&|| relation::open(index, 0))?.map(|handle| (index, handle)));
        }
        let describe = || heap::as_owner(handle, || describe(oid, handle, indexes));
        owner.within(|| context.within(describe))
    }

    /// Releases everything that is open for the table.
    fn close(self) -> Result<()> {
        self.owner.free()
    }
}

/// Collects the facts about a table and its indexes, all of which are open.
fn describe(oid: u32, handle: Handle, indexes: Vec<(u32, Handle)>) -> Result<Table> {
    let columns = relation::columns(handle);
    let identity = relation::identity_index(handle)?;
    let mut table = Table {
        oid,
        handle,
        attrs: columns.iter().map(|c| c.attr).collect(),
        fingerprint: relation::fingerprint(&columns),
        indexes: Vec::new(),
        has_identity: identity.is_some(),
        finder: None,
        other_finders: VecDeque::new(),
        patience: 0,
        is_unique: false,
        last_block: 0,
        has_triggers: trigger::is_fired(handle, false),
        own_xid: extensions::own_xid_column(handle),
        triggers: None,
        slots: vec![heap::slot_new(handle)?],
        found: heap::slot_new_buffered(handle)?,
        computed: None,
        trees: None,
        finger: None,
        locked_in: 0,
        used_in: 0,
    };
    let mut finders = Vec::new();
    let (mut definitions, mut digests) = (Vec::new(), Vec::new());
    for (index_oid, index) in indexes {
        let form = relation::index_form(index);
        let info = Info::of(index)?;
        let definition = index::definition(index, info)?;
        let digest = definition.as_ref().map(|d| d.digest);
        definitions.extend(definition.map(|d| (d, info)));
        if !form.indisready {
            relation::close(index, 0)?;
            continue;
        }
        let reads = reads(index, info, table.attrs.len())?;
        if Some(index_oid) == identity
            || identity.is_none() && digest.is_none() && finds_rows(index)?
        {
            finders.push(finder(index));
        } else if identity.is_none() && form.indisvalid {
            finders.extend(Probe::new(handle, index)?.map(|probe| Finder {
                columns: Vec::from_iter((0..).zip(&reads).filter(|c| *c.1).map(|c| c.0)),
                nulls: true,
                probe: Some(probe),
                ..finder(index)
            }));
        }
        if Some(index_oid) == identity {
            table.finger = Finger::new(handle, index)?;
        }
        table.is_unique |= form.indisunique && form.indimmediate;
        // The members that have not built it yet let duplicates in. Its origin builds it last, and
        // finds them.
        let is_enforced = form.indisvalid;
        let is_btree = relation::form(index).relam == sys::BTREE_AM_OID;
        let checks = form.indisunique || form.indisexclusion;
        let is_sorted = is_btree && !checks && index::has_prefixes(index)?;
        table.indexes.push(Index {
            handle: index,
            info,
            is_btree,
            is_sorted,
            reads,
            unique: form.indisunique && is_enforced,
            immediate: form.indimmediate,
            computed: None,
            summarizing: info.is_summarizing(),
        });
        digests.push(digest);
    }
    // The first turn goes to the index that is likely to tell most rows apart.
    finders.sort_by_key(|finder| {
        let form = relation::index_form(finder.index);
        Reverse((finder.probe.is_none(), form.indisunique, form.indnkeyatts))
    });
    table.other_finders = finders.into();
    table.finder = table.other_finders.pop_front();
    if let Some(shape) = Shape::of(definitions.iter().map(|d| &d.0)) {
        for (index, digest) in table.indexes.iter_mut().zip(digests) {
            index.computed = digest.and_then(|d| shape.place(d)).map(|p| p.1);
        }
        let one = |nth| {
            definitions
                .iter()
                .find(|d| d.0.digest == shape.digest_of(nth))
        };
        let infos: Vec<_> = (0..shape.places().len())
            .filter_map(one)
            .map(|d| d.1)
            .collect();
        table.computed = Some(Computations {
            computer: Computer::new(&infos)?,
            rows: Vec::new(),
            shape,
        });
    }
    Ok(table)
}

fn trees(table: &Table) -> Result<Vec<Tree>> {
    let identity = table.finder.as_ref().filter(|_| table.has_identity);
    let mut trees = Vec::new();
    for index in table.indexes.iter().filter(|i| !i.info.is_computed()) {
        trees.extend(Finger::new(table.handle, index.handle)?.map(|finger| Tree {
            finger,
            columns: key_columns(index.handle),
            is_identity: identity.is_some_and(|finder| finder.index == index.handle),
        }));
    }
    Ok(trees)
}

/// Which columns of its table the entries of an index depend on.
fn reads(index: Handle, info: Info, natts: usize) -> Result<Vec<bool>> {
    let mut reads = info.reads(natts)?;
    for column in key_columns(index) {
        reads[usize::from(column)] = true;
    }
    Ok(reads)
}

/// Columns (from 0) among the keys of an index, without expressions.
fn key_columns(index: Handle) -> Vec<u16> {
    let columns = relation::index_columns(index);
    let keys = &columns[..relation::index_form(index).indnkeyatts as usize];
    keys.iter()
        .filter_map(|k| u16::try_from(*k).ok()?.checked_sub(1))
        .collect()
}

fn finder(index: Handle) -> Finder {
    Finder {
        index,
        columns: key_columns(index),
        nulls: relation::form(index).relam == sys::BTREE_AM_OID,
        probe: None,
        search: None,
    }
}

/// Whether an equality search in this index finds every row that a helper's snapshot shows. The
/// index may not have expressions or a predicate. Unless it is inert, a search can raise an error
/// that the origin has not met, as for a composite value that is older than a change of its type.
fn finds_rows(index: Handle) -> Result<bool> {
    let form = relation::index_form(index);
    Ok(form.indisvalid
        && !form.indcheckxmin
        && [sys::BTREE_AM_OID, sys::HASH_AM_OID].contains(&relation::form(index).relam)
        && guess::is_inert(index)?)
}
