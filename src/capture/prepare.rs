//! PREPARE TRANSACTION, and the early release of locks.
//!
//! A prepared transaction lasts, and it can't be told to abort. So no helper may ever have to wait
//! for one. A transaction that has changed or locked replicated data is refused. One that has only
//! read it releases its locks: nothing of it is left to run, so they protect nothing.

use super::relation::FIRST_NORMAL_OID;
use super::serializable;
use super::transaction::{self, Extent};
use crate::pg::guard::{PgError, Result};
use crate::pg::large_object::{PAGES, PAGES_INDEX};
use crate::pg::locks::{self, RelationLock};
use crate::pg::relation;
use crate::process::refused;
use crate::writeset::table_mode::{ACCESS_SHARE, ROW_EXCLUSIVE};

/// Checks a transaction that is about to be prepared, and releases its locks on relations that it
/// only read.
pub fn check() -> Result<()> {
    serializable::check_uncaptured()?;
    match transaction::extent() {
        Extent::Changes => return Err(refused("changed data that is replicated")),
        Extent::Locks => return Err(refused("locked data that is replicated")),
        Extent::Nothing => {}
    }
    let mut given_back = Vec::new();
    for lock in locks::of_relations()? {
        let Some(weak) = weak_modes(lock)? else {
            continue;
        };
        for mode in lock.modes() {
            if mode > weak {
                return Err(refused(&strong(lock.relation)?));
            }
            given_back.push((lock, mode));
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
/// that are local to this server. Helpers need these in triggers only, and a trigger doesn't wait
/// long.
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

fn refused(what: &str) -> PgError {
    refused::prepare(what)
}
