//! The locks that rows are going to need. Nothing here runs a user's code.

use crate::capture::relation::Relation;
use crate::capture::row_locks::{self, Use};
use crate::pg::group_locks::{self, HeapRow};
use crate::pg::guard::Result;
use crate::pg::heap::Context;
use crate::pg::locks::Tentative;
use crate::pg::plan_rows::{Query, Rows, Serial, TargetRow};
use crate::pg::references::{self, Reference};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::{guc, guess, sys, transaction};
use crate::worker::locks::prefetch;
use pgr_core::bounds;
use pgr_core::changeset::LockMode;
use pgr_core::locks::key::Lock;
use std::cell::Cell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::ManuallyDrop;
use std::rc::Rc;

/// Cascading deletes are followed to this depth.
const CASCADES_MAX: usize = 8;

thread_local! {
    /// The memory context for the rows that are looked at. It is never deleted, because the data of
    /// an error may be allocated in it.
    static MEMORY: Cell<Option<ManuallyDrop<Context>>> = const { Cell::new(None) };
}

fn in_memory(body: impl FnOnce() -> Result<()>) -> Result<()> {
    let memory = match MEMORY.take() {
        Some(memory) => memory,
        None => ManuallyDrop::new(Context::scratch(c"pgr forecast")?),
    };
    memory.reset();
    let result = memory.within(body);
    MEMORY.set(Some(memory));
    result
}

/// A way from a row to related rows, such as a foreign key, with the open table and index in which
/// to look them up.
struct Path {
    reference: Reference,
    table: Handle,
    index: Handle,
}

/// The relation, if other members can reach its rows, and its keys can be computed in a guess.
pub(super) fn guessable(rel: Handle) -> Result<Option<Rc<Relation>>> {
    Ok(row_locks::shared(rel)?.filter(|relation| relation.has_inert_keys))
}

/// The locks of some consecutive rows.
#[derive(Default)]
pub(super) struct Foreseen {
    /// The locks that the rows take, one after the other.
    pub locks: Vec<Lock>,
    /// For each row, the index in `locks` at which its locks end.
    ends: Vec<usize>,
    /// The locks of the rows that have changed since the statement's snapshot.
    pub changed: BTreeSet<Lock>,
    /// The locks that the AFTER triggers of the rows take.
    pub later: Vec<Lock>,
    /// The index in `locks` at which an UPDATE is known to fail on a unique value.
    fails_at: Option<usize>,
}

impl Foreseen {
    pub const NOTHING: Foreseen = Foreseen {
        locks: Vec::new(),
        ends: Vec::new(),
        changed: BTreeSet::new(),
        later: Vec::new(),
        fails_at: None,
    };

    /// The number of the rows.
    pub fn rows(&self) -> usize {
        self.ends.len()
    }

    /// The row that takes the lock with this index.
    pub fn row_at(&self, index: usize) -> usize {
        self.ends.partition_point(|end| *end <= index)
    }

    /// The first row that locks the key of one of these locks.
    pub fn row_of(&self, locks: &[Lock]) -> Option<usize> {
        let index = |lock: &Lock| self.locks.iter().position(|own| own.key == lock.key);
        Some(self.row_at(locks.iter().filter_map(index).min()?))
    }

    /// Whether the executor fails on a unique value before it needs this lock.
    pub fn fails_before(&self, lock: Lock) -> bool {
        self.fails_at
            .is_some_and(|end| !self.locks[..end].contains(&lock))
    }

    /// Whether no row takes several locks.
    pub fn has_one_lock_a_row(&self) -> bool {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).all(|(start, end)| end - start <= 1)
    }
}

/// A version of a row: the OID of its table, and its TID.
type RowId = (u32, [u16; 3]);

fn row_id(rel: Handle, tid: sys::ItemPointerData) -> RowId {
    (
        relation::oid(rel),
        [tid.ip_blkid.bi_hi, tid.ip_blkid.bi_lo, tid.ip_posid],
    )
}

/// Collects the locks of one request, within a guess.
pub(super) struct Forecast {
    command: u32,
    found: Foreseen,
    /// The paths that were looked up so far, by table and by the kind of command that follows them.
    paths: BTreeMap<(u32, sys::CmdType), Rc<[Path]>>,
    table_locks: Tentative,
    opened: Vec<Handle>,
    /// The rows that are updated so far, as long as the forecast looks for a duplicate.
    updated: Option<BTreeSet<RowId>>,
}

impl Forecast {
    pub fn new(query: Query) -> Forecast {
        Forecast {
            command: query.command(),
            found: Foreseen::default(),
            paths: BTreeMap::new(),
            table_locks: Tentative::default(),
            opened: Vec::new(),
            updated: None,
        }
    }

    /// Has the forecast look for the first row that an UPDATE makes a duplicate.
    pub fn seek_duplicate(&mut self) {
        self.updated = Some(BTreeSet::new());
    }

    /// How many more locks fit into the request.
    pub fn room(&self) -> usize {
        self.room_for_rows().saturating_sub(self.found.later.len())
    }

    /// How many more would fit in place of those of AFTER triggers, which come last in a request.
    pub fn room_for_rows(&self) -> usize {
        bounds::PREFETCH_MAX
            .get()
            .saturating_sub(self.found.locks.len())
    }

    pub fn finish(self) -> Result<Foreseen> {
        for rel in self.opened {
            relation::close(rel, 0)?;
        }
        self.table_locks.give_back()?;
        Ok(self.found)
    }

    fn place(&self, tid: sys::ItemPointerData) -> HeapRow {
        let command = self.command;
        HeapRow { tid, command }
    }

    /// Adds a row of a node, with the values of its serial columns as far as they are known.
    pub fn add(&mut self, rows: &Rows, row: Tuple, serials: (&[Serial], &[i64])) -> Result<()> {
        for mut target in rows.targets(row)? {
            let Some(relation) = guessable(target.table())? else {
                continue;
            };
            in_memory(|| {
                if target.command == sys::CMD_INSERT {
                    let new = rows.new_version(&target, None, serials)?;
                    return self.insert(&target, &relation, new);
                }
                let before = self.found.locks.len();
                self.existing(rows, &target, &relation)?;
                // At READ COMMITTED, the executor follows a row that has changed.
                if self.found.locks.len() == before && transaction::is_read_committed() {
                    // The executor computes the row's new values again.
                    self.updated = None;
                    target.tid = references::newest_version(target.table(), target.tid)?;
                    self.existing(rows, &target, &relation)?;
                    self.found.changed.extend(&self.found.locks[before..]);
                }
                Ok(())
            })?;
        }
        self.found.ends.push(self.found.locks.len());
        Ok(())
    }

    /// Adds the locks for updating, deleting or locking an existing row. Adds nothing if the
    /// target's version of the row is not current.
    fn existing(&mut self, rows: &Rows, target: &TargetRow, relation: &Relation) -> Result<()> {
        match target.command {
            sys::CMD_UPDATE => self.update(rows, target, relation),
            sys::CMD_DELETE => self.delete(target.table(), relation, target.tid, 0),
            _ => self.old_row(target, relation, target.tid, Use::lock(target.mode)),
        }
    }

    /// Adds a row that is inserted without ON CONFLICT.
    pub fn new_row(&mut self, rel: Handle, new: Tuple) -> Result<()> {
        match guessable(rel)? {
            Some(relation) => in_memory(|| self.version(rel, &relation, None, new)),
            None => Ok(()),
        }
    }

    fn old_row(
        &mut self,
        target: &TargetRow,
        relation: &Relation,
        tid: sys::ItemPointerData,
        usage: Use,
    ) -> Result<()> {
        let locks = row_locks::for_guess(target.table(), relation, self.place(tid), usage)?;
        self.found.locks.extend(locks);
        Ok(())
    }

    fn insert(&mut self, target: &TargetRow, relation: &Relation, new: Tuple) -> Result<()> {
        let rel = target.table();
        let usage = match target.on_conflict {
            sys::ONCONFLICT_UPDATE => Use::lock(target.mode),
            sys::ONCONFLICT_NOTHING => Use::Duplicate,
            _ => return self.version(rel, relation, None, new),
        };
        for path in self.arbiters(target, relation)?.iter() {
            if let [tid] = path.reference.follow((rel, new), (rel, path.index), 1)?[..] {
                return self.old_row(target, relation, tid, usage);
            }
        }
        self.version(rel, relation, None, new)
    }

    fn update(&mut self, rows: &Rows, target: &TargetRow, relation: &Relation) -> Result<()> {
        let rel = target.table();
        let Some(old) = group_locks::live_row(rel, self.place(target.tid), false)? else {
            return Ok(());
        };
        let new = rows.new_version(target, Some(old), (&[], &[]))?;
        self.old_row(target, relation, target.tid, Use::Update(new))?;
        let before = self.found.locks.len();
        self.version(rel, relation, Some(old), new)?;
        // A join may yield a row again, which the executor then skips.
        let is_first = self
            .updated
            .as_mut()
            .is_some_and(|all| all.insert(row_id(rel, target.tid)));
        if is_first
            && self.found.locks.len() > before
            && self.is_duplicate(target, relation, new)?
        {
            (self.found.fails_at, self.updated) = (Some(self.found.locks.len()), None);
        }
        Ok(())
    }

    /// Whether a row that is not updated yet is sure to have a unique value of `new`.
    fn is_duplicate(
        &mut self,
        target: &TargetRow,
        relation: &Relation,
        new: Tuple,
    ) -> Result<bool> {
        let rel = target.table();
        // A guess does not compute those.
        if relation::has_generated_columns(rel) {
            return Ok(false);
        }
        for path in self.arbiters(target, relation)?.iter() {
            // Another index on the same columns may hold other values equal.
            let index = relation::index_form(path.index);
            if index.indisunique
                && index.indimmediate
                && i32::from(index.indnkeyatts) == path.reference.ncolumns
                && let [tid] = path.reference.follow((rel, new), (rel, path.index), 1)?[..]
                && self
                    .updated
                    .as_ref()
                    .is_some_and(|all| !all.contains(&row_id(rel, tid)))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the locks for a new row version: those of its keys, and those of the rows that its
    /// foreign keys refer to.
    fn version(
        &mut self,
        rel: Handle,
        relation: &Relation,
        old: Option<Tuple>,
        new: Tuple,
    ) -> Result<()> {
        self.found
            .locks
            .extend(row_locks::of_new_version(rel, relation, old, new)?);
        let command = old.map_or(sys::CMD_INSERT, |_| sys::CMD_UPDATE);
        for path in self.references(rel, command)?.iter() {
            if old.map_or(Ok(false), |old| path.reference.is_kept(rel, old, new))? {
                continue;
            }
            let found = path
                .reference
                .follow((rel, new), (path.table, path.index), 1)?;
            if let ([tid], Some(parent)) = (&found[..], guessable(path.table)?) {
                let usage = Use::Lock(LockMode::KeyShare);
                let locks = row_locks::for_guess(path.table, &parent, self.place(*tid), usage)?;
                match path.reference.is_deferred {
                    true => prefetch::expect_at_commit(locks.into_iter()),
                    false => self.found.later.extend(locks),
                }
            }
        }
        Ok(())
    }

    fn delete(
        &mut self,
        rel: Handle,
        relation: &Relation,
        tid: sys::ItemPointerData,
        depth: usize,
    ) -> Result<()> {
        let locks = row_locks::for_guess(rel, relation, self.place(tid), Use::Delete)?;
        let all = if depth == 0 {
            &mut self.found.locks
        } else {
            &mut self.found.later
        };
        all.extend(locks);
        let paths = self.references(rel, sys::CMD_DELETE)?;
        if paths.is_empty() || depth == CASCADES_MAX {
            return Ok(());
        }
        let Some(old) = group_locks::live_row(rel, self.place(tid), false)? else {
            return Ok(());
        };
        for path in paths.iter() {
            let Some(child) = guessable(path.table)? else {
                continue;
            };
            for tid in path
                .reference
                .follow((rel, old), (path.table, path.index), self.room())?
            {
                if self.room() > 0 {
                    self.delete(path.table, &child, tid, depth + 1)?;
                }
            }
        }
        Ok(())
    }

    fn references(&mut self, rel: Handle, command: sys::CmdType) -> Result<Rc<[Path]>> {
        self.paths((relation::oid(rel), command), || {
            let mut all = references::of(rel)?;
            let form = |reference: &Reference| match command {
                sys::CMD_DELETE => sys::PGR_GUESS_CASCADES,
                _ if reference.is_deferred => sys::PGR_GUESS_DEFERRED,
                _ => sys::PGR_GUESS_PARENTS,
            };
            all.retain(|reference| reference.command == command && guc::guesses(form(reference)));
            Ok(all)
        })
    }

    /// The ways to a row that ON CONFLICT, or the check of a new unique value, would meet.
    fn arbiters(&mut self, target: &TargetRow, relation: &Relation) -> Result<Rc<[Path]>> {
        self.paths((relation.oid, sys::CMD_NOTHING), || {
            let identity = (relation.identity_index, &relation.identity_columns);
            let plain = relation
                .uniques
                .iter()
                .filter(|u| u.source.definition().is_none());
            let keys = plain.map(|u| (u.index, &u.columns)).chain([identity]);
            let arbiters =
                keys.filter(|(index, _)| *index != 0 && [0, *index].contains(&target.arbiter));
            Ok(arbiters
                .map(|(_, key)| Reference::to_duplicate(relation.oid, key))
                .collect())
        })
    }

    fn paths(
        &mut self,
        name: (u32, sys::CmdType),
        find: impl FnOnce() -> Result<Vec<Reference>>,
    ) -> Result<Rc<[Path]>> {
        if let Entry::Occupied(known) = self.paths.entry(name) {
            return Ok(Rc::clone(known.get()));
        }
        let mut paths = Vec::new();
        for reference in find()? {
            if relation::persistence_and_kind(reference.table)?.1 == b'r'
                && let Some(table) = self.open(reference.table)?
                && let Some(index) = reference.index(table)?
                && let Some(index) = self.open(index)?
                && guess::is_inert(index)?
            {
                paths.push(Path {
                    reference,
                    table,
                    index,
                });
            }
        }
        Ok(Rc::clone(self.paths.entry(name).or_insert(paths.into())))
    }

    /// Locks and opens a relation. `None` if the lock is not free: a guess must not wait, since the
    /// statement itself may never need the relation.
    fn open(&mut self, oid: u32) -> Result<Option<Handle>> {
        if !self.table_locks.add(oid, sys::AccessShareLock as i32)? {
            return Ok(None);
        }
        let rel = relation::open(oid, 0)?;
        self.opened.extend(rel);
        Ok(rel)
    }
}
