//! Maintenance that acts on all members.
//!
//! - ANALYZE sends its results with its transaction.
//! - What keeps writers out is a schema change. Helpers repeat it ahead of its turn.
//! - What lets them go on is a job for maintenance workers.
//! - Locks of catalogs are not the group's, so no member can wait for another one's work there.

use super::absence::Absence;
use crate::capture::maintenance::{self as captured, Message};
use crate::capture::scope::{self, Scope};
use crate::capture::{table_lock, transaction};
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{self, Handle};
use crate::pg::schema::{self, Object};
use crate::pg::transaction::next_command;
use crate::pg::{
    backend, catalog, elog, guc, local, maintenance, maintenance_worker, rebuild, shmem,
    statistics, sys,
};
use crate::process::view::others;
use crate::process::wait::RequiredState;
use crate::process::{channel, failover};
use crate::worker::inquiry::Need;
use crate::worker::large;
use crate::worker::locks::locker::{LOCKER, run};
use crate::worker::locks::{catalog_rows, maintenance_workers};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::locks::job::{Job, VacuumOptions, Work};
use std::cell::{Cell, RefCell};

/// The members on which a statement acts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd)]
enum Reach {
    Member,
    /// An invalid index is built on all, because it can become valid only on all together.
    InvalidIndexes,
    Group,
}

/// A job that the maintenance workers of this session have.
struct Delegated {
    job: Job,
    /// Set if the job makes a new unique index. A member without it would let duplicates in.
    absence: Option<Absence>,
}

thread_local! {
    static REACH: Cell<Reach> = const { Cell::new(Reach::Member) };
    static DELEGATED: Cell<Option<Delegated>> = const { Cell::new(None) };
    /// The invalid indexes that the statement has built on all members.
    static BUILT: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

/// Called before VACUUM, ANALYZE, REINDEX or CLUSTER. Returns whether it acts on all members.
pub(super) fn begin() -> Result<bool> {
    if channel::in_maintenance() {
        return Ok(REACH.get() == Reach::Group);
    }
    DELEGATED.set(None);
    BUILT.take();
    let is_default = shmem::lock_state().has_group() && !backend::is_helper();
    let has_group = is_default
        && RequiredState::Online.holds()
        && RequiredState::Granting.holds()
        && run(LOCKER.await_fencing_token())?.is_some();
    REACH.set(match (has_group, guc::maintains_member_only()) {
        (true, false) => Reach::Group,
        (true, true) => Reach::InvalidIndexes,
        (false, is_chosen) => {
            if is_default && !is_chosen { elog::log(sys::WARNING, "the statement acts on this member only, because that can't reach its replication group"); }
            Reach::Member
        }
    });
    Ok(REACH.get() == Reach::Group)
}

/// Called after it. `settles` is explained in [`rebuild::make_valid`].
pub(super) fn end(settles: bool) -> Result<()> {
    for index in BUILT.take() {
        if !scope::within(Scope::Schema, || rebuild::make_valid(index, settles))? {
            return Err(lost(index));
        }
    }
    Ok(())
}

/// The error for an index that this member has set aside before it became valid.
pub(super) fn lost(index: u32) -> PgError {
    let name = relation::name_of(index).unwrap_or_default();
    PgError::new(
        "55000",
        format!("index \"{name}\" could not take a row that another member changed meanwhile"),
    )
    .hint("REINDEX it again.")
}

fn reaches(reach: Reach) -> bool {
    channel::in_maintenance() && scope::current() == Scope::Local && REACH.get() >= reach
}

fn is_builtin(table: Handle) -> bool {
    relation::oid(table) < FIRST_NORMAL_OID
}

fn persistence(rel: Handle) -> u8 {
    relation::form(rel).relpersistence as u8
}

/// Called before plain VACUUM works on a table; without one, after its last step.
pub fn vacuum(table: Option<Handle>, params: &sys::VacuumParams) -> Result<()> {
    let work = |table| Work::Vacuum {
        table: relation::oid(table),
        options: maintenance_worker::options(params),
    };
    match table {
        _ if !reaches(Reach::Group) => Ok(()),
        None => maintenance_workers::conclude(0, Work::Horizons {}),
        Some(table) if is_builtin(table) => maintenance_workers::conclude(0, work(table)),
        Some(table) if persistence(table) == b'p' => delegate(work(table), false),
        Some(_) => Ok(()),
    }?;
    // VACUUM marks a row as visible to all only if WAL is on disk up to the last commit of any
    // nearby XID (`TransactionIdGetCommitLSN`). Commits of the group do not wait for that, and
    // `delegate` has just made one.
    failover::flush().map(drop)
}

/// Whether the other members build an index again, too.
fn shares(index: Handle, by_reindex: bool) -> Result<bool> {
    let (oid, form) = (relation::oid(index), relation::index_form(index));
    if is_builtin(index) || !form.indislive || !reaches(Reach::InvalidIndexes) {
        return Ok(false);
    }
    if is_invalid_everywhere(index) {
        BUILT.with_borrow_mut(|built| built.push(oid));
        return Ok(true);
    }
    Ok(by_reindex
        && reaches(Reach::Group)
        && persistence(index) == b'p'
        && !local::is_leftover(oid)?)
}

fn is_invalid_everywhere(index: Handle) -> bool {
    let form = relation::index_form(index);
    !form.indisvalid && form.indcheckxmin
}

/// Called before REINDEX CONCURRENTLY builds the copy of an index.
pub fn rebuild(index: u32) -> Result<()> {
    let Some(handle) = relation::open(index, 0)? else {
        return Ok(());
    };
    let form = relation::index_form(handle);
    let (table, needs_all) = (
        form.indrelid,
        form.indisunique && is_invalid_everywhere(handle),
    );
    let is_shared = shares(handle, true)?;
    relation::close(handle, 0)?;
    if is_shared && needs_all {
        Need {
            what: "make a unique index valid",
            instead: "leave out CONCURRENTLY",
        }
        .check_present()?;
    }
    if is_shared {
        delegate(Work::Rebuild { table, index }, needs_all)?;
    }
    Ok(())
}

/// Has maintenance workers begin. If a new index `is_unique`, this member builds it last.
pub(super) fn delegate(work: Work, is_unique: bool) -> Result<()> {
    let job = maintenance_workers::delegate(work)?;
    // What else makes them fail will make this session fail, too, with a better message.
    if let Some(error) = is_unique.then(|| collect(&job)).transpose()?.flatten()
        && !["55000", "23505"].contains(&&*error.sqlstate())
    {
        return Err(error);
    }
    let absence = is_unique.then(Absence::before_own_build).transpose()?;
    DELEGATED.set(Some(Delegated { job, absence }));
    Ok(())
}

fn collect(job: &Job) -> Result<Option<PgError>> {
    if !matches!(job.work, Work::Vacuum { .. }) {
        rebuild::report_members(others().len(), 0)?;
    }
    maintenance_workers::collect(job)
}

/// Waits for the maintenance workers, if the session has any.
pub fn await_maintenance_workers() -> Result<()> {
    let Some(Delegated { job, absence }) = DELEGATED.take() else {
        return Ok(());
    };
    collect(&job)?.map_or(Ok(()), Err)?;
    match absence {
        Some(absence) => absence.settle(&job),
        None => maintenance_workers::conclude(job.id, job.work),
    }
}

/// Called before an index is built again under a lock that keeps writers out.
pub fn reindex(table: Handle, index: Handle, by_reindex: bool) -> Result<()> {
    keep_grants_away(table)?;
    if !shares(index, by_reindex)? {
        return Ok(());
    }
    let (table, index) = (relation::oid(table), relation::oid(index));
    repeat(
        &Message::Reindex { table, index },
        [(table, sys::ShareLock), (index, sys::AccessExclusiveLock)],
    )
}

/// Called before VACUUM FULL or CLUSTER writes a table anew.
pub fn rewrite(rel: Handle, index: u32) -> Result<()> {
    keep_grants_away(rel)?;
    if !reaches(Reach::Group) || is_builtin(rel) || persistence(rel) == b't' {
        return Ok(());
    }
    let table = relation::oid(rel);
    if index != 0 {
        scope::within(Scope::Schema, || {
            schema::lock(Object::relation(table), sys::AccessExclusiveLock as i32)?;
            maintenance::mark_index(rel, index)
        })?;
    }
    if persistence(rel) != b'p' {
        return Ok(());
    }
    let locks = catalog::parts(table)?
        .into_iter()
        .map(|part| (part, sys::AccessExclusiveLock));
    repeat(&Message::Rewrite { table, index }, locks)
}

fn keep_grants_away(table: Handle) -> Result<()> {
    if reaches(Reach::InvalidIndexes) && !is_builtin(table) {
        catalog_rows::before_storage_change(table)?;
    }
    Ok(())
}

/// Has helpers begin with the same work. The session first gets all locks that they need.
fn repeat(message: &Message, locks: impl IntoIterator<Item = (u32, u32)>) -> Result<()> {
    transaction::local_effect();
    scope::within(Scope::Schema, || {
        for (relation, mode) in locks {
            schema::lock(Object::relation(relation), mode as i32)?;
        }
        captured::append(message)
    })?;
    large::send_ahead()
}

/// Called when ANALYZE has written the statistics of a table.
pub fn analyzed(rel: Handle) -> Result<()> {
    let table = relation::oid(rel);
    if !reaches(Reach::Group) || persistence(rel) != b'p' {
        return Ok(());
    }
    if is_builtin(rel) {
        let options = VacuumOptions {
            flags: sys::VACOPT_ANALYZE,
            ..VacuumOptions::default()
        };
        return maintenance_workers::conclude(0, Work::Vacuum { table, options });
    }
    next_command()?;
    catalog_rows::await_class_row(rel)?;
    transaction::enter()?;
    table_lock::held(table, sys::ShareUpdateExclusiveLock as i32)?;
    send_statistics(table, rel)?;
    for index in relation::indexes(rel)? {
        let mode = sys::AccessShareLock as i32;
        if relation::form(rel).relkind as u8 != b'p'
            && !local::is_leftover(index)?
            && let Some(handle) = relation::open(index, mode)?
        {
            send_statistics(table, handle)?;
            relation::close(handle, mode)?;
        }
    }
    Ok(())
}

fn send_statistics(table: u32, rel: Handle) -> Result<()> {
    let (relation, form) = (relation::oid(rel), relation::form(rel));
    captured::append(&Message::Size {
        table,
        relation,
        rows: form.reltuples.to_bits(),
        pages: form.relpages.cast_unsigned(),
    })?;
    statistics::each_written(rel, |is_extended, tuple| {
        large::make_room()?;
        captured::append(&Message::Statistic {
            is_extended,
            tuple: tuple.to_vec(),
        })
    })
}
