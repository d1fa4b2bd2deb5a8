//! Checks the tables and B-trees of one member with amcheck: equal rows prove nothing about index
//! entries and XID horizons.
//!
//! The database need not have the extension. Its functions are declared as temporary ones, in a
//! transaction that is rolled back.

use super::libpq::{Connection, Error, Row};
use super::report::Report;

const DECLARE: &str = "SET LOCAL event_triggers = off;
    CREATE FUNCTION pg_temp.check_index(oid, heapallindexed bool) RETURNS void
        LANGUAGE c STRICT AS '$libdir/amcheck', 'bt_index_check';
    CREATE FUNCTION pg_temp.check_table(oid, on_error_stop bool, check_toast bool, skip text, startblock int8, endblock int8,
        OUT blkno int8, OUT offnum int4, OUT attnum int4, OUT msg text) RETURNS SETOF record
        LANGUAGE c AS '$libdir/amcheck', 'verify_heapam'";

/// Expressions and predicates were computed with the settings of the writer, which amcheck lacks.
/// `indexes.rs` has these. The last columns say whether an index compares only values of one length
/// as `bpchar`, and by which operator classes. They are null if it compares none so.
const RELATIONS: &str = "SELECT c.oid, c.oid::regclass::text, relkind = 'i', padded.*
    FROM pg_class c LEFT JOIN pg_index ON indexrelid = c.oid JOIN pg_am m ON m.oid = relam,
      LATERAL (SELECT bool_and(atttypid = opcintype AND atttypmod >= 0),
          string_agg(format('v %s.%I', opcnamespace::regnamespace, opcname), ', ')
        FROM pg_attribute JOIN pg_opclass o ON o.oid = indclass[attnum - 1]
        WHERE attrelid = c.oid AND opcintype = 'bpchar'::regtype) padded
    WHERE (c.oid >= 16384 OR relname ^@ 'pg_largeobject') AND relpersistence <> 't' AND relkind IN ('r', 'm', 't', 'i')
      AND (amname = 'heap' OR amname = 'btree' AND indisvalid AND indexprs IS NULL AND indpred IS NULL) ORDER BY 2";

const RELATIONS_AT_ONCE: usize = 32;

/// SQLSTATEs of damaged data and of a damaged index.
const FAULTS: [&str; 2] = ["XX001", "XX002"];

/// amcheck refuses a B-tree that may deduplicate if a new one with its operator classes may not.
/// That holds for those on `bpchar` that a release before 18.7 has built.
const IS_OUTDATED: &str = "CREATE FUNCTION pg_temp.metapage(text, OUT int4, OUT int4, OUT int8, OUT int8, OUT int8, OUT int8,
        OUT int8, OUT float8, OUT deduplicates bool) LANGUAGE c STRICT AS '$libdir/pageinspect', 'bt_metap';
    CREATE TEMPORARY TABLE probe (v bpchar);
    CREATE INDEX fresh ON pg_temp.probe ($2);
    SELECT FROM pg_temp.metapage($1::regclass::text) old, pg_temp.metapage('pg_temp.fresh') fresh
    WHERE old.deduplicates AND NOT fresh.deduplicates";
const OUTDATED: &str = "it was built before PostgreSQL 18.7";

/// Queries of a relation's OID that return a row for a fault, or raise an error.
const INDEX: &str = "SELECT '' FROM pg_temp.check_index($1, true) OFFSET 1";
const TABLE: &str = "SELECT format('relfrozenxid %s or relminmxid %s is in the future, or older than that of the database', relfrozenxid, relminmxid)
    FROM pg_class c, pg_database WHERE c.oid = $1 AND datname = current_database()
      AND (age(relfrozenxid) NOT BETWEEN 0 AND age(datfrozenxid) OR mxid_age(relminmxid) NOT BETWEEN 0 AND mxid_age(datminmxid))
    UNION ALL SELECT format('row (%s,%s): %s', blkno, offnum, msg) FROM pg_temp.check_table($1, true, false, 'none', NULL, NULL)
    LIMIT 1";

/// Adds the faults of a member to the report, and what could not be checked.
pub(super) fn check(member: usize, client: &mut Connection, report: &mut Report) {
    if let Err(error) = check_all(member, client, report) {
        report.unchecked.push(format!(
            "indexes and XID horizons of member {member}: {error}"
        ));
    }
}

fn check_all(member: usize, client: &mut Connection, report: &mut Report) -> Result<(), Error> {
    client.execute("BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE")?;
    client.execute(DECLARE)?;
    for some in client.query(RELATIONS)?.chunks(RELATIONS_AT_ONCE) {
        // Nearly all are sound, and a query costs more than the check of a small one.
        let queries = Vec::from_iter(
            some.iter()
                .map(|relation| format!("({})", query(relation).1)),
        );
        let faults = client.query_and_undo(&queries.join(" UNION ALL "));
        if !faults.is_ok_and(|faults| faults.is_empty()) {
            some.iter()
                .for_each(|relation| check_one(member, client, relation, report));
        }
    }
    client.execute("ROLLBACK")
}

/// The kind of a relation, and the query that checks it.
fn query(relation: &Row) -> (&'static str, String) {
    let (kind, query) = if relation.is_true(2) {
        ("index", INDEX)
    } else {
        ("table", TABLE)
    };
    (
        kind,
        query.replace("$1", &format!("{}::oid", relation.text(0))),
    )
}

fn check_one(member: usize, client: &mut Connection, relation: &Row, report: &mut Report) {
    let ((kind, query), name) = (query(relation), relation.text(1));
    let (list, text) = match client.query_and_undo(&query).as_deref() {
        Ok([]) => return,
        Ok([fault, ..]) => (&mut report.differences, fault.text(0).to_owned()),
        Err(e) if e.is_any(&FAULTS) && is_outdated(client, relation) => match relation.is_true(3) {
            true => (
                &mut report.unchecked,
                format!("{OUTDATED}, so amcheck refuses it until you run REINDEX"),
            ),
            false => (
                &mut report.differences,
                format!("{OUTDATED}, and may have wrong trailing spaces; run REINDEX"),
            ),
        },
        Err(e) if e.is_any(&FAULTS) => (&mut report.differences, e.to_string()),
        Err(e) => (&mut report.unchecked, e.to_string()),
    };
    list.push(format!("{kind} {name} on member {member}: {text}"));
}

fn is_outdated(client: &mut Connection, index: &Row) -> bool {
    index.get(4).is_some_and(|classes| {
        let query = (IS_OUTDATED.replace("$1", index.text(0))).replace("$2", classes);
        (client.query_and_undo(&query)).is_ok_and(|rows| !rows.is_empty())
    })
}
