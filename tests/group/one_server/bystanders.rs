//! All waiting happens at the origin, before the order.

use super::{
    TABLE, Waiting, assert_bystanders_go_on, await_any, fails, go_on, number, on_each, run,
    session, stop_at, three, watcher, whole,
};
use crate::held::await_waiting;
use support::{TIMEOUT, TestGroup};

/// Has `second` wait on member 3 for `first` on member 2, and expects its SQLSTATE.
fn waits(group: &TestGroup, first: &str, second: &str, wanted: &str) {
    let mut holder = session(group, 2, &format!("BEGIN; {first}"));
    let waiting = Waiting::begin(group, group.client(3), second);
    assert_bystanders_go_on(group);
    run(&mut holder, "COMMIT");
    assert_eq!(waiting.end().1, wanted, "{second} after {first}");
}

#[test]
fn a_schema_change_cancels_autovacuum_unless_it_prevents_wraparound() {
    // Each row has a page of its own, and autovacuum takes at least 100 ms for a page.
    let init = "CREATE TABLE t WITH (fillfactor = 10, autovacuum_freeze_max_age = 100000, autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1)
        AS SELECT generate_series(1, 2000) i, repeat('x', 500) AS pad";
    let group = whole("waits-autovacuum", 3, "autovacuum_naptime = 1s\n", init);
    let runs = |what| {
        await_any(
            &mut watcher(&group, 1),
            &format!(
                "SELECT count(*) FROM pg_stat_activity JOIN pg_locks USING (pid) WHERE query LIKE 'autovacuum:%{what}' AND relation = 't'::regclass AND mode = 'ShareUpdateExclusiveLock'"
            ),
        )
    };
    runs("public.t");
    group.execute(2, "ALTER TABLE t SET (autovacuum_enabled = off)");
    group.execute(1, &support::burn_xids(101_000));
    runs("wraparound)");
    let mut client = session(&group, 2, "SET lock_timeout = '1500ms'");
    fails(&mut client, "ALTER TABLE t ADD c int4", "55P03");
    fails(&mut client, "COMMENT ON TABLE t IS 'old'", "55P03");
    assert_bystanders_go_on(&group);
    group.assert_identical();
}

#[test]
fn changes_that_lock_no_object_on_one_server_are_waited_for() {
    let group = three("waits-unlocked", TABLE);
    let grant = "GRANT UPDATE (v) ON t TO PUBLIC";
    let alter = "ALTER TABLE t ALTER v SET STATISTICS 10";
    waits(&group, grant, alter, "00000");
    group.execute(1, "CREATE DATABASE shop");
    group.execute(1, "ALTER DATABASE shop SET work_mem = '5MB'");
    let set = "ALTER DATABASE shop SET work_mem = '1MB'";
    waits(&group, set, "DROP DATABASE shop", "00000");
    group.assert_identical();
}

#[test]
fn a_temporary_child_and_a_grant_take_turns() {
    support::share_group();
    let group = three("waits-child", TABLE);
    let child = "CREATE TEMP TABLE child () INHERITS (t)";
    waits(&group, child, "GRANT SELECT ON t TO PUBLIC", "00000");
    group.assert_identical();
}

/// PostgreSQL would give the lock back, but the changeset has a step that makes helpers take it.
#[test]
fn a_statement_that_finds_its_object_gone_keeps_its_lock_until_it_ends() {
    support::share_group();
    let group = three("waits-gone", TABLE);
    let mut first = session(&group, 1, "BEGIN; ALTER TABLE t RENAME TO u");
    let second = session(&group, 2, "BEGIN");
    let waiting = Waiting::begin(
        &group,
        second,
        "ALTER TABLE IF EXISTS t SET (fillfactor = 50)",
    );
    run(&mut first, "COMMIT");
    let mut second = waiting.ends_with("00000");
    let third = session(&group, 3, "BEGIN");
    let waiting = Waiting::begin(&group, third, "ALTER TABLE u SET (fillfactor = 60)");
    run(&mut second, "COMMIT");
    run(&mut waiting.ends_with("00000"), "COMMIT");
    group.assert_identical();
}

#[test]
fn parallel_workers_wait_and_are_waited_for() {
    support::share_group();
    let function =
        "CREATE FUNCTION total(pause int4) RETURNS int8 PARALLEL SAFE STABLE LANGUAGE plpgsql
        AS 'DECLARE n int8 := count(*) FROM t; BEGIN PERFORM pg_sleep(pause); RETURN n; END'";
    let group = three("waits-parallel", &[TABLE, function].concat());
    waits(
        &group,
        "ALTER TABLE t ADD c int4",
        "SET debug_parallel_query = on; SELECT total(0)",
        "00000",
    );
    let mut reader = session(&group, 1, "SET debug_parallel_query = on");
    let cancel = reader.cancel_token();
    let query = std::thread::spawn(move || fails(&mut reader, "SELECT total(1000)", "57014"));
    await_waiting(&group, 1, "PgSleep");
    let waiting = Waiting::begin(&group, group.client(2), "ALTER TABLE t DROP c");
    cancel.cancel_query(postgres::NoTls).expect("cancel");
    query.join().expect("the query");
    waiting.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_sequence_is_altered_where_it_stands_and_its_users_wait() {
    let group = three(
        "waits-sequences",
        "CREATE SEQUENCE s MAXVALUE 20; CREATE TABLE t (id serial)",
    );
    let next = |member| number(&mut group.client(member), "nextval('s')");
    assert_eq!(next(2), 1);
    group.execute(1, "BEGIN; ALTER SEQUENCE s MAXVALUE 3; ROLLBACK");
    assert_eq!(next(3), 2);
    group.execute(3, "ALTER SEQUENCE s INCREMENT 5 MAXVALUE 15");
    assert_eq!(next(1), 7);
    waits(
        &group,
        "SELECT nextval('s')",
        "ALTER SEQUENCE s RESTART",
        "00000",
    );
    waits(
        &group,
        "ALTER SEQUENCE s RESTART 4",
        "SELECT nextval('s')",
        "00000",
    );
    assert_eq!(next(1), 9);
    waits(
        &group,
        "TRUNCATE t RESTART IDENTITY",
        "SELECT nextval('t_id_seq')",
        "00000",
    );
    group.assert_identical();
}

#[test]
fn a_deferred_unique_value_is_waited_for_at_its_check() {
    support::share_group();
    let group = three(
        "waits-deferred",
        "CREATE TABLE p (id int4 PRIMARY KEY, pos int4 UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO p VALUES (1, 1)",
    );
    for (first, second, end, wanted) in [
        (
            "UPDATE p SET pos = 7",
            "INSERT INTO p VALUES (2, 1)",
            "ROLLBACK",
            "23505",
        ),
        (
            "UPDATE p SET pos = 7",
            "INSERT INTO p VALUES (2, 1)",
            "COMMIT",
            "00000",
        ),
        (
            "DELETE FROM p WHERE pos = 7",
            "UPDATE p SET pos = 7 WHERE id = 2",
            "COMMIT",
            "00000",
        ),
        (
            "INSERT INTO p VALUES (3, 3)",
            "INSERT INTO p VALUES (4, 3)",
            "COMMIT",
            "23505",
        ),
        (
            "INSERT INTO p VALUES (5, 5)",
            "INSERT INTO p VALUES (6, 5)",
            "ROLLBACK",
            "00000",
        ),
    ] {
        let mut holder = session(&group, 2, &format!("BEGIN; {first}"));
        let waiting = Waiting::begin(
            &group,
            session(&group, 3, &format!("BEGIN; {second}")),
            "COMMIT",
        );
        run(&mut holder, end);
        assert_eq!(waiting.end().1, wanted, "{second} after {first}; {end}");
    }
    // After a value that another member has, too, all entries are checked; but none with a null.
    let mut holder = session(&group, 2, "BEGIN; INSERT INTO p VALUES (20, 20)");
    let mut later = session(
        &group,
        3,
        "BEGIN; INSERT INTO p VALUES (21, 20), (22, NULL)",
    );
    run(&mut holder, "ROLLBACK");
    run(&mut later, "COMMIT; DELETE FROM p WHERE id > 20");
    let mut inserter = session(&group, 2, "BEGIN; INSERT INTO p VALUES (8, 5)");
    group.execute(3, "UPDATE p SET pos = 6 WHERE id = 6");
    run(&mut inserter, "COMMIT");
    assert_eq!(
        on_each(&group, "SELECT array_agg(pos ORDER BY id) FROM p"),
        ["{7,3,6,5}"; 3]
    );
    group.assert_identical();
}

#[test]
fn a_new_attribute_of_a_key_waits_for_the_writers_of_its_table() {
    support::share_group();
    let init = "CREATE TYPE code AS (nr int4); CREATE TYPE wrapped AS (c code); CREATE TABLE plain (k code);
        CREATE TABLE t (k code PRIMARY KEY, v int4); INSERT INTO t VALUES (ROW(1), 0); CREATE TABLE deep (k wrapped[] UNIQUE)";
    let group = three("waits-attributes", init);
    let _unindexed = session(&group, 1, "BEGIN; INSERT INTO plain VALUES (ROW(1))");
    waits(
        &group,
        "UPDATE t SET v = v + 1",
        "ALTER TYPE code ADD ATTRIBUTE part int4",
        "00000",
    );
    waits(
        &group,
        "INSERT INTO deep VALUES ('{}')",
        "ALTER TYPE code DROP ATTRIBUTE part",
        "00000",
    );
    let mut writer = session(&group, 1, "UPDATE t SET v = v + 1");
    group.execute(2, "ALTER TYPE code ADD ATTRIBUTE price money");
    run(&mut writer, "UPDATE t SET v = v + 1");
    assert_eq!(on_each(&group, "SELECT v FROM t"), ["3"; 3]);
    group.assert_identical();
}

#[test]
fn prepared_transactions_stop_no_helper() {
    let group = whole(
        "waits-prepared",
        3,
        "max_prepared_transactions = 5\n",
        "CREATE TABLE t (during int4range, EXCLUDE USING gist (during WITH &&))",
    );
    let mut own = group.local_database(1);
    run(
        &mut own,
        "BEGIN; CREATE TABLE mine (); PREPARE TRANSACTION 'p'",
    );
    group.execute(
        2,
        "BEGIN; INSERT INTO t VALUES ('[1,2)'); ANALYZE t; PREPARE TRANSACTION 'p'",
    );
    assert_bystanders_go_on(&group);
    let mut writer = group.client(3);
    let insert = std::thread::spawn(move || run(&mut writer, "INSERT INTO t VALUES ('[5,6)')"));
    await_waiting(&group, 3, "advisory");
    group.execute(1, "COMMIT PREPARED 'p'");
    insert.join().expect("the insert");
    run(&mut own, "ROLLBACK PREPARED 'p'");
    fails(&mut own, "TABLE mine", "42P01");
    assert_eq!(on_each(&group, "SELECT count(*) FROM t"), ["2"; 3]);
    group.assert_identical();
}

#[test]
fn statements_about_databases_wait_without_a_lock_that_helpers_need() {
    support::share_group();
    let group = three("waits-databases", "");
    group.execute(1, "CREATE DATABASE shop");
    let (user, mut writer, mut copier) = (
        super::connect(&group, 1, "shop"),
        super::connect(&group, 2, "shop"),
        group.client(1),
    );
    let copy = std::thread::spawn(move || {
        fails(&mut copier, "CREATE DATABASE copy TEMPLATE shop", "55006")
    });
    await_waiting(&group, 1, "BackendTermination");
    run(&mut writer, "CREATE TABLE t ()");
    assert_bystanders_go_on(&group);
    copy.join().expect("the copy");
    drop((user, writer));
    waits(
        &group,
        "GRANT CREATE ON DATABASE shop TO PUBLIC",
        "DROP DATABASE shop",
        "00000",
    );
    group.assert_identical();
}

#[test]
fn a_database_is_not_dropped_while_its_row_is_changed() {
    let group = three("alter-drop", TABLE);
    for change in [
        "ALTER DATABASE d CONNECTION LIMIT 5",
        "GRANT CREATE ON DATABASE d TO PUBLIC",
    ] {
        group.execute(1, "CREATE DATABASE d");
        waits(&group, change, "DROP DATABASE d", "00000");
    }
    group.assert_identical();
}

#[test]
fn the_wait_that_closes_a_cycle_within_a_member_ends_it() {
    support::share_group();
    let group = three("waits-cycle", TABLE);
    let update = |id| format!("UPDATE t SET v = 1 WHERE id = {id}");
    let [first, second, mut third] =
        [(1, 1, "1h"), (2, 2, "1h"), (2, 3, "50ms")].map(|(member, id, timeout)| {
            session(
                &group,
                member,
                &format!("SET deadlock_timeout = '{timeout}'; BEGIN; {}", update(id)),
            )
        });
    let (first, second) = (
        Waiting::begin(&group, first, &update(3)),
        Waiting::begin(&group, second, &update(1)),
    );
    fails(&mut third, &update(2), "40P01");
    first.ends_with("00000");
    second.ends_with("00000");
}

#[test]
fn a_failed_try_keeps_no_lock() {
    let group = three("waits-try", "");
    for member in 1..=3 {
        let mut holder = session(&group, member, "SELECT pg_advisory_lock(1)");
        let mut trier = session(&group, member, "BEGIN");
        assert_eq!(number(&mut trier, "pg_try_advisory_lock(1)::int4"), 0);
        run(&mut holder, "SELECT pg_advisory_unlock(1)");
        assert_eq!(
            number(
                &mut group.client(member % 3 + 1),
                "pg_try_advisory_xact_lock(1)::int4"
            ),
            1
        );
    }
}

#[test]
fn many_small_rows_are_applied_before_their_commit_has_a_place() {
    let group = three(
        "waits-large",
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t SELECT generate_series(1, 25000)",
    );
    let mut writer = session(&group, 1, "BEGIN; UPDATE t SET v = 1");
    await_any(
        &mut group.client(2),
        "SELECT count(*) FROM t WHERE xmax <> '0' AND v IS NULL",
    );
    assert_bystanders_go_on(&group);
    run(&mut writer, "COMMIT");
    group.assert_identical();
}

#[test]
fn the_view_counts_a_session_that_was_in_the_way() {
    let group = three("waits-view", TABLE);
    let mut optimist = group.optimist(2);
    run(&mut optimist, "BEGIN; UPDATE t SET v = 1");
    group.execute(1, "UPDATE t SET v = 2");
    let found = on_each(
        &group,
        "SELECT (blocker, waits, aborts, last_gid > 0) FROM pg_stat_replication_blockers WHERE waits > 0",
    );
    assert_eq!(found, ["", "(session,1,1,t)", ""]);
}

#[test]
fn an_index_is_not_dropped_while_it_becomes_valid() {
    support::share_group();
    let group = three("valid-drop", TABLE);
    let pause = "CREATE FUNCTION pause() RETURNS event_trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); END';
        CREATE EVENT TRIGGER pause ON ddl_command_end WHEN TAG IN ('CREATE INDEX')
            EXECUTE FUNCTION pause()";
    group.execute(1, pause);
    let mut holder = session(&group, 1, "SELECT pg_advisory_lock(1)");
    let builds = Waiting::begin(
        &group,
        group.client(2),
        "CREATE INDEX CONCURRENTLY i ON t (v)",
    );
    await_waiting(&group, 2, "advisory");
    let drops = Waiting::begin(&group, group.client(3), "DROP INDEX i");
    run(&mut holder, "SELECT pg_advisory_unlock(1)");
    builds.ends_with("00000");
    drops.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_concurrent_statement_waits_for_a_transaction_beyond_its_lock() {
    let group = three(
        "drain-savepoint",
        &format!("{TABLE} CREATE INDEX i ON t (v)"),
    );
    let mut holder = session(&group, 2, "BEGIN; SAVEPOINT p; TABLE t");
    let drops = Waiting::begin(&group, group.client(3), "DROP INDEX CONCURRENTLY i");
    run(&mut holder, "ROLLBACK TO p");
    await_any(
        &mut group.client(1),
        "SELECT count(*) FROM pg_stat_replication_lock_waits",
    );
    run(&mut holder, "COMMIT");
    drops.ends_with("00000");
    group.assert_identical();
}

#[test]
fn nobody_waits_while_a_helper_removes_the_files_of_a_schema_change() {
    let init = format!("{TABLE} CREATE TABLE big (a int4); CREATE EXTENSION injection_points");
    let group = three("waits-files", &init);
    let point = "replication-helper-committed";
    for sql in [
        "TRUNCATE big",
        "ALTER TABLE big ALTER a TYPE int8",
        "DROP TABLE big",
    ] {
        group.wait_in_step(TIMEOUT).expect("in step");
        stop_at(&group, 2, point, || group.execute(1, sql));
        let mut watcher = watcher(&group, 2);
        run(
            &mut watcher,
            &format!("SELECT injection_points_detach('{point}')"),
        );
        let mut reader = session(&group, 2, "SET statement_timeout = '25s'");
        let before = number(&mut reader, "SELECT sum(v) FROM t");
        group.execute(1, "UPDATE t SET v = v + 1 WHERE id = 1");
        assert_eq!(number(&mut reader, "SELECT sum(v) FROM t"), before + 1);
        run(
            &mut watcher,
            &format!("SELECT injection_points_wakeup('{point}')"),
        );
    }
    group.assert_identical();
}

#[test]
fn nowait_does_not_meet_the_helper_of_a_statement_that_has_returned() {
    let group = three("waits-helper-locks", "CREATE EXTENSION injection_points");
    let point = "replication-helper-unlocks";
    let weak = "DO 'BEGIN LOCK a IN ACCESS SHARE MODE NOWAIT; END'";
    let strong = "BEGIN; LOCK a NOWAIT; COMMIT";
    for (change, sql) in [
        ("CREATE TABLE a (v int4)", weak),
        ("ALTER TABLE a ADD w int4", strong),
        ("TRUNCATE a", weak),
        ("TRUNCATE a; INSERT INTO a VALUES (1)", strong),
    ] {
        group.wait_in_step(TIMEOUT).expect("in step");
        let mut client = group.client(3);
        stop_at(&group, 3, point, || group.execute(1, change));
        let asker = std::thread::spawn(move || run(&mut client, sql));
        let waits = "SELECT count(*) FROM pg_stat_activity
            WHERE wait_event = 'ReplicationConsistency' AND query ~ 'NO[W]AIT'";
        await_any(&mut watcher(&group, 3), waits);
        go_on(&group, 3, point);
        asker.join().expect("the lock is free");
    }
    group.assert_identical();
}
