//! Nobody waits for ever where changes are applied: for what a certified transaction has read, for
//! autovacuum.

use crate::held::{Held, await_waiting};
use crate::processes::process_of;
use local_group::group::query_one;
use local_group::server::wait_for;
use nix::sys::signal::{Signal, kill};
use postgres::Client;
use postgres::error::SqlState;
use support::{TIMEOUT, TestGroup, group};

const TABLES: &str = "CREATE TABLE t (id int4 GENERATED ALWAYS AS IDENTITY PRIMARY KEY, x text); INSERT INTO t (x) SELECT 'x' FROM generate_series(1, 100);
    CREATE TABLE other (id int4 PRIMARY KEY, v text); INSERT INTO other SELECT i, 'x' FROM generate_series(1, 100) i;
    CREATE SEQUENCE s; CREATE TABLE large (id int4, v text); INSERT INTO large SELECT i, repeat('x', 500) FROM generate_series(1, 50000) i;";

/// Runs `first` on member 1 while the coordinator of member 2 is stopped; so there COMMIT of what
/// `session` does is ordered behind it, and passes before it is applied.
fn behind(group: &TestGroup, session: &str, first: &str) -> (Client, Result<(), postgres::Error>) {
    group.allow_lost_locks();
    let server = group.member(2).expect("member");
    let sql = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'replication coordinator'";
    let coordinator: i32 = query_one(server, "postgres", sql).expect("pid");
    let coordinator = process_of(coordinator);
    let mut client = group.client(2);
    client.batch_execute(session).expect(session);
    kill(coordinator, Signal::SIGSTOP).expect("stop");
    let commit = std::thread::spawn(move || {
        let outcome = client.batch_execute("COMMIT");
        (client, outcome)
    });
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationVerdict'";
    group.await_value(server, waits, 1);
    // With the majority of the others it is ordered first.
    group.execute(1, first);
    kill(coordinator, Signal::SIGCONT).expect("go on");
    commit.join().expect("session")
}

#[test]
fn who_has_only_read_is_in_nobodys_way() {
    let group = support::group_without_locks("hang", 3, TABLES);
    let sessions = [
        "BEGIN; SET application_name = 'x'; SELECT count(*) FROM t; UPDATE other SET v = 'y' WHERE id = 1",
        "BEGIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR SELECT * FROM t; FETCH 3 FROM c; UPDATE other SET v = 'z' WHERE id = 2",
        "BEGIN; CREATE TEMP TABLE mine ON COMMIT DROP AS SELECT * FROM t; SAVEPOINT a; UPDATE t SET x = 'no'; ROLLBACK TO a; DELETE FROM other WHERE id = 3",
        "BEGIN; SELECT pg_advisory_lock(1); SELECT * FROM t WHERE id = 5; INSERT INTO other VALUES (200, 'new')",
    ];
    for session in sessions {
        let (mut client, outcome) = behind(&group, session, "TRUNCATE t");
        outcome.unwrap_or_else(|e| panic!("{session}: {e:?}"));
        client.batch_execute("SELECT count(*) FROM t").expect("on");
        group.wait_in_step(TIMEOUT).expect("in step");
        group.execute(
            3,
            "INSERT INTO t (x) SELECT 'x' FROM generate_series(1, 10)",
        );
    }
    let replays = || -> i64 {
        let sql = "SELECT coalesce(sum(replays), 0)::int8 FROM pg_stat_replication_conflicts";
        query_one(group.member(2).expect("member"), &group.database, sql).expect("view")
    };
    // Nor is who has restarted a sequence: what comes before that changes the storage of before.
    let (_client, outcome) = behind(
        &group,
        "BEGIN; CREATE TEMP TABLE kept AS SELECT 1; ALTER SEQUENCE s RESTART 1000; UPDATE other SET v = 's' WHERE id = 7",
        "SELECT nextval('s'); SELECT setval('s', 50)",
    );
    outcome.expect("committed");
    assert_eq!(replays(), 0, "nobody was replaced");
    let next: i64 = group
        .client(3)
        .query_one("SELECT nextval('s')", &[])
        .expect("next")
        .get(0);
    assert!(next >= 1000, "{next}");
    group.assert_identical();
}

#[test]
fn autovacuum_gives_way_as_on_one_server() {
    let group = group("autovacuum", 2, TABLES);
    let server = group.member(2).expect("member");
    let configure = [
        // So if it did not give way by itself, nothing would.
        "ALTER SYSTEM SET replication_max_apply_delay = -1",
        "ALTER SYSTEM SET autovacuum_naptime = 1",
        "ALTER SYSTEM SET autovacuum_vacuum_cost_delay = 100",
        "ALTER SYSTEM SET autovacuum_vacuum_cost_limit = 1",
        "ALTER SYSTEM SET autovacuum_vacuum_threshold = 10",
        "ALTER SYSTEM SET autovacuum_vacuum_scale_factor = 0",
        "SELECT pg_reload_conf()",
    ];
    for sql in configure {
        server.execute("postgres", "settings", sql).expect("set");
    }
    group.execute(2, "UPDATE large SET v = 'y'");
    let works = "SELECT count(*) FROM pg_stat_progress_vacuum WHERE relid = 'large'::regclass";
    wait_for(TIMEOUT, || {
        let n: i64 = query_one(server, &group.database, works).ok()?;
        (n > 0).then_some(())
    })
    .expect("autovacuum is at work");
    group.execute(1, "TRUNCATE large");
    group.execute(2, "UPDATE other SET v = 'after' WHERE id = 1");
    group.wait_in_step(TIMEOUT).expect("in step");
    group.assert_identical();
}

#[test]
fn a_question_to_other_members_names_its_wait_and_can_be_cancelled() {
    let group = support::group(
        "asking",
        3,
        "CREATE EXTENSION injection_points; CREATE TABLE t ()",
    );
    let held = Held::helpers(&group, 2);
    group.execute(1, "INSERT INTO t DEFAULT VALUES");
    std::thread::scope(|scope| {
        let session = scope.spawn(|| group.client(1).batch_execute("CREATE DATABASE asked"));
        let pid = await_waiting(&group, 1, "ReplicationAnswer");
        group.execute(1, &format!("SELECT pg_cancel_backend({pid})"));
        let error = session.join().expect("a session").expect_err("cancelled");
        assert_eq!(error.code(), Some(&SqlState::QUERY_CANCELED));
    });
    drop(held);
    group.execute(1, "CREATE DATABASE asked");
    group.assert_identical();
}

#[test]
fn a_waiter_that_is_terminated_gets_no_lock_while_it_drops_its_temporary_tables() {
    support::share_group();
    let init = "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0)";
    let group = group("late-grant", 3, init);
    let update = "UPDATE t SET v = v + 1";
    // Member 1 is the home, and grants to its own sessions in another way.
    for member in [1, 2] {
        let (mut holder, mut waiter, mut reader) =
            (group.client(3), group.client(member), group.client(member));
        let run = |client: &mut Client, sql: &str| client.batch_execute(sql).expect(sql);
        run(&mut waiter, "CREATE TEMP TABLE mine ()");
        let who = "SELECT pg_backend_pid(), pg_my_temp_schema()::regnamespace::text";
        let row = waiter.query_one(who, &[]).expect("a row");
        let (pid, schema): (i32, String) = (row.get(0), row.get(1));
        let waits_for = |event| assert_eq!(await_waiting(&group, member, event), pid);
        run(&mut reader, &format!("BEGIN; LOCK {schema}.mine"));
        run(&mut holder, &format!("BEGIN; {update}"));
        let waiting = std::thread::spawn(move || waiter.batch_execute(update));
        waits_for("tuple");
        group.execute(member, &format!("SELECT pg_terminate_backend({pid})"));
        waits_for("relation");
        run(&mut holder, "COMMIT");
        run(&mut holder, &format!("SET lock_timeout = '20s'; {update}"));
        run(&mut reader, "COMMIT");
        waiting.join().expect("a session").expect_err("terminated");
    }
    group.assert_identical();
}
