//! What is not covered yet is refused at the origin, and what must work works.

use local_group::server::wait_for;
use postgres::error::SqlState;
use std::io::Write;
use support::{TIMEOUT, group, group_with, one_database};

const REFUSED: &[&str] = &[
    "UPDATE pg_largeobject SET pageno = 1",
    "UPDATE pg_class SET relfilenode = 1 WHERE relname = 't'",
    "EXPLAIN ANALYZE DELETE FROM pg_largeobject",
    "COPY pg_description FROM PROGRAM 'true'",
    "UPDATE information_schema.sql_features SET comments = 'x'",
    "BEGIN; CREATE TABLE x (a int); PREPARE TRANSACTION 'x'",
    "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO unlogged VALUES (51); COMMIT",
    "BEGIN ISOLATION LEVEL SERIALIZABLE; TRUNCATE unlogged; COMMIT",
];

/// EXPLAIN runs nothing, so it may explain what is refused.
const EXPLAINED: &[&str] = &[
    "EXPLAIN (ANALYZE off) UPDATE pg_largeobject SET pageno = 1",
    "EXPLAIN DELETE FROM pg_largeobject",
    "PREPARE p AS DELETE FROM pg_largeobject; EXPLAIN EXECUTE p",
    "EXPLAIN CREATE TABLE x AS SELECT * FROM t",
];

/// Each in a session of its own, statement by statement, since VACUUM and CHECKPOINT run in no
/// transaction block.
const ALLOWED: &[&[&str]] = &[
    &[
        "CREATE TEMP TABLE tmp (a int PRIMARY KEY)",
        "INSERT INTO tmp VALUES (1)",
        "CREATE INDEX ON tmp (a)",
        "UPDATE tmp SET a = 2",
        "TRUNCATE tmp",
        "ALTER TABLE tmp ADD b int",
        "DROP TABLE tmp",
    ],
    &[
        "CREATE TEMP TABLE tmp2 AS SELECT * FROM t",
        "DELETE FROM tmp2",
    ],
    &[
        "CREATE TEMP SEQUENCE ts",
        "SELECT nextval('ts')",
        "ALTER SEQUENCE ts RESTART INCREMENT 2",
    ],
    &[
        "CREATE TEMP TABLE tmp3 (LIKE described INCLUDING ALL)",
        "INSERT INTO tmp3 (v) VALUES (1)",
        "COMMENT ON TABLE tmp3 IS 'x'",
        "COMMENT ON COLUMN tmp3.v IS 'x'",
        "GRANT SELECT ON tmp3 TO public",
        "REVOKE SELECT ON tmp3 FROM public",
        "CREATE TRIGGER tr BEFORE UPDATE ON tmp3 FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
        "COMMENT ON TRIGGER tr ON tmp3 IS 'x'",
        "DROP TRIGGER tr ON tmp3",
    ],
    &[
        "SET work_mem = '8MB'",
        "RESET work_mem",
        "SHOW replication_gcs",
    ],
    &["VACUUM t"],
    &["VACUUM FULL t"],
    &["ANALYZE"],
    &["CHECKPOINT"],
    &["REINDEX TABLE t"],
    &["CLUSTER t USING t_pkey"],
    &[
        "BEGIN",
        "REINDEX TABLE t",
        "CLUSTER t USING t_pkey",
        "COMMIT",
    ],
    // They belong to this server.
    &[
        "SET replication_local_databases = x",
        "CREATE DATABASE x",
        "ALTER DATABASE x SET work_mem = '8MB'",
        "ALTER ROLE postgres IN DATABASE x SET work_mem = '8MB'",
        "GRANT CONNECT ON DATABASE app, x TO PUBLIC",
        "COMMENT ON DATABASE x IS 'x'",
        "ALTER DATABASE x RENAME TO y",
        "DROP DATABASE y",
        "SET allow_in_place_tablespaces = on",
        "CREATE TABLESPACE x LOCATION ''",
        "GRANT CREATE ON TABLESPACE x TO PUBLIC",
        "ALTER TABLESPACE x SET (seq_page_cost = 2)",
        "DROP TABLESPACE x",
    ],
    &["ALTER DATABASE app REFRESH COLLATION VERSION"],
    &["EXPLAIN ANALYZE SELECT * FROM t"],
    &["PREPARE p AS SELECT 1", "EXECUTE p", "DEALLOCATE p"],
    &[
        "BEGIN",
        "DECLARE k CURSOR FOR SELECT * FROM t",
        "FETCH k",
        "COMMIT",
    ],
    &[
        "BEGIN ISOLATION LEVEL SERIALIZABLE",
        "SELECT * FROM t",
        "COMMIT",
    ],
    &["BEGIN", "LOCK TABLE t IN ROW EXCLUSIVE MODE", "COMMIT"],
    &["BEGIN", "LOCK TABLE t, keyless, unlogged NOWAIT", "COMMIT"],
    &["LISTEN x", "UNLISTEN x"],
    &[
        "INSERT INTO keyless VALUES (3)",
        "UPDATE keyless SET v = 4",
        "TRUNCATE keyless RESTART IDENTITY",
    ],
    &[
        "CREATE TEMP TABLE tmp4 (a serial)",
        "TRUNCATE tmp4 RESTART IDENTITY",
    ],
    &[
        "INSERT INTO t VALUES (60, 1)",
        "DELETE FROM t WHERE id = 60",
    ],
    &["INSERT INTO unlogged VALUES (1)"],
    &["DO $$ BEGIN PERFORM 1; END $$"],
    // There is nothing to do.
    &[
        "CREATE TABLE IF NOT EXISTS t (a int)",
        "CREATE TABLE IF NOT EXISTS t AS SELECT 1 a",
        "CREATE SEQUENCE IF NOT EXISTS s",
        "CREATE INDEX IF NOT EXISTS described_w_idx ON described (w)",
        "CREATE MATERIALIZED VIEW IF NOT EXISTS mv AS SELECT 2 a",
        "CREATE SCHEMA IF NOT EXISTS public",
        "CREATE EXTENSION IF NOT EXISTS plpgsql",
        "CREATE STATISTICS IF NOT EXISTS described_stats ON v, w FROM described",
        "CREATE COLLATION IF NOT EXISTS pg_catalog.\"C\" (locale = 'C')",
        "ALTER TYPE mood ADD VALUE IF NOT EXISTS 'fine'",
        "ALTER TABLE t ADD COLUMN IF NOT EXISTS v int, DROP COLUMN IF EXISTS z",
        "ALTER TABLE t DROP CONSTRAINT IF EXISTS z",
        "ALTER TABLE IF EXISTS z ADD a int",
        "DROP TABLE IF EXISTS z",
        "DROP SCHEMA IF EXISTS z",
        "DROP FUNCTION IF EXISTS z(int)",
        "DROP TYPE IF EXISTS z",
        "DROP TRIGGER IF EXISTS z ON t",
        "DROP EXTENSION IF EXISTS z",
        "DROP ROLE IF EXISTS z",
        "DROP DATABASE IF EXISTS z",
    ],
    // They end with the session.
    &[
        "CREATE FUNCTION pg_temp.f(int) RETURNS int LANGUAGE sql AS 'SELECT $1 + 1'",
        "SELECT pg_temp.f(1)",
        "ALTER FUNCTION pg_temp.f(int) IMMUTABLE",
        "COMMENT ON FUNCTION pg_temp.f(int) IS 'x'",
        "REVOKE ALL ON FUNCTION pg_temp.f(int) FROM public",
        "CREATE OR REPLACE FUNCTION pg_temp.f(int) RETURNS int LANGUAGE sql AS 'SELECT $1 + 2'",
        "ALTER FUNCTION pg_temp.f(int) RENAME TO g",
        "CREATE AGGREGATE pg_temp.most(int) (SFUNC = int4larger, STYPE = int)",
        "CREATE TYPE pg_temp.pair AS (a int, b int)",
        "CREATE TYPE pg_temp.color AS ENUM ('red')",
        "ALTER TYPE pg_temp.color ADD VALUE 'blue'",
        "CREATE TYPE pg_temp.span AS RANGE (subtype = float8)",
        "CREATE DOMAIN pg_temp.small AS int CHECK (VALUE < 10)",
        "ALTER DOMAIN pg_temp.small SET NOT NULL",
        "INSERT INTO t VALUES (61, pg_temp.g(1))",
        "DROP FUNCTION pg_temp.g(int)",
        "DROP DOMAIN pg_temp.small",
        "DROP TYPE pg_temp.color",
    ],
];

#[test]
fn what_is_not_covered_is_refused_and_the_rest_works() {
    let mut options = support::options(2);
    options
        .configuration
        .push_str("max_prepared_transactions = 5\n");
    let group = group_with(
        "refused",
        options,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t SELECT i, 0 FROM generate_series(1, 10) i; CREATE TABLE keyless (v int4);
         INSERT INTO keyless VALUES (1); CREATE SEQUENCE s; CREATE TYPE mood AS ENUM ('fine'); CREATE MATERIALIZED VIEW mv AS SELECT 1 a; SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE unlogged (a int4);
         CREATE TABLE described (id int4 GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, v int4 CHECK (v > 0), w int4 DEFAULT 2);
         COMMENT ON COLUMN described.v IS 'x'; CREATE INDEX ON described (w); CREATE STATISTICS described_stats ON v, w FROM described;",
    );
    let before = group.state(1).last_committed_gid;
    let refuse = |mut client: postgres::Client, sql: &str| {
        let error = client.batch_execute(sql).expect_err(sql);
        let db = error
            .as_db_error()
            .unwrap_or_else(|| panic!("{sql}: {error:?}"));
        assert_eq!(*db.code(), SqlState::FEATURE_NOT_SUPPORTED, "{sql}: {db:?}");
        assert!(
            db.hint().is_some_and(|h| !h.is_empty()),
            "{sql} has no HINT: {db:?}"
        );
    };
    for sql in REFUSED {
        refuse(group.client(1), sql);
    }
    for sql in EXPLAINED {
        let explained = group.client(1).batch_execute(sql);
        explained.unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
    assert_eq!(
        group.state(1).last_committed_gid,
        before,
        "nothing of it was multicast"
    );
    for sql in REFUSED {
        refuse(group.client(1), sql);
    }
    for statements in ALLOWED {
        let mut client = group.client(1);
        for statement in *statements {
            client
                .batch_execute(statement)
                .unwrap_or_else(|e| panic!("{statement}: {e:?}"));
        }
    }
    group.assert_identical();
}

#[test]
fn a_row_beyond_the_pool_fails_alone() {
    let mut options = support::options(2);
    options
        .configuration
        .push_str("replication_imessage_buffers = 4MB\n");
    let group = group_with(
        "pool",
        options,
        "CREATE TABLE t (id int4 PRIMARY KEY, v text STORAGE EXTERNAL);",
    );
    let mut client = group.client(1);
    let error = client
        .batch_execute("INSERT INTO t VALUES (1, repeat('x', 6000000))")
        .expect_err("larger than the pool");
    assert_eq!(
        error.code(),
        Some(&SqlState::PROGRAM_LIMIT_EXCEEDED),
        "{error:?}"
    );
    assert!(
        error
            .as_db_error()
            .and_then(|e| e.hint())
            .is_some_and(|h| h.contains("replication_imessage_buffers")),
        "{error:?}"
    );
    // The pool is whole again, also after many rollbacks and a broken COPY.
    for i in 0..50 {
        let _ = client.batch_execute(&format!("BEGIN; INSERT INTO t SELECT i, repeat('x', 100) FROM generate_series({i}, 2000) i; ROLLBACK"));
    }
    {
        let mut copy = client.copy_in("COPY t FROM STDIN").expect("copy");
        let _ = writeln!(copy, "1\tx");
    }
    client
        .batch_execute("INSERT INTO t SELECT i, repeat('x', 100) FROM generate_series(1, 5000) i")
        .expect("there is room again");
    assert_eq!(group.assert_identical(), 5000);
}

#[test]
fn settings_and_commands_are_checked() {
    let group = group("settings", 1, "CREATE TABLE t (id int4 PRIMARY KEY);");
    let mut client = group.client(1);
    for (sql, code) in [
        (
            "ALTER DATABASE app START REPLICATION IN GROUP other",
            SqlState::FEATURE_NOT_SUPPORTED,
        ),
        (
            "ALTER DATABASE postgres START REPLICATION IN GROUP other",
            SqlState::FEATURE_NOT_SUPPORTED,
        ),
        (
            "ALTER DATABASE template0 STOP REPLICATION",
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        ),
        (
            "ALTER SYSTEM SET replication_gcs = 'egcs:listen=nowhere'",
            SqlState::INVALID_PARAMETER_VALUE,
        ),
        (
            "ALTER SYSTEM SET replication_gcs = 'carrier-pigeon:'",
            SqlState::INVALID_PARAMETER_VALUE,
        ),
    ] {
        let error = client.batch_execute(sql).expect_err(sql);
        assert_eq!(error.code(), Some(&code), "{sql}: {error:?}");
    }
    let row = client
        .query_one(
            "SELECT state, member_id, members, voters FROM pg_stat_replication_group",
            &[],
        )
        .expect("view");
    assert_eq!(
        (
            row.get::<_, &str>(0),
            row.get::<_, i32>(1),
            row.get::<_, i32>(2),
            row.get::<_, i32>(3)
        ),
        ("online", 1, 1, 1)
    );
    let row = client
        .query_one(
            "SELECT member_id, role, is_self FROM pg_stat_replication_members",
            &[],
        )
        .expect("view");
    assert_eq!(
        (
            row.get::<_, i32>(0),
            row.get::<_, &str>(1),
            row.get::<_, bool>(2)
        ),
        (1, "voter", true)
    );
    // Afterwards it is an ordinary database again.
    client
        .batch_execute("ALTER DATABASE app STOP REPLICATION")
        .expect("stop");
    drop(client);
    group.execute(
        1,
        "CREATE TABLE x (a int); INSERT INTO x VALUES (1); DROP TABLE x",
    );
}

/// A subscription that START could not see, because somebody moved it here later: its worker
/// truncates and prepares where no statement is.
#[test]
fn nothing_slips_past_by_another_way_than_statements() {
    let mut options = support::options(1);
    options
        .configuration
        .push_str("max_prepared_transactions = 5\nwal_level = logical\n");
    let tables = "CREATE TABLE truncated (id int4 PRIMARY KEY); CREATE TABLE prepared (id int4 PRIMARY KEY);";
    let mut group = group_with("logical", options, tables);
    group.execute(1, "ALTER DATABASE app STOP REPLICATION");
    let member = group.member(1).expect("member").clone();
    let elsewhere = |sql: &str| {
        let done = member.execute("postgres", sql, sql);
        done.unwrap_or_else(|e| panic!("{e}"));
    };
    elsewhere(tables);
    for table in ["truncated", "prepared"] {
        elsewhere(&format!("CREATE PUBLICATION {table} FOR TABLE {table}"));
        elsewhere(&format!(
            "SELECT pg_create_logical_replication_slot('{table}', 'pgoutput', false, true)"
        ));
        elsewhere(&format!(
            "CREATE SUBSCRIPTION {table} CONNECTION 'host=127.0.0.1 port={} user=postgres dbname=postgres' PUBLICATION {table}
             WITH (connect = false, slot_name = '{table}', create_slot = false, enabled = false, two_phase = true)",
            member.port
        ));
        group.execute(1, &format!(
            "SET allow_system_table_mods = on; INSERT INTO pg_subscription_rel (srsubid, srrelid, srsubstate)
             SELECT oid, '{table}'::regclass, 'r' FROM pg_subscription WHERE subname = '{table}'"
        ));
    }
    group.execute(1, "ALTER DATABASE app START REPLICATION IN GROUP app");
    elsewhere(
        "UPDATE pg_subscription SET subenabled = true, subtwophasestate = 'e', subdbid = (SELECT oid FROM pg_database WHERE datname = 'app')",
    );
    elsewhere("SELECT pg_reload_conf()"); // wakes the launcher of their workers

    // Rows that they write are replicated as any others.
    for table in ["truncated", "prepared"] {
        elsewhere(&format!("INSERT INTO {table} VALUES (1)"));
        let count = format!("SELECT count(*) FROM {table}");
        group.await_value(&member, &count, 1);
    }
    elsewhere("TRUNCATE truncated");
    elsewhere("BEGIN; INSERT INTO prepared VALUES (2); PREPARE TRANSACTION 'x'");
    let refusal = "cannot PREPARE a transaction that has changed data that is replicated";
    let logged = || member.log_tail(400).contains(refusal).then_some(());
    wait_for(TIMEOUT, logged).unwrap_or_else(|| panic!("nobody was told: {refusal}"));
    group.await_value(&member, "SELECT count(*) FROM truncated", 0);
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(group.assert_identical(), 1);
    elsewhere("ROLLBACK PREPARED 'x'");
}

#[test]
fn the_only_database_of_a_group_is_not_dropped() {
    let group = group_with(
        "drop",
        one_database(1),
        "CREATE TABLE t (id int4 PRIMARY KEY);",
    );
    let member = group.member(1).expect("member");
    let mut client = member.connect("postgres").unwrap_or_else(|e| panic!("{e}"));
    for sql in ["DROP DATABASE app", "DROP DATABASE app WITH (FORCE)"] {
        let error = client.batch_execute(sql).expect_err(sql);
        let db = error.as_db_error().expect("an answer");
        assert_eq!(*db.code(), SqlState::OBJECT_IN_USE, "{db:?}");
        let hint = db.hint().expect("a hint");
        assert!(hint.contains("STOP REPLICATION"), "{hint}");
    }
    client
        .batch_execute("ALTER DATABASE app STOP REPLICATION")
        .expect("stop");
    client.batch_execute("DROP DATABASE app").expect("drop");
}
