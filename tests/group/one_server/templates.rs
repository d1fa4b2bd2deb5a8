//! Members copy a large template before CREATE DATABASE takes its place in the order.

use super::{assert_bystanders_go_on, await_any, code, connect, crash, go_on, number, run};
use super::{session, stop_at, watcher, whole};
use postgres::Error;
use std::path::PathBuf;
use support::{TIMEOUT, TestGroup};

const POINT: &str = "replication-template-copy";
const ALL_ONLINE: &str =
    "SELECT (count(*) = 3)::int4 FROM pg_stat_replication_health WHERE state = 'online'";
const OID: u32 = 70_000;
const ROWS: i64 = 12_000;
const BATCH: i64 = 500;

fn with_model(name: &str) -> TestGroup {
    let group = whole(name, 3, "", "CREATE EXTENSION injection_points");
    group.execute(1, "CREATE DATABASE model");
    let mut client = connect(&group, 1, "model");
    run(
        &mut client,
        "CREATE TABLE t (id serial PRIMARY KEY, v text) WITH (fillfactor = 10)",
    );
    // CREATE DATABASE does not wait for a member that lags. On a busy machine, one transaction with
    // all rows makes a member lag, and the others may hear of that only after it has caught up.
    let fill =
        format!("INSERT INTO t (v) SELECT repeat('x', 250) FROM generate_series(1, {BATCH})");
    for _ in 0..ROWS / BATCH {
        run(&mut client, &fill);
        group.wait_in_step(TIMEOUT).expect("in step");
    }
    await_any(&mut group.client(1), ALL_ONLINE);
    group
}

fn folder(group: &TestGroup, member: usize) -> PathBuf {
    let data = &group.member(member).expect("member").data;
    data.join(format!("base/{OID}"))
}

/// Runs CREATE DATABASE on member 1, and `meanwhile` while member 3 has not copied anything.
fn while_copying(group: &TestGroup, meanwhile: impl FnOnce()) -> Result<(), Error> {
    let sql = format!("CREATE DATABASE copy TEMPLATE model OID {OID}");
    std::thread::scope(|scope| {
        let mut statement = None;
        stop_at(group, 3, POINT, || {
            statement = Some(scope.spawn(|| group.client(1).batch_execute(&sql)));
        });
        for member in [1, 2] {
            let idle = "SELECT count(*) FROM pg_stat_activity
                WHERE backend_type = 'replication template copy' AND wait_event = 'ReplicationCopy'";
            await_any(&mut watcher(group, member), idle);
        }
        meanwhile();
        statement.expect("it was begun").join().expect("a session")
    })
}

/// Waits until the template takes sessions again, and no copy is left.
fn await_removal(group: &TestGroup) {
    for member in 1..=3 {
        connect(group, member, "model");
        assert!(!folder(group, member).exists(), "member {member}");
    }
}

fn assert_copied(group: &TestGroup) {
    for member in 1..=3 {
        let count = number(
            &mut connect(group, member, "copy"),
            "SELECT count(*) FROM t",
        );
        assert_eq!(count, ROWS);
    }
    group.assert_identical();
}

#[test]
fn others_commit_while_a_template_is_copied_and_its_new_sessions_wait() {
    let group = with_model("template-ahead");
    let mark = folder(&group, 2).join("mark");
    std::thread::scope(|scope| {
        let mut writer = None;
        let created = while_copying(&group, || {
            assert_bystanders_go_on(&group);
            group.execute(2, "CREATE DATABASE small");
            std::fs::write(&mark, "").expect("the copy is there");
            let write = || {
                run(
                    &mut connect(&group, 2, "model"),
                    "INSERT INTO t DEFAULT VALUES",
                )
            };
            writer = Some(scope.spawn(write));
            assert_bystanders_go_on(&group);
            go_on(&group, 3, POINT);
        });
        created.expect("CREATE DATABASE");
        writer.expect("it was begun").join().expect("a session");
    });
    std::fs::remove_file(mark).expect("the helper has taken these files");
    assert_copied(&group);
}

#[test]
fn a_cancel_removes_the_copies_on_all_members() {
    let group = with_model("template-cancel");
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'CREATE DATABASE copy%'";
    let created = while_copying(&group, || drop(session(&group, 1, cancel)));
    assert_eq!(code(&created), "57014");
    await_removal(&group);
}

#[test]
fn a_copy_that_is_lost_is_made_again_and_a_member_that_crashes_makes_its_own_later() {
    let group = with_model("template-lost");
    let created = while_copying(&group, || {
        let end = "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity
            WHERE backend_type = 'replication template copy'";
        run(&mut watcher(&group, 2), end);
        crash(&group, 3);
    });
    created.expect("CREATE DATABASE");
    group.start(3);
    assert_copied(&group);
}

#[test]
fn a_copy_that_fails_on_one_member_fails_the_statement_and_stops_nobody() {
    let group = with_model("template-fails");
    group.execute(
        2,
        &format!("SELECT injection_points_attach('{POINT}', 'error')"),
    );
    let sql = format!("CREATE DATABASE copy TEMPLATE model OID {OID}");
    let error = group
        .client(1)
        .batch_execute(&sql)
        .expect_err("member 2 fails");
    let detail = error.as_db_error().and_then(|error| error.detail());
    assert_eq!(detail, Some("Member 2 of the replication group says so."));
    await_removal(&group);
    group.execute(2, &format!("SELECT injection_points_detach('{POINT}')"));
    group.execute(1, &sql);
    assert_copied(&group);
}
