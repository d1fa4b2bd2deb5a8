//! The process that completes an upgrade.

use super::index_oids;
use crate::capture::scope;
use crate::member::system_views;
use crate::pg::background::Background;
use crate::pg::guard::{self, Result};
use crate::pg::{self, elog, rebuild, shmem, sys, transaction};
use crate::process::{databases, founding};
use crate::utility;
use std::ffi::{CStr, c_int};
use std::sync::atomic::Ordering::SeqCst;

/// Every release after 0.1.0 has these views, and lets everybody read them.
const FIRST_VIEWS: [&CStr; 5] = [
    c"pg_stat_replication_conflicts",
    c"pg_stat_replication_group",
    c"pg_stat_replication_indexes_aside",
    c"pg_stat_replication_members",
    c"pg_stat_replication_open_transactions",
];

fn is_of_first_release() -> Result<bool> {
    for view in FIRST_VIEWS {
        if !system_views::is_readable(view)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Looks at what the first database lacks. Called by the first helper when it begins.
pub fn look() -> Result<()> {
    transaction::begin()?;
    let (is_first, lacks) = (is_of_first_release()?, !system_views::is_complete()?);
    transaction::commit()?;
    (shmem::server().has_unsettled_indexes).store(is_first.into(), SeqCst);
    shmem::server().lacks_catalogs.store(lacks.into(), SeqCst);
    Ok(())
}

/// Creates what the database of this process lacks.
fn complete(is_first_database: bool) -> Result<()> {
    let attempt = || {
        transaction::begin()?;
        // Another member can have done it, even while this one tries.
        if !system_views::is_complete()? {
            // An index of another member may have the OID of a new view.
            if is_first_database && is_of_first_release()? {
                index_oids::tell()?;
            }
            system_views::add_missing()?;
        }
        transaction::commit()
    };
    loop {
        match attempt() {
            Err(error) if error.sqlstate().starts_with("40") => transaction::abort()?,
            // An error is reported, and the coordinator starts this process again.
            done => return done,
        }
    }
}

/// Has a process complete each database but `first`. Returns false if that was not possible.
fn complete_others(first: u32) -> Result<bool> {
    let is_due = |oid: &u32| *oid != first && databases::is_usable(databases::number(*oid));
    for database in databases::all().into_iter().filter(is_due) {
        if !Background::Upgrader.run(database)? {
            let message = format!(
                "no background worker is free to create the views of the database with OID {database}"
            );
            elog::log(sys::WARNING, &message);
            return Ok(false);
        }
    }
    Ok(true)
}

extern "C" fn ended(_code: c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| shmem::server().completes_upgrade.store(0, SeqCst));
}

/// Main function of the process.
pub fn main() -> Result<()> {
    let further = Some(pg::databases::of_worker()).filter(|oid| *oid != 0);
    let Some(database) = further.or_else(databases::any) else {
        return Ok(());
    };
    rebuild::connect(database)?;
    scope::complete_upgrade();
    if further.is_some() {
        return complete(false);
    }
    let server = shmem::server();
    if server.completes_upgrade.swap(1, SeqCst) == 1 {
        return Ok(());
    }
    transaction::before_exit(ended)?;
    if server.lacks_catalogs.load(SeqCst) == 1 && complete_others(database)? {
        complete(true)?;
        index_oids::settled();
        server.lacks_catalogs.store(0, SeqCst);
    }
    if founding::is_under_way() {
        return Ok(());
    }
    transaction::begin()?;
    utility::databases::replicate_new()?;
    transaction::commit()
}
