//! A server whose data is a copy of a member's, such as one whose archive recovery has ended.
//!
//! - A publisher gives each change only once, and the original may still be running. So such a
//!   server runs no subscription until it is told to.
//! - A member that is behind builds some indexes after later commits. So restored data can lack an
//!   index that the group had at the target.
//!
//! Recovery can't change catalogs. So it notes these tasks, and logins do them.

use crate::capture::scope::{self, Scope};
use crate::pg::background::Background;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{self, backend, elog, names, rebuild, relation, shmem, sys, transaction};
use crate::process::databases;
use pgr_core::datadir::join_signal;
use pgr_core::datadir::restored::Task;
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A prepared transaction keeps its locks until somebody has logged in.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

thread_local!(static IS_INDEXER: Cell<bool> = const { Cell::new(false) });

fn data_dir() -> &'static Path {
    Path::new(shmem::DATA_DIR)
}

/// Called when recovery ends.
pub fn note_tasks() -> io::Result<()> {
    let indexes = databases::all().into_iter().map(Task::Indexes);
    (indexes.chain([Task::Subscriptions])).try_for_each(|task| task.note(data_dir()))
}

/// Whether no subscription may run. Must not be called during recovery.
#[must_use]
pub fn holds_subscriptions() -> bool {
    Task::Subscriptions.is_due(data_dir())
        || databases::has_group() && join_signal::is_unasked_copy(data_dir()).unwrap_or(true)
}

/// Fails in a session from before the copy became independent, if no other has logged in since.
/// What it enables would be disabled again.
pub fn check_not_held() -> Result<()> {
    if !Task::Subscriptions.is_due(data_dir()) {
        return Ok(());
    }
    let message =
        "cannot start a subscription in a session from before this copy became independent";
    Err(PgError::new("55000", message).hint("Connect again."))
}

/// Called at a login after recovery, in a transaction. It may commit that, and begin another.
pub fn complete() -> Result<()> {
    if IS_INDEXER.get() {
        return Ok(());
    }
    disable_subscriptions().and_then(|()| build_indexes())
}

fn disable_subscriptions() -> Result<()> {
    if !Task::Subscriptions.is_due(data_dir()) {
        return Ok(());
    }
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_lock_subscriptions(e) })?;
    // A session that came earlier may have enabled one by now.
    if Task::Subscriptions.is_due(data_dir()) {
        scope::within(Scope::Local, || {
            // SAFETY: in a transaction.
            guard::call0(|e| unsafe { sys::pgr_shim_disable_subscriptions(e) })
        })?;
    }
    end(Task::Subscriptions)
}

fn end(task: Task) -> Result<()> {
    transaction::next()?;
    transaction::flush_all()?;
    let failed = |e| PgError::new("58030", format!("could not complete the restore: {e}"));
    task.end(data_dir()).map_err(failed)
}

/// Only a superuser enters a database that still lacks an index, to mend that. It may be unique.
fn build_indexes() -> Result<()> {
    let database = backend::database();
    let task = Task::Indexes(database);
    if !task.is_due(data_dir()) {
        return Ok(());
    }
    // A new group builds its indexes itself.
    if databases::is_replicated(database) || rebuild::all_aside()?.is_empty() {
        return end(task);
    }
    // Other logins wait here. Changes of the catalog don't.
    relation::lock(sys::IndexRelationId, sys::ShareUpdateExclusiveLock as i32)?;
    let has_run = Background::RestoredIndexer.run(database)?;
    transaction::next()?;
    let left = rebuild::all_aside()?
        .into_iter()
        .find_map(relation::name_of);
    let Some(index) = left else {
        return end(task);
    };
    let why = match has_run {
        true => "the server's log says why",
        false => "no background worker is free",
    };
    let message = format!("index \"{index}\" of this restored database could not be built: {why}");
    if backend::is_superuser() {
        elog::log(
            sys::WARNING,
            &format!("{message}; only superusers can log in until then"),
        );
        return Ok(());
    }
    Err(PgError::new("57P03", message).hint("A superuser can log in, and REINDEX or drop it."))
}

/// Builds the indexes of a database. In a process of its own, the client's settings don't count,
/// and the client sees no messages.
pub fn indexer() -> Result<()> {
    IS_INDEXER.set(true);
    rebuild::connect(pg::databases::of_worker())?;
    for index in rebuild::all_aside()? {
        transaction::begin()?;
        let name = relation::name_of(index).unwrap_or_default();
        elog::log(
            sys::LOG,
            &format!("building index \"{name}\" of the restored data"),
        );
        let built = scope::within(Scope::Local, || build(index));
        if let Err(error) = built.and_then(|()| transaction::commit()) {
            let news = format!("could not build index \"{name}\": {error}");
            transaction::abort()?;
            elog::log(sys::LOG, &news);
        }
    }
    Ok(())
}

fn build(index: u32) -> Result<()> {
    let Some(table) = names::index_table(index)? else {
        return Ok(());
    };
    if !rebuild::try_share_lock(table, LOCK_TIMEOUT)? {
        return Err(PgError::new(
            "55P03",
            "a transaction, perhaps a prepared one, has locked its table",
        ));
    }
    rebuild::build_now(index, false)
}
