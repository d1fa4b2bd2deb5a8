//! How a group comes to replicate the whole server, and what else that brings.

use super::{connect, crash, fails, number, run, session, whole};
use local_group::server::{StopMode, wait_for};
use support::{Incident, TIMEOUT, TestGroup, filled_first, group_with, one_database};

const REPLICATED: &str = "SELECT count(*) FROM pg_stat_replication_databases";

#[test]
fn a_group_of_one_adds_its_databases_while_they_are_in_use() {
    let mut group = group_with("whole-add", one_database(1), "");
    let mut admin = group.client(1);
    run(
        &mut admin,
        "SET replication_local_databases = busy, own, unfit",
    );
    for name in ["busy", "own", "unfit"] {
        run(&mut admin, &format!("CREATE DATABASE {name}"));
        run(
            &mut connect(&group, 1, name),
            "CREATE TABLE t (id serial PRIMARY KEY)",
        );
    }
    run(
        &mut admin,
        "ALTER DATABASE unfit SET replication_unlogged_tables = local",
    );
    run(
        &mut connect(&group, 1, "unfit"),
        "CREATE UNLOGGED TABLE u (id int4 REFERENCES t)",
    );
    let start = format!("ALTER SYSTEM START REPLICATION IN GROUP {}", group.group);
    run(&mut admin, "RESET replication_local_databases");
    fails(&mut admin, &start, "0A000");
    assert_eq!(number(&mut admin, REPLICATED), 1);
    run(&mut admin, "SET replication_local_databases = own, unfit");
    let mut writer = connect(&group, 1, "busy");
    let mut written = 0;
    std::thread::scope(|scope| {
        let starts = scope.spawn(|| run(&mut admin, &start));
        while !starts.is_finished() {
            run(&mut writer, "INSERT INTO t DEFAULT VALUES");
            written += 1;
        }
    });
    assert_eq!(number(&mut admin, REPLICATED), 4);
    run(
        &mut connect(&group, 1, "own"),
        &format!(
            "ALTER DATABASE own START REPLICATION IN GROUP {}",
            group.group
        ),
    );
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    run(&mut writer, "INSERT INTO t DEFAULT VALUES");
    run(
        &mut connect(&group, 2, "own"),
        "INSERT INTO t DEFAULT VALUES",
    );
    assert_eq!(group.assert_identical(), written + 2);
}

#[test]
fn a_group_of_several_takes_no_database_that_exists() {
    let group = group_with("whole-later", one_database(2), "");
    let (mut one, mut two) = (group.client(1), group.client(2));
    let count = "SELECT count(*) FROM pg_database WHERE datname IN ('before', 'after')";
    run(&mut one, "SET replication_local_databases = before");
    run(&mut one, "CREATE DATABASE before");
    let add = format!(
        "ALTER DATABASE before START REPLICATION IN GROUP {}",
        group.group
    );
    fails(&mut connect(&group, 1, "before"), &add, "0A000");
    run(
        &mut two,
        &format!("ALTER SYSTEM START REPLICATION IN GROUP {}", group.group),
    );
    run(&mut one, "CREATE DATABASE after");
    run(
        &mut connect(&group, 2, "after"),
        "CREATE TABLE t AS SELECT 1",
    );
    assert_eq!((number(&mut one, count), number(&mut two, count)), (2, 1));
    assert_eq!(group.assert_identical(), 1);
}

#[test]
fn administrators_enter_a_closed_member_and_one_that_has_left_takes_no_writes() {
    let group = whole("whole-closed", 3, "", "CREATE ROLE plain LOGIN");
    run(&mut group.client(1), "CREATE DATABASE a");
    run(&mut group.client(3), "ALTER DATABASE app STOP REPLICATION");
    let third = group.member(3).expect("member");
    third.stop(StopMode::Fast).expect("stop");
    third.start(TIMEOUT).expect("start");
    fails(&mut connect(&group, 3, "a"), "CREATE TABLE t ()", "25006");
    run(
        &mut connect(&group, 3, "a"),
        "ALTER DATABASE a ALLOW WRITES",
    );
    run(&mut connect(&group, 3, "a"), "CREATE TABLE t ()");

    let first = group.member(1).expect("member");
    [1, 2].into_iter().for_each(|member| crash(&group, member));
    first.start(TIMEOUT).expect("start");
    assert!(first.connect("a").is_err());
    let plain = postgres::Client::connect(
        &format!(
            "host=127.0.0.1 port={} user=plain dbname=postgres",
            first.port
        ),
        postgres::NoTls,
    );
    assert_eq!(super::code(&plain), "57P03");
    let mut admin = connect(&group, 1, "postgres");
    run(&mut admin, "SET replication_consistency = before");
    assert_eq!(
        number(
            &mut admin,
            "SELECT count(*) FROM pg_stat_replication_group WHERE state = 'recovering'"
        ),
        1
    );
    fails(&mut admin, "CREATE TABLE t ()", "25006");
    group.start(2);
    group.await_online(1);
    run(&mut admin, "CREATE TABLE t ()");
}

#[test]
fn unlogged_tables_are_shared_and_survive_a_crash_unless_they_are_local() {
    let group = group_with(
        "whole-unlogged",
        filled_first(3),
        "CREATE UNLOGGED TABLE old (a int4)",
    );
    run(&mut group.client(1), "CREATE UNLOGGED TABLE cache (id serial PRIMARY KEY); INSERT INTO cache DEFAULT VALUES;
        SELECT 1 a INTO UNLOGGED staging; CREATE TABLE queue (a int4); ALTER TABLE queue SET UNLOGGED; INSERT INTO queue VALUES (1);
        SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE own (a int4)");
    run(
        &mut group.client(2),
        "INSERT INTO cache DEFAULT VALUES; DELETE FROM cache WHERE id = 1; INSERT INTO own VALUES (1); INSERT INTO old VALUES (1)",
    );
    crash(&group, 3);
    group.start(3);
    assert_eq!(group.assert_identical(), 4);
    assert_eq!(number(&mut group.client(1), "SELECT count(*) FROM own"), 0);
}

#[test]
fn members_compare_the_rows_of_all_databases() {
    let group = whole("whole-checks", 3, "", "");
    run(&mut group.client(1), "CREATE DATABASE a");
    run(&mut connect(&group, 1, "a"), "CREATE TABLE t AS SELECT 1 a");
    group.wait_in_step(TIMEOUT).expect("in step");
    group.declare(3, &[Incident::Failure, Incident::Resync]);
    group.outside_of_group(3, || {
        run(&mut connect(&group, 3, "a"), "UPDATE t SET a = 2")
    });
    for member in 1..=3 {
        let mut client = session(
            &group,
            member,
            "ALTER SYSTEM SET replication_check_interval = '2s'",
        );
        run(&mut client, "SELECT pg_reload_conf()");
    }
    let third = group.member(3).expect("member");
    let is_found = || {
        third
            .log_tail(200)
            .contains("the rows of table public.t differ from those of the other members")
    };
    wait_for(TIMEOUT, || is_found().then_some(())).expect("the difference is found");
}

/// The members on which `worker_spi` has begun its work.
fn working(group: &TestGroup) -> Vec<usize> {
    let runs =
        "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'worker_spi' AND query <> ''";
    let numbers = group.running().map(|server| server.number);
    numbers
        .filter(|member| number(&mut group.client(*member), runs) > 0)
        .collect()
}

#[test]
fn a_named_background_worker_runs_on_one_member_until_that_fails() {
    let configuration = "shared_preload_libraries = 'worker_spi'\nworker_spi.total_workers = 1\nworker_spi.naptime = 1\n\
        replication_singleton_workers = 'other, worker_spi'\n";
    let group = whole("whole-workers", 3, configuration, "");
    let mut total = 0;
    let mut is_worked_on = |member: usize| {
        wait_for(TIMEOUT, || (working(&group) == [member]).then_some(()))
            .expect("only one member has it");
        let mut client = connect(&group, 3, "postgres");
        let has_table = "SELECT count(to_regclass('schema1.counted'))";
        wait_for(TIMEOUT, || {
            (number(&mut client, has_table) == 1).then_some(())
        })
        .expect("it has made its table");
        let first = if total == 0 { "('total', 0), " } else { "" };
        run(
            &mut client,
            &format!("INSERT INTO schema1.counted VALUES {first}('delta', 1)"),
        );
        total += 1;
        let added = "SELECT value FROM schema1.counted WHERE type = 'total'";
        wait_for(TIMEOUT, || {
            (number(&mut client, added) == total).then_some(())
        })
        .expect("it adds the delta");
    };
    is_worked_on(1);
    for leader in [2, 1] {
        run(
            &mut group.client(1),
            &format!("ALTER DATABASE app SET LEADER NUMBER {leader}"),
        );
        is_worked_on(1);
    }
    crash(&group, 1);
    wait_for(TIMEOUT, || (working(&group).len() == 1).then_some(()))
        .expect("another member takes over");
    // One of them waits, and must not keep its server from stopping.
    group
        .running()
        .for_each(|server| server.stop(StopMode::Fast).expect("stop"));
}
