//! What a minor release of PostgreSQL has mended holds in a group, too.

use postgres::Client;
use support::{TestGroup, group};

const PAIR: &str = "CREATE TYPE pair AS (a int4, b int4);";

/// Whether the servers have the fixes of PostgreSQL 18.7. Otherwise says that a test is skipped.
pub fn has_18_7(group: &TestGroup) -> bool {
    let sql = "SELECT current_setting('server_version_num')::int4 >= 180007";
    let row = group.client(1).query_one(sql, &[]).expect(sql);
    if !row.get::<_, bool>(0) {
        eprintln!("skipped: it needs PostgreSQL 18.7");
    }
    row.get(0)
}

/// The SQLSTATE of a statement; that of success is 00000.
fn outcome(client: &mut Client, sql: &str) -> String {
    match client.batch_execute(sql) {
        Ok(()) => "00000".into(),
        Err(error) => error.code().map_or("lost", |code| code.code()).into(),
    }
}

fn session(group: &TestGroup, member: usize, sql: &str) -> Client {
    let mut client = group.client(member);
    (client.batch_execute(sql)).unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    client
}

/// Whether a session with these temporary objects outlasts a change of `pair` on another member.
fn survives(group: &TestGroup, temporary: &str, change: &str) -> bool {
    group.execute(1, &format!("DROP TYPE IF EXISTS pair CASCADE; {PAIR}"));
    let mut client = session(group, 2, temporary);
    group.execute(1, change);
    group.execute(2, "SELECT");
    client.batch_execute("DISCARD TEMP").is_ok()
}

#[test]
fn no_temporary_object_keeps_a_constant_of_a_changed_type() {
    support::share_group();
    let group = group("minor-constants", 2, "");
    let table = "CREATE TEMP TABLE w (n int4, m int4);";
    for temporary in [
        "CREATE TEMP VIEW w AS SELECT '(1,2)'::pair",
        "CREATE TEMP VIEW w AS SELECT '{\"(1,2)\"}'::pair[]::text",
        "CREATE TEMP TABLE w (t text DEFAULT '(1,2)'::pair::text)",
        "CREATE TEMP TABLE w (t text CHECK (t <> '(1,2)'::pair::text))",
        "CREATE DOMAIN pg_temp.w AS pair DEFAULT '(1,2)'",
        "CREATE FUNCTION pg_temp.w() RETURNS text RETURN '(1,2)'::pair::text",
        "CREATE FUNCTION pg_temp.w(p pair = '(1,2)') RETURNS int4 LANGUAGE sql AS 'SELECT 1'",
        &format!("{table} CREATE POLICY p ON w USING ('(1,2)'::pair IS NULL)"),
        &format!("{table} CREATE STATISTICS s ON (ROW(n, m)::pair) FROM w"),
    ] {
        let change = "ALTER TYPE pair ALTER ATTRIBUTE b TYPE text";
        assert!(!survives(&group, temporary, change), "{temporary}");
    }
    group.assert_identical();
}

#[test]
fn a_session_stays_if_its_objects_only_name_a_changed_type() {
    support::share_group();
    let group = group("minor-names", 2, "");
    let function = "CREATE FUNCTION pg_temp.w(pair) RETURNS int4 LANGUAGE sql AS 'SELECT 1';";
    let retype = "ALTER TYPE pair ALTER ATTRIBUTE b TYPE text";
    for (temporary, change) in [
        (
            &*format!(
                "{function} CREATE OPERATOR pg_temp.! (FUNCTION = pg_temp.w, RIGHTARG = pair)"
            ),
            retype,
        ),
        ("CREATE DOMAIN pg_temp.w AS pair", retype),
        ("CREATE TYPE pg_temp.w AS (p pair)", retype),
        (
            "CREATE TEMP TABLE w (n int4); CREATE INDEX ON w ((ROW(n, n)::pair))",
            "ALTER TYPE pair ADD ATTRIBUTE c text",
        ),
    ] {
        assert!(survives(&group, temporary, change), "{temporary}");
    }
    group.assert_identical();
}

#[test]
fn no_temporary_table_keeps_values_of_an_earlier_version() {
    support::share_group();
    let group = group("minor-versions", 2, "CREATE TABLE t (a int4, b int4)");
    if !has_18_7(&group) {
        return;
    }
    let same_type = "ALTER TYPE pair ALTER ATTRIBUTE a TYPE int4";
    let stored = "CREATE TEMP TABLE w AS SELECT '(1,2)'::pair";
    assert!(!survives(&group, stored, same_type));
    let stored = "CREATE TEMP TABLE w AS SELECT '(1,2)'::t";
    let other_option = "ALTER TABLE t ALTER a SET (n_distinct = 5)";
    assert!(survives(&group, stored, other_option));
    group.assert_identical();
}

/// Stores a value of `pair` that is older than a change of that type, as one server lets a user do.
/// `insert` has it in `old[1]`.
fn store_outdated(create: &str, insert: &str) -> String {
    format!(
        "DO $$ DECLARE old pair[] := ARRAY[ROW(1, NULL)::pair]; BEGIN
            ALTER TYPE pair ALTER ATTRIBUTE a TYPE int4; {create}; {insert}; END $$"
    )
}

#[test]
fn a_row_with_an_unreadable_value_can_be_deleted() {
    let group = group("minor-unreadable", 2, PAIR);
    if !has_18_7(&group) {
        return;
    }
    let create = "CREATE TABLE t (n int4, p pair); CREATE INDEX ON t (n, p);
        INSERT INTO t SELECT generate_series(1, 1000), '(1,2)'";
    let insert = "INSERT INTO t VALUES (0, old[1])";
    group.execute(1, &store_outdated(create, insert));
    assert_eq!(outcome(&mut group.client(2), "TABLE t"), "22P07");
    group.execute(1, "DELETE FROM t WHERE n = 0");
    assert_eq!(group.assert_identical(), 1000);
}

#[test]
fn an_unreadable_value_identifies_no_row() {
    // `money` has no extended hash function.
    let group = group("minor-identity", 2, "");
    if !has_18_7(&group) {
        return;
    }
    let create = "CREATE TABLE t (p pair PRIMARY KEY)";
    for second in ["int4", "money"] {
        let anew = format!("DROP TYPE IF EXISTS pair; CREATE TYPE pair AS (a int4, b {second})");
        group.execute(1, &anew);
        let sql = store_outdated(create, "INSERT INTO t VALUES (old[1]); DELETE FROM t");
        assert_eq!(outcome(&mut group.client(1), &sql), "22P07", "{second}");
    }
    group.execute(1, create);
    group.execute(2, "INSERT INTO t VALUES ('(1,2)'), ('(2,3)')");
    group.execute(1, "DELETE FROM t WHERE (p).a = 1");
    assert_eq!(group.assert_identical(), 1);
}

#[test]
fn the_new_locks_of_schema_changes_hold_across_members() {
    let init = format!(
        "{PAIR} CREATE DOMAIN pairs AS pair[]; CREATE SCHEMA s; CREATE EXTENSION cube;
         CREATE FUNCTION f(p pair) RETURNS int4 LANGUAGE sql AS 'SELECT 1'; CREATE TABLE t (n int4)"
    );
    let group = group("minor-locks", 3, &init);
    if !has_18_7(&group) {
        return;
    }
    let retype = "ALTER TYPE pair ALTER ATTRIBUTE b TYPE text";
    let default =
        "CREATE OR REPLACE FUNCTION f(p pair = '(1,2)') RETURNS int4 LANGUAGE sql AS 'SELECT 1'";
    for (one, other) in [
        (
            "CREATE EXTENSION ltree SCHEMA s",
            "ALTER SCHEMA s RENAME TO r",
        ),
        (
            "CREATE EXTENSION earthdistance",
            "ALTER EXTENSION cube ADD TABLE t",
        ),
        (
            "ALTER EXTENSION cube UPDATE",
            "ALTER EXTENSION cube SET SCHEMA s",
        ),
        (retype, "CREATE TABLE u (p pair)"),
        (retype, "CREATE TEMP TABLE u (p pair)"),
        (retype, "CREATE VIEW v AS SELECT NULL::pairs IS NULL"),
        (retype, default),
        (
            "CREATE OR REPLACE FUNCTION f(p pair) RETURNS int4 LANGUAGE sql AS 'SELECT 2'",
            retype,
        ),
    ] {
        for (first, second) in [(one, other), (other, one)] {
            let mut holder = session(&group, 2, &format!("BEGIN; {first}"));
            let mut waiter = session(&group, 3, "SET lock_timeout = '300ms'; BEGIN");
            let got = outcome(&mut waiter, second);
            assert_eq!(got, "55P03", "{second} after {first}");
            for client in [&mut waiter, &mut holder] {
                client.batch_execute("ROLLBACK").expect("a rollback");
            }
        }
    }
    group.assert_identical();
}

#[test]
fn new_checks_of_rights_and_types_hold_on_every_member() {
    let init = format!(
        "{PAIR} CREATE ROLE clerk; CREATE ROLE boss; GRANT boss TO clerk WITH SET FALSE;
         CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, -1), (2, 2);
         CREATE VIEW shown AS SELECT * FROM t WHERE v > 0; GRANT ALL ON t, shown TO clerk;
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (v > 0);
         CREATE TYPE e AS ENUM ('x'); CREATE FUNCTION j(e) RETURNS json RETURN '1'::json;
         CREATE CAST (e AS json) WITH FUNCTION j; REVOKE ALL ON FUNCTION j FROM PUBLIC;
         CREATE FUNCTION made(n int4) RETURNS pair IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN ROW(n, n); END';
         CREATE INDEX ON t (made(v))"
    );
    let group = group("minor-rights", 3, &init);
    if !has_18_7(&group) {
        return;
    }
    let upsert = "VALUES (1, 1), (2, 1) ON CONFLICT (id) DO UPDATE SET v = 5";
    for (sql, wanted) in [
        (&*format!("INSERT INTO shown {upsert}"), "55000"),
        (
            &format!("SET ROLE clerk; INSERT INTO t {upsert} WHERE false"),
            "42501",
        ),
        ("SET ROLE clerk; SELECT to_json('x'::e)", "42501"),
        ("SET ROLE clerk; REASSIGN OWNED BY clerk TO boss", "42501"),
        ("ALTER TYPE pair ALTER ATTRIBUTE b TYPE text", "0A000"),
        (
            "ALTER SYSTEM SET composite_type_mismatch = warn FOR GROUP",
            "0A000",
        ),
    ] {
        for member in 1..=3 {
            let got = outcome(&mut group.client(member), sql);
            assert_eq!(got, wanted, "member {member}: {sql}");
        }
    }
    // The dependency of the index on its type has come with the index, and goes with it.
    group.execute(2, "REINDEX TABLE CONCURRENTLY t");
    group.assert_identical();
    group.execute(3, "DROP TYPE pair CASCADE");
    group.assert_identical();
}

#[test]
fn a_helper_never_reads_a_half_raised_set_of_versions() {
    let group = group("minor-half", 2, "");
    if !has_18_7(&group) {
        return;
    }
    group.execute(
        1,
        "CREATE TABLE t (a int4 PRIMARY KEY, b int4, c int4, d int4); INSERT INTO t VALUES (1, 1, 1, 1);
         ALTER TABLE t ALTER b TYPE int8; ALTER TABLE t ALTER b TYPE int8; UPDATE t SET b = 2",
    );
    group.execute(
        1,
        "TRUNCATE t; INSERT INTO t VALUES (1); ALTER TABLE t ALTER b TYPE text",
    );
    let _child = session(&group, 2, "CREATE TEMP TABLE w () INHERITS (t)");
    group.execute(1, "ALTER TABLE t ALTER a TYPE int4; UPDATE t SET c = 3");
    group.assert_identical();
    let log = std::fs::read_to_string(&group.member(2).expect("member").log).expect("a log");
    assert_eq!(log.lines().find(|l| l.contains("non-monotonic")), None);
}

#[test]
fn the_function_of_an_index_drops_no_index_during_a_concurrent_build() {
    support::share_group();
    let init = "CREATE TABLE t (n int4); INSERT INTO t VALUES (1);
        CREATE FUNCTION drops() RETURNS void LANGUAGE sql AS 'DROP INDEX IF EXISTS public.other';
        CREATE FUNCTION calls(n int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN PERFORM public.drops(); RETURN n; END';
        CREATE INDEX calling ON t (calls(n)); CREATE INDEX other ON t (n)";
    let group = group("minor-index-function", 3, init);
    for member in 1..=3 {
        let mut client = group.client(member);
        for rebuilt in ["TABLE CONCURRENTLY t", "INDEX CONCURRENTLY calling"] {
            assert_eq!(outcome(&mut client, &format!("REINDEX {rebuilt}")), "0A000");
        }
    }
    group.execute(2, "DROP INDEX other");
    group.execute(3, "DROP TABLE t");
    group.assert_identical();
}
