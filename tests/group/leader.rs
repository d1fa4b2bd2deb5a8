//! The leader is visible, can be moved, and hands over before it stops.

use local_group::server::{StopMode, wait_for};
use postgres::error::SqlState;
use std::time::Duration;
use support::{TIMEOUT, TestGroup, group, group_with, options};

const TABLE: &str = "CREATE TABLE t (id int4 PRIMARY KEY)";

fn await_leader(group: &TestGroup, leader: i64) {
    let sql = "SELECT member_id::int8 FROM pg_stat_replication_health WHERE is_leader";
    for server in group.running() {
        group.await_value(server, sql, leader);
    }
}

fn await_health(group: &TestGroup, condition: &str, members: i64) {
    let sql = format!("SELECT count(*) FROM pg_stat_replication_health WHERE {condition}");
    group.await_value(&group.servers[0], &sql, members);
}

#[test]
fn the_view_shows_times_and_a_member_that_is_behind() {
    let group = group("leader-view", 3, TABLE);
    await_health(&group, "is_leader", 1);
    await_health(
        &group,
        "state = 'online' AND lag_seconds = 0 AND flush_seconds > 0 AND term > 0",
        3,
    );
    await_health(&group, "round_trip_seconds > 0", 2);
    group.servers[2].stop(StopMode::Fast).expect("stop");
    await_health(
        &group,
        "member_id = 3 AND state IS NULL AND lag_seconds = 0",
        1,
    );
    group.execute(1, "INSERT INTO t VALUES (1)");
    await_health(&group, "member_id = 3 AND lag_seconds > 1", 1);
    group.start(3);
    await_health(&group, "lag_seconds = 0", 3);
}

#[test]
fn a_statement_and_a_setting_move_the_leader() {
    let group = group("leader-move", 3, TABLE);
    for (asked, leader) in [(1, 2), (1, 3), (2, 2), (2, 2)] {
        group.execute(
            asked,
            &format!("alter database app set leader number {leader}"),
        );
        await_leader(&group, leader);
    }
    await_health(&group, "member_id = 1 AND elections >= 3", 1);
    group.execute(3, "ALTER SYSTEM SET replication_leader_priority = 5");
    group.execute(3, "SELECT pg_reload_conf()");
    await_leader(&group, 3);
    let refusal = |sql: &str| {
        let error = group.client(2).batch_execute(sql).expect_err(sql);
        error.as_db_error().expect("an answer").clone()
    };
    let lower = refusal("ALTER DATABASE app SET LEADER NUMBER 1");
    assert_eq!(lower.detail(), Some("Member 3 has a higher priority."));
    assert_eq!(
        *refusal("ALTER DATABASE app SET LEADER NUMBER 9").code(),
        SqlState::UNDEFINED_OBJECT
    );
    group.execute(2, "CREATE ROLE plain");
    let plain = refusal("SET ROLE plain; ALTER DATABASE app SET LEADER NUMBER 3");
    assert_eq!(*plain.code(), SqlState::INSUFFICIENT_PRIVILEGE);
    group.servers[2].kill().expect("kill");
    group.start(3);
    await_leader(&group, 3);
}

#[test]
fn a_leader_that_stops_has_seen_its_successor() {
    let group = group("leader-stop", 3, TABLE);
    await_health(&group, "state = 'online'", 3);
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
    group.servers[0].stop(StopMode::Fast).expect("stop");
    let log = group.servers[0].log_tail(30);
    let after_request = log.split_once("shutdown request").expect("a shutdown").1;
    assert!(after_request.contains("is the leader"), "{log}");
    group.execute(2, "INSERT INTO t VALUES (1)");
    group.start(1);
    group.assert_identical();
}

/// Whether a member comes to lead within this time, while it alone writes.
fn draws_the_lead(group: &TestGroup, writer: usize, time: Duration) -> bool {
    let leader =
        "SELECT coalesce(min(member_id), 0)::int8 FROM pg_stat_replication_health WHERE is_leader";
    let mut client = group.client(writer);
    let moved = wait_for(time, || {
        client
            .batch_execute("INSERT INTO t SELECT count(*) FROM t")
            .expect("no error during a move");
        let leader: i64 = client.query_one(leader, &[]).expect(leader).get(0);
        (leader == writer as i64).then_some(())
    });
    moved.is_some()
}

#[test]
fn the_leader_follows_a_lone_writer() {
    let group = group_with("leader-writer", options(3), TABLE);
    assert!(draws_the_lead(&group, 2, TIMEOUT));
    for writer in [3, 1, 2] {
        assert!(draws_the_lead(&group, writer, Duration::from_secs(40)));
    }
    group.assert_identical();
}

#[test]
fn a_leader_that_was_chosen_follows_no_writer() {
    let group = group_with("leader-chosen-writer", options(3), TABLE);
    group.execute(2, "ALTER DATABASE app SET LEADER NUMBER 1");
    assert!(!draws_the_lead(&group, 2, Duration::from_secs(4)));
}
