//! Maintenance that this member does after the others: because it was away or sick, or because it
//! concerns a catalog. The process of `rebuild.rs` does it.

use crate::member::index_builder;
use crate::pg::guard::{PgError, Result};
use crate::pg::settings::Settings;
use crate::pg::{backend, relation, shmem};
use pgr_core::codec::Codec;
use pgr_core::datadir::postponed::Postponed;
use pgr_core::locks::job::Work;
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

/// Keeps the settings of a session until the work on a relation is done that it has asked for.
pub(super) fn keep_settings(relation: u32, settings: &Settings) -> Result<()> {
    let is_index = relation::persistence_and_kind(relation)?.1 == b'i';
    with(backend::database(), |queue| {
        queue.set_settings(relation, &settings.encoded(), is_index)
    })
}

/// Those settings. There are none if no session has asked for the work.
pub(super) fn settings(relation: u32) -> Result<Settings> {
    let stored = with(backend::database(), |queue| queue.settings(relation))?;
    Ok(stored
        .and_then(|bytes| Settings::decoded(&bytes))
        .unwrap_or_default())
}

/// Forgets them.
pub(super) fn forget_settings(relation: u32) -> Result<()> {
    with(backend::database(), |queue| queue.forget_settings(relation))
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
        if let Some(settings) = with(template, |queue| queue.settings(work.relation()))? {
            with(database, |queue| {
                queue.set_settings(work.relation(), &settings, true)
            })?;
        }
    }
    Ok(())
}
