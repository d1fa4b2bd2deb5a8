//! Commits become visible in one order on every member.

use crate::held::await_waiting;
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use support::{TIMEOUT, assert_refused, group};

#[test]
fn readers_on_all_members_see_commits_in_one_order() {
    let group = group(
        "order",
        3,
        "CREATE EXTENSION injection_points; CREATE TABLE t (id int4 PRIMARY KEY);",
    );
    let seen = |number: usize| -> Vec<i32> {
        let rows = group
            .watcher(number)
            .query("SELECT id FROM t ORDER BY id", &[]);
        rows.expect("read").iter().map(|r| r.get(0)).collect()
    };
    // On member 1 the first commit is durable, and held before it becomes visible.
    let mut first = group.client(1);
    first
        .batch_execute(
            "SELECT injection_points_set_local();
             SELECT injection_points_attach('replication-commit-visible', 'wait');",
        )
        .expect("attach");
    let held = std::thread::spawn(move || {
        first
            .batch_execute("INSERT INTO t VALUES (1)")
            .expect("insert");
        first
    });
    await_waiting(&group, 1, "replication-commit-visible");
    // Everywhere else both are there, in their order, while member 1 shows neither: the second is
    // behind the first.
    group.execute(2, "INSERT INTO t VALUES (2)");
    await_waiting(&group, 1, "ReplicationCommitTurn");
    for number in [2, 3] {
        let mut states = Vec::new();
        wait_for(TIMEOUT, || {
            states.push(seen(number));
            (states.last().map(Vec::len) == Some(2)).then_some(())
        })
        .unwrap_or_else(|| panic!("member {number} shows only {:?}", states.last()));
        assert!(
            states
                .iter()
                .all(|s| [&[][..], &[1], &[1, 2]].contains(&&s[..])),
            "member {number}: {states:?}"
        );
    }
    for _ in 0..20 {
        assert_eq!(
            seen(1),
            [],
            "the first is not visible, so the second is not either"
        );
    }
    let wake = "SELECT injection_points_wakeup('replication-commit-visible')";
    group.watcher(1).batch_execute(wake).expect(wake);
    drop(held.join().expect("the first session"));
    wait_for(TIMEOUT, || {
        let now = seen(1);
        assert!([&[][..], &[1], &[1, 2]].contains(&&now[..]), "{now:?}");
        (now.len() == 2).then_some(())
    })
    .expect("both are visible");
    group.assert_identical();
}

#[test]
fn a_synchronous_standby_is_refused_and_does_not_stop_the_group() {
    let group = group("syncrep", 2, "CREATE TABLE t (id int4 PRIMARY KEY);");
    let second = group.member(2).expect("member");
    let setting = "synchronous_standby_names = 'nobody'\n";
    assert_refused(&mut group.client(2), &format!("ALTER SYSTEM SET {setting}"));
    group.restart_with(2, setting);
    let mut client = group.client(2);
    assert_refused(&mut client, "INSERT INTO t VALUES (1)");
    for sql in ["SET synchronous_commit = local", "INSERT INTO t VALUES (1)"] {
        client.batch_execute(sql).expect(sql);
    }
    group.execute(1, "INSERT INTO t VALUES (2)");
    group.await_value(second, "SELECT count(*) FROM t", 2);
}

#[test]
fn a_commit_that_waits_for_a_majority_does_not_stop_the_rest_of_the_server() {
    let group = group("barrier", 2, "CREATE TABLE t (id int4 PRIMARY KEY);");
    let mut own = group.local_database(1);
    for sql in [
        "SET replication_local_databases = other; SET statement_timeout = '120s'",
        "CREATE DATABASE other",
    ] {
        own.batch_execute(sql).expect(sql);
    }
    let mut client = group.client(1);
    client
        .batch_execute("BEGIN; INSERT INTO t VALUES (1)")
        .expect("insert");
    let second = group.member(2).expect("member");
    second.signal_all(Signal::SIGSTOP).expect("pause");
    let commit = std::thread::spawn(move || client.batch_execute("COMMIT"));
    await_waiting(&group, 1, "ReplicationVerdict");
    let dropped = own.batch_execute("DROP DATABASE other");
    second.signal_all(Signal::SIGCONT).expect("go on");
    dropped.expect("dropped");
    commit.join().expect("session").expect("commit");
    group.allow_lost_locks();
    group.assert_identical();
}
