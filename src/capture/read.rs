//! Records what a SERIALIZABLE transaction of a replicated database reads, as keys.
//!
//! On one server, predicate.c looks for dangerous structures of conflicts between transactions. It
//! knows only the transactions of its own server. So a group certifies instead
//! (`src/core/certifier/README.md`). predicate.c then does nothing, and its calls in searches lead
//! here.

use super::relation::{self, Kind, Relation};
use super::scans::{OpenScan, Progress};
use super::scratch::{whole, with_scratch};
use super::search::{self, Sought};
use super::serializable::{self, with};
use super::state::{self, Snapshot};
use super::transaction as captured;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::relation::{self as pg_relation, Handle, Tuple};
use crate::pg::search::{self as pg_search, IndexScan, ScanKeys};
use crate::pg::xact_log::leader_slot;
use crate::pg::{backend, shmem, sys, transaction};
use crate::process::membership;
use crate::process::starting::{self, StartStage};
use pgr_core::changeset::LockMode;
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::writeset::range::SEARCH;
use std::rc::Rc;

/// Called before a SERIALIZABLE transaction takes its snapshot. Returns false if there is no group
/// yet, so that predicate.c serves the transaction.
pub fn begin(imported: bool) -> Result<bool> {
    // Read the stage first: the database is set before the stage ends.
    if starting::stage() != StartStage::None || !membership::is_member() {
        return Ok(false);
    }
    if leader_slot() != shmem::my_slot() {
        serializable::join_leader();
        return Ok(true);
    }
    // The end of a subtransaction can take READ ONLY back.
    let stays_read_only = transaction::is_read_only() && transaction::current_subtransaction() == 1;
    let snapshot = match (stays_read_only, imported) {
        (true, _) => Snapshot::ReadOnly,
        (false, true) => Snapshot::Imported,
        (false, false) => Snapshot::Tracked,
    };
    if snapshot != Snapshot::ReadOnly {
        captured::announce()?;
    }
    serializable::set_snapshot(snapshot);
    match imported {
        true => {
            relation::forget_snapshots();
            serializable::import();
        }
        false => serializable::before_snapshot(),
    }
    Ok(true)
}

/// Records a sequential scan.
pub fn table(rel: Handle) -> Result<()> {
    let oid = pg_relation::oid(rel);
    if is_known(oid) {
        return note_check(oid, || relation::lookup(rel));
    }
    let relation = relation::lookup(rel)?;
    if relation.kind == Kind::Replicated {
        with(|reads| reads.whole(oid, relation.own_key()));
    }
    Ok(())
}

/// Whether the rows that are found in a table still have to be recorded.
pub fn counts_rows(rel: Handle) -> bool {
    !is_known(pg_relation::oid(rel))
}

/// Records a row that was found, perhaps by a scan of an index.
pub fn row(rel: Handle, row: Tuple, scan: Option<IndexScan>) -> Result<()> {
    let oid = pg_relation::oid(rel);
    if is_known(oid) {
        return Ok(());
    }
    let relation = relation::lookup(rel)?;
    if !is_read_by_keys(&relation)? {
        return Ok(());
    }
    let keys = with_scratch(|s| {
        let (_, row) = whole(rel, &relation, row, &mut s.old)?;
        if let Some(mut open) = scan.and_then(take_scan) {
            let reached = open.reach((&s.old, row.data));
            put_scan(open);
            reached?;
        }
        relation.row_keys(&s.old, row.data)
    })?;
    add(&relation, &keys, LockMode::Share);
    Ok(())
}

/// Records an index scan that begins or restarts. It reads all entries that its scan keys allow,
/// whether they exist or not, unless it stops early.
pub fn index(scan: IndexScan, keys: ScanKeys) -> Result<()> {
    end_scan(scan);
    let index = scan.index();
    let table = pg_relation::index_form(index).indrelid;
    if is_known(table) {
        return note_check(table, || of_index(index));
    }
    let relation = of_index(index)?;
    if !is_read_by_keys(&relation)? {
        return Ok(());
    }
    let may_narrow = serializable::may_narrow();
    let (all, window) = with_scratch(|_| search::sought(&relation, index, keys, may_narrow))?;
    // A parallel worker may end by an error that its leader survives.
    match window.filter(|_| scan.is_stepwise() && leader_slot() == shmem::my_slot()) {
        Some(window) => put_scan(OpenScan {
            scan,
            relation,
            all,
            layout: pg_search::layout(index, window.column),
            window,
            progress: Progress::default(),
        }),
        None => add_sought(&relation, all),
    }
    Ok(())
}

/// Notes that a scan has looked for its next entry. Returns whether that has recorded anything.
pub fn step(scan: IndexScan, is_forward: bool, has_found: bool) -> bool {
    let is_complete = state::with(|t| {
        let open = t.scans.iter_mut().rfind(|open| open.scan == scan);
        open.is_some_and(|open| open.step(is_forward, has_found))
    });
    is_complete && end_scan(scan)
}

fn take_scan(scan: IndexScan) -> Option<OpenScan> {
    state::with(|t| {
        let at = t.scans.iter().rposition(|open| open.scan == scan)?;
        Some(t.scans.swap_remove(at))
    })
}

fn put_scan(open: OpenScan) {
    state::with(|t| t.scans.push(open));
}

/// Records a scan that ends. Returns false if it was recorded before.
pub fn end_scan(scan: IndexScan) -> bool {
    take_scan(scan).map(add_scan).is_some()
}

/// Records all scans that are still open.
pub fn end_scans() {
    let open = state::with(|t| std::mem::take(&mut t.scans));
    open.into_iter().for_each(add_scan);
}

fn add_scan(open: OpenScan) {
    add_sought(&Rc::clone(&open.relation), open.sought());
}

fn add_sought(relation: &Relation, sought: Sought) {
    match sought {
        Sought::Nothing => {}
        Sought::Points(points, mode) => points.iter().for_each(|key| add(relation, &[*key], mode)),
        Sought::Entries(keys, detail) => {
            let (oid, own) = (relation.oid, relation.own_key());
            with(|reads| reads.entries(oid, own, detail));
            shmem::sessions()
                .search_hints
                .want(oid, detail, captured::now());
            keys.iter().for_each(|key| add(relation, &[*key], SEARCH));
        }
        Sought::Whole => add(relation, &[], LockMode::Share),
    }
}

/// Records that a unique index had an entry with these values, so that a row was not inserted.
///
/// The transaction may have searched for the values before, and the entry may be newer than its
/// snapshot. Then it fails with 40001, as on one server, because a retry may succeed.
pub fn duplicate(
    rel: Handle,
    index: Handle,
    tid: Option<sys::ItemPointerData>,
    values: &[sys::Datum],
    nulls: &[bool],
) -> Result<()> {
    let relation = relation::lookup(rel)?;
    if relation.kind != Kind::Replicated {
        return Ok(());
    }
    let index = pg_relation::oid(index);
    let key = with_scratch(|_| search::entry(&relation, index, values, nulls))?;
    let looked = with(|reads| reads.covers(relation.oid, key)) == Some(true)
        || state::with(|t| t.scans.iter().any(|open| open.relation.oid == relation.oid));
    if looked
        && let Some(tid) = tid
        && pg_search::is_newer(rel, tid)?
    {
        return Err(overtaken(&relation));
    }
    if is_read_by_keys(&relation)? {
        // The transaction has read only that the value exists. KEY SHARE allows any change that
        // keeps it.
        add(&relation, key.as_slice(), LockMode::KeyShare);
    }
    Ok(())
}

/// The error for a transaction whose reads are outdated.
fn overtaken(relation: &Relation) -> PgError {
    PgError::new(
        "40001",
        "could not serialize access due to read/write dependencies among transactions",
    )
    .detail(format!(
        "A row that this transaction had not found was inserted into table \"{}\" meanwhile.",
        relation.name
    ))
    .hint("The transaction might succeed if retried.")
}

/// Whether reads of a relation need no recording: for catalogs, for the table of a running
/// foreign-key check, and after the whole relation was read.
fn is_known(oid: u32) -> bool {
    oid < FIRST_NORMAL_OID
        || oid == backend::unread()
        || with(|reads| reads.has_whole(oid)) != Some(false)
}

/// Notes a search of a table, if it is the check of a foreign key that a rollback may undo.
fn note_check(table: u32, lookup: impl FnOnce() -> Result<Rc<Relation>>) -> Result<()> {
    let checker = transaction::current_subtransaction();
    if table == backend::unread() && checker != 1 && lookup()?.kind == Kind::Replicated {
        state::with(|t| {
            let highest = t.unread.entry(table).or_default();
            *highest = checker.max(*highest);
        });
    }
    Ok(())
}

/// Whether a read of a relation must be recorded by keys. It counts as read as a whole if writers
/// may have other keys: because its indexes or its identity are newer than the snapshot, or because
/// its keys change with a composite type.
fn is_read_by_keys(relation: &Relation) -> Result<bool> {
    if relation.kind != Kind::Replicated {
        return Ok(false);
    }
    if !relation.row_types.is_empty()
        || !relation.is_in_snapshots.get() && pg_search::is_reshaped(relation.oid)?
    {
        add(relation, &[], LockMode::Share);
        return Ok(false);
    }
    relation.is_in_snapshots.set(true);
    Ok(true)
}

/// The table of an index that is being searched.
fn of_index(index: Handle) -> Result<Rc<Relation>> {
    let table = pg_relation::index_form(index).indrelid;
    // The backend that searches the index holds locks on both.
    let rel = pg_relation::open(table, 0)?
        .ok_or_else(|| guard::internal(format!("index of a missing relation {table}")))?;
    let relation = relation::lookup(rel)?;
    pg_relation::close(rel, 0)?;
    Ok(relation)
}

/// Adds keys that were read. Without any key, the whole relation counts as read.
fn add(relation: &Relation, keys: &[u64], mode: LockMode) {
    let (oid, own) = (relation.oid, relation.own_key());
    with(|reads| {
        if keys.is_empty() {
            reads.whole(oid, own);
        }
        for key in keys {
            reads.key(oid, own, *key, mode);
        }
    });
}
