//! What a member replicates, and what it keeps for itself.

use super::libpq::{Connection, Result};

/// Databases that are not replicated may lack `pg_stat_replication_databases`.
const DATABASES: &str =
    "SELECT datname, datallowconn, datname = current_database(), datname = g.database OR EXISTS (
        SELECT FROM pg_shdepend m WHERE (m.classid, m.objid, m.deptype) = (d.tableoid, d.oid, 'g')),
        EXISTS (SELECT FROM pg_db_role_setting WHERE (setdatabase, setrole) = (d.oid, 0) AND 'pgr.local=on' = ANY (setconfig))
        OR EXISTS (SELECT FROM pg_settings, string_to_table(setting, ',') listed
            WHERE name = 'replication_local_databases' AND btrim(btrim(listed), '\"') = datname)
    FROM pg_database d, pg_stat_get_replication_group() g ORDER BY 1";

/// The unlogged relations with their cure, less the sequences that follow their tables.
const UNLOGGED: &str = "SELECT format('unlogged %s %s in database %I; ALTER %s ... SET LOGGED shares it',
        kind, oid::regclass, current_database(), upper(kind))
    FROM pg_class c, CAST(CASE relkind WHEN 'r' THEN 'table' WHEN 'S' THEN 'sequence' END AS text) kind
    WHERE relpersistence = 'u' AND kind IS NOT NULL AND NOT EXISTS (
        SELECT FROM pg_depend JOIN pg_class t ON (refclassid, refobjid) = (t.tableoid, t.oid)
        WHERE (classid, objid, c.relkind, t.relpersistence) = (c.tableoid, c.oid, 'S', 'u') AND deptype IN ('a', 'i'))
    ORDER BY 1";

/// Databases that let administrators in while their member is closed.
pub const FOR_MAINTENANCE: [&str; 2] = ["postgres", "template1"];

/// Most databases that a quick look enters.
const ENTERED_MAX: usize = 100;

/// A database of a member.
pub struct Database {
    /// Its name.
    pub name: String,
    /// Whether it allows connections.
    pub takes_connections: bool,
    /// Whether the connection that has asked is in it.
    pub is_current: bool,
    /// Whether it belongs to the group.
    pub is_replicated: bool,
    /// Whether an administrator has said that it is meant to be local.
    pub is_declared_local: bool,
}

impl Database {
    /// Whether it may differ between members. Nobody changes `template0`.
    #[must_use]
    pub fn is_local(&self) -> bool {
        !self.is_replicated && (self.takes_connections || self.name != "template0")
    }

    /// Runs `work` in it, unless it is local or takes no connections. The outer error is that of
    /// the login.
    pub fn enter(
        &self,
        member: &mut Connection,
        work: impl FnOnce(&mut Connection) -> Result<()>,
    ) -> Result<Result<()>> {
        Ok(match self {
            _ if self.is_local() => Ok(()),
            _ if self.is_current => work(member),
            _ if self.takes_connections => {
                let way = member.same_server().with("dbname", &self.name);
                work(&mut Connection::open_at_once(&way)?)
            }
            _ => Ok(()),
        })
    }
}

/// All databases of a member.
pub fn databases(member: &mut Connection) -> Result<Vec<Database>> {
    let rows = member.query(DATABASES)?;
    let all = rows.iter().map(|row| Database {
        name: row.text(0).to_owned(),
        takes_connections: row.is_true(1),
        is_current: row.is_true(2),
        is_replicated: row.is_true(3),
        is_declared_local: row.is_true(4),
    });
    Ok(all.collect())
}

/// Describes the tables of a replicated database that have other rows on each member.
pub fn local_tables(database: &mut Connection) -> Result<Vec<String>> {
    Ok(database
        .query(UNLOGGED)?
        .iter()
        .map(|row| row.text(0).to_owned())
        .collect())
}

/// What `look` finds in the databases that [`visit`] enters.
pub fn in_all(
    member: &mut Connection,
    look: impl Fn(&mut Connection) -> Result<Vec<String>>,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    visit(member, |database| {
        look(database).map(|more| found.extend(more))
    })?;
    Ok(found)
}

/// Runs `work` in the replicated databases of a member. It enters only those that let this user in,
/// and no others if there are very many.
pub fn visit(
    member: &mut Connection,
    mut work: impl FnMut(&mut Connection) -> Result<()>,
) -> Result<()> {
    let all = databases(member)?;
    let enters = all.len() <= ENTERED_MAX;
    for database in all.iter().filter(|database| enters || database.is_current) {
        database.enter(member, &mut work).unwrap_or(Ok(()))?;
    }
    Ok(())
}
