//! Rows of catalogs, and pages of large objects.

use super::{TABLE, Waiting, code, everywhere, fails, number, run, session, three};

const OBJECTS: &str = "CREATE ROLE a; CREATE ROLE b; SELECT lo_from_bytea(5000, 'abc');
    CREATE FUNCTION f() RETURNS int RETURN 0; ALTER ROLE b SET work_mem = 100;
    CREATE TEXT SEARCH CONFIGURATION words (PARSER = default);";

#[test]
fn the_second_of_two_changes_waits_and_ends_as_on_one_server() {
    let group = three("catalog-waits", &format!("{TABLE} {OBJECTS}"));
    // A first statement, and what one server answers to the same one after a commit.
    let cases = [
        ("CREATE TABLE IF NOT EXISTS n (i int)", "23505"),
        ("CREATE SCHEMA IF NOT EXISTS s", "23505"),
        ("CREATE ROLE c", "23505"),
        ("CREATE TYPE e AS ENUM ('x')", "23505"),
        (
            "CREATE OR REPLACE FUNCTION g() RETURNS int RETURN 1",
            "23505",
        ),
        ("CREATE EXTENSION IF NOT EXISTS hstore", "23505"),
        ("ALTER ROLE a SET work_mem = 200", "23505"),
        ("ALTER ROLE b SET work_mem = 200", "XX000"),
        ("ALTER ROLE a CONNECTION LIMIT 5", "XX000"),
        (
            "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 1",
            "XX000",
        ),
        ("ALTER DATABASE app CONNECTION LIMIT 50", "XX000"),
        ("SELECT lo_put(5000, 0, 'x')", "XX000"),
        (
            "ALTER TEXT SEARCH CONFIGURATION words ADD MAPPING FOR word WITH simple",
            "23505",
        ),
        ("GRANT USAGE ON SCHEMA public TO a", "XX000"),
        ("GRANT SELECT ON t TO a", "XX000"),
        ("GRANT UPDATE (v) ON t TO b", "XX000"),
    ];
    for (n, (sql, wanted)) in cases.into_iter().enumerate() {
        let begin = format!("BEGIN; {sql}");
        let mut first = session(&group, n % 3 + 1, &begin);
        let second = Waiting::begin(&group, group.client((n + 1) % 3 + 1), &begin);
        run(&mut first, "ROLLBACK");
        let mut second = second.ends_with("00000");
        let third = Waiting::begin(&group, first, sql);
        run(&mut second, "COMMIT");
        let ended = third.end().1;
        // GRANT looks again, and may find the new version of the row.
        assert!(
            ended == wanted || sql.starts_with("GRANT") && ended == "00000",
            "{sql}: {ended}"
        );
    }
    group.assert_identical();
}

#[test]
fn races_in_catalogs_give_no_serialization_failure() {
    support::share_group();
    let group = three("catalog-races", &format!("{TABLE} {OBJECTS}"));
    everywhere(&group, 1, |session, client| {
        for n in 0..15 {
            for sql in [
                format!("CREATE TABLE IF NOT EXISTS n{n} (id serial PRIMARY KEY)"),
                format!(
                    "GRANT SELECT ON t TO a, b; REVOKE SELECT ON t FROM {}",
                    ["a", "b"][n % 2]
                ),
                format!("CREATE OR REPLACE FUNCTION f() RETURNS int RETURN {n}{session}"),
                format!("SELECT lo_put(5000, {session}, 'x')"),
            ] {
                let outcome = client.batch_execute(&sql);
                let of_one_server = ["00000", "23505", "42P07", "42710", "XX000"];
                assert!(
                    of_one_server.contains(&code(&outcome)),
                    "{sql}: {outcome:?}"
                );
            }
        }
    });
    group.assert_identical();
}

#[test]
fn grants_without_a_table_lock_wait_for_new_indexes_and_truncate() {
    support::share_group();
    let group = three("catalog-storage", &format!("{TABLE} {OBJECTS}"));
    let grant = "GRANT SELECT ON ALL TABLES IN SCHEMA public TO a";
    for change in ["CREATE INDEX ON t (v)", "TRUNCATE t"] {
        for (first, second) in [(change, grant), (grant, change)] {
            let mut holder = session(&group, 2, &format!("BEGIN; {first}"));
            let waiting = Waiting::begin(&group, group.client(3), second);
            run(&mut holder, "COMMIT");
            let ended = waiting.end().1;
            assert!(["00000", "XX000"].contains(&&*ended), "{second}: {ended}");
        }
    }
    // As on one server, two new indexes don't wait for each other.
    let builders =
        [2, 3].map(|n| session(&group, n, &format!("BEGIN; CREATE INDEX i{n} ON t (v)")));
    for mut builder in builders {
        run(&mut builder, "COMMIT");
    }
    group.assert_identical();
}

/// DROP TABLE locks the table of that name, finds that it was renamed meanwhile, and lets go of it.
#[test]
fn a_lock_that_a_schema_change_has_let_go_of_fails_nobody() {
    support::share_group();
    let group = three("catalog-released", TABLE);
    let mut renaming = session(
        &group,
        1,
        "BEGIN; ALTER TABLE t RENAME TO u; CREATE TABLE t ()",
    );
    let dropping = Waiting::begin(&group, group.client(2), "BEGIN; DROP TABLE t");
    run(&mut renaming, "COMMIT");
    let mut dropping = dropping.ends_with("00000");
    let writing = Waiting::begin(&group, group.client(3), "BEGIN; UPDATE u SET v = 1");
    run(&mut dropping, "COMMIT");
    run(&mut writing.ends_with("00000"), "COMMIT");
    // This one only looks at the table of its column's type.
    let mut creating = session(&group, 2, "BEGIN; CREATE TABLE holder (whole u)");
    let renaming = Waiting::begin(&group, renaming, "BEGIN; ALTER TABLE u RENAME TO w");
    run(&mut creating, "COMMIT");
    run(&mut renaming.ends_with("00000"), "COMMIT");
    // The tables that a query has only measured are free at once.
    let query = "SELECT pg_relation_size('w'::text::regclass) FROM holder";
    let measure = format!(
        "BEGIN; CREATE MATERIALIZED VIEW sizes AS {query}; EXPLAIN ANALYZE CREATE TABLE size AS {query}"
    );
    let mut measuring = session(&group, 2, &measure);
    group.execute(3, "SET lock_timeout = '60s'; TRUNCATE w");
    let dropping = Waiting::begin(&group, group.client(3), "DROP TABLE holder");
    run(&mut measuring, "COMMIT");
    dropping.ends_with("2BP01");
    // EXCLUSIVE lets readers in, also those that change the schema.
    let mut viewing = session(
        &group,
        2,
        "BEGIN; CREATE VIEW v AS TABLE w; CREATE TABLE x AS TABLE w",
    );
    group.execute(
        3,
        "BEGIN; LOCK w IN EXCLUSIVE MODE; INSERT INTO w VALUES (1); COMMIT",
    );
    run(&mut viewing, "COMMIT");
    group.assert_identical();
}

#[test]
fn changes_of_catalogs_that_pass_each_other_on_one_server_both_commit() {
    support::share_group();
    let init = format!("{} CREATE TYPE state AS ENUM ('new')", super::TABLE);
    let group = super::three("catalogs-pass", &init);
    for (open, beside) in [
        (
            "ALTER TABLE t ADD s state",
            "ALTER TYPE state ADD VALUE 'done'",
        ),
        (
            "ALTER TYPE state ADD VALUE 'late'",
            "ALTER TABLE t ADD s2 state",
        ),
        (
            "CREATE TABLE u (s state)",
            "ALTER TYPE state RENAME VALUE 'late' TO 'later'",
        ),
        (
            "SELECT FROM pg_class WHERE relname = 't' FOR KEY SHARE",
            "ALTER TABLE t ADD n int4",
        ),
    ] {
        let mut first = super::session(&group, 2, &format!("BEGIN; {open}"));
        group.execute(3, beside);
        // Member 2 has applied it.
        group.execute(2, "SELECT");
        assert_eq!(
            super::code(&first.batch_execute("COMMIT")),
            "00000",
            "{open}"
        );
    }
    let mut first = super::session(
        &group,
        2,
        "BEGIN; SELECT FROM pg_class WHERE relname = 't' FOR SHARE",
    );
    let waiting = super::Waiting::begin(&group, group.client(3), "ALTER TABLE t ADD later int4");
    super::run(&mut first, "COMMIT");
    waiting.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_locked_catalog_keeps_out_the_writers_of_all_members_and_no_commit() {
    let group = super::whole("catalog-locks", 3, "", TABLE);
    let cases = [
        (
            "pg_index IN SHARE MODE",
            "CREATE TABLE $x (id int4 PRIMARY KEY)",
        ),
        ("pg_namespace", "CREATE SCHEMA $x"),
        ("pg_class", "CREATE VIEW $x AS SELECT"),
        (
            "pg_largeobject_metadata IN EXCLUSIVE MODE",
            "SELECT lo_create(0)",
        ),
    ];
    for (n, (lock, change)) in cases.into_iter().enumerate() {
        let change = |name| change.replace("$x", &format!("{name}{n}"));
        let mut earlier = session(&group, 1, &format!("BEGIN; {}", change("earlier")));
        let mut holder = session(
            &group,
            2,
            &format!("BEGIN; SAVEPOINT s; REINDEX TABLE pg_am; ROLLBACK TO s; LOCK {lock}"),
        );
        run(&mut earlier, "UPDATE t SET v = v + 1; COMMIT");
        assert_eq!(number(&mut holder, "SELECT min(v) FROM t"), n as i64 + 1);
        let later = Waiting::begin(&group, group.client(3), &change("later"));
        run(&mut holder, &format!("{}; COMMIT", change("own")));
        later.ends_with("00000");
    }

    let lock = "BEGIN; SAVEPOINT s; LOCK pg_namespace";
    let (mut first, create) = (
        session(&group, 2, lock),
        "CREATE SCHEMA IF NOT EXISTS s; COMMIT",
    );
    fails(&mut group.client(3), &format!("{lock} NOWAIT"), "55P03");
    let second = Waiting::begin(&group, group.client(3), &format!("{lock}; {create}"));
    run(&mut first, "ROLLBACK TO s");
    second.ends_with("00000");
    run(&mut first, &format!("LOCK pg_namespace; {create}"));

    run(&mut first, "BEGIN; LOCK pg_class IN SHARE MODE");
    let truncate = Waiting::begin(&group, group.client(3), "TRUNCATE t");
    run(&mut first, "COMMIT");
    truncate.ends_with("00000");

    // CREATE ROLE keeps its lock on a shared catalog until it commits.
    run(&mut first, "BEGIN; CREATE ROLE one");
    let holder = Waiting::begin(&group, group.client(3), "BEGIN; LOCK pg_roles");
    run(&mut first, "COMMIT");
    let mut holder = holder.ends_with("00000");
    let later = Waiting::begin(
        &group,
        super::connect(&group, 1, "postgres"),
        "CREATE ROLE two",
    );
    run(&mut holder, "DROP ROLE one; COMMIT");
    later.ends_with("00000");

    // This statement locks its catalog by itself.
    let collation = |name| format!("CREATE COLLATION {name} (locale = 'C')");
    run(&mut first, &format!("{lock}; {}", collation("one")));
    run(&mut group.client(1), "CREATE TABLE meanwhile ()");
    run(&mut first, "TABLE meanwhile");
    let second = Waiting::begin(&group, group.client(3), &collation("two"));
    run(&mut first, "COMMIT");
    second.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_locked_row_of_a_catalog_keeps_out_the_writers_of_all_members() {
    let group = three("catalog-row-locks", &format!("{TABLE} {OBJECTS} ANALYZE t"));
    for (row, change) in [
        ("pg_proc WHERE proname = 'f'", "DROP FUNCTION f"),
        ("pg_statistic WHERE starelid = 't'::regclass", "ANALYZE t"),
        (
            "pg_attribute WHERE attrelid = 't'::regclass",
            "ALTER TABLE t ALTER v DROP NOT NULL",
        ),
        (
            "pg_attribute WHERE attrelid = 't'::regclass",
            "ALTER TABLE t ALTER v SET STATISTICS 5",
        ),
        (
            "pg_attribute WHERE attrelid = 't'::regclass",
            "GRANT SELECT (v) ON t TO a",
        ),
        (
            "pg_index WHERE indrelid = 't'::regclass",
            "ALTER TABLE t CLUSTER ON t_pkey",
        ),
        (
            "pg_index WHERE indrelid = 't'::regclass",
            "ALTER TABLE t DROP CONSTRAINT t_pkey",
        ),
    ] {
        let lock = format!("SELECT FROM {row} FOR UPDATE NOWAIT");
        let mut holder = session(&group, 2, &format!("BEGIN; {lock}"));
        fails(&mut group.client(3), &lock, "55P03");
        let free = format!("SELECT count(*) FROM (SELECT FROM {row} FOR UPDATE SKIP LOCKED)");
        assert_eq!(number(&mut group.client(3), &free), 0);
        let writer = Waiting::begin(&group, group.client(3), change);
        run(&mut holder, "COMMIT");
        writer.ends_with("00000");
    }
    group.assert_identical();
}

#[test]
fn rows_of_columns_are_shared_with_each_other_and_with_maintenance() {
    support::share_group();
    let group = three("catalog-row-sharers", TABLE);
    let share = "BEGIN; SELECT FROM pg_attribute WHERE attrelid = 't'::regclass FOR SHARE NOWAIT";
    let mut analyzer = session(&group, 1, "BEGIN; ANALYZE t");
    let holders = [2, 2, 3].map(|member| session(&group, member, share));
    run(&mut analyzer, "COMMIT");
    run(&mut analyzer, "VACUUM t");
    let writer = Waiting::begin(&group, analyzer, "ALTER TABLE t ALTER v SET STATISTICS 5");
    for mut holder in holders {
        run(&mut holder, "COMMIT");
    }
    let mut writer = writer.ends_with("00000");

    // Who waits for the row has no lock on the table, and the other way round.
    let lock = "SELECT FROM pg_attribute WHERE attrelid = 't'::regclass FOR UPDATE";
    for (first, second) in [
        (lock, "LOCK t"),
        ("LOCK t", lock),
        ("ALTER TABLE t ALTER v SET STATISTICS 6", "LOCK t"),
    ] {
        for member in [1, 2] {
            run(&mut writer, &format!("BEGIN; {first}"));
            let waiter = Waiting::begin(&group, group.client(member), lock);
            run(&mut writer, &format!("{second}; COMMIT"));
            waiter.ends_with("00000");
        }
    }
    let of_index = "SELECT FROM pg_index WHERE indrelid = 't'::regclass FOR SHARE";
    let statistics = |column| format!("ALTER TABLE t ALTER {column} SET STATISTICS 7");
    for (first, waits, second) in [
        ("LOCK t", of_index, "TRUNCATE t"),
        (lock, &statistics("id"), &statistics("v")),
    ] {
        run(&mut writer, &format!("BEGIN; {first}"));
        let waiter = Waiting::begin(&group, group.client(2), waits);
        run(&mut writer, &format!("{second}; COMMIT"));
        waiter.ends_with("00000");
    }
}

#[test]
fn a_helper_that_waits_for_maintenance_still_passes_the_lock_of_a_catalog() {
    support::share_group();
    let group = super::whole("catalog-lock-queue", 3, "", TABLE);
    let mut watcher = session(&group, 2, "SET replication_consistency = eventual");
    // The first mode queues behind REINDEX, and the second is granted beside it.
    for (mode, queues) in [("EXCLUSIVE", true), ("SHARE", false)] {
        let create = format!("BEGIN; CREATE TYPE {mode} AS ENUM ('ok')");
        let mut earlier = session(&group, 1, &create);
        let mut reader = session(&group, 2, "BEGIN; TABLE pg_enum");
        let reindex = Waiting::begin(&group, group.client(2), "REINDEX TABLE pg_enum");
        let mut let_a_helper_wait = || {
            run(&mut earlier, "COMMIT");
            let waits = "SELECT count(*) FROM pg_locks WHERE relation = 'pg_enum'::regclass
                AND mode = 'RowExclusiveLock' AND NOT granted";
            super::await_any(&mut watcher, waits);
            run(&mut reader, "COMMIT");
        };
        let lock = format!("BEGIN; LOCK pg_enum IN {mode} MODE");
        let mut holder = if queues {
            let holder = Waiting::begin(&group, group.client(2), &lock);
            let_a_helper_wait();
            holder.ends_with("00000")
        } else {
            let holder = session(&group, 2, &lock);
            let_a_helper_wait();
            holder
        };
        run(&mut holder, &format!("SELECT 'ok'::{mode}; COMMIT"));
        reindex.ends_with("00000");
    }
}
