//! Which databases are replicated.
//!
//! Members know a database by a *number*: its OID, which is the same on all of them. The exception
//! is the *founding* database, with which the group began. Its number is 0, because it has
//! another OID on a member that once came by ACCEPT REPLICATION. `pg_group.state`
//! has that OID, even after a DROP.
//!
//! Marks in `pg_shdepend` say which databases belong to the group. So they are as durable as their
//! databases, and come with base backups. A mark has a tag of the group, so it means nothing to the
//! next one.

use super::wait::Wait;
use crate::pg::background::Background;
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, catalog, databases, elog, query, shmem, sys};
use pgr_core::datadir::database_list::{Entry, List, checksum};
use pgr_core::limits::DATABASES_MAX;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

/// `deptype` of the mark of a replicated database. The founding one needs none.
const REPLICATED: u8 = b'g';
/// `deptype` of the mark that says that new databases are replicated.
const WHOLE_SERVER: u8 = b'w';
/// `deptype` of the mark that says that the founding database was dropped.
const FOUNDING_DROPPED: u8 = b'z';
/// The object of a mark that outlives all databases.
const NO_DATABASE: u32 = 0;

/// The databases that client programs enter if they are given none.
const FOR_MAINTENANCE: [&[u8]; 2] = [b"postgres", b"template1"];
/// `datconnlimit` of a database whose removal has begun.
const INVALID: u32 = (-2_i32).cast_unsigned();

thread_local! {
    /// The tag under which the database of this process was found in the list. It stays there as
    /// long as it has processes.
    static OWN_TAG: Cell<u32> = const { Cell::new(0) };
}

/// Replaces the list by that of another group, or of none.
pub fn begin_with(list: &List) {
    shmem::applied().databases.reset(list);
}

fn tag() -> u32 {
    shmem::applied().databases.tag.load(SeqCst)
}

fn founding() -> u32 {
    shmem::try_shared().map_or(0, |shared| shared.control().group.database.load(SeqCst))
}

/// Whether this server belongs to a group.
#[must_use]
pub fn has_group() -> bool {
    founding() != 0
}

/// Whether a database belongs to the group that this server is in, forms, or has left.
#[must_use]
pub fn is_listed(oid: u32) -> bool {
    let (all, tag) = (&shmem::applied().databases, tag());
    if oid != backend::database() || tag == 0 {
        return all.get(oid).is_some();
    }
    if OWN_TAG.get() != tag && all.get(oid).is_some() {
        OWN_TAG.set(tag);
    }
    OWN_TAG.get() == tag
}

/// Whether a database belongs to this server's group.
#[must_use]
pub fn is_replicated(oid: u32) -> bool {
    has_group() && is_listed(oid)
}

/// Whether processes can enter the replicated database with this number.
#[must_use]
pub fn is_usable(number: u32) -> bool {
    shmem::applied()
        .databases
        .get(oid(number))
        .is_some_and(|entry| !entry.is_invalid)
}

/// All databases of this server's group.
#[must_use]
pub fn all() -> Vec<u32> {
    shmem::applied()
        .databases
        .all()
        .map(|entry| entry.oid)
        .collect()
}

/// A replicated database for work that concerns the whole server.
#[must_use]
pub fn any() -> Option<u32> {
    any_but(0)
}

/// A replicated database other than `oid`, for work that drops or renames the database `oid`.
#[must_use]
pub fn any_but(oid: u32) -> Option<u32> {
    // The processes of a template are ended for each copy.
    let (founding, [postgres, template]) = (founding(), FOR_MAINTENANCE.map(checksum));
    let rank = |e: &Entry| {
        (
            e.oid != founding,
            e.name != postgres,
            e.name == template,
            e.oid,
        )
    };
    let all = (founding != 0).then(|| shmem::applied().databases.all())?;
    let usable = all.filter(|entry| !entry.is_invalid && entry.oid != oid);
    usable.min_by_key(rank).map(|entry| entry.oid)
}

/// Whether the group replicates new databases.
#[must_use]
pub fn is_whole_server() -> bool {
    has_group() && shmem::applied().databases.is_whole.load(SeqCst) != 0
}

/// Whether the group has more than one database, or may get more at any time.
#[must_use]
pub fn are_several() -> bool {
    is_whole_server() || shmem::applied().databases.all().nth(1).is_some()
}

/// The number of a replicated database.
#[must_use]
pub fn number(oid: u32) -> u32 {
    match founding() {
        founding if founding == 0 || founding == oid => 0,
        _ => oid,
    }
}

/// Reverses [`number`].
#[must_use]
pub fn oid(number: u32) -> u32 {
    if number == 0 { founding() } else { number }
}

/// Whether initdb makes a database with this name, and it takes connections.
#[must_use]
pub fn is_for_maintenance(name: &[u8]) -> bool {
    FOR_MAINTENANCE.contains(&name)
}

/// Whether administrators may enter the replicated database with this name while it is closed.
#[must_use]
pub fn is_for_repairs(name: &[u8]) -> bool {
    is_for_maintenance(name) && are_several()
}

/// Whether the list agrees with the catalogs. Until then it is that of `pg_group.database`.
#[must_use]
pub fn is_loaded() -> bool {
    shmem::applied().databases.is_loaded.load(SeqCst) != 0
}

/// Reads the marks of the database of this process. Called in a transaction.
pub fn load_own() -> Result<()> {
    let own = backend::database();
    if own == 0 || tag() == 0 || is_listed(own) {
        return Ok(());
    }
    load(
        sys::SharedDependDependerIndexId,
        &[0, sys::DatabaseRelationId, own],
    )
    .map(drop)
}

/// Reads all marks, unless a helper has done so. Called in a transaction.
pub fn load_for_session() -> Result<()> {
    if !is_loaded() {
        load_marks()?;
    }
    Ok(())
}

/// Makes the list agree with the catalogs. Called in a transaction, while no helper changes them.
pub fn load_all() -> Result<()> {
    let marks = load_marks()?;
    let has = |kind| marks.iter().any(|mark| mark.0 == kind);
    let has_founding = !has(FOUNDING_DROPPED);
    if has_founding {
        publish(founding())?;
    }
    let stays =
        |oid: &u32| marks.contains(&(REPLICATED, *oid)) || has_founding && *oid == founding();
    all().into_iter().filter(|oid| !stays(oid)).for_each(forget);
    shmem::applied()
        .databases
        .is_whole
        .store(has(WHOLE_SERVER).into(), SeqCst);
    store_or_warn();
    Ok(())
}

fn load_marks() -> Result<BTreeSet<(u8, u32)>> {
    load(
        sys::SharedDependReferenceIndexId,
        &[sys::DatabaseRelationId, tag()],
    )
}

/// Adds what these marks say to the list. Returns their kinds and databases.
fn load(index: u32, keys: &[u32]) -> Result<BTreeSet<(u8, u32)>> {
    let mut marks = BTreeSet::new();
    for mark in catalog::rows(sys::SharedDependRelationId, index, keys)? {
        let (kind, oid) = (
            mark.letter(sys::Anum_pg_shdepend_deptype),
            mark.number(sys::Anum_pg_shdepend_objid),
        );
        match kind {
            _ if mark.number(sys::Anum_pg_shdepend_refobjid) != tag() => continue,
            REPLICATED => publish(oid)?,
            WHOLE_SERVER => shmem::applied().databases.is_whole.store(1, SeqCst),
            _ => {}
        }
        marks.insert((kind, oid));
    }
    Ok(marks)
}

/// Writes the list to its file.
pub fn store() -> Result<()> {
    let stored = shmem::with_state_lock(|| {
        shmem::applied()
            .databases
            .list()
            .write(Path::new(shmem::DATA_DIR))
    });
    stored.map_err(|e| {
        PgError::new(
            "58030",
            format!("could not store the list of replicated databases: {e}"),
        )
    })
}

/// Writes the list of replicated databases to its file, and only warns if that fails. DROP DATABASE
/// must work on a disk that is full.
pub fn store_or_warn() {
    if let Err(error) = store() {
        elog::log(sys::WARNING, &error.message());
    }
}

/// Tells all processes of a replicated database, or of its new name.
pub fn publish(oid: u32) -> Result<()> {
    if let Some(row) = catalog::row(databases::object(oid))? {
        let is_invalid = row.number(sys::Anum_pg_database_datconnlimit) == INVALID;
        let entry = Entry {
            oid,
            name: checksum(row.raw_name().to_bytes()),
            is_invalid,
        };
        shmem::with_state_lock(|| shmem::applied().databases.insert(entry));
    }
    Ok(())
}

/// Keeps the library's processes out of a database whose files are about to be removed.
pub fn invalidate(oid: u32) {
    let all = &shmem::applied().databases;
    if let Some(entry) = all.get(oid) {
        shmem::with_state_lock(|| {
            all.insert(Entry {
                is_invalid: true,
                ..entry
            })
        });
        store_or_warn();
    }
}

/// Fails if the group can have no more databases.
pub fn check_room() -> Result<()> {
    if shmem::applied().databases.all().count() > DATABASES_MAX {
        let message =
            format!("a replication group can have at most {DATABASES_MAX} further databases");
        return Err(PgError::new("54000", message).hint("Drop one first."));
    }
    Ok(())
}

/// Makes a database a replicated one, in the current transaction.
pub fn add(oid: u32) -> Result<()> {
    databases::mark(oid, tag(), REPLICATED)?;
    publish(oid)
}

/// Lets the group replicate new databases, in the current transaction.
pub fn add_future() -> Result<()> {
    // A mark goes with its database, so `remove` sets this one again.
    databases::mark(
        if is_usable(0) {
            founding()
        } else {
            NO_DATABASE
        },
        tag(),
        WHOLE_SERVER,
    )?;
    shmem::applied().databases.is_whole.store(1, SeqCst);
    Ok(())
}

/// Takes a database that is dropped from the list, in the current transaction.
pub fn remove(oid: u32) -> Result<()> {
    forget(oid);
    if oid == founding() {
        databases::mark(NO_DATABASE, tag(), FOUNDING_DROPPED)?;
        if is_whole_server() {
            add_future()?;
        }
    }
    Ok(())
}

/// Makes all databases but that with number 0 local ones, in the current transaction. They have no
/// processes.
pub fn keep_only_founding() -> Result<()> {
    unmark()?;
    all()
        .into_iter()
        .filter(|oid| *oid != founding())
        .for_each(forget);
    shmem::applied().databases.is_whole.store(0, SeqCst);
    store()
}

fn forget(oid: u32) {
    shmem::with_state_lock(|| shmem::applied().databases.remove(oid));
}

/// Removes the marks and failover slots of earlier groups, in the current transaction. A server
/// calls this before it enters another one.
pub fn unmark_all() -> Result<()> {
    if shmem::group().left.load(SeqCst) != 0 {
        // Its databases take no writes as long as they have their marks.
        return Ok(());
    }
    query::system(c"DELETE FROM pg_catalog.pg_shseclabel WHERE classoid = tableoid")?;
    unmark()
}

fn unmark() -> Result<()> {
    query::system(c"DELETE FROM pg_catalog.pg_shdepend WHERE deptype IN ('g', 'w', 'z')")
}

/// Runs a background process in a database to its end.
pub fn visit(kind: Background, database: u32) -> Result<()> {
    let wait = Wait::on(sys::WAIT_EVENT_BGWORKER_STARTUP).polling();
    wait.until(|| kind.run(database)).map(drop)
}
