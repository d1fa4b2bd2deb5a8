//! Rows without an identity are found by the indexes that their origin may have used.

use super::{quiet_group, value};

const READ: &str = "seq_tup_read + idx_tup_fetch";
const ROWS: i64 = 5000;

fn counted(table: &str, what: &str) -> String {
    format!("SELECT {what} FROM pg_stat_user_tables WHERE relname = '{table}'")
}

/// A table whose column `v` has this expression of `g`, with one index.
fn table(name: &str, value: &str, index: &str) -> String {
    format!(
        "CREATE TABLE {name} WITH (autovacuum_enabled = off) AS
            SELECT g AS id, {value} AS v, 0 AS n FROM generate_series(1, {ROWS}) g;
        CREATE INDEX ON {name} {index};"
    )
}

#[test]
fn a_row_without_a_key_is_found_by_an_index_that_tells_it_apart() {
    // There are no statistics. `low` tells half of the rows apart, and `high` the other half.
    let init = "CREATE TABLE t (kind int4, state int4, low int4, high int4, n int4) WITH (autovacuum_enabled = off);
        CREATE INDEX ON t (kind, state); CREATE INDEX ON t USING hash (high); CREATE INDEX ON t (low);
        INSERT INTO t SELECT g % 2, 0, least(g, 10000), CASE WHEN g >= 10000 THEN g END, 0 FROM generate_series(1, 20000) g";
    let group = quiet_group("size-keyless", init);
    let second = group.member(2).expect("member");
    let mut client = group.client(1);
    for i in 1..=10 {
        for column in [format!("low = 9000 + {i}"), format!("high = 19000 + {i}")] {
            let sql = format!("UPDATE t SET n = 1 WHERE {column}");
            client.batch_execute(&sql).expect(&sql);
        }
    }
    group.await_own(second, &counted("t", "n_tup_upd"), 20);
    let read = value(&group, 2, &counted("t", READ));
    assert!(read < 1000, "{read} rows were read for 20 updates");
    // Indexes take over in the middle of a run, among equal rows, and find rows of the same
    // transaction. For the last rows all of them are poor.
    for sql in [
        "INSERT INTO t SELECT 0, 0, -g / 3, NULL, 0 FROM generate_series(1, 60) g; UPDATE t SET n = n + 1 WHERE low < 0;
         UPDATE t SET state = 1 WHERE high % 100 = 0 OR low % 100 = 1; DELETE FROM t WHERE low < -10",
        "INSERT INTO t SELECT 0, 0, 10000, NULL, g / 2 FROM generate_series(1, 400) g",
        "UPDATE t SET n = n + 1 WHERE low = 10000 AND high IS NULL AND n % 50 < 2",
        "DELETE FROM t WHERE ctid IN (SELECT min(ctid) FROM t WHERE high IS NULL AND n > 190 GROUP BY n)",
    ] {
        client.batch_execute(sql).expect(sql);
    }
    group.assert_identical();
}

#[test]
fn an_index_of_any_kind_spares_the_scan() {
    let kinds = [
        ("'Name' || g", "(lower(v))"),
        ("jsonb_build_object('id', g)", "(((v ->> 'id')::int4))"),
        ("g", "(v) WHERE n < 100"),
        ("g", "(v) WHERE is_open(n)"),
        ("g % 1000", "((1000000 / v)) WHERE v <> 0"),
        ("NULL::text", "(lower(v), id)"),
        ("md5(g::text)", "USING hash (upper(v))"),
        ("ARRAY[g, 1]", "USING gin (v)"),
        (
            "jsonb_build_object('id', g)",
            "USING gin (v jsonb_path_ops)",
        ),
        ("md5(g::text)", "USING gin (v gin_trgm_ops)"),
        ("int4range(g, g + 2)", "USING gist (v)"),
        ("int4multirange(int4range(g, g + 2))", "USING gist (v)"),
        ("span(g, g + 2)", "USING gist (v)"),
        ("point(g, 1)", "USING gist (v)"),
        ("'n' || g", "USING spgist (v)"),
        (
            "repeat('x', 400)",
            "USING brin (id) WITH (pages_per_range = 1)",
        ),
    ];
    let mut init = "CREATE EXTENSION pg_trgm; CREATE TYPE span AS RANGE (subtype = float8);
        CREATE FUNCTION is_open(n int4) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n < 100; END';"
        .to_owned();
    let names = Vec::from_iter((0..kinds.len()).map(|nth| format!("t{nth}")));
    for (name, (value, index)) in names.iter().zip(kinds) {
        init += &table(name, value, index);
    }
    let group = quiet_group("size-probes", &init);
    let second = group.member(2).expect("member");
    for name in &names {
        // A scan begins where the last one has ended, so these are far from there.
        for id in [4900, 4800, 4700, 4600, 4500] {
            group.execute(1, &format!("UPDATE {name} SET n = 1 WHERE id = {id}"));
        }
        group.execute(1, &format!("DELETE FROM {name} WHERE id = 4400"));
    }
    for (name, kind) in names.iter().zip(kinds) {
        group.await_own(second, &counted(name, "n_tup_del"), 1);
        let read = value(&group, 2, &counted(name, READ));
        assert!(read < ROWS / 5, "{kind:?}: {read} rows were read");
    }
    for name in &names {
        // Equal rows, rows of the same transaction, rows that leave a partial index or never were
        // in it, and so many that a scan is better.
        let sql = format!(
            "INSERT INTO {name} SELECT t.* FROM {name} t, generate_series(1, 3) WHERE id IN (7, 1000);
            UPDATE {name} SET n = 100 WHERE id IN (7, 8, 1000); UPDATE {name} SET n = n + 1 WHERE id < 12;
            DELETE FROM {name} WHERE ctid IN (SELECT min(ctid) FROM {name} WHERE id IN (7, 1000) GROUP BY id)"
        );
        group.execute(1, &sql);
        group.execute(2, &format!("UPDATE {name} SET n = n + 1 WHERE id % 4 = 0"));
    }
    group.assert_identical();
}

#[test]
fn probes_that_read_many_pages_give_way_to_a_scan() {
    let document =
        "jsonb_build_object('id', g, 'kind', g % 33, 'user', md5(g::text), 'app', 'shop')";
    let init = table("events", document, "USING gin (v)")
        + "INSERT INTO events SELECT id + 10000 * g, v || jsonb_build_object('id', id + 10000 * g), 0
            FROM events, generate_series(1, 9) g; ANALYZE events";
    let group = quiet_group("size-probe-pages", &init);
    let changed = "SELECT count(*) FROM events WHERE n = 1";
    group.execute(1, r#"UPDATE events SET n = 1 WHERE v @> '{"kind": 7}'"#);
    let changed = value(&group, 1, changed);
    group.await_own(&group.servers[1], &counted("events", "n_tup_upd"), changed);
    let probes = value(&group, 2, &counted("events", "idx_scan"));
    assert!(probes < changed / 4, "{probes} probes for {changed} rows");
    group.assert_identical();
}

#[test]
fn no_function_of_a_user_runs_to_find_a_row() {
    let init = "CREATE FUNCTION f(v int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF pg_backend_pid() IN (SELECT pid FROM pg_stat_get_activity(NULL) WHERE backend_type ~ 'helper')
            THEN RAISE WARNING 'a helper calls f'; END IF; RETURN v; END $$;
        CREATE DOMAIN checked AS int4 CHECK (f(VALUE) > 0);
        CREATE TABLE t (v int4, n int4); INSERT INTO t SELECT g, 0 FROM generate_series(1, 300) g;
        CREATE INDEX ON t (f(v)); CREATE INDEX ON t ((v + 1)) WHERE f(v) > 0; CREATE INDEX ON t ((v::checked))";
    let group = quiet_group("size-probe-code", init);
    group.execute(
        1,
        "UPDATE t SET n = 1 WHERE v = 200; DELETE FROM t WHERE v = 100",
    );
    group.assert_identical();
    let log = support::incidents::read(&group.member(2).expect("member").log);
    assert!(!log.contains("a helper calls f"), "{log}");
}

#[test]
fn a_probe_that_fails_leaves_the_row_to_a_scan() {
    let init = table("t", "'Name' || g", "(lower(v))")
        + "CREATE ROLE tenant; ALTER TABLE t OWNER TO tenant;
        REVOKE EXECUTE ON FUNCTION lower(text) FROM PUBLIC";
    let group = quiet_group("size-probe-error", &init);
    group.execute(1, "DELETE FROM t WHERE id = 4000");
    let second = group.member(2).expect("member");
    group.await_own(second, &counted("t", "n_tup_del"), 1);
    assert_eq!(value(&group, 2, &counted("t", "idx_scan")), 0);
    group.assert_identical();
}
