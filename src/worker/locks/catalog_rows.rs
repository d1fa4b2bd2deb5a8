//! Locks of the rows of catalogs, for statements that change them and queries that lock them.

use super::locker::{self, LOCKER};
use super::objects;
use super::rows::{Policy, acquire, refuse, waits};
use crate::capture::catalog_locks;
use crate::capture::relation::is_catalog;
use crate::capture::row_locks::{self, Use};
use crate::capture::scope::{self, Scope};
use crate::pg::catalog::Row;
use crate::pg::group_locks::{self, HeapRow};
use crate::pg::guard::Result;
use crate::pg::relation::{self, Handle};
use crate::pg::schema::{self, Object};
use crate::pg::{backend, locks, sys};
use crate::process::{channel, membership};
use pgr_core::changeset::LockMode;
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::part::Upkeep;
use pgr_core::writeset::hash::{KeyHash, What};

/// Called before the heap marks an existing row of any table. Returns false if it is to be skipped.
pub fn before_old(rel: Handle, place: HeapRow, usage: Use, policy: Policy) -> Result<bool> {
    let (oid, waits) = (relation::oid(rel), policy == Policy::Wait);
    // Writers of catalogs lock a row as if they deleted it, and would wait for FOR KEY SHARE.
    if let Use::Lock(mode) = usage
        && mode != LockMode::KeyShare
        && is_catalog(oid)
        && waits_for_catalogs()
        && row_locks::shared(rel)?.is_none()
        && !(lock_parts(rel, place.tid, mode, waits)?
            && lock_catalog_row(oid, place.tid, usage, objects::wait_policy(waits), true)?)
    {
        return refuse(rel, policy);
    }
    Ok(true)
}

/// Called before a row of a catalog, or a page of a large object, is replaced or deleted. If
/// another member does that first, the heap finds the row changed, as on one server.
pub fn before_catalog_row(oid: u32, tid: sys::ItemPointerData) -> Result<()> {
    if !waits_for_catalogs() {
        return Ok(());
    }
    if catalog_locks::may_need(oid) || may_set_hint(oid) {
        lock_catalog_row(oid, tid, Use::Delete, WaitPolicy::Wait {}, true)?;
    }
    if is_catalog(oid) && scope::current() == Scope::Schema {
        before_part_changes(oid, tid)?;
    }
    Ok(())
}

/// The lock of all rows of a catalog that describe parts of one table, such as its columns.
///
/// A query that locks such a row takes this, and ROW EXCLUSIVE on the table. The latter keeps out
/// most schema changes, so only those with SHARE UPDATE EXCLUSIVE pay a round trip for this lock.
fn of_parts(catalog: u32, table: u32, mode: LockMode) -> Lock {
    let id = KeyHash::new(table, What::Locks).finish();
    Lock::new(Space(catalog, membership::number()), id, Mode::of_row(mode))
}

/// The same lock in PostgreSQL's lock manager, because the group's row locks let sessions of one
/// member pass each other. Nothing else takes page locks on the heap of a catalog.
fn of_parts_here(catalog: u32, table: u32, mode: LockMode) -> (sys::LOCKTAG, i32) {
    let tag = sys::LOCKTAG {
        locktag_field3: table,
        locktag_type: sys::LOCKTAG_PAGE as u8,
        ..locks::relation_tag(backend::database(), catalog)
    };
    (tag, Mode::of_row(mode).of_tuple().lock_number())
}

/// The permanent tables and indexes of which a row of a catalog describes a part. Tables come
/// first, because statements lock them in that order.
fn tables_of_part(catalog: Handle, tid: sys::ItemPointerData) -> Result<Vec<u32>> {
    let row = row_at(catalog, tid)?.filter(catalog_locks::is_part);
    let is_table = |o: &Object| o.class == sys::RelationRelationId && o.oid >= FIRST_NORMAL_OID;
    let mut tables = Vec::new();
    for table in row.iter().flat_map(Row::owners).filter(is_table) {
        match relation::persistence_and_kind(table.oid)? {
            (b'p' | b'u', b'i' | b'I') => tables.push(table.oid),
            (b'p' | b'u', _) => tables.insert(0, table.oid),
            _ => {}
        }
    }
    Ok(tables)
}

fn holds_at_least(table: u32, weakest: u32) -> bool {
    let tag = locks::relation_tag(backend::database(), table);
    (weakest..=sys::AccessExclusiveLock).any(|mode| group_locks::is_held(&tag, mode as i32))
}

/// Waits for the queries that have locked a row which a schema change is going to change.
fn before_part_changes(catalog: u32, tid: sys::ItemPointerData) -> Result<()> {
    let Some(rel) = relation::open_unlocked(catalog)? else {
        return Ok(());
    };
    let tables = tables_of_part(rel, tid)?;
    relation::close(rel, 0)?;
    if tables
        .iter()
        .any(|table| holds_at_least(*table, sys::ShareLock))
    {
        return Ok(());
    }
    // Only the lock of its table guards the row of a column, and GRANT takes none.
    if let (sys::AttributeRelationId, [table]) = (catalog, &tables[..]) {
        relation::lock(*table, sys::ShareUpdateExclusiveLock as i32)?;
    }
    // A query locks the parts of all these tables, so one of them is enough.
    let held = tables
        .into_iter()
        .find(|table| holds_at_least(*table, sys::ShareUpdateExclusiveLock));
    if let Some(table) = held {
        let (local, mode) = of_parts_here(catalog, table, LockMode::Update);
        locks::take_tag(&local, mode, true)?;
        acquire(
            &[of_parts(catalog, table, LockMode::Update)],
            WaitPolicy::Wait {},
            true,
        )?;
    }
    Ok(())
}

/// Called before a query locks a row of a catalog. Returns false if the parts of its table are
/// not free, and the query doesn't wait.
fn lock_parts(
    catalog: Handle,
    tid: sys::ItemPointerData,
    mode: LockMode,
    waits: bool,
) -> Result<bool> {
    for table in tables_of_part(catalog, tid)? {
        if !lock_parts_of(relation::oid(catalog), table, mode, waits)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Gets [`of_parts`] and the lock of the table. It never waits for one of them while it holds the
/// other, because the holder of either may go on to take both.
fn lock_parts_of(catalog: u32, table: u32, mode: LockMode, waits: bool) -> Result<bool> {
    let parts = of_parts(catalog, table, mode);
    let (local, local_mode) = of_parts_here(catalog, table, mode);
    // ANALYZE writes its catalog under the lock of the table alone.
    let table_mode = match catalog {
        sys::StatisticRelationId => sys::ShareUpdateExclusiveLock,
        _ => sys::RowExclusiveLock,
    } as i32;
    let (whole, kept) = (
        locks::relation_tag(backend::database(), table),
        LOCKER.row_count(),
    );
    while locks::take_tag(&local, local_mode, waits)? {
        if acquire(&[parts], objects::wait_policy(waits), true)?.is_some()
            && locks::take_if_free(table, table_mode)?
        {
            // Others then wait for the table, and don't hold it against this session's next change.
            if mode != LockMode::Share {
                locks::take_if_free(table, sys::ShareUpdateExclusiveLock as i32)?;
            }
            return Ok(true);
        }
        LOCKER.release_rows(kept);
        locker::flush();
        locks::release_tag(&local, local_mode)?;
        if !waits {
            break;
        }
        relation::lock(table, table_mode)?;
        // If the parts are free, the session keeps its place before those who await the table.
        if lock_parts_of(catalog, table, mode, false)? {
            return Ok(true);
        }
        locks::release_tag(&whole, table_mode)?;
    }
    Ok(false)
}

fn row_at(catalog: Handle, tid: sys::ItemPointerData) -> Result<Option<Row>> {
    let command = u32::MAX;
    let live = group_locks::live_row(catalog, HeapRow { tid, command }, false)?;
    live.map(|tuple| Row::of(catalog, tuple)).transpose()
}

/// The database that a row describes, or to whose settings it belongs.
fn database_of(row: &Row) -> Option<Object> {
    if row.catalog() == sys::DatabaseRelationId {
        return row.object();
    }
    let oid = row.number(sys::Anum_pg_db_role_setting_setdatabase);
    let class = sys::DatabaseRelationId;
    (oid != 0).then_some(Object { class, oid })
}

/// A temporary child or trigger sets a hint of its permanent table, and ANALYZE clears it. The
/// change stays local, but a helper would wait for the row.
fn may_set_hint(catalog: u32) -> bool {
    catalog == sys::RelationRelationId
        && (scope::current() == Scope::Open || channel::slot().upkeep() == Some(Upkeep::Lazy))
        && objects::can_ask()
}

/// Called before a table is truncated or gets an index. Helpers then write its row of `pg_class`,
/// which GRANT changes without a lock that would keep it away.
pub fn before_storage_change(table: Handle) -> Result<()> {
    lock_class_row(table, true)
}

/// Waits for such a GRANT, as ANALYZE does on one server.
pub fn await_class_row(table: Handle) -> Result<()> {
    lock_class_row(table, false)
}

fn lock_class_row(table: Handle, keeps: bool) -> Result<()> {
    let is_permanent = relation::form(table).relpersistence as u8 != b't';
    if waits_for_catalogs() && is_permanent && !relation::is_created_here(table) {
        let tid = group_locks::class_row(relation::oid(table))?;
        lock_catalog_row(
            sys::RelationRelationId,
            tid,
            Use::Lock(LockMode::Share),
            WaitPolicy::Wait {},
            keeps,
        )?;
    }
    Ok(())
}

fn waits_for_catalogs() -> bool {
    waits() && channel::phase() == Phase::Open
}

/// Returns false if the row is not free, and `wait_policy` doesn't wait.
fn lock_catalog_row(
    oid: u32,
    tid: sys::ItemPointerData,
    usage: Use,
    wait_policy: WaitPolicy,
    keeps: bool,
) -> Result<bool> {
    let Some(rel) = relation::open_unlocked(oid)? else {
        return Ok(true);
    };
    let locks = row_locks::of_catalog_row(rel, tid, usage)?;
    // DROP DATABASE changes these rows only at its turn, where nobody may be in its way.
    if [sys::DatabaseRelationId, sys::DbRoleSettingRelationId].contains(&oid)
        && locks.is_some()
        && let Some(database) = row_at(rel, tid)?.as_ref().and_then(database_of)
    {
        scope::within(Scope::Local, || {
            schema::lock(database, sys::AccessShareLock as i32)
        })?;
    }
    relation::close(rel, 0)?;
    locks.map_or(Ok(true), |locks| {
        Ok(acquire(&locks, wait_policy, keeps)?.is_some())
    })
}
