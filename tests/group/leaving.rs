//! A server that leaves its group loses nothing: its database takes no writes until that is what
//! its owner wants.

use local_group::Server;
use local_group::group::query_one;
use local_group::server::StopMode;
use nix::sys::signal::Signal;
use postgres::Client;
use postgres::error::DbError;
use support::{TIMEOUT, TestGroup, group};

pub const TABLES: &str =
    "CREATE TABLE t (id int4 PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'x');
    CREATE SEQUENCE s; SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE mine (v int4);";

fn failure(client: &mut Client, sql: &str) -> DbError {
    let error = client.batch_execute(sql).expect_err(sql);
    let db = error.as_db_error().cloned();
    db.unwrap_or_else(|| panic!("{error:?}"))
}

/// The hint of a statement that fails with this SQLSTATE.
fn hint(client: &mut Client, sql: &str, code: &str) -> String {
    let db = failure(client, sql);
    assert_eq!(db.code().code(), code, "{sql}: {db:?}");
    db.hint().unwrap_or_default().to_owned()
}

fn refused(client: &mut Client, sql: &str) -> String {
    hint(client, sql, "25006")
}

pub fn takes_no_writes(group: &TestGroup, member: usize) {
    let mut client = group.client(member);
    for sql in [
        "INSERT INTO t VALUES (2, 'lost')",
        "BEGIN READ WRITE; UPDATE t SET v = 'lost'",
        "ROLLBACK; DELETE FROM t",
        "TRUNCATE t",
        "SELECT nextval('s')",
        "SELECT setval('s', 7)",
        "SELECT lo_create(0)",
        "CREATE TABLE lost ()",
        "DROP TABLE t",
    ] {
        let hint = refused(&mut client, sql);
        assert!(hint.contains("ALLOW WRITES"), "{hint}");
    }
    let others = "SET replication_consistency = eventual; CREATE TEMP TABLE here AS SELECT * FROM t; INSERT INTO mine VALUES (1); VACUUM t";
    for sql in others.split("; ") {
        client.batch_execute(sql).expect(sql);
    }
}

#[test]
fn a_former_member_takes_no_writes_until_it_is_told_to() {
    let mut group = group("leaving", 3, TABLES);
    // One that has written, and not committed yet.
    let mut open = group.client(3);
    open.batch_execute("BEGIN; INSERT INTO t VALUES (3, 'open')")
        .expect("insert");
    group.execute(3, "ALTER DATABASE app STOP REPLICATION");
    refused(&mut open, "COMMIT");
    takes_no_writes(&group, 3);
    refused(&mut group.client(3), "SELECT * FROM t FOR UPDATE");
    let log = std::fs::read_to_string(&group.member(3).expect("member").log).expect("a log");
    assert!(!log.contains("FATAL"), "{log}");
    group.execute(1, "INSERT INTO t VALUES (4, 'on')");

    // It is no way back into the group.
    let start = "ALTER SYSTEM START REPLICATION IN GROUP app";
    let error = group
        .client(3)
        .batch_execute(start)
        .expect_err("the group goes on");
    let hint = error.as_db_error().expect("answer").hint();
    assert!(hint.is_some_and(|h| h.contains("pgr join")), "{error:?}");
    let third = group.member(3).expect("member").clone();
    third.stop(StopMode::Immediate).expect("stop");
    third.start(TIMEOUT).expect("start");
    takes_no_writes(&group, 3);
    refused(&mut group.client(3), "SELECT * FROM t FOR UPDATE");

    group.execute(3, "ALTER DATABASE app ALLOW WRITES");
    group.execute(3, "CREATE TABLE own (); INSERT INTO t VALUES (5, 'own')");
    let rows = |member: usize| -> i64 {
        query_one(
            group.member(member).expect("member"),
            "app",
            "SELECT count(*) FROM t",
        )
        .expect("rows")
    };
    assert_eq!((rows(1), rows(3)), (2, 2));
    // Under another name it is a group of its own.
    group.execute(3, "ALTER SYSTEM START REPLICATION IN GROUP other");
    // The last one keeps its database.
    group.execute(2, "ALTER DATABASE app STOP REPLICATION");
    group.execute(1, "ALTER DATABASE app STOP REPLICATION");
    group.execute(
        1,
        "CREATE TABLE changed (); INSERT INTO t VALUES (6, 'last')",
    );
    group.execute(1, start);
    group.servers.truncate(1);
    group.assert_identical();
}

#[test]
fn pgr_says_whom_it_did_not_reach() {
    let group = group("unreached", 3, TABLES);
    let pgr = |command: &str| {
        let mut words = command.split(' ');
        let output = std::process::Command::new(support::bin_dir().join("pgr"))
            .args([words.next().expect("a command"), "-D"])
            .arg(&group.dir)
            .args(words)
            .output()
            .expect("pgr runs");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), said)
    };
    assert_eq!(pgr("status").0, Some(0));
    let running = "member 2 is running already\n".to_owned();
    assert_eq!(pgr("start 2"), (Some(0), running));
    let (code, said) = pgr("verify");
    assert_eq!(code, Some(0), "{said}");
    for member in [2, 3] {
        group.member(member).expect("member").kill().expect("kill");
    }
    let (code, said) = pgr("status");
    assert!(
        code == Some(1) && said.contains("not reached: member 2, 3"),
        "{said}"
    );
    let (code, said) = pgr("verify");
    assert!(
        code == Some(1) && said.contains("not compared: member 3"),
        "{said}"
    );
}

#[test]
fn a_dead_member_can_be_removed_and_its_vote_no_longer_counts() {
    let group = group("removed", 3, TABLES);
    let mut client = group.client(1);
    let remove = "ALTER DATABASE app REMOVE MEMBER NUMBER 3";
    let running = failure(&mut client, remove);
    assert_eq!(running.code().code(), "55000");
    assert_eq!(running.message(), "member 3 is running");
    let unknown = failure(&mut client, "ALTER DATABASE app REMOVE MEMBER NUMBER 7");
    assert_eq!(unknown.message(), "the replication group has no member 7");
    let elsewhere = "ALTER DATABASE template0 REMOVE MEMBER NUMBER 3";
    assert_eq!(failure(&mut client, elsewhere).code().code(), "55000");

    let third = group.member(3).expect("member");
    third.kill().expect("kill");
    let connected = "SELECT count(*) FROM pg_stat_replication_members WHERE connected";
    for member in [1, 2] {
        group.await_value(group.member(member).expect("member"), connected, 2);
    }
    group.execute(2, remove);
    let voters = "SELECT voters::int8 FROM pg_stat_replication_group";
    for member in [1, 2] {
        group.await_value(group.member(member).expect("member"), voters, 2);
    }
    group.execute(1, "INSERT INTO t VALUES (2, 'y')");
    // It learns of it when it comes back.
    third.start(TIMEOUT).expect("start");
    let member = "SELECT count(*) FROM pg_stat_replication_group";
    group.await_value(third, member, 0);
    takes_no_writes(&group, 3);
}

#[test]
fn a_member_goes_on_alone_when_the_majority_is_lost() {
    let group = group("abandoned", 3, TABLES);
    let abandon = "ALTER DATABASE app ABANDON REPLICATION";
    let stop = "ALTER DATABASE app STOP REPLICATION";
    let hint = |client: &mut Client, sql: &str| hint(client, sql, "55000");
    let mut client = group.client(1);
    assert!(hint(&mut client, abandon).contains("STOP REPLICATION"));
    group.execute(1, "INSERT INTO t VALUES (2, 'last')");
    group.member(2).and_then(Server::kill).expect("kill");
    // Its host answers, so it may be at work.
    let third = group.member(3).expect("member");
    third.signal_all(Signal::SIGSTOP).expect("SIGSTOP");
    let first = group.member(1).expect("member").clone();
    let alone = "SELECT count(*) FROM pg_stat_replication_group WHERE state = 'no_quorum'";
    group.await_value(&first, alone, 1);
    assert!(hint(&mut client, stop).contains("ABANDON REPLICATION"));
    // After a restart it can't even open the database.
    first.stop(StopMode::Immediate).expect("stop");
    first.start(TIMEOUT).expect("start");
    let mut beside = first.connect("postgres").expect("connect");
    assert!(hint(&mut beside, stop).contains("ABANDON REPLICATION"));
    beside.batch_execute(abandon).expect(abandon);
    takes_no_writes(&group, 1);
    let new = "ALTER DATABASE app ALLOW WRITES; ALTER SYSTEM START REPLICATION IN GROUP fresh";
    let mut client = group.client(1);
    for sql in new.split("; ") {
        client.batch_execute(sql).expect(sql);
    }
    group.execute(1, "INSERT INTO t VALUES (3, 'own')");
    let rows: i64 = query_one(&first, "app", "SELECT count(*) FROM t").expect("rows");
    assert_eq!(rows, 3);
}

#[test]
fn who_is_the_only_one_that_runs_must_abandon_the_group_to_leave_it() {
    let group = group("only-one", 3, TABLES);
    for member in [2, 3] {
        group.member(member).and_then(Server::kill).expect("kill");
    }
    // The first attempt begins before the member knows that it is alone.
    for _ in 0..2 {
        let stop = "ALTER DATABASE app STOP REPLICATION";
        assert!(hint(&mut group.client(1), stop, "55000").contains("ABANDON REPLICATION"));
    }
    group.execute(1, "ALTER DATABASE app ABANDON REPLICATION");
    takes_no_writes(&group, 1);
}
