//! Names what stays on each server when replication starts.

use super::visit;
use crate::pg::background::Background;
use crate::pg::databases::{self as pg, TEMPLATE0};
use crate::pg::guard::Result;
use crate::pg::{backend, elog, query, sys};
use crate::process::databases;

/// The number of unlogged tables, and the first names.
const UNLOGGED: &str = "SELECT string_agg(name, ', ' ORDER BY name) || CASE WHEN min(n) > 10 THEN format(' and %s more', min(n) - 10) ELSE '' END
    FROM (SELECT oid::regclass::text AS name, count(*) OVER () AS n FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1 LIMIT 10) t";

/// Lists the unlogged tables of this process's database. Empty if there are none.
pub(super) fn unlogged_tables() -> Result<String> {
    query::first(UNLOGGED).map(Option::unwrap_or_default)
}

/// Warns of the databases that are not replicated, and of unlogged tables in the others.
pub fn warn() -> Result<()> {
    for oid in pg::oids()?.into_iter().filter(|oid| *oid != TEMPLATE0) {
        let Some(name) = backend::database_name(oid)? else {
            continue;
        };
        if !databases::is_replicated(oid) {
            elog::log(
                sys::WARNING,
                &format!("database \"{name}\" is not replicated: each member has its own"),
            );
            continue;
        }
        let tables = match oid == backend::database() {
            true => unlogged_tables()?,
            false => visit::run(Background::UnloggedLister, oid)?,
        };
        if !tables.is_empty() {
            let message = format!(
                "unlogged tables of database \"{name}\" are not replicated until ALTER TABLE ... SET LOGGED: {tables}"
            );
            elog::log(sys::WARNING, &message);
        }
    }
    Ok(())
}
