//! Locks of rows and unique keys.

use super::ask::{self, Outcome, StatementCount};
use super::deferrable::Change;
use super::session::{Asker, Cover, begin, me, takes_part, with};
use super::{objects, prefetch, prepared, turns};
use crate::capture::relation::{Relation, is_catalog, lookup as relation_of};
use crate::capture::row_locks::{self, Use, Wanted};
use crate::capture::scope::{self, Scope};
use crate::capture::{catalog_locks, change, transaction as captured};
use crate::pg::catalog::Row;
use crate::pg::group_locks::{self, Place, with_table};
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::schema::{self, Object};
use crate::pg::{backend, locks, shmem, sys, transaction, two_phase};
use crate::process::{channel, membership};
use crate::worker::errors::{locks_lost, unavailable};
use crate::worker::fairness::is_optimistic;
use pgr_core::changeset::LockMode;
use pgr_core::ids::{FIRST_NORMAL_OID, Gid};
use pgr_core::limits::KEYS_EXACT_MAX;
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::request::{Acquire, KEYS_MAX, Locks, WaitPolicy};
use pgr_core::session::phase::Phase;
use pgr_core::shmem::part::Upkeep;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::KEY_WRITES_ONLY;
use std::cell::Cell;
use std::rc::Rc;

thread_local! {
    /// Memory for the keys of one capture, kept for the next one.
    static SPARE: Cell<Vec<Wanted>> = const { Cell::new(Vec::new()) };
    /// The number of rows that the client's request has changed or locked.
    static LOCKED: StatementCount = const { StatementCount::new() };
}

/// What a session does if a row is locked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    /// The session waits.
    Wait,
    /// SKIP LOCKED.
    Skip,
    /// NOWAIT.
    Fail,
}

/// Whether the session gets the group's lock of a row before it touches that.
#[must_use]
pub fn waits() -> bool {
    shmem::lock_state().is_on() && takes_part() && !is_optimistic()
}

/// The relation, if the session waits for the group before it touches its rows.
fn awaited(rel: Handle) -> Result<Option<Rc<Relation>>> {
    if waits() {
        row_locks::shared(rel)
    } else {
        Ok(None)
    }
}

/// Called before the heap marks an existing row. Returns false if it is to be skipped.
pub fn before_old(rel: Handle, place: Place, usage: Use, policy: Policy) -> Result<bool> {
    let wait_policy = objects::wait_policy(policy == Policy::Wait);
    let Some(relation) = awaited(rel)? else {
        let oid = relation::oid(rel);
        // Writers of catalogs lock a row as if they deleted it, and would wait for FOR KEY SHARE.
        let is_busy = match usage {
            Use::Lock(mode)
                if mode != LockMode::KeyShare && is_catalog(oid) && waits_for_catalogs() =>
            {
                !(lock_parts(rel, place.tid, mode, policy == Policy::Wait)?
                    && lock_catalog_row(oid, place.tid, usage, wait_policy, true)?)
            }
            _ => false,
        };
        return if is_busy {
            refuse(rel, policy)
        } else {
            Ok(true)
        };
    };
    prefetch::before_row()?;
    let Some(locks) = row_locks::of_old_row(rel, &relation, place, usage)? else {
        return Ok(true);
    };
    begin_try();
    if acquire(&locks, wait_policy, true)
        .map_err(explain_order)?
        .is_some()
        && prepared::before_row(&locks, policy == Policy::Wait)?
    {
        return Ok(true);
    }
    done(false);
    refuse(rel, policy)
}

/// The outcome of [`before_old`] for a row that another member holds.
fn refuse(rel: Handle, policy: Policy) -> Result<bool> {
    if policy == Policy::Fail {
        let name = relation::name(rel);
        return Err(PgError::new(
            "55P03",
            format!("could not obtain lock on row in relation \"{name}\""),
        ));
    }
    Ok(false)
}

/// Tells the victim of a deadlock if its member's order of rows may be the cause.
pub(super) fn explain_order(error: PgError) -> PgError {
    let detail = match &error {
        PgError::Raised(raised) if raised.sqlstate == "40P01" => raised.detail.clone(),
        _ => None,
    };
    match detail.filter(|_| LOCKED.with(|locked| locked.add(0)) > 0) {
        Some(detail) => error.detail(format!(
            "{detail}\nEach member stores rows in its own order, so equal statements on many rows \
             may lock them in opposite orders. SELECT ... ORDER BY ... FOR UPDATE locks them in one."
        )),
        None => error,
    }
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
    if is_catalog(oid)
        && scope::current() == Scope::Schema
        && shmem::lock_state().mode().waits_at_origin()
    {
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
    if let Some(table) = held.filter(|_| shmem::lock_state().mode().locks_catalogs()) {
        let (local, mode) = of_parts_here(catalog, table, LockMode::Update);
        two_phase::take_lock(&local, mode, true)?;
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
    if !shmem::lock_state().mode().locks_catalogs() {
        return Ok(true);
    }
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
    let (whole, kept) = (locks::relation_tag(backend::database(), table), count());
    while two_phase::take_lock(&local, local_mode, waits)? {
        if acquire(&[parts], objects::wait_policy(waits), true)?.is_some()
            && locks::take_if_free(table, table_mode)?
        {
            // Others then wait for the table, and don't hold it against this session's next change.
            if mode != LockMode::Share {
                locks::take_if_free(table, sys::ShareUpdateExclusiveLock as i32)?;
            }
            return Ok(true);
        }
        release(kept);
        ask::flush();
        two_phase::release_lock(&local, local_mode)?;
        if !waits {
            break;
        }
        relation::lock(table, table_mode)?;
        // If the parts are free, the session keeps its place before those who await the table.
        if lock_parts_of(catalog, table, mode, false)? {
            return Ok(true);
        }
        two_phase::release_lock(&whole, table_mode)?;
    }
    Ok(false)
}

fn row_at(catalog: Handle, tid: sys::ItemPointerData) -> Result<Option<Row>> {
    let command = u32::MAX;
    let live = group_locks::live_row(catalog, Place { tid, command }, false)?;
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
        && shmem::lock_state().mode().waits_at_origin()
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
        && shmem::lock_state().mode().waits_at_origin()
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

/// Called before a row is inserted speculatively. Returns false if the session must look for a
/// conflict again. Otherwise a unique index that is no arbiter could find it first, and fail.
pub fn before_new(rel: Handle, tuple: Tuple) -> Result<bool> {
    let relation = relation_of(rel)?;
    if waits() && row_locks::is_shared(rel, &relation) {
        let (locks, seen) = (
            row_locks::of_new_row(rel, &relation, tuple)?,
            shmem::order().shown(),
        );
        begin_try();
        if acquire(&locks, WaitPolicy::Wait {}, true)? > Some(seen) {
            done(false);
            return Ok(false);
        }
    }
    if relation.has_unmet_constraint() {
        lock_keys(|| change::before_speculation(rel, tuple), true)?;
    }
    Ok(true)
}

/// Waits for the writers of a row that keeps a new one out. Returns whether the row has changed.
pub fn await_duplicate(rel: Handle, place: Place) -> Result<bool> {
    let Some(relation) = awaited(rel)? else {
        return Ok(false);
    };
    // A helper may have changed it since the executor has found it.
    let Some(locks) = row_locks::of_old_row(rel, &relation, place, Use::Duplicate)? else {
        return Ok(true);
    };
    acquire(&locks, WaitPolicy::Wait {}, false)?;
    Ok(row_locks::of_old_row(rel, &relation, place, Use::Duplicate)?.is_none())
}

/// Waits for the writers of a row that an upsert is going to lock next, and returns whether the row
/// has changed. One server looks for the conflict only when its writers have ended, so a row that
/// one has deleted is no serialization failure.
pub fn await_conflict(rel: Handle, place: Place, usage: Use) -> Result<bool> {
    let Some(relation) = awaited(rel)? else {
        return Ok(false);
    };
    // If the lock is free, there is no writer, and the heap needs no further round trip.
    let is_locked = before_old(rel, place, usage, Policy::Skip)?;
    if is_locked && row_locks::of_old_row(rel, &relation, place, usage)?.is_some() {
        return Ok(false);
    }
    done(false);
    await_duplicate(rel, place)
}

/// Waits until no session of another member holds a row against this lock, and does not keep it.
pub fn await_free(lock: Lock) -> Result<()> {
    acquire(&[lock], WaitPolicy::Wait {}, false).map(drop)
}

/// The number of the transaction's row locks.
#[must_use]
pub fn count() -> u32 {
    with(|s| s.transaction.rows)
}

fn begin_try() {
    with(|s| s.transaction.tried = s.transaction.tried.or(Some(s.transaction.rows)));
    group_locks::set_tries_row(true);
}

/// Called with the heap's result. One server has no lock on a row that is gone or was skipped.
pub fn done(is_locked: bool) {
    group_locks::set_tries_row(false);
    LOCKED.with(|locked| locked.add(is_locked.into()));
    if let Some(kept) = with(|s| s.transaction.tried.take()).filter(|_| !is_locked) {
        release(kept);
        ask::flush();
    }
}

/// Releases the newest row locks, until `kept` are left.
pub(super) fn release(kept: u32) {
    with(|s| {
        if s.transaction.round.is_some() {
            s.release(|table, me, gid| table.release_rows(me, kept, gid));
        }
        (s.transaction.rows, s.transaction.tried) = (kept.min(s.transaction.rows), None);
    });
}

/// Runs `capture`, and gets the locks for its keys.
pub fn capture(capture: impl FnOnce() -> Result<()>) -> Result<()> {
    lock_keys(capture, false)
}

/// `is_tentative` says that these are keys of a row that is not inserted yet.
fn lock_keys(capture: impl FnOnce() -> Result<()>, is_tentative: bool) -> Result<()> {
    if !(shmem::lock_state().is_on() && takes_part()) {
        with(|s| s.transaction.cover = Cover::Broken);
        return capture();
    }
    let mut wanted = row_locks::collect(SPARE.take(), capture)?;
    if !is_optimistic() && shmem::lock_state().mode().waits_at_origin() {
        for value in wanted.extract_if(.., |wanted| wanted.is_deferrable()) {
            change_deferrable(value.lock, is_tentative)?;
        }
    }
    if !wanted.is_empty() {
        let locks: smallvec::SmallVec<[Lock; 4]> = wanted.iter().map(|w| w.lock).collect();
        if is_optimistic() {
            claim_later(&locks);
        } else {
            // The heap has changed, so what was tried stays.
            with(|s| s.transaction.tried = None);
            acquire(&locks, WaitPolicy::Wait {}, true).map_err(explain_order)?;
            prepared::before_keys(&locks)?;
        }
    }
    for Wanted {
        lock,
        mut usage,
        has_twins,
        is_turn,
    } in wanted.drain(..)
    {
        if is_turn {
            turns::begin(lock, usage)?;
            continue;
        }
        if has_twins && !is_optimistic() {
            // The group's lock keeps other members away. A lock of the same key on this member was
            // on another row.
            with(|s| s.transaction.has_twins = true);
            usage.flags |= KEY_WRITES_ONLY;
        }
        captured::key(lock.key.space.0, lock.key.id, usage)?;
    }
    SPARE.set(wanted);
    Ok(())
}

/// The lock that those share who remove a value of a deferrable unique index.
fn of_removal(value: Lock, mode: Mode) -> Lock {
    Lock::new(value.key.space, !value.key.id, mode)
}

/// Locks such a value that is removed, or added. As on one server, only its check waits for others.
/// `is_tentative` says that a row may get it next, and is captured again then.
fn change_deferrable(value: Lock, is_tentative: bool) -> Result<()> {
    with(|s| s.transaction.tried = None);
    if value.mode != Mode::Insert {
        acquire(
            &[of_removal(value, Mode::RowShared)],
            WaitPolicy::Wait {},
            true,
        )?;
        return note_value(value, -1, None);
    }
    let granted = acquire(&[value], WaitPolicy::Claim {}, true)?;
    match granted {
        Some(gid) => ask::await_grant(gid)?,
        None => {
            with(|s| s.transaction.deferrable.rechecks = true);
            group_locks::set_rechecks_unique(true);
        }
    }
    note_value(
        value,
        (!is_tentative).into(),
        granted.map(|_| captured::now()),
    )
}

/// Called before the value of a new row in such an index is checked.
pub fn before_check(rel: Handle, index: u32, tuple: Tuple) -> Result<()> {
    let rechecks = with(|s| s.transaction.deferrable.rechecks);
    let relation = if rechecks {
        Some(relation_of(rel)?)
    } else {
        awaited(rel)?
    };
    let value = relation.map(|relation| row_locks::of_value(rel, &relation, index, tuple));
    let Some(value) = value.transpose()?.flatten() else {
        return Ok(());
    };
    if rechecks {
        acquire(&[value], WaitPolicy::Wait {}, true)?;
        note_value(value, 0, Some(captured::now()))?;
    }
    acquire(
        &[of_removal(value, Mode::NoKeyUpdate)],
        WaitPolicy::Wait {},
        false,
    )
    .map(drop)
}

fn note_value(value: Lock, rows: i32, lock_gid: Option<Gid>) -> Result<()> {
    let (value, subtransaction) = (value.key, transaction::current_subtransaction());
    let change = Change {
        value,
        rows,
        lock_gid,
    };
    match with(|s| s.transaction.deferrable.note(subtransaction, change)) {
        Some(key) => captured::enter().and_then(|()| captured::add_key(key)),
        None => Ok(()),
    }
}

fn claim_later(locks: &[Lock]) {
    with(|s| {
        let t = &mut s.transaction;
        if t.claims.len() + locks.len() > KEYS_EXACT_MAX {
            t.cover = Cover::Broken;
        } else {
            t.claims.extend(locks);
        }
    });
}

/// Takes the locks that the transaction has put off. Returns a relation in which another member has
/// one of them.
pub(super) fn claim(locks: &mut Vec<Lock>) -> Result<Option<u32>> {
    locks.sort_unstable();
    locks.dedup();
    prefetch::ask_for_locks(Asker::Commit, locks)?;
    for same in locks.chunk_by(|a, b| a.key.space == b.key.space) {
        if acquire(same, WaitPolicy::Claim {}, true)?.is_none() {
            return Ok(Some(same[0].key.space.0));
        }
    }
    Ok(None)
}

/// Gets locks, waits for their GID, and returns that. `None` if one is not free and `wait_policy`
/// doesn't wait. The session holds them afterwards if `keeps`.
fn acquire(locks: &[Lock], wait_policy: WaitPolicy, keeps: bool) -> Result<Option<Gid>> {
    let mut rest = locks;
    let mut gid = Gid::ZERO;
    // After each ordinary request, which may have waited, it asks for all the rest again.
    let is_many = locks.len() > KEYS_MAX && wait_policy != (WaitPolicy::Try {});
    let mut asks_ahead = is_many;
    while let Some(first) = rest.first() {
        let Some(fencing_token) = begin()? else {
            return Ok(Some(gid));
        };
        let whole = Lock::new(first.key.space, 0, Mode::Whole);
        let (request, count) = match next_request(rest, (whole, fencing_token), keeps) {
            Step::Held => {
                rest = &rest[1..];
                continue;
            }
            // On the home, a pass over the rest for every few locks would take quadratic time.
            Step::Ask(asked, true)
                if asked.len() < rest.len() && asks_ahead && prefetch::is_any_missing(&asked) =>
            {
                asks_ahead = false;
                gid = gid.max(prefetch::ask_for_locks(Asker::Request, rest)?);
                continue;
            }
            Step::Overflow => (
                Acquire {
                    locks: Locks::first_of(&[whole]),
                    wait_policy,
                    keeps: true,
                },
                0,
            ),
            Step::Ask(locks, keeps) => (
                Acquire {
                    locks,
                    wait_policy,
                    keeps,
                },
                locks.len(),
            ),
        };
        let rows = with(|s| s.transaction.rows);
        let outcome = ask::acquire(request, fencing_token);
        if let Ok(Outcome::Granted(granted)) = outcome {
            with(|s| {
                s.transaction.rows += if request.keeps {
                    request.locks.len() as u32
                } else {
                    0
                }
            });
            (rest, gid, asks_ahead) = (&rest[count..], gid.max(granted), is_many);
            continue;
        }
        // The grant may have come just as the session gave up.
        with(|s| s.release(|table, me, gid| table.release_rows(me, rows, gid)));
        match outcome? {
            Outcome::Busy => return Ok(None),
            Outcome::Closed => return Err(unavailable()),
            Outcome::Lost
                if with(|s| s.has_locks()) && shmem::lock_state().has_lost(fencing_token) =>
            {
                return Err(locks_lost());
            }
            _ => ask::flush(),
        }
    }
    if is_many {
        prefetch::done(Asker::Request);
    }
    if wait_policy != (WaitPolicy::Claim {}) {
        ask::await_grant(gid)?;
    }
    Ok(Some(gid))
}

enum Step {
    /// The transaction has the first lock.
    Held,
    /// The session must lock the whole relation first.
    Overflow,
    /// The session asks for these first locks, and records them or not.
    Ask(Locks, bool),
}

fn next_request(locks: &[Lock], (whole, fencing_token): (Lock, u64), keeps: bool) -> Step {
    let (me, subtransaction) = (me(), transaction::current_subtransaction());
    with(|s| {
        let t = &mut s.transaction;
        t.marks.before_capture(subtransaction, || t.rows);
        with_table(|table| {
            t.round.get_or_insert_with(|| table.next_round(me));
            let first = Locks::first_of(locks);
            let is_prefetched = |lock| {
                s.prefetch.is_asked()
                    && table.fencing_token() == fencing_token
                    && table.has_prefetched(me, lock)
            };
            match first
                .iter()
                .take_while(|lock| !table.holds(me, **lock) && !is_prefetched(**lock))
                .count()
            {
                0 => {
                    if keeps && !table.holds(me, first[0]) && table.adopt(me, first[0]) {
                        t.rows += 1;
                    }
                    Step::Held
                }
                count => {
                    let new = Locks::first_of(&first[..count]);
                    if !keeps || t.has_overflowed && table.holds(me, whole) {
                        Step::Ask(new, false)
                    } else if table.overflows(me) {
                        t.has_overflowed = true;
                        Step::Overflow
                    } else {
                        Step::Ask(new, true)
                    }
                }
            }
        })
    })
}
