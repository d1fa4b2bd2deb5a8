//! Gives indexes the OIDs that they have on the member that leads.
//!
//! A schema change names an index by its OID. Release 0.1.0 had no schema changes, and gave an
//! index another OID on the member that ran REINDEX CONCURRENTLY. So the group settles the OIDs
//! once.

use crate::capture::message;
use crate::capture::scope::{self, Scope};
use crate::pg::guard::{Result, internal};
use crate::pg::schema::{self, Object};
use crate::pg::{elog, query, shmem, sys};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::atomic::Ordering;

/// All columns with OIDs of indexes: catalog, column, and a condition for its rows.
const COLUMNS: [(&str, &str, &str); 12] = [
    ("pg_class", "oid", "true"),
    ("pg_attribute", "attrelid", "true"),
    ("pg_index", "indexrelid", "true"),
    ("pg_constraint", "conindid", "true"),
    ("pg_trigger", "tgconstrindid", "true"),
    ("pg_inherits", "inhrelid", "true"),
    ("pg_inherits", "inhparent", "true"),
    ("pg_statistic", "starelid", "true"),
    ("pg_depend", "objid", "classid = 1259"),
    ("pg_depend", "refobjid", "refclassid = 1259"),
    ("pg_description", "objoid", "classoid = 1259"),
    ("pg_seclabel", "objoid", "classoid = 1259"),
];
const _: () = assert!(sys::RelationRelationId == 1259);

/// No OID of an index is so high. While OIDs are exchanged, old ones are moved up by this much.
const APART: &str = "2147483648";

thread_local! {
    /// Whether the current transaction has settled the OIDs.
    static SETTLES: Cell<bool> = const { Cell::new(false) };
}

/// Lists all permanent indexes of the database, a line each: its OID, that of its table, and its
/// name in hexadecimal.
const INDEXES: &str = "
SELECT string_agg(concat_ws(' ', i.indexrelid, i.indrelid, encode(convert_to(c.relname::text, getdatabaseencoding()), 'hex')), E'\\n')
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE i.indrelid >= 16384 AND c.relpersistence <> 't' AND c.relname !~ '_cc(new|old)[0-9]*$'";

/// The tables of these indexes.
const INDEXED: &str = "
SELECT string_agg(DISTINCT i.indrelid::text, ' ') FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid
WHERE i.indrelid >= 16384 AND c.relpersistence <> 't'";

/// Tells the other members which OIDs indexes have here.
pub(super) fn tell() -> Result<()> {
    // With these locks, the transaction fails if another member drops an index before it.
    let tables = query::first(INDEXED)?.unwrap_or_default();
    scope::begin(Scope::Schema);
    for oid in tables.split_whitespace() {
        let object = Object {
            class: sys::RelationRelationId,
            oid: oid.parse().expect("an OID"),
        };
        schema::lock(object, sys::AccessShareLock as i32)?;
    }
    scope::end();
    match query::first(INDEXES)? {
        Some(list) => message::index_oids(list.as_bytes()),
        None => Ok(()),
    }
}

/// Called when all members have the OIDs of the one that leads.
pub(super) fn settled() {
    shmem::server()
        .has_unsettled_indexes
        .store(0, Ordering::SeqCst);
}

/// Called after a commit.
pub fn committed() {
    if SETTLES.take() {
        settled();
    }
}

/// Gives the indexes of a list the OIDs there. The list is that of `INDEXES`. `note` gets each
/// table before it is locked.
pub fn adopt(list: &[u8], note: impl Fn(u32)) -> Result<()> {
    SETTLES.set(true);
    let Some(differing) = query::first(&differing(list)?)? else {
        return Ok(());
    };
    let (mut pairs, mut tables) = (Vec::new(), BTreeSet::new());
    for line in differing.lines() {
        let [old, new, table, holder] = numbers(line)?;
        pairs.push(format!("({old}::oid, {new}::oid)"));
        tables.extend([table, holder]);
    }
    // Sessions that use the indexes must give way.
    for table in &tables {
        note(*table);
        let object = Object {
            class: sys::RelationRelationId,
            oid: *table,
        };
        schema::lock(object, sys::AccessExclusiveLock as i32)?;
    }
    if let Err(error) = query::system_apart(&changes(&pairs.join(", "), &tables)) {
        let message = format!("indexes keep OIDs that other members don't know: {error}");
        elog::log(sys::WARNING, &message);
    }
    Ok(())
}

/// The numbers of a line. They become part of a query, so nothing else may be there.
fn numbers<const N: usize>(line: &str) -> Result<[u32; N]> {
    let numbers: Option<Vec<u32>> = line.split(' ').map(|n| n.parse().ok()).collect();
    let numbers = numbers.and_then(|n| n.try_into().ok());
    numbers.ok_or_else(|| internal("the list of indexes is damaged"))
}

/// A query for the indexes that have another OID here. Each line has the OID here, that of the
/// list, the index's table, and the table whose TOAST table that is.
fn differing(list: &[u8]) -> Result<String> {
    let damaged = || internal("the list of indexes is damaged");
    let mut wanted = Vec::new();
    for line in std::str::from_utf8(list).map_err(|_| damaged())?.lines() {
        let (oids, name) = line.rsplit_once(' ').ok_or_else(damaged)?;
        let [oid, table] = numbers(oids)?;
        if !name.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(damaged());
        }
        wanted.push(format!("({oid}::oid, {table}::oid, '{name}')"));
    }
    // An OID that another object has here stays there.
    Ok(format!(
        "WITH wanted(oid, relation, name) AS (VALUES {}),
         found AS MATERIALIZED (
             SELECT i.indexrelid AS old, w.oid AS new, i.indrelid, coalesce(t.oid, i.indrelid) AS holder
             FROM wanted w JOIN pg_index i ON i.indrelid = w.relation AND i.indexrelid <> w.oid
                  JOIN pg_class c ON c.oid = i.indexrelid AND encode(convert_to(c.relname::text, getdatabaseencoding()), 'hex') = w.name
                  LEFT JOIN pg_class t ON t.reltoastrelid = i.indrelid)
         SELECT string_agg(concat_ws(' ', old, new, indrelid, holder), E'\\n') FROM found
         WHERE NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = new AND c.oid NOT IN (SELECT old FROM found))",
        wanted.join(", ")
    ))
}

/// Statements that exchange OIDs. An old one may be the new one of another index.
fn changes(pairs: &str, tables: &BTreeSet<u32>) -> String {
    let mut sql = String::new();
    for (catalog, column, condition) in COLUMNS {
        let _ = write!(
            sql,
            "UPDATE pg_catalog.{catalog} SET {column} = ({column}::int8 + {APART})::oid
             FROM (VALUES {pairs}) p(old, new) WHERE {column} = p.old AND {condition};
             UPDATE pg_catalog.{catalog} SET {column} = p.new
             FROM (VALUES {pairs}) p(old, new) WHERE {column} = (p.old::int8 + {APART})::oid AND {condition};"
        );
    }
    // This no-op UPDATE invalidates the relcache, so backends reload the index OIDs.
    for table in tables {
        let _ = write!(
            sql,
            "UPDATE pg_catalog.pg_class SET relhasindex = relhasindex WHERE oid = {table};"
        );
    }
    sql
}
