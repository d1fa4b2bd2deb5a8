//! The provider's own databases, which come along with a new copy.
//!
//! WAL concerns all databases, so a copy can't leave one out. The member drops them before it
//! opens. Otherwise their subscriptions would run twice, and they would bar its next copy.

use crate::member::databases::close;
use crate::pg::guard::{PgError, Result};
use crate::pg::text::c_string;
use crate::pg::{self, elog, query, shmem, sys, transaction};
use crate::process::databases;
use pgr_core::datadir::resync_files;
use std::path::Path;

/// Whether this is such a database.
#[must_use]
pub fn has(database: u32) -> bool {
    !databases::is_replicated(database)
        && resync_files::inherited(Path::new(shmem::DATA_DIR)).contains(&database)
}

fn is_dropped(database: u32) -> Result<bool> {
    let stays = |name: &[u8]| databases::is_for_maintenance(name) || name == b"template0";
    Ok(has(database) && pg::databases::name(database)?.is_some_and(|name| !stays(name.to_bytes())))
}

/// Keeps sessions out of one that is about to be dropped.
pub fn check_entry(database: u32) -> Result<()> {
    if is_dropped(database)? {
        return Err(PgError::new(
            "57P03",
            "this database came with the copy of another member, and is being dropped",
        ));
    }
    Ok(())
}

/// Drops them. Those of initdb only lose their subscriptions. Called by a helper, outside of
/// transactions.
pub fn remove() -> Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    for database in resync_files::inherited(data_dir)
        .into_iter()
        .filter(|oid| has(*oid))
    {
        transaction::begin()?;
        let detach = format!(
            "DELETE FROM pg_shdepend WHERE (classid, objid) IN (SELECT tableoid, oid FROM pg_subscription WHERE subdbid = {database});
             DELETE FROM pg_subscription WHERE subdbid = {database};
             UPDATE pg_database SET datistemplate = false WHERE oid = {database}"
        );
        let is_dropped = is_dropped(database)?;
        match is_dropped {
            true => query::system(&c_string(detach.as_bytes())?)?,
            false => pg::databases::give_up_subscriptions(database)?,
        }
        transaction::commit()?;
        if is_dropped && let Err(error) = drop_database(database) {
            elog::log(
                sys::WARNING,
                &format!(
                    "could not drop a database that came with the copy of another member: {error}"
                ),
            );
            transaction::abort()?;
        }
    }
    resync_files::forget_inherited(data_dir)
        .map_err(|e| PgError::new("58030", format!("could not finish the new copy: {e}")))
}

fn drop_database(database: u32) -> Result<()> {
    transaction::begin()?;
    close(database, &[])?;
    pg::databases::remove(database)?;
    transaction::commit()
}
