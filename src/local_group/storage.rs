//! Checks the tables and B-trees of one member with amcheck: equal rows prove nothing about index entries and XID horizons.
//!
//! The database need not have the extension. Its functions are declared as temporary ones, in a transaction that is rolled
//! back.

use super::db_error;
use super::verify::Report;
use postgres::error::SqlState;
use postgres::{Client, Error, IsolationLevel};

const DECLARE: &str = "SET LOCAL event_triggers = off;
    CREATE FUNCTION pg_temp.check_index(oid, heapallindexed bool) RETURNS void
        LANGUAGE c STRICT AS '$libdir/amcheck', 'bt_index_check';
    CREATE FUNCTION pg_temp.check_table(oid, on_error_stop bool, check_toast bool, skip text, startblock int8, endblock int8,
        OUT blkno int8, OUT offnum int4, OUT attnum int4, OUT msg text) RETURNS SETOF record
        LANGUAGE c AS '$libdir/amcheck', 'verify_heapam'";

/// Expressions and predicates were computed with the settings of the writer, which amcheck lacks. `indexes.rs` has these.
const RELATIONS: &str = "SELECT c.oid, c.oid::regclass::text, relkind = 'i'
    FROM pg_class c LEFT JOIN pg_index ON indexrelid = c.oid JOIN pg_am m ON m.oid = relam
    WHERE (c.oid >= 16384 OR relname ^@ 'pg_largeobject') AND relpersistence <> 't' AND relkind IN ('r', 'm', 't', 'i')
      AND (amname = 'heap' OR amname = 'btree' AND indisvalid AND indexprs IS NULL AND indpred IS NULL) ORDER BY 2";

/// Queries that return a row for a fault, or raise an error.
const INDEX: &str = "SELECT '' FROM pg_temp.check_index($1, true) OFFSET 1";
const TABLE: &str = "SELECT format('relfrozenxid %s or relminmxid %s is in the future, or older than that of the database', relfrozenxid, relminmxid)
    FROM pg_class c, pg_database WHERE c.oid = $1 AND datname = current_database()
      AND (age(relfrozenxid) NOT BETWEEN 0 AND age(datfrozenxid) OR mxid_age(relminmxid) NOT BETWEEN 0 AND mxid_age(datminmxid))
    UNION ALL SELECT format('row (%s,%s): %s', blkno, offnum, msg) FROM pg_temp.check_table($1, true, false, 'none', NULL, NULL)
    LIMIT 1";

/// Adds the faults of a member to the report, and what could not be checked.
pub(super) fn check(member: usize, client: &mut Client, report: &mut Report) {
    if let Err(error) = check_all(member, client, report) {
        let why = db_error(&error);
        report.unchecked.push(format!(
            "indexes and XID horizons of member {member}: {why}"
        ));
    }
}

fn check_all(member: usize, client: &mut Client, report: &mut Report) -> Result<(), Error> {
    let builder = client.build_transaction().read_only(false);
    let mut transaction = builder
        .isolation_level(IsolationLevel::ReadCommitted)
        .start()?;
    transaction.batch_execute(DECLARE)?;
    let (index, table) = (transaction.prepare(INDEX)?, transaction.prepare(TABLE)?);
    let is_fault =
        |code: &SqlState| [SqlState::DATA_CORRUPTED, SqlState::INDEX_CORRUPTED].contains(code);
    for relation in transaction.query(RELATIONS, &[])? {
        let (oid, name): (u32, &str) = (relation.get(0), relation.get(1));
        let (kind, query) = if relation.get(2) {
            ("index", &index)
        } else {
            ("table", &table)
        };
        let (list, text) = match transaction.transaction()?.query_opt(query, &[&oid]) {
            Ok(None) => continue,
            Ok(Some(fault)) => (&mut report.differences, fault.get(0)),
            Err(e) if e.code().is_some_and(is_fault) => (&mut report.differences, db_error(&e)),
            Err(e) => (&mut report.unchecked, db_error(&e)),
        };
        list.push(format!("{kind} {name} on member {member}: {text}"));
    }
    transaction.rollback()
}
