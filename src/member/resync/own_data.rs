//! Finds what only this server has, because a new copy would delete it.
//!
//! The folders tell which databases are not replicated. A process enters each of them, and looks
//! whether it is as initdb has made it. Before the last look, the server is *sealed*: such
//! databases take no commits any more.

use super::socket::{ToCoordinator, ToProcess};
use crate::pg::background::Background;
use crate::pg::guard::{PgError, Result};
use crate::pg::{self, backend, guc, query, resync, shmem, transaction};
use crate::process::databases;
use pgr_core::datadir::resync_files;
use pgr_core::group_state::MemberRole;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// How long a verdict lasts.
const INTERVAL: Duration = Duration::from_secs(1);

/// A query for the objects of users in all catalogs of a database.
const OBJECTS: &str = "SELECT string_agg(format('SELECT tableoid, oid FROM %I WHERE oid >= 16384', relname), ' UNION ALL ')
    FROM pg_class c JOIN pg_attribute ON (attrelid, attname) = (c.oid, 'oid')
    WHERE c.oid < 12000 AND NOT relisshared AND relkind = 'r' AND relname NOT IN ('pg_enum', 'pg_rewrite')";

/// Describes something that a user has put into the database of this process. Temporary objects,
/// and the views and functions of Postgres-R, don't count.
pub fn content() -> Result<Option<String>> {
    let objects = query::first(OBJECTS)?.unwrap_or_default();
    query::first(&format!(
        "(SELECT type || ' ' || identity FROM ({objects}) o(catalog, oid), pg_identify_object(catalog, oid, 0)
          WHERE identity !~ '(^| )(pg_(toast_)?temp_|pg_catalog[.]pg_(stat_(get_)?)?replication_)' ORDER BY type <> 'table', oid LIMIT 1)
         UNION ALL SELECT 'large object ' || oid FROM pg_largeobject_metadata
         UNION ALL SELECT 'subscription ' || subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()
         UNION ALL SELECT 'a prepared transaction' FROM pg_prepared_xacts WHERE database = current_database() LIMIT 1"
    ))
}

fn is_sealed() -> bool {
    shmem::server().is_sealed.load(SeqCst) != 0
}

/// Ends the seal. No whole copy may be left.
pub(super) fn unseal() {
    shmem::server().is_sealed.store(0, SeqCst);
}

/// Called before a transaction commits that is not replicated.
pub fn before_commit() -> Result<()> {
    if is_sealed() && transaction::has_xid() {
        let message = "this server takes no writes, because a copy of another member is about to replace its data";
        return Err(PgError::new("25006", message).hint("Try again when it has restarted."));
    }
    Ok(())
}

/// Main function of the process. It answers with one line, which is empty if nothing would be lost.
pub fn inspector() -> Result<()> {
    let failed = |e: std::io::Error| PgError::new("58030", e.to_string());
    let database = pg::databases::of_worker();
    let mut socket = ToCoordinator::connect(Background::Inspector).map_err(failed)?;
    backend::start_helper(database)?;
    transaction::begin()?;
    let loss = loss(database)?.unwrap_or_default();
    writeln!(socket, "{loss}").map_err(failed)
}

fn loss(database: u32) -> Result<Option<String>> {
    if databases::is_replicated(database) {
        return Ok(None);
    }
    let name = backend::database_name(database)?.unwrap_or_default();
    let is_initial = databases::is_for_maintenance(name.as_bytes()) || name == "template0";
    // A witness only closes its databases.
    if !is_initial && guc::member_role() != MemberRole::Witness {
        return Ok(Some(format!(
            "it has other databases, such as \"{name}\", which would be lost"
        )));
    }
    if guc::resync() == guc::Resync::Overwrite && databases::has_group() {
        return Ok(None);
    }
    if is_sealed() {
        resync::await_transactions()?;
        transaction::commit()?;
        transaction::begin()?;
    }
    if !databases::has_group()
        && let Some(role) = query::first("SELECT rolname FROM pg_authid WHERE oid >= 16384")?
    {
        return Ok(Some(format!("it has role \"{role}\", which would be lost")));
    }
    Ok(content()?
        .map(|object| format!("it has {object} in database \"{name}\", which would be lost")))
}

/// Whether a copy may replace the data.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Replaceability {
    /// That is not known yet.
    #[default]
    Pending,
    /// It may.
    Replaceable,
    /// It may not, for this reason.
    Kept(String),
}

impl Replaceability {
    /// What keeps the data, if anything does.
    #[must_use]
    pub fn obstacle(&self) -> Option<&str> {
        match self {
            Self::Kept(why) => Some(why),
            Self::Pending | Self::Replaceable => None,
        }
    }
}

/// The coordinator's search. It never waits.
#[derive(Default)]
pub struct OwnDataSearch {
    /// Databases that are not in the group's list, and have nothing to lose.
    dispensable: BTreeSet<u32>,
    running: Option<(u32, ToProcess)>,
    verdict: Replaceability,
    decided: Option<Instant>,
}

impl OwnDataSearch {
    /// Goes on, and returns the last verdict.
    pub fn poll(&mut self) -> Replaceability {
        if self.decided.is_none_or(|at| at.elapsed() >= INTERVAL) {
            match self.advance().unwrap_or_else(Replaceability::Kept) {
                Replaceability::Pending => {}
                verdict => (self.verdict, self.decided) = (verdict, Some(Instant::now())),
            }
        }
        self.verdict.clone()
    }

    fn advance(&mut self) -> std::result::Result<Replaceability, String> {
        if let Some((database, mut process)) = self.running.take() {
            match process.answer() {
                Ok(None) => {
                    self.running = Some((database, process));
                    return Ok(Replaceability::Pending);
                }
                Ok(Some(loss)) if loss.is_empty() => self.dispensable.insert(database),
                Ok(Some(loss)) => return Err(loss),
                Err(why) => {
                    return Err(format!(
                        "it has files of database {database}, which can't be read: {why}"
                    ));
                }
            };
        }
        let unlisted = resync_files::unlisted(Path::new(shmem::DATA_DIR));
        let unlisted = unlisted.map_err(|e| format!("its files can't be read: {e}"))?;
        let Some(&database) = unlisted.difference(&self.dispensable).last() else {
            return Ok(Replaceability::Replaceable);
        };
        self.running = Some((database, ToProcess::start(Background::Inspector, database)?));
        Ok(Replaceability::Pending)
    }

    /// Seals the server, and begins again.
    pub fn seal(&mut self) {
        *self = OwnDataSearch::default();
        shmem::server().is_sealed.store(1, SeqCst);
    }

    /// The databases that a copy may replace, beside the group's.
    #[must_use]
    pub fn dispensable(&self) -> BTreeSet<u32> {
        self.dispensable.clone()
    }
}
