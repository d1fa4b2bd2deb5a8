//! VACUUM, ANALYZE, REINDEX and CLUSTER act on all members, and hold up only users of their table.

use super::{
    TABLE, Waiting, assert_bystanders_go_on, await_any, fails, number, on_each, run, session, text,
    three, watcher,
};
use crate::held::await_waiting;
use local_group::server::StopMode;
use nix::sys::signal::Signal;
use postgres::Client;
use support::TestGroup;

const FILE: &str = "SELECT pg_relation_filenode('t_pkey')";
const VISIBLE: &str = "SELECT relallvisible FROM pg_class WHERE oid = 't'::regclass";

fn function(body: &str) -> String {
    format!(
        "CREATE OR REPLACE FUNCTION f(i int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$BEGIN {body}; END$$;"
    )
}

/// A function that does something more on member 2.
fn on_second(group: &TestGroup, more: &str) -> String {
    let port = group.servers[1].port;
    function(&format!(
        "IF current_setting('port') = '{port}' THEN {more}; END IF; RETURN i"
    ))
}

fn indexed(name: &str) -> TestGroup {
    let index =
        "CREATE UNIQUE INDEX by_f ON t (f(id)); ALTER TABLE t SET (autovacuum_enabled = off)";
    three(name, &[TABLE, &function("RETURN i"), index].concat())
}

fn finds(group: &TestGroup, member: usize, value: i32) -> i64 {
    number(
        &mut session(group, member, "SET enable_seqscan = off"),
        &format!("SELECT count(*) FROM t WHERE f(id) = {value}"),
    )
}

#[test]
fn all_members_get_new_files_unless_the_session_chooses_its_own() {
    support::share_group();
    let group = indexed("maintenance-files");
    let statements = [
        "REINDEX TABLE t",
        "REINDEX TABLE CONCURRENTLY t",
        "REINDEX SCHEMA public",
        "VACUUM FULL t",
        "CLUSTER t USING t_pkey",
        "UPDATE t SET v = 1; CLUSTER t; ALTER TABLE t SET (fillfactor = 90); REINDEX TABLE t; UPDATE t SET v = 2",
    ];
    for (setting, wanted) in [("auto", [true; 3]), ("member", [false, true, false])] {
        let mut client = group.client_with(2, "replication_maintenance", setting);
        for sql in statements {
            let before = on_each(&group, FILE);
            run(&mut client, sql);
            let after = on_each(&group, FILE);
            assert_eq!(
                [0, 1, 2].map(|n| before[n] != after[n]),
                wanted,
                "{sql} with {setting}"
            );
        }
    }
    let before = on_each(&group, FILE);
    group.execute(
        1,
        "BEGIN; UPDATE t SET v = 3; SAVEPOINT s; CLUSTER t; ROLLBACK TO s; COMMIT",
    );
    assert_eq!(on_each(&group, FILE), before);
    group.assert_identical();
}

#[test]
fn all_members_plan_with_the_same_statistics() {
    let init = "CREATE TABLE p (a int4, b int4) PARTITION BY RANGE (a); CREATE TABLE t PARTITION OF p DEFAULT WITH (autovacuum_enabled = off);
        CREATE INDEX even ON t ((a % 2)); CREATE STATISTICS both_columns ON a, b FROM p";
    let group = three("maintenance-statistics", init);
    for (member, rows) in [(1, "5000"), (3, "10000")] {
        group.execute(member, "SET default_statistics_target = 2; INSERT INTO p SELECT i, i / 7 FROM generate_series(1, 5000) i; ANALYZE p");
        assert_eq!(
            on_each(&group, "SELECT reltuples FROM pg_class WHERE relname = 'p'"),
            [rows; 3]
        );
        assert_eq!(
            on_each(
                &group,
                "SELECT count(*) FROM pg_stats WHERE schemaname = 'public'"
            ),
            ["5"; 3]
        );
        for view in ["pg_stats", "pg_stats_ext"] {
            let [first, second, third] = on_each(
                &group,
                &format!(
                    "SELECT array_agg(s::text ORDER BY s::text) FROM {view} s WHERE schemaname = 'public'"
                ),
            );
            assert!(
                !first.is_empty() && first == second && first == third,
                "{view}"
            );
        }
    }
    group.execute(2, "VACUUM (FREEZE, ANALYZE)");
    assert_eq!(
        on_each(
            &group,
            "SELECT vacuum_count || ' ' || analyze_count FROM pg_stat_user_tables WHERE relname = 't'"
        ),
        ["1 3"; 3]
    );
    await_any(
        &mut group.client(3),
        "SELECT least(vacuum_count, analyze_count) FROM pg_stat_all_tables WHERE relname = 'pg_proc'",
    );
    await_any(
        &mut group.client(3),
        "SELECT count(*) FROM pg_database a, pg_database b WHERE a.datname = 'app' AND b.datname = 'template0' AND age(a.datfrozenxid) < age(b.datfrozenxid)",
    );
    group.assert_identical();
}

#[test]
fn a_member_that_was_away_catches_up_on_it() {
    let group = indexed("maintenance-away");
    for (offset, reindex) in [
        (100, "REINDEX TABLE t"),
        (200, "REINDEX INDEX CONCURRENTLY by_f"),
    ] {
        group.servers[2].stop(StopMode::Fast).expect("stop");
        let mut client = session(&group, 1, &function(&format!("RETURN i + {offset}")));
        for sql in [
            reindex,
            "VACUUM ANALYZE t",
            "CREATE INDEX CONCURRENTLY ON t (v)",
        ] {
            run(&mut client, sql);
        }
        group.start(3);
        assert_eq!(
            [1, 2, 3].map(|member| finds(&group, member, offset + 1)),
            [1; 3],
            "{reindex}"
        );
        let mut third = group.client(3);
        assert_eq!(
            number(
                &mut third,
                "SELECT count(*) FROM pg_stats WHERE tablename = 't'"
            ),
            2
        );
        await_any(&mut third, VISIBLE);
        await_any(
            &mut third,
            "SELECT bool_and(indisvalid)::int4 FROM pg_index",
        );
    }
    group.assert_identical();
}

#[test]
fn work_on_another_member_holds_up_nobody_and_ends_with_its_statement() {
    let group = indexed("maintenance-cancel");
    group.execute(1, &on_second(&group, "PERFORM pg_sleep(1000)"));
    for sql in [
        "VACUUM FULL t",
        "REINDEX TABLE t",
        "REINDEX TABLE CONCURRENTLY t",
        "CREATE INDEX CONCURRENTLY ON t (f(id))",
    ] {
        let mut client = group.client(1);
        let cancel = client.cancel_token();
        let statement = std::thread::spawn(move || fails(&mut client, sql, "57014"));
        await_waiting(&group, 2, "PgSleep");
        assert_bystanders_go_on(&group);
        cancel.cancel_query(postgres::NoTls).expect("cancel");
        statement.join().expect(sql);
        await_any(
            &mut watcher(&group, 2),
            "SELECT (count(*) = 0)::int4 FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
        );
        await_any(
            &mut group.client(2),
            "SELECT (count(*) = 0)::int4 FROM pg_class WHERE relname LIKE '%ccnew%'",
        );
    }
    group.execute(3, &[&function("RETURN i"), "REINDEX TABLE t"].concat());
    assert_eq!(
        on_each(
            &group,
            "SELECT indisvalid FROM pg_index WHERE indexrelid = 't_f_idx'::regclass"
        ),
        ["true"; 3]
    );
    group.assert_identical();
}

#[test]
fn a_member_on_which_it_fails_keeps_its_rows() {
    let group = indexed("maintenance-fails");
    let mut client = session(&group, 1, &on_second(&group, "RAISE disk_full"));
    let before = on_each(&group, FILE);
    run(&mut client, "VACUUM FULL t");
    let after = on_each(&group, FILE);
    assert!(before[1] == after[1] && before[2] != after[2]);
    fails(&mut client, "REINDEX INDEX CONCURRENTLY by_f", "55000");
    fails(&mut client, "REINDEX INDEX by_f", "55000");
    let is_valid = "SELECT indisvalid::int4 FROM pg_index WHERE indexrelid = 'by_f'::regclass";
    assert_eq!(on_each(&group, is_valid), ["1"; 3]);
    run(
        &mut client,
        &[&function("RETURN i"), "REINDEX INDEX by_f"].concat(),
    );
    assert_eq!(on_each(&group, is_valid), ["1"; 3]);
    group.assert_identical();
}

#[test]
fn a_concurrent_build_waits_as_on_one_server() {
    let group = three("maintenance-build", TABLE);
    let build = "CREATE INDEX CONCURRENTLY ON t (v)";
    let mut reader = session(&group, 1, "BEGIN; SELECT FROM t");
    let mut builder = session(&group, 2, build);
    run(
        &mut reader,
        "COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT",
    );
    fails(
        &mut session(&group, 2, "SET lock_timeout = 200"),
        build,
        "55P03",
    );
    group.execute(2, "ALTER TABLE t ADD c int4");

    run(
        &mut builder,
        "SET deadlock_timeout = '1h'; SELECT pg_advisory_lock(7)",
    );
    let pid = number(&mut builder, "pg_backend_pid()");
    let waiting = Waiting::begin(&group, builder, build);
    let blocker = text(
        &mut group.client(2),
        &format!("(pg_blocking_pids({pid}))[1]"),
    );
    assert_eq!(blocker, text(&mut reader, "pg_backend_pid()"));
    let mut elsewhere = super::connect(&group, 2, "postgres");
    run(&mut elsewhere, TABLE);
    run(&mut elsewhere, build);
    fails(&mut reader, "SELECT pg_advisory_lock(7)", "40P01");
    waiting.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_rollback_to_a_savepoint_frees_the_table_on_all_members() {
    support::share_group();
    let group = indexed("maintenance-undone");
    let locks = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE relation = 't'::regclass AND backend_type = 'replication helper'";
    for work in ["REINDEX TABLE t", "CLUSTER t USING t_pkey"] {
        let mut origin = session(
            &group,
            1,
            "BEGIN; CREATE TABLE IF NOT EXISTS kept (); SAVEPOINT s",
        );
        for is_by_error in [false, true] {
            run(&mut origin, work);
            await_any(&mut watcher(&group, 2), locks);
            if is_by_error {
                fails(&mut origin, "SELECT 1 / 0", "22012");
            } else {
                run(&mut origin, "ROLLBACK TO s");
            }
            group.execute(2, "SET lock_timeout = '1min'; UPDATE t SET v = v + 1");
        }
        run(&mut origin, "ROLLBACK TO s; COMMIT");
    }
    group.assert_identical();
}

/// A concurrent build on member 2 that has filled its index, and the reader for which it waits.
fn held_up(group: &TestGroup, sql: &str) -> (Client, Waiting) {
    let reader = session(group, 2, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
    let build = Waiting::begin_locally(group, 2, group.client(2), sql);
    let waits = "SELECT count(*) FROM pg_stat_progress_create_index
        WHERE phase = 'waiting for old snapshots'";
    await_any(&mut watcher(group, 2), waits);
    (reader, build)
}

#[test]
fn a_member_that_has_missed_a_unique_build_keeps_its_readers_and_adds_no_duplicate() {
    let mut group = three("unique-missed", &[TABLE, "UPDATE t SET v = id"].concat());
    group.keep_locks_on(1);
    let mut old = session(
        &group,
        3,
        "SET enable_seqscan = off; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT",
    );
    group.execute(1, "UPDATE t SET v = -1 WHERE id = 1");
    group.servers[2].signal_all(Signal::SIGSTOP).expect("pause");
    group.execute(2, "CREATE UNIQUE INDEX CONCURRENTLY one ON t (v)");
    group.servers[2]
        .signal_all(Signal::SIGCONT)
        .expect("resume");
    group.wait_in_step(support::TIMEOUT).expect("it catches up");
    assert_eq!(text(&mut old, "SELECT id FROM t WHERE v = 1"), "1");
    group.await_online(3);
    fails(
        &mut group.client(3),
        "INSERT INTO t VALUES (11, 2)",
        "23505",
    );
    group.execute(3, "INSERT INTO t VALUES (11, 2) ON CONFLICT (v) DO NOTHING");
    drop(old);

    let (mut reader, build) = held_up(&group, "CREATE UNIQUE INDEX CONCURRENTLY two ON t (abs(v))");
    group.join(&mut |_| {}).expect("a fourth member");
    group.execute(4, "INSERT INTO t VALUES (11, 11)");
    group.execute(4, "ALTER DATABASE app STOP REPLICATION");
    await_any(
        &mut group.client(2),
        "SELECT (count(*) = 3)::int4 FROM pg_stat_replication_members",
    );
    run(&mut reader, "COMMIT");
    build.ends_with("55000");
}

#[test]
fn a_unique_index_is_built_concurrently_while_a_member_is_away() {
    let group = three("unique-away", &[TABLE, "UPDATE t SET v = id"].concat());
    group.keep_locks_on(1);
    group.servers[2].stop(StopMode::Fast).expect("stop");
    let twice = "CREATE UNIQUE INDEX CONCURRENTLY twice ON t ((v / 2))";
    fails(&mut group.client(2), twice, "23505");
    group.execute(2, "DROP INDEX twice");
    let behind_writer = |sql| {
        let (mut reader, build) = held_up(&group, sql);
        let mut writer = session(&group, 2, "BEGIN; UPDATE t SET v = -v WHERE id = 1");
        let pid = number(&mut writer, "pg_backend_pid()");
        run(&mut reader, "COMMIT");
        let waits = format!(
            "SELECT count(*) FROM pg_stat_activity
            WHERE wait_event = 'virtualxid' AND {pid} = ANY (pg_blocking_pids(pid))"
        );
        await_any(&mut reader, &waits);
        (writer, build)
    };
    let (mut writer, build) = behind_writer("CREATE UNIQUE INDEX CONCURRENTLY one ON t (v)");
    group.execute(
        2,
        "SET lock_timeout = '1min'; INSERT INTO t VALUES (11, 11)",
    );
    // The next request for the table closes a circle with two writers, and must abort neither.
    let mut far = session(
        &group,
        1,
        "SET deadlock_timeout = 1; BEGIN; SELECT pg_advisory_xact_lock(1)",
    );
    let near = session(&group, 2, "BEGIN; UPDATE t SET v = v WHERE id = 2");
    let near = Waiting::begin(&group, near, "SELECT pg_advisory_xact_lock(1); COMMIT");
    run(&mut writer, "COMMIT");
    for _ in 0..200 {
        run(
            &mut far,
            "SAVEPOINT s; LOCK t IN ROW EXCLUSIVE MODE; ROLLBACK TO s",
        );
    }
    run(&mut far, "COMMIT");
    near.ends_with("00000");
    build.ends_with("00000");

    let (mut writer, build) = behind_writer("CREATE UNIQUE INDEX CONCURRENTLY two ON t (v, id)");
    let analyzed = writer.batch_execute("ANALYZE t; COMMIT");
    let mut codes = [super::code(&analyzed).to_owned(), build.end().1];
    codes.sort();
    assert_eq!(codes, ["00000", "40P01"]);
    drop(writer);

    let (mut reader, build) = held_up(
        &group,
        "CREATE UNIQUE INDEX CONCURRENTLY three ON t (abs(v))",
    );
    group.start(3);
    let mut third = group.client(3);
    fails(&mut third, "INSERT INTO t VALUES (12, 11)", "23505");
    run(&mut third, "INSERT INTO t VALUES (12, -11)");
    run(&mut reader, "COMMIT");
    build.ends_with("55000");
    let valid = "SELECT array_agg(relname) FROM pg_index JOIN pg_class ON oid = indexrelid
        WHERE indisvalid AND relname IN ('one', 'three')";
    assert_eq!(on_each(&group, valid), ["{one}"; 3]);
    group.execute(1, "DROP INDEX three");
    group.assert_identical();
}
