//! Compares what indexes find on all members, where amcheck can't tell whether they lack entries.
//!
//! The entries of an index with expressions or a predicate were computed once, in the session that
//! wrote the row. So equal rows don't prove that the entries are equal everywhere. Such B-trees, and
//! all hash indexes, are searched for every value that their keys have now. GiST, SP-GiST and GIN
//! indexes are searched once, with a condition that reads them as a whole.

use super::group::quote;
use super::{LocalGroupError, Result, db_error};
use postgres::Transaction;

struct Index {
    name: String,
    /// Queries that count and digest what the index finds. The first one that works is used.
    searches: Vec<String>,
}

/// Returns how many indexes were searched, and the differences between members. An index is skipped
/// if it can't be searched from here, because its functions need a setting.
pub(super) fn compare(
    members: &[usize],
    snapshots: &mut [Transaction<'_>],
) -> Result<(usize, Vec<String>)> {
    let (mut searched, mut differences) = (0, Vec::new());
    if members.len() < 2 {
        return Ok((searched, differences));
    }
    let indexes = list(&mut snapshots[0])
        .map_err(|e| LocalGroupError::of(members[0], "comparing indexes", db_error(&e)))?;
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

fn search(
    snapshot: &mut Transaction<'_>,
    sql: &str,
) -> std::result::Result<String, postgres::Error> {
    let mut savepoint = snapshot.transaction()?;
    // Operators of extensions, and names in users' functions, are usually in `public`.
    savepoint.batch_execute("SET LOCAL search_path = public; SET LOCAL enable_seqscan = off; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off")?;
    let found = savepoint.query_one(sql, &[])?.get(0);
    savepoint.rollback()?;
    Ok(found)
}

fn list(snapshot: &mut Transaction<'_>) -> std::result::Result<Vec<Index>, postgres::Error> {
    let sql = "SELECT n.nspname, t.relname, c.relname, pg_get_expr(i.indpred, i.indrelid), \
                      (SELECT array_agg(pg_get_indexdef(i.indexrelid, k, true) ORDER BY k) FROM generate_series(1, i.indnkeyatts) k), \
                      m.amname, (SELECT opcname FROM pg_opclass WHERE oid = i.indclass[0]) \
               FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_class t ON t.oid = i.indrelid \
                    JOIN pg_namespace n ON n.oid = t.relnamespace JOIN pg_am m ON m.oid = c.relam \
               WHERE (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL OR m.amname <> 'btree') AND i.indisvalid \
                 AND t.relkind IN ('r', 'm') AND t.relpersistence = 'p' ORDER BY 1, 2, 3";
    let rows = snapshot.query(sql, &[])?;
    let index = |row: &postgres::Row| {
        let (schema, table, name): (&str, &str, &str) = (row.get(0), row.get(1), row.get(2));
        let predicate: Option<String> = row.get(3);
        let keys: Vec<String> = row.get(4);
        let table = format!("ONLY {}.{}", quote(schema), quote(table));
        let predicate = predicate.unwrap_or_else(|| "true".into());
        let count = |condition: &str| {
            let key = &keys[0];
            vec![format!(
                "SELECT count(*)::text FROM {table} WHERE ({key}) {condition} AND {predicate}"
            )]
        };
        let searches = match (row.get(5), row.get(6)) {
            ("btree" | "hash", _) => probes(&table, &keys, &predicate),
            ("gist" | "spgist", _) => count("IS NOT NULL"),
            ("gin", "array_ops" | "jsonb_ops" | "jsonb_path_ops") => count("@> '{}'"),
            ("gin", "tsvector_ops") => count("@@ 'a | !a'::tsquery"),
            ("gin", "gin_trgm_ops") => count("LIKE '%'"),
            _ => Vec::new(),
        };
        let name = format!("{}.{}", quote(schema), quote(name));
        Index { name, searches }
    };
    Ok(rows.iter().map(index).collect())
}

/// Queries that search an index for each of its values. The digest has no text of a value: equal values may look
/// different, and DISTINCT keeps any one of them. The second query is for types without a hash function.
fn probes(table: &str, keys: &[String], predicate: &str) -> Vec<String> {
    let numbered = || keys.iter().enumerate();
    let values: Vec<String> = numbered()
        .map(|(i, key)| format!("({key}) AS v{i}"))
        .collect();
    let equal: Vec<String> = numbered()
        .map(|(i, key)| format!("({key}) = d.v{i}"))
        .collect();
    let (values, equal) = (values.join(", "), equal.join(" AND "));
    let query = |digest| {
        format!(
            "SELECT format('%s %s', count(*), sum({digest})) \
             FROM (SELECT DISTINCT {values} FROM {table} WHERE {predicate}) d, \
             LATERAL (SELECT count(*) AS n FROM {table} WHERE {equal} AND {predicate}) f"
        )
    };
    vec![
        query("hash_record_extended(ROW(d.*, f.n), 0)"),
        query("hashint8(f.n)"),
    ]
}
