//! Which databases are replicated.
//!
//! A group has a *first* database, which `pg_group.state` names, and whose OID may differ between
//! members. Each *further* one has the same OID on all members, and a mark in `pg_shdepend`. So
//! marks are as durable as their databases, and come with base backups. A mark has a tag of the
//! group, so it means nothing to the next one.

use super::channel::control;
use crate::datadir::group_file;
use crate::ids::GroupId;
use crate::limits::DATABASES_MAX;
use crate::pg::databases::{self, POSTGRES};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, catalog, elog, query, shmem, sys};
use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

/// `deptype` of the mark of a further database.
const FURTHER: u8 = b'g';
/// `deptype` of the mark of the first database that says that new databases are replicated.
const WHOLE_SERVER: u8 = b'w';

thread_local! {
    /// The tag under which the database of this process was found to be a further one. It stays one
    /// as long as it has processes.
    static OWN_TAG: Cell<u32> = const { Cell::new(0) };
}

/// Forgets all further databases, and takes the marks of this group from now on.
pub fn belong_to(group: Option<GroupId>) {
    let tag = group.map_or(0, |group| (group.0 as u32).max(1));
    control().databases.reset(tag);
}

/// The first database of this server's group, or 0.
#[must_use]
pub fn first() -> u32 {
    shmem::try_shared().map_or(0, |shared| shared.control().database.load(SeqCst))
}

/// Whether this is a further database of the group that this server is in, or has left.
#[must_use]
pub fn is_further(oid: u32) -> bool {
    let all = &control().databases;
    let tag = all.tag.load(SeqCst);
    if oid != backend::database() || tag == 0 {
        return all.contains(oid);
    }
    if OWN_TAG.get() != tag && all.contains(oid) {
        OWN_TAG.set(tag);
    }
    OWN_TAG.get() == tag
}

/// Whether a database belongs to this server's group.
#[must_use]
pub fn is_replicated(oid: u32) -> bool {
    let first = first();
    first != 0 && (oid == first || is_further(oid))
}

/// All databases of this server's group.
#[must_use]
pub fn all() -> Vec<u32> {
    std::iter::once(first())
        .chain(control().databases.all())
        .collect()
}

/// Whether the group replicates new databases.
#[must_use]
pub fn is_whole_server() -> bool {
    first() != 0 && control().databases.is_whole.load(SeqCst) != 0
}

/// Whether the group has more than its first database, or may get more at any time.
#[must_use]
pub fn are_several() -> bool {
    is_whole_server() || control().databases.all().next().is_some()
}

/// The number by which all members know a replicated database: its OID, or 0 for the first one.
#[must_use]
pub fn number(oid: u32) -> u32 {
    match first() {
        first if first == 0 || first == oid => 0,
        _ => oid,
    }
}

/// Reverses [`number`].
#[must_use]
pub fn oid(number: u32) -> u32 {
    if number == 0 { first() } else { number }
}

/// Whether administrators may enter this database while the others are closed.
#[must_use]
pub fn is_for_repairs(oid: u32) -> bool {
    oid == POSTGRES && (oid != first() || is_whole_server())
}

/// Reads the marks of the database of this process. Called in a transaction.
pub fn load_own() -> Result<()> {
    let own = backend::database();
    if own == 0 || control().databases.tag.load(SeqCst) == 0 || is_further(own) {
        return Ok(());
    }
    load(
        sys::SharedDependDependerIndexId,
        &[0, sys::DatabaseRelationId, own],
    )
}

/// Reads all marks. Called in a transaction, while no helper can change them.
pub fn load_all() -> Result<()> {
    let tag = control().databases.tag.load(SeqCst);
    load(
        sys::SharedDependReferenceIndexId,
        &[sys::DatabaseRelationId, tag],
    )
}

/// Reads all marks, unless a helper has done so. Called in a transaction.
pub fn load_for_session() -> Result<()> {
    if control().databases.is_loaded.load(SeqCst) == 0 {
        load_all()
    } else {
        Ok(())
    }
}

fn load(index: u32, keys: &[u32]) -> Result<()> {
    let all = &control().databases;
    for mark in catalog::rows(sys::SharedDependRelationId, index, keys)? {
        let is_ours = mark.number(sys::Anum_pg_shdepend_refobjid) == all.tag.load(SeqCst);
        match mark.letter(sys::Anum_pg_shdepend_deptype) {
            FURTHER if is_ours => publish(mark.number(sys::Anum_pg_shdepend_objid))?,
            WHOLE_SERVER if is_ours => all.is_whole.store(1, SeqCst),
            _ => {}
        }
    }
    Ok(())
}

/// Keeps the name of the first database, so that sessions can be refused before they are
/// authenticated. Called in a transaction.
pub fn keep_first_name() -> Result<()> {
    let name = backend::database_name(first())?.filter(|_| !is_for_repairs(first()));
    let name = name.unwrap_or_default();
    control().database_name.set(&name);
    if let Err(error) = group_file::keep_database_name(Path::new(shmem::DATA_DIR), &name) {
        elog::log(
            sys::WARNING,
            &format!("could not keep the name of the database: {error}"),
        );
    }
    Ok(())
}

/// Tells all processes of a further database, or of its new name.
pub fn publish(oid: u32) -> Result<()> {
    let name = databases::name(oid)?.filter(|_| oid != POSTGRES);
    let name = name.as_ref().map(|name| name.to_bytes());
    shmem::with_state_lock(|| control().databases.insert(oid, name));
    Ok(())
}

/// Fails if the group can have no more databases.
pub fn check_room() -> Result<()> {
    if control().databases.all().count() >= DATABASES_MAX {
        let message =
            format!("a replication group can have at most {DATABASES_MAX} further databases");
        return Err(PgError::new("54000", message).hint("Drop one first."));
    }
    Ok(())
}

/// Makes a database a further one, in the current transaction.
pub fn add(oid: u32) -> Result<()> {
    databases::mark(oid, control().databases.tag.load(SeqCst), FURTHER)?;
    publish(oid)
}

/// Lets the group replicate new databases, in the current transaction.
pub fn add_future() -> Result<()> {
    databases::mark(first(), control().databases.tag.load(SeqCst), WHOLE_SERVER)?;
    control().databases.is_whole.store(1, SeqCst);
    Ok(())
}

/// Removes the marks and failover slots of earlier groups, in the current transaction. A server
/// calls this before it enters another one.
pub fn unmark_all() -> Result<()> {
    if control().left.load(SeqCst) != 0 {
        // Its databases take no writes as long as they have their marks.
        return Ok(());
    }
    query::system(c"DELETE FROM pg_catalog.pg_shseclabel WHERE classoid = tableoid")?;
    query::system(c"DELETE FROM pg_catalog.pg_shdepend WHERE deptype IN ('g', 'w')")
}

/// Forgets a database that is dropped.
pub fn remove(oid: u32) {
    shmem::with_state_lock(|| control().databases.remove(oid));
}
