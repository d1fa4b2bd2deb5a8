//! What would stay on each server when replication starts: it is shared, or named.

use super::start_stop::suitable;
use super::visit;
use crate::pg::background::Background;
use crate::pg::databases::{self as pg, TEMPLATE0};
use crate::pg::guard::{PgError, Result};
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

/// Subscribers may lack such a table, and without a key it would take no UPDATE any more.
const WOULD_BE_PUBLISHED: &str = "SELECT string_agg(oid::regclass::text, ', ') FROM pg_class c
    WHERE relpersistence = 'u' AND relkind = 'r' AND (EXISTS (SELECT FROM pg_publication WHERE puballtables)
        OR EXISTS (SELECT FROM pg_partition_ancestors(c.oid) JOIN pg_class a ON a.oid = relid
            WHERE a.oid IN (SELECT prrelid FROM pg_publication_rel)
                OR a.relnamespace IN (SELECT pnnspid FROM pg_publication_namespace))
        OR relnamespace IN (SELECT pnnspid FROM pg_publication_namespace))";

/// A database whose limit is -2 is half dropped.
const DECLARE_OTHERS: &str =
    "SELECT string_agg(format('ALTER DATABASE %I SET pgr.local = on', datname), ';')
    FROM pg_database WHERE datname NOT IN (current_database(), 'template0') AND datconnlimit <> -2";

/// Makes the unlogged relations of this process's database logged, unless they are to be local.
/// The database is not replicated yet.
pub(super) fn make_logged() -> Result<()> {
    if guc::shares_unlogged() {
        if let Some(tables) = query::first(WOULD_BE_PUBLISHED)? {
            let message = format!("unlogged tables would become part of a publication: {tables}");
            return Err(PgError::new("55000", message)
                .detail("Replication makes them logged, and a publication has all logged tables of their schema or their parent.")
                .hint("If they may be published, run ALTER TABLE ... SET LOGGED. Otherwise set \"replication_unlogged_tables\" to \"local\" for this database."));
        }
        for next in [LOG_TABLES, LOG_SEQUENCES] {
            while let Some(statements) = query::first_bytes(next.as_bytes(), None)? {
                query::system(&statements)?;
            }
        }
    }
    suitable::check_logged()
}

/// Notes of all other databases that they are meant to be local, so that `pgr status` does not
/// ask for them. The server has no group yet.
pub(super) fn declare_others() -> Result<()> {
    let statements = query::first_bytes(DECLARE_OTHERS.as_bytes(), None)?;
    statements.map_or(Ok(()), |statements| query::system(&statements))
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
