//! What would stay on each server when replication starts: it is shared, or named.

use super::start_stop::suitable;
use super::visit;
use crate::pg::background::Background;
use crate::pg::databases::{self as pg, TEMPLATE0};
use crate::pg::guard::Result;
use crate::pg::{backend, elog, guc, query, sys};
use crate::process::databases;

/// The number of unlogged tables, and the first names.
const UNLOGGED: &str = "SELECT string_agg(name, ', ' ORDER BY name) || CASE WHEN min(n) > 10 THEN format(' and %s more', min(n) - 10) ELSE '' END
    FROM (SELECT oid::regclass::text AS name, count(*) OVER () AS n FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY 1 LIMIT 10) t";

/// Statements for the unlogged tables that refer to no other unlogged one. Their sequences follow.
const LOG_TABLES: &str =
    "SELECT string_agg(format('ALTER TABLE %s SET LOGGED', c.oid::regclass), ';')
    FROM pg_class c WHERE relpersistence = 'u' AND relkind = 'r' AND NOT EXISTS (
        SELECT FROM pg_constraint k JOIN pg_class p ON p.oid = k.confrelid
        WHERE k.conrelid = c.oid AND p.oid <> c.oid AND p.relpersistence = 'u')";
const LOG_SEQUENCES: &str =
    "SELECT string_agg(format('ALTER SEQUENCE %s SET LOGGED', oid::regclass), ';')
    FROM pg_class WHERE relpersistence = 'u' AND relkind = 'S'";

/// Makes the unlogged relations of this process's database logged, unless they are to be local.
/// The database is not replicated yet.
pub(super) fn make_logged() -> Result<()> {
    if guc::shares_unlogged() != Some(false) {
        for next in [LOG_TABLES, LOG_SEQUENCES] {
            while let Some(statements) = query::first_bytes(next.as_bytes(), None)? {
                query::system(&statements)?;
            }
        }
    }
    suitable::check_logged()
}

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
