//! The locks of a prepared transaction, and the early release of locks.
//!
//! A prepared transaction lasts, and it can't be told to abort. So no helper may ever have to wait
//! for one. It keeps only locks that have keys, which certification pins. It releases those under
//! which it has only read: nothing of it is left to run, so they protect nothing.
//!
//! Until all members can prepare transactions, one that has changed or locked replicated data is
//! refused.

use super::transaction::{self, Extent};
use super::{serializable, state, table_lock};
use crate::pg::guard::Result;
use crate::pg::large_object::{PAGES, PAGES_INDEX};
use crate::pg::locks::{self, RelationLock};
use crate::pg::{backend, group_locks, relation, sequence, shmem, sys, two_phase, victim};
use crate::process::{channel, membership, refused};
use pgr_core::bounds;
use pgr_core::changeset::Key;
use pgr_core::ids::{FIRST_NORMAL_OID, Gid};
use pgr_core::locks::key::{Lock, Mode, Space, object};
use pgr_core::locks::lock_state::BackendLockState;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::{KEY_LOCK_ONLY, KEY_READ, KEY_RELATION, KEY_WRITES_ONLY};
use pgr_core::writeset::table_mode::{ACCESS_SHARE, EXCLUSIVE, ROW_EXCLUSIVE, ROW_SHARE, SHARE};
use std::collections::BTreeSet;

/// The last field of the advisory lock that stands for a row which a prepared transaction has
/// locked and not written. Helpers know no such row, but only its key.
const LOCKED_ROW: u16 = sys::PGR_MARK_LOCKED_ROW as u16;
/// The last field of the advisory lock by which sessions wait for a prepared transaction whose GID
/// they know.
const PREPARED_GID: u16 = sys::PGR_MARK_GID as u16;

/// Lists the locks that all members are to hold for the transaction, and adds keys for those of
/// relations. Refuses what helpers can't prepare.
///
/// Verdicts rely on this list. Each row that the transaction has locked is in it, or else its table
/// is marked as having more.
pub fn list_locks() -> Result<Vec<Lock>> {
    let unsupported =
        || refused::prepare("changed the schema, or replaced the storage of a relation");
    if transaction::has_changed_schema() {
        return Err(unsupported());
    }
    transaction::enter()?;
    for table in state::with(|t| std::mem::take(&mut t.follows_updates)) {
        transaction::append(|builder| {
            builder.lock_all_rows(table, transaction::now());
            Ok(())
        })?;
    }
    let (mut listed, database) = (Vec::new(), membership::number());
    let relation_locks = locks::of_relations()?;
    for lock in &relation_locks {
        let oid = lock.relation;
        if lock.database == 0 || oid < FIRST_NORMAL_OID {
            // Row locks in catalogs have no keys.
            if lock
                .modes()
                .any(|mode| mode > ROW_EXCLUSIVE || mode == ROW_SHARE)
            {
                return Err(refused::prepare(&strong(oid)?));
            }
            continue;
        }
        let (persistence, kind) = relation::persistence_and_kind(oid)?;
        if persistence == b'p'
            && lock.modes().any(|mode| mode > ROW_EXCLUSIVE)
            && has_new_storage(oid)?
        {
            return Err(unsupported());
        }
        for mode in lock
            .modes()
            .filter(|mode| is_pinned((persistence, kind), *mode))
        {
            table_lock::held(oid, mode)?;
            // Only this member locks an unlogged table. Sessions of the others ask for the pins.
            if persistence == b'p' {
                listed.push(of_relation(oid, mode));
            }
        }
    }
    // A row whose identity has no hash function is locked by the key of its table's writers.
    let is_locked_row = |key: &&Key| {
        key.flags & (KEY_LOCK_ONLY | KEY_RELATION | KEY_READ) == KEY_LOCK_ONLY
            || key.flags == KEY_LOCK_ONLY | KEY_RELATION
                && key.hash == KeyHash::new(key.relation, What::Relation).finish()
    };
    let of_row = |key: &Key| {
        Lock::new(
            Space(key.relation, database),
            key.hash,
            Mode::of_row(key.mode),
        )
    };
    let (keys, coarse) = transaction::keys();
    let rows: BTreeSet<Lock> = keys.iter().filter(is_locked_row).map(of_row).collect();
    let count = bounds::PREPARED_ROW_LOCKS_MAX.cap(rows.len());
    let mut rows = rows.into_iter();
    listed.extend(rows.by_ref().take(count));
    // The heap locks only one of the equal rows that such a key stands for.
    let is_of_twins = |key: &&Key| key.flags == KEY_WRITES_ONLY;
    let of_twins = keys.iter().filter(is_of_twins).map(|key| key.relation);
    let with_more: BTreeSet<u32> = rows
        .map(|row| row.key.space.0)
        .chain(coarse)
        .chain(of_twins)
        .collect();
    listed.extend(
        with_more
            .into_iter()
            .map(|table| unlisted(table, Mode::KeyShare)),
    );
    let own = group_locks::transaction_of(shmem::my_slot().0);
    let tables: BTreeSet<u32> = match channel::slot().backend_state.awaited_for(own) {
        Some(BackendLockState::SEVERAL_TABLES) => relation_locks
            .iter()
            .filter(|lock| lock.modes != 0)
            .map(|lock| lock.relation)
            .collect(),
        one => one.into_iter().collect(),
    };
    listed.extend(
        tables
            .into_iter()
            .filter_map(|table| awaited(table, Mode::KeyShare)),
    );
    Ok(listed)
}

/// Whether a prepared transaction pins its lock on a relation. Unlike a logged table, an unlogged
/// one may have been truncated, which locks its indexes and its TOAST table, too.
fn is_pinned((persistence, kind): (u8, u8), mode: i32) -> bool {
    mode > ACCESS_SHARE && b"rpvmfS".contains(&kind)
        || kind == b'c'
        || persistence == b'u' && mode > ROW_EXCLUSIVE
}

/// The lock that those prepared transactions share for which `WaitForLockers` was waiting. That
/// wait lasts until their end, even if they keep no lock on the table.
fn awaited(table: u32, mode: Mode) -> Option<Lock> {
    let key = unlisted(table, mode).key;
    key.space
        .is_relation()
        .then(|| Lock::new(key.space, !key.id, mode))
}

/// Waits for the transactions that were prepared during a wait for the lockers of this table.
pub fn await_former_lockers(table: u32) -> Result<()> {
    await_rows(awaited(table, Mode::Update).as_slice(), true).map(drop)
}

/// The lock that those prepared transactions share which hold more of a table than they list.
fn unlisted(table: u32, mode: Mode) -> Lock {
    let id = KeyHash::new(table, What::Locks).finish();
    Lock::new(Space(table, membership::number()), id, mode)
}

/// Whether a prepared transaction holds more of a table than it has listed.
pub fn has_unlisted(table: u32) -> Result<bool> {
    if !two_phase::has_any() {
        return Ok(false);
    }
    // A session that asked for the lock could keep the next prepared transaction from getting it.
    let lock = unlisted(table, Mode::Update);
    Ok(lock.key.space.is_relation() && is_blocked(lock)?)
}

/// Whether a prepared transaction keeps this process from locking a relation in this mode.
pub fn blocks(relation: u32, mode: i32) -> Result<bool> {
    is_blocked(of_relation(relation, mode))
}

fn of_relation(relation: u32, mode: i32) -> Lock {
    let id = object(sys::RelationRelationId, relation);
    let space = Space::OBJECTS.of(membership::number());
    Lock::new(space, id, Mode::of_lock(mode))
}

/// Whether a prepared transaction has listed a lock that conflicts with this one.
pub fn is_blocked(lock: Lock) -> Result<bool> {
    tagged(lock).map_or(Ok(false), |(tag, mode)| {
        Ok(victim::blockers(&tag, mode)?.prepared)
    })
}

fn tag_of_gid(gid: Gid) -> sys::LOCKTAG {
    sys::LOCKTAG {
        locktag_field1: 0,
        locktag_field2: (gid.0 >> 32) as u32,
        locktag_field3: gid.0 as u32,
        locktag_field4: PREPARED_GID,
        locktag_type: sys::LOCKTAG_ADVISORY as u8,
        locktag_lockmethodid: sys::USER_LOCKMETHOD as u8,
    }
}

/// Whether the transaction that was prepared at this visible GID is still open here. False for one
/// that has no mark of its GID.
pub fn is_open(gid: Gid) -> Result<bool> {
    Ok(victim::blockers(&tag_of_gid(gid), SHARE)?.prepared)
}

/// Waits for its end.
pub fn await_end(gid: Gid) -> Result<()> {
    locks::take_tag(&tag_of_gid(gid), SHARE, true)?;
    locks::release_tag(&tag_of_gid(gid), SHARE)
}

fn has_new_storage(oid: u32) -> Result<bool> {
    let Some(rel) = relation::open_unlocked(oid)? else {
        return Ok(false);
    };
    let is_new = sequence::is_new(rel);
    relation::close(rel, 0).map(|()| is_new)
}

/// A listed lock as PostgreSQL's lock manager has it.
#[must_use]
pub fn tagged(lock: Lock) -> Option<(sys::LOCKTAG, i32)> {
    if !lock.key.space.is_relation() {
        return Some((
            group_locks::tag_of(lock.key, backend::database())?,
            lock.mode.lock_number(),
        ));
    }
    let key = pgr_core::locks::key::Key {
        space: Space::ADVISORY,
        ..lock.key
    };
    let tag = sys::LOCKTAG {
        locktag_field4: LOCKED_ROW,
        ..group_locks::tag_of(key, backend::database())?
    };
    Some((tag, lock.mode.of_tuple().lock_number()))
}

/// Leaves the transaction with the listed locks. A session's also keeps those under which it may
/// have changed this member's own tables. Called at its turn.
pub fn keep_only(listed: &[Lock], gid: Gid) -> Result<()> {
    locks::take_tag(&tag_of_gid(gid), EXCLUSIVE, false)?;
    let mut kept = BTreeSet::new();
    for lock in listed {
        let Some((tag, mode)) = tagged(*lock) else {
            continue;
        };
        // The other locks only make sessions wait, and no session can be told to release one.
        let is_relation = lock.key.space.is(Space::OBJECTS);
        if !group_locks::is_held(&tag, mode)
            && !locks::take_tag(&tag, mode, is_relation)?
            && lock.key.space.is_relation()
            && let Some((tag, mode)) = tagged(unlisted(lock.key.space.0, Mode::KeyShare))
        {
            // Sessions then ask for the pins. Nobody has this lock in a conflicting mode.
            locks::take_tag(&tag, mode, true)?;
        }
        kept.extend(is_relation.then_some((tag.locktag_field2, mode)));
    }
    for lock in locks::of_relations()? {
        let form = (!backend::is_helper())
            .then(|| relation::persistence_and_kind(lock.relation))
            .transpose()?;
        for mode in lock.modes() {
            // Helpers change the schema of unlogged tables, so such a lock needs a pin to stay.
            let is_own = form.is_some_and(|form| form.0 == b'u' && is_pinned(form, mode));
            if !is_own && !kept.contains(&(lock.relation, mode)) {
                locks::release(lock, mode)?;
            }
        }
    }
    two_phase::release_object_locks()
}

/// Waits for the prepared transactions that have locked these rows. Returns false if there is one,
/// and the session doesn't wait.
pub fn await_rows(rows: &[Lock], waits: bool) -> Result<bool> {
    for (tag, mode) in rows
        .iter()
        .filter(|_| two_phase::has_any())
        .filter_map(|lock| tagged(*lock))
    {
        // The lock manager would let it wait behind a waiter, which the heap does not.
        let holders = victim::blockers(&tag, mode)?;
        if !holders.prepared && holders.running.is_empty() {
            continue;
        }
        if !locks::take_tag(&tag, mode, waits)? {
            return Ok(false);
        }
        locks::release_tag(&tag, mode)?;
    }
    Ok(true)
}

/// Checks a transaction that is about to be prepared on this server alone, and releases its locks
/// on relations that it only read. It marks those that it keeps, so that the strong locks of other
/// members wait for it.
pub fn check_alone() -> Result<()> {
    serializable::check_uncaptured()?;
    match transaction::extent() {
        Extent::Changes => return Err(refused::prepare_alone("changed data that is replicated")),
        Extent::Locks => return Err(refused::prepare_alone("locked data that is replicated")),
        Extent::Nothing => {}
    }
    let (mut given_back, mut kept) = (Vec::new(), Vec::new());
    for lock in locks::of_relations()? {
        let weak = weak_modes(lock)?;
        for mode in lock.modes() {
            // A reader of an unlogged table would stop the helper that changes its schema.
            if mode <= weak.unwrap_or(ACCESS_SHARE) {
                given_back.push((lock, mode));
            } else if weak.is_none() && (mode <= ROW_EXCLUSIVE || !membership::is_member()) {
                kept.push((lock, mode));
            } else {
                return Err(refused::prepare_alone(&strong(lock.relation)?));
            }
        }
    }
    for (lock, mode) in kept {
        let tag = locks::relation_tag(lock.database, lock.relation);
        if let Some(mark) = two_phase::unpinned_mark(tag) {
            locks::take_tag(&mark, mode, true)?;
        }
    }
    given_back
        .into_iter()
        .try_for_each(|(lock, mode)| locks::release(lock, mode))
}

/// Releases all locks on relations that the transaction only read. Those in `certified`, which is
/// sorted, stay locked. Nothing of the transaction may be left to run.
pub fn give_back(certified: &[u32]) -> Result<()> {
    for lock in locks::of_relations()? {
        if certified.binary_search(&lock.relation).is_ok() {
            continue;
        }
        let weak = weak_modes(lock)?.unwrap_or(0);
        for mode in lock.modes().filter(|mode| *mode <= weak) {
            locks::release(lock, mode)?;
        }
    }
    Ok(())
}

/// The strongest mode that protects nothing, given that nothing was captured. `None` for tables
/// whose rows are local to this server.
fn weak_modes(lock: RelationLock) -> Result<Option<i32>> {
    // Reading a large object takes ROW EXCLUSIVE locks on these relations.
    if [PAGES, PAGES_INDEX].contains(&lock.relation) {
        return Ok(Some(ROW_EXCLUSIVE));
    }
    // Row locks in other catalogs are possible, and are not captured.
    if lock.database == 0 || lock.relation < FIRST_NORMAL_OID {
        return Ok(Some(ACCESS_SHARE));
    }
    Ok(match relation::persistence_and_kind(lock.relation)? {
        // Values of sequences are not captured with a transaction. A stronger lock shows that it
        // took some.
        (b'p', b'S') => Some(ACCESS_SHARE),
        (b'p', _) => Some(ROW_EXCLUSIVE),
        _ => None,
    })
}

fn strong(relation: u32) -> Result<String> {
    let name = relation::name_of(relation).unwrap_or_default();
    Ok(match relation::persistence_and_kind(relation)? {
        (_, b'S') => format!("used sequence \"{name}\""),
        _ => format!("locked relation \"{name}\""),
    })
}
