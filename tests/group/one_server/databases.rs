//! Statements about databases, and work in several of them.

use super::{code, connect, crash, everywhere, fails, number, run, session, stop_at, whole};
use local_group::server::{StopMode, wait_for};
use support::{TIMEOUT, TestGroup};

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY, v int4); INSERT INTO t (v) VALUES (1)";

/// Runs each statement as a transaction of its own.
fn each(group: &TestGroup, member: usize, statements: &[&str]) {
    let mut client = group.client(member);
    statements.iter().for_each(|sql| run(&mut client, sql));
}

fn names(group: &TestGroup, member: usize) -> String {
    let sql = "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_stat_replication_databases";
    group
        .client(member)
        .query_one(sql, &[])
        .expect("names")
        .get(0)
}

#[test]
fn every_statement_works_on_any_member_and_the_next_connection_sees_it() {
    let group = whole("db-statements", 3, "", "CREATE ROLE tester LOGIN CREATEDB");
    each(
        &group,
        1,
        &["SET ROLE tester", "CREATE DATABASE a CONNECTION LIMIT 50"],
    );
    run(&mut connect(&group, 2, "a"), TABLE);
    each(
        &group,
        3,
        &[
            "CREATE DATABASE b TEMPLATE a STRATEGY file_copy",
            "ALTER DATABASE b RENAME TO \"Ü b\"",
        ],
    );
    each(
        &group,
        2,
        &["CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'"],
    );
    each(
        &group,
        2,
        &[
            "ALTER DATABASE a SET work_mem = '7MB'",
            "COMMENT ON DATABASE a IS 'first'",
            "REVOKE TEMP ON DATABASE a FROM PUBLIC",
        ],
    );
    run(
        &mut connect(&group, 1, "postgres"),
        "ALTER DATABASE latin OWNER TO tester",
    );
    group.assert_identical();
    for member in 1..=3 {
        assert_eq!(names(&group, member), "a app latin postgres template1 Ü b");
        run(
            &mut connect(&group, member, "Ü b"),
            "INSERT INTO t (v) VALUES (1)",
        );
        let seen = "SELECT count(*) FROM t, pg_database d WHERE datname = 'a' AND datdba = 'tester'::regrole AND datconnlimit = 50
            AND current_setting('work_mem') = '7MB' AND shobj_description(d.oid, 'pg_database') = 'first'";
        assert_eq!(number(&mut connect(&group, member, "a"), seen), 1);
    }
    let mut client = group.client(3);
    fails(&mut client, "CREATE DATABASE a", "42P04");
    fails(&mut client, "CREATE DATABASE c TEMPLATE none", "3D000");
    fails(&mut client, "DROP DATABASE template1", "42809");
    fails(&mut client, "DROP ROLE tester", "2BP01");
    fails(
        &mut session(&group, 1, "BEGIN"),
        "CREATE DATABASE c",
        "25001",
    );
    fails(
        &mut session(&group, 1, "SET ROLE tester"),
        "DROP DATABASE \"Ü b\"",
        "42501",
    );
    fails(&mut connect(&group, 1, "a"), "DROP DATABASE app", "55006");
    assert_eq!(group.assert_identical(), 1 + 4);
    each(
        &group,
        1,
        &[
            "DROP DATABASE a",
            "DROP DATABASE IF EXISTS a",
            "DROP DATABASE latin",
            "DROP ROLE tester",
            "CREATE DATABASE a",
        ],
    );
    fails(&mut connect(&group, 3, "a"), "TABLE t", "42P01");
    assert_eq!(group.assert_identical(), 4);
}

#[test]
fn sessions_of_other_members_are_in_the_way_unless_they_are_forced() {
    let group = whole("db-sessions", 3, "", "CREATE ROLE tester CREATEDB");
    let mut owner = session(&group, 1, "SET ROLE tester");
    run(&mut owner, "CREATE DATABASE a");
    let mut idle = connect(&group, 2, "a");
    run(&mut idle, TABLE);
    for sql in [
        "DROP DATABASE a",
        "CREATE DATABASE b TEMPLATE a",
        "ALTER DATABASE a RENAME TO b",
    ] {
        fails(&mut owner, sql, "55006");
    }
    fails(&mut owner, "DROP DATABASE a (FORCE)", "42501");
    run(&mut idle, "CREATE DATABASE b TEMPLATE a");
    std::thread::scope(|scope| {
        for member in 1..=3 {
            let mut client = connect(&group, member, "a");
            scope.spawn(
                move || while client.batch_execute("INSERT INTO t (v) VALUES (1)").is_ok() {},
            );
        }
        wait_for(TIMEOUT, || {
            (number(&mut idle, "SELECT count(*) FROM t") > 200).then_some(())
        })
        .expect("load");
        each(&group, 3, &["DROP DATABASE a (FORCE)"]);
    });
    assert!(idle.batch_execute("SELECT").is_err());
    assert_eq!(group.assert_identical(), 1);
}

#[test]
fn of_members_that_race_for_a_database_one_wins() {
    let group = whole("db-races", 3, "", "");
    for (sql, lost) in [
        ("CREATE DATABASE a", "42P04"),
        ("ALTER DATABASE a RENAME TO b", "3D000"),
        ("DROP DATABASE b", "3D000"),
    ]
    .repeat(2)
    {
        let mut codes = everywhere(&group, 1, |_, client| {
            code(&client.batch_execute(sql)).to_owned()
        });
        codes.sort();
        assert_eq!(codes, ["00000", lost, lost], "{sql}");
    }
    group.assert_identical();
}

#[test]
fn copies_of_a_template_share_no_locks_rows_or_sequences() {
    let group = whole("db-copies", 3, "replication_max_helpers = 2\n", "");
    run(&mut connect(&group, 1, "template1"), TABLE);
    let copies = ["a", "b", "c", "d"];
    copies
        .iter()
        .for_each(|name| each(&group, 2, &[&format!("CREATE DATABASE {name}")]));
    let all = "BEGIN; SET LOCAL lock_timeout = '1min'; UPDATE t SET v = 2; SELECT pg_advisory_xact_lock(1); ALTER TABLE t ADD more int4";
    let mut open: Vec<_> = (0..)
        .zip(copies)
        .map(|(nth, name)| connect(&group, nth % 3 + 1, name))
        .collect();
    open.iter_mut().for_each(|client| run(client, all));
    fails(
        &mut connect(&group, 2, "a"),
        "SET lock_timeout = '50ms'; SELECT pg_advisory_lock(1)",
        "55P03",
    );
    open.iter_mut().for_each(|client| run(client, "COMMIT"));
    // More databases are busy than the pool has helpers.
    everywhere(&group, 4, |nth, _| {
        let mut client = connect(&group, nth % 3 + 1, copies[nth % 4]);
        (0..20).for_each(|_| {
            run(
                &mut client,
                "INSERT INTO t (v) VALUES (0); UPDATE t SET v = v + 1 WHERE id = 1",
            )
        });
    });
    for name in copies {
        let row =
            "SELECT count(*) FROM t WHERE id = 1 AND v = 62 AND (SELECT count(*) FROM t) = 61";
        assert_eq!(number(&mut connect(&group, 1, name), row), 1, "{name}");
    }
    let mut client = connect(&group, 1, "d");
    run(
        &mut client,
        "SET replication_changeset_memory = '64kB'; INSERT INTO t (id) SELECT generate_series(100001, 150000)",
    );
    run(&mut client, "CREATE INDEX CONCURRENTLY ON t (v)");
    assert_eq!(group.assert_identical(), 1 + 4 * 61 + 50000);
    let pooled = "SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'replication%' AND datname <> 'postgres'";
    group.await_value(group.member(3).expect("member"), pooled, 0);
}

#[test]
fn a_member_that_is_away_or_crashes_among_the_files_catches_up() {
    let group = whole("db-crashes", 3, "", "CREATE EXTENSION injection_points");
    each(
        &group,
        3,
        &["SET replication_local_databases = 'b'", "CREATE DATABASE b"],
    );
    run(
        &mut connect(&group, 3, "b"),
        "CREATE TABLE mine AS SELECT 1",
    );
    fails(&mut group.client(1), "CREATE DATABASE b", "42P04");
    fails(
        &mut group.client(3),
        "CREATE DATABASE c TEMPLATE b",
        "0A000",
    );
    let own = number(
        &mut group.client(3),
        "SELECT oid FROM pg_database WHERE datname = 'b'",
    );
    group
        .member(3)
        .expect("member")
        .stop(StopMode::Fast)
        .expect("stop");
    each(&group, 1, &["CREATE DATABASE a"]);
    run(&mut connect(&group, 2, "a"), TABLE);
    each(
        &group,
        2,
        &["CREATE DATABASE b TEMPLATE a", "DROP DATABASE a"],
    );
    run(&mut connect(&group, 1, "b"), "INSERT INTO t (v) VALUES (2)");
    group.start(3);
    assert_eq!(group.assert_identical(), 2);
    assert_eq!(
        number(
            &mut connect(&group, 3, &format!("own_database_{own}")),
            "TABLE mine"
        ),
        1
    );

    for (sql, rows) in [("CREATE DATABASE c TEMPLATE b", 4), ("DROP DATABASE b", 2)] {
        std::thread::scope(|scope| {
            stop_at(&group, 3, "replication-database-files", || {
                drop(scope.spawn(|| each(&group, 1, &[sql])))
            });
            crash(&group, 3);
        });
        group.start(3);
        assert_eq!(group.assert_identical(), rows, "{sql}");
    }
    assert_eq!(names(&group, 3), "app c postgres template1");
}
