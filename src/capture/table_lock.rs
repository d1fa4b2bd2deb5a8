//! Keys for table locks: those of LOCK TABLE, and those taken to change or lock rows.

use super::transaction;
use crate::pg::backend;
use crate::pg::guard::Result;
use crate::pg::relation;
use crate::pg::transaction::{in_vacuum, local_id};
use crate::process::{channel, left};
use pgr_core::ids::{FIRST_NORMAL_OID, Gid};
use pgr_core::writeset::hash::KeyHash;
use pgr_core::writeset::table_mode::{self, ROW_EXCLUSIVE, ROW_SHARE, TableKey};
use rapidhash::fast::SeedableState;
use std::cell::RefCell;
use std::collections::HashMap;
use std::mem::ManuallyDrop;

/// When the current transaction was granted its table locks. Each lock has the `last_committed_gid`
/// right after the grant.
#[derive(Default)]
struct Granted {
    /// Local id of that transaction. Locks of an earlier one are void.
    transaction: u32,
    at: HashMap<(u32, i32), Gid, SeedableState<'static>>,
}

thread_local! {
    static GRANTED: ManuallyDrop<RefCell<Option<Granted>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
}

/// Records a newly granted table lock in mode ROW SHARE, ROW EXCLUSIVE or ACCESS EXCLUSIVE. The
/// statement takes its snapshot after this. If a rollback to a savepoint releases the lock, its
/// next grant replaces this one.
pub fn granted(relation: u32, mode: i32) -> Result<()> {
    // Maintenance holds such locks for a long time, and writes no rows. Locks that triggers take in
    // a helper matter to this server only.
    let is_maintenance = in_vacuum() || channel::in_maintenance();
    if relation < FIRST_NORMAL_OID || is_maintenance || backend::is_helper() {
        return Ok(());
    }
    // Certification must keep all entries that are newer than the lock, however long it takes until
    // the first key.
    transaction::announce()?;
    let now = transaction::now();
    with_granted(|granted| granted.at.insert((relation, mode), now));
    Ok(())
}

fn with_granted<T>(body: impl FnOnce(&mut Granted) -> T) -> T {
    let transaction = local_id();
    GRANTED.with(|granted| {
        let mut granted = granted.borrow_mut();
        let granted = granted.get_or_insert_default();
        if granted.transaction != transaction {
            granted.transaction = transaction;
            granted.at.clear();
        }
        body(granted)
    })
}

/// `lock_gid` of a lock that the transaction holds in this mode.
fn lock_gid(relation: u32, mode: i32) -> Gid {
    GRANTED
        .with(|granted| {
            let granted = granted.borrow();
            let granted = granted.as_ref()?;
            let current = granted.transaction == local_id();
            granted
                .at
                .get(&(relation, mode))
                .filter(|_| current)
                .copied()
        })
        .unwrap_or_else(transaction::now)
}

/// Adds the key for changed rows of this relation. `how` is one of the keys in `table_mode`.
pub fn writes(relation: u32, how: TableKey) -> Result<()> {
    key(relation, how, lock_gid(relation, ROW_EXCLUSIVE))
}

/// Adds the key for locked rows of this relation.
pub fn locks_rows(relation: u32) -> Result<()> {
    key(
        relation,
        table_mode::ROW_LOCKER,
        lock_gid(relation, ROW_SHARE),
    )
}

/// Adds the keys of a LOCK TABLE. `children` says that a call for each child table follows.
pub fn locked(relation: u32, mode: i32, children: bool) -> Result<()> {
    let keys = table_mode::keys(mode);
    if keys.is_empty() || relation < FIRST_NORMAL_OID || backend::is_helper() {
        return Ok(());
    }
    let (persistence, kind) = relation::persistence_and_kind(relation)?;
    // Each member has its own unlogged and temporary tables, so their locks need no keys.
    if persistence != b'p' {
        return Ok(());
    }
    left::check_locks()?;
    transaction::enter()?;
    append(relation, mode, keys)?;
    // Changed rows have the keys of their partition, even if the statement names the parent. So a
    // lock of the parent alone needs the keys of all partitions.
    if !children && kind == b'p' {
        let partitions = relation::inheritors(relation)?;
        for partition in partitions.into_iter().filter(|p| *p != relation) {
            append(partition, mode, keys)?;
        }
    }
    Ok(())
}

/// Adds the keys of a lock that a schema change holds.
pub fn held(relation: u32, mode: i32) -> Result<()> {
    append(relation, mode, keys_of_held(mode))
}

/// The keys of a lock that a schema change holds. A reader's lock counts too, because the new
/// definition may refer to the relation.
pub fn keys_of_held(mode: i32) -> &'static [TableKey] {
    match table_mode::keys(mode) {
        [] => &[table_mode::REFERRER],
        keys => keys,
    }
}

fn append(relation: u32, mode: i32, keys: &[TableKey]) -> Result<()> {
    let lock_gid = lock_gid(relation, mode);
    keys.iter().try_for_each(|k| key(relation, *k, lock_gid))
}

fn key(relation: u32, (what, mode, flags): TableKey, lock_gid: Gid) -> Result<()> {
    let hash = KeyHash::new(relation, what).finish();
    transaction::key_locked_at(
        relation,
        hash,
        transaction::KeyUse { mode, flags },
        lock_gid,
    )
}
