//! Compares what indexes find on all members, where amcheck can't tell whether they lack entries.
//!
//! The entries of an index with expressions or a predicate were computed once, in the session that
//! wrote the row. So equal rows don't prove that the entries are equal everywhere. Such B-trees,
//! and all hash indexes, are searched for every value that their keys have now. GiST, SP-GiST and
//! GIN indexes are searched once, with a condition that reads them as a whole.

use super::libpq::{self, Connection, Row};
use super::owner::{RIGHTS, Rights};
use super::{LocalGroupError, Result};
use postgres_protocol::escape::escape_identifier;

struct Index {
    name: String,
    /// Queries that count and digest what the index finds. The first one that works is used.
    searches: Vec<String>,
}

/// Returns how many indexes were searched, and the differences between members. An index is skipped
/// if it can't be searched from here, because its functions need a setting or a privilege.
pub(super) fn compare(
    members: &[usize],
    snapshots: &mut [Connection],
) -> Result<(usize, Vec<String>)> {
    let (mut searched, mut differences) = (0, Vec::new());
    if members.len() < 2 {
        return Ok((searched, differences));
    }
    let indexes = list(&mut snapshots[0])
        .map_err(|e| LocalGroupError::of(members[0], "comparing indexes", e))?;
    for index in &indexes {
        let mut searches = index.searches.iter();
        let Some((sql, first)) =
            searches.find_map(|sql| Some((sql, search(&mut snapshots[0], sql).ok()?)))
        else {
            continue;
        };
        searched += 1;
        for (member, snapshot) in members.iter().zip(&mut *snapshots).skip(1) {
            if search(snapshot, sql).is_ok_and(|other| other != first) {
                differences.push(format!(
                    "index {}: a search finds something else on members {} and {member}",
                    index.name, members[0]
                ));
            }
        }
    }
    Ok((searched, differences))
}

/// Indexes that are invalid on this server alone.
const OWN_INVALID: &str = "SELECT format('%I.%I', nspname, relname)
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE NOT (indisvalid OR indcheckxmin) AND relkind = 'i' AND relpersistence <> 't'";
const IS_COPY: &str = "relname ~ '_cc(new|old)[0-9]*$'";

/// Describes what failed runs of REINDEX CONCURRENTLY have left in a database of this member.
pub fn leftovers(
    member: impl std::fmt::Display,
    database: &mut Connection,
) -> libpq::Result<Vec<String>> {
    let rows = database.query(&format!(
        "{OWN_INVALID} AND {IS_COPY} AND NOT EXISTS (
            SELECT FROM pg_stat_progress_create_index
            WHERE coalesce(datname, current_database()) = current_database()) ORDER BY 1"
    ))?;
    let describe = |row: &Row| {
        let index = row.text(0);
        format!("a failed REINDEX CONCURRENTLY has left index {index} on member {member}; drop it")
    };
    Ok(rows.iter().map(describe).collect())
}

/// Describes the indexes of a database that are valid in the group, but not on this member.
pub fn invalid(
    member: impl std::fmt::Display,
    database: &mut Connection,
) -> libpq::Result<Vec<String>> {
    let rows = database.query(&format!(
        "{OWN_INVALID} AND indislive AND NOT indisready AND NOT {IS_COPY} ORDER BY 1"
    ))?;
    let describe = |row: &Row| {
        let index = row.text(0);
        format!("index {index} is not valid on member {member}, which tries to build it again")
    };
    Ok(rows.iter().map(describe).collect())
}

fn search(snapshot: &mut Connection, sql: &str) -> libpq::Result<Vec<Row>> {
    let settings = "SET LOCAL enable_seqscan = off; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off";
    snapshot.query_and_undo(&format!("{settings}; {sql}"))
}

fn list(snapshot: &mut Connection) -> libpq::Result<Vec<Index>> {
    // One row for each key of an index. Names outside of `pg_catalog` come with their schemas.
    let sql = format!(
        "SELECT n.nspname, t.relname, c.relname, pg_get_expr(i.indpred, i.indrelid), \
                      pg_get_indexdef(i.indexrelid, k, true), \
                      m.amname, (SELECT opcname FROM pg_opclass WHERE oid = i.indclass[0]), {RIGHTS}, \
                      (SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) \
                       FROM pg_opclass l JOIN pg_amop ON (amopfamily, amoplefttype, amoprighttype) = (opcfamily, opcintype, opcintype) \
                            JOIN pg_operator o ON o.oid = amopopr \
                       WHERE l.oid = i.indclass[k - 1] AND (m.amname, amopstrategy) IN (('btree', 3), ('hash', 1))) \
               FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_class t ON t.oid = i.indrelid \
                    JOIN pg_namespace n ON n.oid = t.relnamespace JOIN pg_am m ON m.oid = c.relam, generate_series(1, i.indnkeyatts) k \
               WHERE (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL OR m.amname <> 'btree') AND i.indisvalid \
                 AND t.relkind IN ('r', 'm') AND t.relpersistence = 'p' ORDER BY 1, 2, 3, k"
    );
    let rows = snapshot.query(&sql)?;
    let index = |rows: &[Row]| {
        let row = &rows[0];
        let (schema, table, name) = (row.text(0), row.text(1), row.text(2));
        let keys: Vec<_> = rows.iter().map(|row| (row.text(4), row.text(8))).collect();
        let (rights, table) = (
            Rights::parse(row.get(7)),
            format!(
                "ONLY {}.{}",
                escape_identifier(schema),
                escape_identifier(table)
            ),
        );
        let lend = |query: &dyn Fn(&str) -> String| {
            let (first, query) = rights.lend(&table, query);
            format!("{first}; {query}")
        };
        let predicate = row.get(3).unwrap_or("true");
        let count = |condition: &str| {
            let (key, _) = keys[0];
            vec![lend(&|table| {
                format!(
                    "SELECT count(*)::text, '' FROM {table} WHERE ({key}) {condition} AND {predicate}"
                )
            })]
        };
        let searches = match (row.text(5), row.text(6)) {
            _ if rights == Rights::None => Vec::new(),
            ("btree" | "hash", _) => DIGESTS
                .map(|digest| lend(&|table| probe(table, &keys, predicate, digest)))
                .into(),
            ("gist" | "spgist", _) => count("IS NOT NULL"),
            ("gin", "array_ops" | "jsonb_ops" | "jsonb_path_ops") => count("@> '{}'"),
            ("gin", "tsvector_ops") => count("@@ 'a | !a'::tsquery"),
            ("gin", "gin_trgm_ops") => count("LIKE '%'"),
            _ => Vec::new(),
        };
        let name = format!("{}.{}", escape_identifier(schema), escape_identifier(name));
        Index { name, searches }
    };
    let is_same = |a: &Row, b: &Row| (a.text(0), a.text(2)) == (b.text(0), b.text(2));
    Ok(rows.chunk_by(is_same).map(index).collect())
}

/// A digest has no text of a value: equal values may look different, and DISTINCT keeps any one of
/// them. The second one is for types without a hash function.
const DIGESTS: [&str; 2] = ["hash_record_extended(ROW(d.*, f.n), 0)", "hashint8(f.n)"];

/// A query that searches an index for each of its values. Each key has its operator of equality.
fn probe(table: &str, keys: &[(&str, &str)], predicate: &str, digest: &str) -> String {
    let numbered = || keys.iter().enumerate();
    // By itself, a key such as `t.*` would stand for several columns here.
    let values: Vec<String> = numbered()
        .map(|(i, (key, _))| format!("COALESCE({key}) AS v{i}"))
        .collect();
    let equal: Vec<String> = numbered()
        .map(|(i, (key, equals))| format!("({key}) {equals} d.v{i}"))
        .collect();
    let (values, equal) = (values.join(", "), equal.join(" AND "));
    format!(
        "SELECT count(*)::text, sum({digest})::text \
         FROM (SELECT DISTINCT {values} FROM {table} WHERE {predicate}) d, \
         LATERAL (SELECT count(*) AS n FROM {table} WHERE {equal} AND {predicate}) f"
    )
}
