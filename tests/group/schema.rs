//! Schema changes are transactions, and leave the same catalogs on all members.

use postgres::error::SqlState;
use postgres::{Client, Error};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use support::{Stop, TIMEOUT, TestGroup, group, is_serialization_failure, until_committed};

/// Each is run on the next member. What follows sees what came before.
const CHANGES: &[&str] = &[
    "CREATE TABLE t (id int4 PRIMARY KEY, a int4 DEFAULT 7 CHECK (a > 0), b text UNIQUE);
     INSERT INTO t SELECT i, i, repeat('x', i) FROM generate_series(1, 100) i",
    "CREATE TABLE child (id int8 GENERATED ALWAYS AS IDENTITY PRIMARY KEY, t int4 REFERENCES t ON DELETE CASCADE, n serial, d int4 GENERATED ALWAYS AS (t * 2) STORED);
     INSERT INTO child (t) SELECT id FROM t",
    "INSERT INTO child (t) VALUES (5); DELETE FROM t WHERE id = 5",
    "CREATE INDEX ON t (lower(b), a) WHERE a > 3; CREATE INDEX ON t USING hash (b); CREATE INDEX ON t USING brin (a)",
    "ALTER TABLE t ADD COLUMN c float8 DEFAULT random(), ADD COLUMN e text DEFAULT 'e'; ALTER TABLE t RENAME COLUMN e TO f",
    "ALTER TABLE t ALTER a TYPE int8, ALTER b SET STORAGE EXTERNAL, ADD CONSTRAINT small CHECK (a < 1000) NOT VALID",
    "ALTER TABLE t VALIDATE CONSTRAINT small; ALTER TABLE t DROP COLUMN f; COMMENT ON TABLE t IS 'a table'",
    "CREATE TABLE parts (id int4, v text, PRIMARY KEY (id)) PARTITION BY RANGE (id); CREATE TABLE parts_1 PARTITION OF parts FOR VALUES FROM (0) TO (10);
     CREATE TABLE parts_2 (LIKE parts INCLUDING ALL); INSERT INTO parts_2 VALUES (11, 'eleven'); ALTER TABLE parts ATTACH PARTITION parts_2 FOR VALUES FROM (10) TO (20)",
    "INSERT INTO parts VALUES (1, 'one'), (12, 'twelve'); CREATE INDEX ON parts (v); UPDATE parts SET id = 13 WHERE id = 1; ALTER TABLE parts DETACH PARTITION parts_1",
    "ALTER TABLE parts ATTACH PARTITION parts_1 FOR VALUES FROM (0) TO (10)",
    "ALTER TABLE parts DETACH PARTITION parts_1 CONCURRENTLY",
    "CREATE INDEX CONCURRENTLY beside ON t (a, b)",
    "DROP INDEX CONCURRENTLY beside",
    "CREATE VIEW v AS SELECT id, a FROM t; CREATE RULE r AS ON INSERT TO v DO INSTEAD INSERT INTO t (id, a) VALUES (NEW.id, NEW.a); INSERT INTO v VALUES (1000, 1)",
    "CREATE MATERIALIZED VIEW m AS SELECT a % 10 AS x, count(*) FROM t GROUP BY 1; CREATE UNIQUE INDEX ON m (x)",
    "INSERT INTO t (id, a) VALUES (1001, 2); REFRESH MATERIALIZED VIEW m; INSERT INTO t (id, a) VALUES (1002, 2); REFRESH MATERIALIZED VIEW CONCURRENTLY m",
    "CREATE TABLE chosen AS SELECT id, random() AS r FROM t; SELECT clock_timestamp() AS at INTO moment",
    "CREATE TYPE mood AS ENUM ('sad', 'happy'); ALTER TYPE mood ADD VALUE 'fine' BEFORE 'happy'; CREATE DOMAIN positive AS int4 CHECK (VALUE > 0); CREATE TYPE pair AS (x int4, y mood)",
    "CREATE TABLE typed (m mood, p positive, q pair); INSERT INTO typed VALUES ('fine', 1, (2, 'sad')); CREATE INDEX ON typed (m)",
    "CREATE FUNCTION twice(int4) RETURNS int4 LANGUAGE sql IMMUTABLE AS 'SELECT $1 * 2'; CREATE INDEX ON child (twice(t));
     CREATE AGGREGATE most (int4) (SFUNC = int4larger, STYPE = int4); CREATE PROCEDURE nothing() LANGUAGE sql AS 'SELECT 1'",
    "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a := NEW.a + 1; RETURN NEW; END'; CREATE TRIGGER noted BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION note()",
    "INSERT INTO t (id, a) VALUES (2000, 1); CREATE POLICY mine ON t USING (a > 0); ALTER TABLE t ENABLE ROW LEVEL SECURITY",
    "CREATE SCHEMA s CREATE TABLE inner_one (a int4) CREATE VIEW inner_view AS SELECT a FROM inner_one; ALTER TABLE typed SET SCHEMA s; GRANT SELECT ON ALL TABLES IN SCHEMA s TO PUBLIC",
    "ALTER DEFAULT PRIVILEGES IN SCHEMA s GRANT SELECT ON TABLES TO PUBLIC; CREATE STATISTICS st ON a, b FROM t; ANALYZE t; CREATE PUBLICATION p FOR TABLE t",
    "CREATE SEQUENCE q INCREMENT 5; SELECT nextval('q'); ALTER SEQUENCE q INCREMENT 3 MAXVALUE 1000 OWNED BY t.id",
    "SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE u (id int4 PRIMARY KEY); INSERT INTO u VALUES (1); ALTER TABLE u SET LOGGED; ALTER TABLE u SET UNLOGGED; ALTER TABLE u SET LOGGED",
    "CREATE EXTENSION hstore; CREATE TABLE h (h hstore); INSERT INTO h VALUES ('a=>1'); CREATE INDEX ON h USING gin (h)",
    "DO $$ BEGIN FOR i IN 1..3 LOOP EXECUTE format('CREATE TABLE made_%s (a int4); INSERT INTO made_%s VALUES (%s)', i, i, i); END LOOP; END $$",
    "DROP EXTENSION hstore CASCADE; DROP TYPE mood CASCADE; DROP SCHEMA s CASCADE",
    "DROP TABLE t CASCADE; DROP FUNCTION twice CASCADE; DROP TABLE made_1, parts",
];

#[test]
fn all_members_have_the_same_catalogs() {
    support::share_group();
    let group = group("schema", 3, "");
    for (n, sql) in CHANGES.iter().enumerate() {
        group.wait_in_step(TIMEOUT).expect("in step");
        group.execute(n % 3 + 1, sql);
        group.assert_identical();
    }
}

#[test]
fn a_schema_change_is_part_of_its_transaction() {
    let group = group(
        "schema-block",
        2,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 1);",
    );
    let gid = group.state(1).last_committed_gid;
    group.execute(
        1,
        "BEGIN; CREATE TABLE gone (a int4); ALTER TABLE t ADD COLUMN gone int4; DROP TABLE t CASCADE; ROLLBACK",
    );
    assert_eq!(group.state(1).last_committed_gid, gid, "nothing was sent");

    group.execute(
        1,
        "BEGIN; CREATE TABLE kept (id serial PRIMARY KEY, v text); INSERT INTO kept (v) VALUES ('a'), ('b');
         SAVEPOINT s; ALTER TABLE t ADD COLUMN gone int4; CREATE TABLE gone (id serial); INSERT INTO gone DEFAULT VALUES; ROLLBACK TO s;
         ALTER TABLE t ADD COLUMN w int4 DEFAULT 5; UPDATE t SET w = w + v; SAVEPOINT s2; CREATE INDEX ON t (w); RELEASE s2;
         SAVEPOINT s3; DROP TABLE kept; ROLLBACK TO s3; ALTER TABLE kept ALTER v TYPE varchar(5); INSERT INTO kept (v) VALUES ('c'); COMMIT",
    );
    assert_eq!(group.state(1).last_committed_gid, gid + 1);
    group.wait_in_step(TIMEOUT).expect("in step");
    group.execute(
        1,
        "BEGIN; CREATE TABLE short (v text); TRUNCATE short; INSERT INTO short VALUES ('x'); DROP TABLE short; CREATE SEQUENCE odd; SELECT nextval('odd'); ALTER SEQUENCE odd SET UNLOGGED; COMMIT",
    );
    group.wait_in_step(TIMEOUT).expect("in step");
    // The values that the transaction has taken are used.
    group.execute(2, "INSERT INTO kept (v) VALUES ('d')");
    assert_eq!(group.assert_identical(), 5);

    // What belongs to a session is no business of the group.
    let gid = group.state(1).last_committed_gid;
    group.execute(
        1,
        "CREATE TEMP TABLE own (id serial PRIMARY KEY, v text DEFAULT 'x'); CREATE INDEX ON own (v); CREATE VIEW pg_temp.w AS SELECT id FROM own;
         ALTER TABLE own ADD CHECK (id > 0); CREATE FUNCTION pg_temp.f() RETURNS int4 LANGUAGE sql AS 'SELECT 1'; DROP TABLE own CASCADE",
    );
    assert_eq!(group.state(1).last_committed_gid, gid);
    let error = group
        .client(1)
        .batch_execute("CREATE TYPE pg_temp.own AS ENUM ('a'); CREATE FUNCTION lasting(pg_temp.own) RETURNS int4 LANGUAGE sql AS 'SELECT 1'")
        .expect_err("it would outlive its type");
    assert_eq!(
        error.code(),
        Some(&SqlState::FEATURE_NOT_SUPPORTED),
        "{error:?}"
    );
    group.assert_identical();
}

/// What two members do at the same time. One of them is told 40001, unless there is nothing to be
/// told when it tries again: what the first is told then, and what the second is told. "" is
/// success.
const RACES: &[(&str, &str, Option<[&str; 2]>)] = &[
    (
        "CREATE TABLE x (a int4)",
        "CREATE TABLE x (a text)",
        Some(["42P07", "42P07"]),
    ),
    (
        "CREATE TABLE s.y (a int4)",
        "DROP SCHEMA s CASCADE",
        Some(["3F000", ""]),
    ),
    (
        "DROP SCHEMA s2",
        "CREATE TABLE s2.y (a int4)",
        Some(["2BP01", "3F000"]),
    ),
    (
        "INSERT INTO t VALUES (10, 1)",
        "ALTER TABLE t ADD COLUMN c1 int4",
        Some(["", ""]),
    ),
    (
        "ALTER TABLE t ADD COLUMN c2 int4",
        "INSERT INTO t VALUES (11, 1)",
        Some(["", ""]),
    ),
    (
        "CREATE INDEX i ON t (v)",
        "UPDATE t SET v = 2 WHERE id = 1",
        Some(["", ""]),
    ),
    (
        "ALTER TABLE child ADD FOREIGN KEY (t) REFERENCES parent",
        "DROP TABLE parent",
        Some(["42P01", "2BP01"]),
    ),
    (
        "CREATE VIEW w AS SELECT w FROM t",
        "ALTER TABLE t DROP COLUMN w",
        Some(["42703", "2BP01"]),
    ),
    (
        "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 2'",
        Some(["42723", "42723"]),
    ),
    (
        "GRANT SELECT ON t TO PUBLIC",
        "GRANT INSERT ON t TO PUBLIC",
        Some(["", ""]),
    ),
    (
        "CREATE TABLE typed (m mood)",
        "DROP TYPE mood",
        Some(["42704", "2BP01"]),
    ),
    (
        "CREATE TABLE one (a int4)",
        "CREATE TABLE two (a int4)",
        None,
    ),
    (
        "COMMENT ON TABLE t IS 'x'",
        "INSERT INTO t VALUES (12, 1)",
        None,
    ),
    (
        "CREATE INDEX ON child (t)",
        "INSERT INTO t VALUES (13, 1)",
        None,
    ),
];

#[test]
fn of_two_changes_that_conflict_one_wins() {
    let group = support::group_without_locks(
        "schema-races",
        2,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4, w int4); INSERT INTO t VALUES (1, 1); CREATE TABLE child (t int4); CREATE TABLE parent (id int4 PRIMARY KEY);
         CREATE SCHEMA s; CREATE SCHEMA s2; CREATE TYPE mood AS ENUM ('fine');",
    );
    for (first, second, again) in RACES {
        group.wait_in_step(TIMEOUT).expect("in step");
        let (mut one, mut two) = (group.client(1), group.client(2));
        one.batch_execute(&format!("BEGIN; {first}")).expect(first);
        let ends = [two.batch_execute(second), one.batch_execute("COMMIT")];
        let Some([first_again, second_again]) = again else {
            assert!(
                ends.iter().all(Result::is_ok),
                "{first} beside {second}: {ends:?}"
            );
            continue;
        };
        let (error, loser, sql, wanted) = match ends {
            [Err(error), Ok(())] => (error, &mut two, second, second_again),
            [Ok(()), Err(error)] => (error, &mut one, first, first_again),
            ends => panic!("{first} beside {second}: {ends:?}"),
        };
        assert!(
            is_serialization_failure(&error),
            "{first} beside {second}: {error:?}"
        );
        group.wait_in_step(TIMEOUT).expect("in step");
        let told = loser.batch_execute(sql).err();
        let code = told
            .as_ref()
            .and_then(Error::code)
            .map_or("", SqlState::code);
        assert_eq!(
            code, *wanted,
            "{sql} after the other of {first} and {second}: {told:?}"
        );
    }
    group.assert_identical();
}

/// Steps of a migration. The load uses `id`, `v` and `n` of the first table only.
const MIGRATION: &[&str] = &[
    "ALTER TABLE busy ADD COLUMN extra int4 DEFAULT 5",
    "CREATE INDEX busy_v ON busy (v)",
    "CREATE TABLE other (id int4 PRIMARY KEY, busy int4)",
    "ALTER TABLE other ADD CONSTRAINT refers FOREIGN KEY (busy) REFERENCES busy NOT VALID",
    "ALTER TABLE other VALIDATE CONSTRAINT refers",
    "ALTER TABLE busy ALTER v TYPE int8",
    "ALTER TABLE busy RENAME COLUMN extra TO more",
    "INSERT INTO other SELECT id, id FROM busy WHERE id < 50; ALTER TABLE busy DROP COLUMN more",
    "DROP TABLE other; DROP INDEX busy_v",
];

#[test]
fn a_migration_gets_through_under_load() {
    support::share_group();
    let group = group(
        "schema-load",
        3,
        "CREATE TABLE busy (id int4 PRIMARY KEY, v int4, n int4); INSERT INTO busy SELECT i, 0, 0 FROM generate_series(1, 300) i;
         CREATE TABLE calm (id int4 PRIMARY KEY, n int4); INSERT INTO calm SELECT i, 0 FROM generate_series(1, 300) i;",
    );
    let (stop, commits) = (AtomicBool::new(false), AtomicU64::new(0));
    let write = |client: &mut Client, start: i32| {
        let mut id = start;
        while !stop.load(Ordering::Relaxed) {
            id = id % 300 + 1;
            let written = until_committed(client, |t| {
                t.batch_execute(&format!(
                    "UPDATE busy SET v = v + 1, n = n + 1 WHERE id = {id}; UPDATE calm SET n = n + 1 WHERE id = {id}"
                ))
            });
            written.unwrap_or_else(|e| panic!("{e:?}"));
            commits.fetch_add(1, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for (n, member) in [1, 2, 3, 1, 2, 3].into_iter().enumerate() {
            let mut client = group.client(member);
            scope.spawn(move || write(&mut client, n as i32 * 50));
        }
        for (n, step) in MIGRATION.iter().enumerate() {
            let mut client = group.client_with(n % 3 + 1, "replication_consistency", "before");
            let before = commits.load(Ordering::Relaxed);
            let tried = until_committed(&mut client, |t| t.batch_execute(step));
            let retries = tried.unwrap_or_else(|e| panic!("{step}: {e:?}"));
            println!("{step}: {retries} retries");
            let goes_on = || (commits.load(Ordering::Relaxed) > before + 20).then_some(());
            local_group::server::wait_for(TIMEOUT, goes_on).expect("the load goes on");
        }
    });
    group.assert_identical();
    let sum = "SELECT sum(n) FROM busy";
    let sum: i64 = group.client(2).query_one(sum, &[]).expect(sum).get(0);
    assert_eq!(sum as u64, commits.into_inner());
}

#[test]
fn schema_changes_survive_crashes_and_reach_who_was_away() {
    let mut group = group(
        "schema-crash",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'x');",
    );
    let kill = |group: &TestGroup, number: usize| {
        let server = group.member(number).expect("member");
        server.kill().unwrap_or_else(|e| panic!("{e}"));
    };
    kill(&group, 3);
    group.execute(
        1,
        "CREATE TABLE made (id serial PRIMARY KEY, v text); INSERT INTO made (v) SELECT 'x' FROM generate_series(1, 500); ALTER TABLE t ADD COLUMN w int4 DEFAULT 3",
    );
    group
        .client_with(2, "replication_consistency", "before")
        .batch_execute("CREATE INDEX ON made (v); DROP TABLE t; CREATE TABLE t (a int4)")
        .expect("the second change");
    kill(&group, 1);
    group.start_quietly(1);
    group.start(3);
    group.await_online(1);
    group.execute(
        3,
        "INSERT INTO t VALUES (1); ALTER TABLE made ADD COLUMN u int4 UNIQUE",
    );
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    group.execute(
        4,
        "CREATE VIEW w AS SELECT id FROM made; INSERT INTO made (u) VALUES (4)",
    );
    assert_eq!(group.assert_identical(), 502);
}

#[test]
fn maintenance_on_one_member_leaves_the_schema_equal() {
    support::share_group();
    let group = group(
        "schema-maintenance",
        2,
        "CREATE TABLE t (id int4 PRIMARY KEY, v text, w int4); CREATE INDEX t_w ON t (w); INSERT INTO t SELECT i, repeat('x', 3000), i FROM generate_series(1, 50) i;",
    );
    group.execute(1, "ALTER TABLE t DROP COLUMN v");
    for sql in [
        "VACUUM FULL t",
        "REINDEX INDEX CONCURRENTLY t_w",
        "REINDEX TABLE CONCURRENTLY t",
        "CLUSTER t USING t_w",
        "REINDEX TABLE t",
        "CLUSTER t",
    ] {
        group.wait_in_step(TIMEOUT).expect("in step");
        group.execute(1, sql);
        group.assert_identical();
    }
    group.execute(
        2,
        "ALTER TABLE t ADD COLUMN again text; UPDATE t SET again = repeat('y', 5000); DROP INDEX t_w",
    );
    group.assert_identical();
    group.execute(1, "DROP TABLE t");
    group.assert_identical();
}

/// What is made in a transaction block of another database belongs to one server, so OIDs differ.
#[test]
fn roles_and_tablespaces_are_known_by_name() {
    let group = group("schema-roles", 2, "");
    for (number, roles) in [
        (1, "CREATE ROLE one; CREATE ROLE app"),
        (2, "CREATE ROLE two; CREATE ROLE three; CREATE ROLE app"),
    ] {
        let mut client = group.local_database(number);
        for sql in [
            roles,
            "SET allow_in_place_tablespaces = on",
            "CREATE TABLESPACE fast LOCATION ''",
        ] {
            client.batch_execute(sql).expect(sql);
        }
    }
    group.execute(
        1,
        "CREATE TABLE t (id int4 PRIMARY KEY) TABLESPACE fast; ALTER TABLE t OWNER TO app; CREATE POLICY p ON t TO app USING (true); GRANT SELECT ON t TO app WITH GRANT OPTION",
    );
    group.assert_identical();
    let sql = "SELECT tableowner || ' ' || tablespace FROM pg_tables WHERE tablename = 't'";
    for member in 1..=2 {
        let found: String = group.client(member).query_one(sql, &[]).expect(sql).get(0);
        assert_eq!(found, "app fast", "member {member}");
    }
    for sql in [
        "ALTER TABLE t ADD COLUMN v text; INSERT INTO t VALUES (1, repeat('x', 5000))",
        "ALTER TABLE t SET TABLESPACE pg_default",
        "ALTER INDEX t_pkey SET TABLESPACE fast; INSERT INTO t VALUES (2, 'y')",
        "ALTER TABLE ALL IN TABLESPACE pg_default SET TABLESPACE fast",
    ] {
        group.execute(2, sql);
        group.assert_identical();
        group.wait_in_step(TIMEOUT).expect("in step");
    }
    // What a member has elsewhere, because it lacked the tablespace, stays where it is or moves as
    // a whole.
    let make = |number: usize| {
        let mut client = group.local_database(number);
        client
            .batch_execute("SET allow_in_place_tablespaces = on")
            .expect("set");
        client
            .batch_execute("CREATE TABLESPACE late LOCATION ''")
            .expect("tablespace");
    };
    make(1);
    group.execute(
        1,
        "CREATE TABLE u (id int4 PRIMARY KEY) TABLESPACE late; INSERT INTO u VALUES (1)",
    );
    group.assert_identical();
    make(2);
    group.execute(1, "ALTER TABLE u ALTER id TYPE int8");
    group.assert_identical();

    // No member gives the rights of another role to what a stranger owns.
    group.execute(
        1,
        "CREATE FUNCTION own() RETURNS name LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user'; ALTER FUNCTION own() OWNER TO one",
    );
    group.wait_in_step(TIMEOUT).expect("in step");
    let runs_as = |member: usize| -> String {
        let sql = "SELECT own()::text";
        group.client(member).query_one(sql, &[]).expect(sql).get(0)
    };
    assert_eq!(
        [runs_as(1), runs_as(2)],
        ["one", "pg_use_reserved_connections"]
    );
}

/// Roles and what is granted to them, by name.
const ROLES: &str = "SELECT string_agg(line, ', ' ORDER BY line COLLATE \"C\") FROM (
    SELECT format('%s login %s password %s', rolname, rolcanlogin, coalesce(rolpassword, 'none')) AS line FROM pg_authid WHERE oid >= 16384
    UNION ALL SELECT format('%s in %s by %s', member::regrole, roleid::regrole, grantor::regrole) FROM pg_auth_members WHERE oid >= 16384
    UNION ALL SELECT format('%s %s', setrole::regrole, setconfig) FROM pg_db_role_setting
    UNION ALL SELECT format('%s %s', parname, paracl) FROM pg_parameter_acl
    UNION ALL SELECT format('%s %s', datname, datacl) FROM pg_database WHERE datname = 'app'
    UNION ALL SELECT format('%s %s', objoid::regrole, description) FROM pg_shdescription WHERE classoid = 'pg_authid'::regclass) l";

fn roles(group: &TestGroup, member: usize) -> Option<String> {
    let mut client = group.client(member);
    client.query_one(ROLES, &[]).expect(ROLES).get(0)
}

fn assert_equal_roles(group: &TestGroup, after: &str) {
    let [first, second, third] = [1, 2, 3].map(|member| roles(group, member));
    assert_eq!([second, third], [first.clone(), first], "{after}");
}

#[test]
fn roles_are_made_for_all_members() {
    let group = group("schema-shared", 3, "CREATE TABLE t (id int4 PRIMARY KEY);");
    let mut elsewhere = group.local_database(2);
    // One member has a role of the same name, with another OID.
    elsewhere
        .batch_execute("CREATE ROLE boss; CREATE ROLE crew; GRANT crew TO boss")
        .expect("roles of one member");
    let steps = [
        "CREATE ROLE boss LOGIN PASSWORD 'x'; CREATE ROLE crew; CREATE ROLE extra; GRANT crew TO boss; GRANT extra TO boss WITH ADMIN OPTION",
        "ALTER ROLE boss SET work_mem = '8MB'; ALTER ROLE boss IN DATABASE app SET work_mem = '9MB'; ALTER DATABASE app SET statement_timeout = '1h'",
        "GRANT CONNECT ON DATABASE app TO crew; GRANT SET ON PARAMETER log_statement TO crew; COMMENT ON ROLE crew IS 'all of them'; GRANT SELECT ON t TO crew",
        "ALTER ROLE boss PASSWORD 'y' VALID UNTIL 'infinity'; REVOKE extra FROM boss; DROP ROLE extra; CREATE POLICY p ON t TO boss USING (true)",
        "ALTER ROLE crew RENAME TO staff; ALTER TABLE t OWNER TO boss; REVOKE CONNECT ON DATABASE app FROM staff",
        "DROP OWNED BY boss, staff; DROP ROLE staff; DROP ROLE boss; ALTER DATABASE app RESET ALL; CREATE TABLE last (a int4)",
    ];
    for (n, sql) in steps.iter().enumerate() {
        group.execute(n % 3 + 1, sql);
        group.assert_identical();
        assert_equal_roles(&group, sql);
    }
}

#[test]
fn roles_made_in_another_database_reach_all_members() {
    let group = group("schema-elsewhere", 3, "");
    let connect = |number: usize| group.local_database(number);
    for (n, sql) in [
        "CREATE ROLE boss LOGIN PASSWORD 'x'",
        "CREATE ROLE crew",
        "GRANT crew TO boss",
        "ALTER ROLE boss SET work_mem = '8MB'",
        "ALTER ROLE boss IN DATABASE app SET work_mem = '9MB'",
        "ALTER DATABASE app SET statement_timeout = '1h'",
        "GRANT SET ON PARAMETER log_statement TO crew",
        "COMMENT ON ROLE crew IS 'all of them'",
        "ALTER ROLE crew RENAME TO staff",
        "ALTER ROLE boss PASSWORD 'y'",
        "REVOKE SET ON PARAMETER log_statement FROM staff",
        "DROP ROLE staff",
    ]
    .into_iter()
    .enumerate()
    {
        // Each is a transaction of its own, also without waiting for the end of the message.
        connect(n % 3 + 1).execute(sql, &[]).expect(sql);
        group.wait_in_step(TIMEOUT).expect("in step");
        assert_equal_roles(&group, sql);
    }
    // These belong to one server.
    let mut one = connect(1);
    one.batch_execute("ALTER DATABASE own SET work_mem = '7MB'")
        .expect("a setting of that database");
    one.batch_execute("BEGIN; CREATE ROLE guest; CREATE TABLE t (a int4); DROP TABLE t; COMMIT")
        .expect("a role beside other changes");
    let [first, second] = [1, 2].map(|member| roles(&group, member).expect("roles"));
    assert!(first.contains("guest"));
    assert!(!second.contains("guest"));
    assert!(!second.contains("7MB"));
    assert!(second.contains("boss"));
}

/// Functions of indexes run on every member, and may read what only the session has.
#[test]
fn an_index_is_built_with_the_settings_of_the_session() {
    support::share_group();
    let group = group(
        "schema-settings",
        2,
        "CREATE TABLE t (id int4 PRIMARY KEY, at timestamptz); INSERT INTO t SELECT i, '2026-01-01 00:00+00'::timestamptz + i * '1 hour'::interval FROM generate_series(1, 100) i;
         CREATE FUNCTION day(timestamptz) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN $1::date || current_setting('app.tenant'); END $$;",
    );
    let mut client = group.client(1);
    client
        .batch_execute(
            "SET TimeZone = 'Asia/Tokyo'; SET app.tenant = 'x'; CREATE INDEX t_day ON t (day(at))",
        )
        .expect("create");
    group.wait_in_step(TIMEOUT).expect("in step");
    let sql = "SELECT count(*) FROM t WHERE day(at) = '2026-01-02x'";
    for member in 1..=2 {
        let mut client = group.client(member);
        client
            .batch_execute(
                "SET TimeZone = 'Asia/Tokyo'; SET app.tenant = 'x'; SET enable_seqscan = off",
            )
            .expect("set");
        let found: i64 = client.query_one(sql, &[]).expect(sql).get(0);
        assert_eq!(found, 24, "member {member}");
    }
    group.assert_identical();
}

/// An index that only the origin can build does not stop the others.
#[test]
fn a_library_that_a_member_lacks_is_named_before_anything_changes() {
    let group = group("libraries", 3, "");
    let server = group.member(3).expect("member");
    group.execute(3, "ALTER SYSTEM SET dynamic_library_path = '/nowhere'");
    group.execute(3, "SELECT pg_reload_conf()");
    group.await_value(server, "SELECT count(*) FROM pg_settings WHERE name = 'dynamic_library_path' AND setting = '/nowhere'", 1);
    let mut client = group.client(1);
    let error = client
        .batch_execute("CREATE EXTENSION hstore")
        .expect_err("member 3 lacks it");
    let error = error.as_db_error().expect("from the server");
    assert_eq!(error.code().code(), "58P01");
    assert_eq!(
        error.message(),
        "member 3 of the replication group lacks library \"$libdir/hstore\""
    );
    group.execute(3, "ALTER SYSTEM RESET dynamic_library_path");
    group.execute(3, "SELECT pg_reload_conf()");
    group.await_value(server, "SELECT count(*) FROM pg_settings WHERE name = 'dynamic_library_path' AND setting = '$libdir'", 1);
    client
        .batch_execute(
            "CREATE EXTENSION hstore; CREATE TABLE h (v hstore); INSERT INTO h VALUES ('a=>1')",
        )
        .expect("all members have it");
    group.await_value(server, "SELECT count(*) FROM h WHERE v -> 'a' = '1'", 1);
    group.assert_identical();
}
