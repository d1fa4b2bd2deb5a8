//! Compares the two ends, and carries over what logical replication does not.

use super::end::MoveSide;
use local_group::{LocalGroupError, Result};
use postgres_protocol::escape::escape_literal;

/// The tables that a publication of all tables has, but for those of the move.
pub const TABLES: &str = "SELECT oid::regclass FROM pg_class
    WHERE relkind = 'r' AND relpersistence = 'p' AND oid >= 16384
    AND relnamespace::regnamespace::text <> 'pgr_move'";

/// Counts and hashes the rows that each session sees, in whatever order they come.
pub fn compare(from: &mut MoveSide, to: &mut MoveSide) -> Result<()> {
    let tables = from.list(TABLES)?;
    let (mut rows, mut different) = (0, Vec::new());
    for table in tables.iter().map(String::as_str).chain(["pg_largeobject"]) {
        let sql = format!(
            "SELECT count(*), sum(('x' || md5(convert_to(ROW(t.*)::text, 'UTF8')))::bit(64)::int8)
             FROM ONLY {table} t"
        );
        let (here, there) = (&from.query(&sql)?[0], &to.query(&sql)?[0]);
        rows += here.number::<u64>(0).unwrap_or_default();
        if (here.text(0), here.text(1)) != (there.text(0), there.text(1)) {
            different.push(format!(
                "{table} ({} and {} rows)",
                here.text(0),
                there.text(0)
            ));
        }
    }
    if !different.is_empty() {
        return Err(LocalGroupError::new("DIFFERENT", different.join(", ")));
    }
    outln!("identical: {} tables, {rows} rows", tables.len());
    Ok(())
}

pub fn carry_sequences(from: &mut MoveSide, to: &mut MoveSide) -> Result<()> {
    let all = "SELECT oid::regclass FROM pg_class WHERE relkind = 'S' AND relpersistence <> 't'";
    let read = |name: &String| {
        let call = "format('SELECT setval(%L, %L, %L)'";
        format!(
            "SELECT {call}, {}, last_value, is_called) FROM {name}",
            escape_literal(name)
        )
    };
    // Clients wait meanwhile, so many share a round trip.
    for names in from.list(all)?.chunks(100) {
        let calls = from.list(&Vec::from_iter(names.iter().map(read)).join(" UNION ALL "))?;
        to.execute(&calls.join(";"))?;
    }
    Ok(())
}

/// Fills the materialized views that are filled at the source, each after those that it reads.
pub fn refresh_views(from: &mut MoveSide, to: &mut MoveSide) -> Result<()> {
    let in_order = "WITH RECURSIVE reads(reader, source, depth) AS (
            SELECT oid, oid, 0 FROM pg_class WHERE relkind = 'm' AND relispopulated
            UNION SELECT reader, refobjid, depth + 1 FROM reads
            JOIN pg_rewrite r ON (ev_class, ev_type) = (source, '1')
            JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid)
            WHERE refclassid = 'pg_class'::regclass AND refobjid <> source AND depth < 1000)
        SELECT reader::regclass FROM reads GROUP BY reader ORDER BY max(depth)";
    for view in from.list(in_order)? {
        to.execute(&format!("REFRESH MATERIALIZED VIEW {view}"))?;
    }
    Ok(())
}
