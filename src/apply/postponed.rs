//! Maintenance that this member does after the others: because it was away or sick, or because it
//! concerns a catalog. The process of `rebuild.rs` does it.

use crate::datadir::postponed::Postponed;
use crate::locks::job::Work;
use crate::member::index_builder;
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, shmem};
use std::io;
use std::path::Path;

fn with<T>(database: u32, body: impl FnOnce(&Postponed) -> io::Result<T>) -> Result<T> {
    body(&Postponed::of(Path::new(shmem::DATA_DIR), database)).map_err(|error| {
        let sqlstate = if error.kind() == io::ErrorKind::StorageFull {
            "53100"
        } else {
            "58030"
        };
        PgError::new(
            sqlstate,
            format!("could not access the list of postponed maintenance: {error}"),
        )
    })
}

/// Adds work in the database of this process.
pub(super) fn add(work: Work) -> Result<()> {
    with(backend::database(), |queue| queue.add(work))?;
    index_builder::begin(backend::database())
}

/// All work there.
pub(super) fn list() -> Result<Vec<Work>> {
    with(backend::database(), Postponed::list)
}

/// Has `perform` do some of it.
pub(super) fn work_off(work: Work, perform: impl FnOnce(Work) -> Result<()>) -> Result<()> {
    with(backend::database(), |queue| queue.begin(work))?;
    perform(work)?;
    with(backend::database(), |queue| queue.end(work))
}

/// Forgets the work of a database that is dropped.
pub(super) fn forget(database: u32) -> Result<()> {
    with(database, Postponed::clear)
}

/// Gives a new database the work of its template.
pub(super) fn inherit(database: u32, template: u32) -> Result<()> {
    for work in with(template, Postponed::list)? {
        with(database, |queue| queue.add(work))?;
    }
    Ok(())
}
