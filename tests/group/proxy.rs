//! The process that has the turn commits the transactions of the sessions behind it.

use crate::held::{Held, await_waiting};
use crate::processes::{Stopped, signal};
use crate::support::{PATIENCE, TestGroup, group_with, options};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use postgres::fallible_iterator::FallibleIterator;
use postgres::{Client, Error};
use postgres_r::local_group::server::wait_for;
use std::thread::JoinHandle;

const TABLE: &str = "CREATE EXTENSION injection_points; CREATE TABLE t (id int4 PRIMARY KEY)";

/// Commits on member 1 while its turn can't come, and stops the session's process once the
/// transaction has a GID.
fn commit_and_stop(
    group: &TestGroup,
    mut client: Client,
    sql: &str,
) -> (Stopped, JoinHandle<Result<(), Error>>) {
    let row = client.query_one("SELECT pg_backend_pid()", &[]);
    let pid: i32 = row.expect("pid").get(0);
    let gid = group.state(1).last_ordered_gid + 1;
    let sql = sql.to_owned();
    let session = std::thread::spawn(move || client.batch_execute(&sql));
    await_ordered(group, gid);
    (Stopped::new(Pid::from_raw(pid)), session)
}

fn await_ordered(group: &TestGroup, gid: i64) {
    let is_ordered = || (group.state(1).last_ordered_gid == gid).then_some(());
    wait_for(PATIENCE, is_ordered).expect("it is ordered");
}

/// Stops the helpers of member 1, and has member 2 commit. Later GIDs wait for that on member 1.
fn hold_up(group: &TestGroup) -> Held<'_> {
    let helpers = Held::helpers(group, 1);
    group.execute(2, "INSERT INTO t VALUES (0)");
    await_ordered(group, group.state(2).last_committed_gid);
    helpers
}

#[test]
fn sessions_that_stand_still_are_committed_in_order_with_records_of_their_own() {
    let mut options = options(3);
    (options.configuration).push_str("wal_level = logical\ntrack_commit_timestamp = on\n");
    let group = group_with("proxy", options, TABLE);
    let first = group.member(1).expect("member");
    let text = |sql: &str| {
        group
            .watcher(1)
            .query_one(sql, &[])
            .expect(sql)
            .get::<_, String>(0)
    };
    let slot = "SELECT pg_create_logical_replication_slot('s', 'test_decoding')";
    group.execute(1, slot);
    let commits = group.state(1).commits;
    let helpers = hold_up(&group);
    let (mut stopped, sessions): (Vec<_>, Vec<_>) = [
        "INSERT INTO t VALUES (1)",
        "INSERT INTO t VALUES (2)",
        "BEGIN; SAVEPOINT s; INSERT INTO t VALUES (3); COMMIT",
        "INSERT INTO t VALUES (4)",
    ]
    .map(|sql| commit_and_stop(&group, group.watcher(1), sql))
    .into_iter()
    .unzip();

    drop(helpers);
    group.await_own(first, "SELECT count(*) FROM t", 3);
    group
        .watcher(1)
        .batch_execute("CHECKPOINT")
        .expect("a checkpoint");
    let shown = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM t";
    assert_eq!(text(shown), "0 1 2", "subtransactions need their session");
    drop(stopped.remove(2));
    group.await_own(first, "SELECT count(*) FROM t", 5);
    drop(stopped);
    for session in sessions {
        session.join().expect("session").expect("committed");
    }
    assert_eq!(group.state(1).commits, commits + 4);

    let written = "SELECT string_agg(xmin::text, ' ' ORDER BY id) FROM t
        WHERE id <> 3 AND pg_xact_commit_timestamp(xmin) IS NOT NULL";
    let xids = text(written);
    group.execute(1, "SELECT pg_switch_wal()");
    let decoded =
        "SELECT string_agg(xid::text, ' ') FROM pg_logical_slot_get_changes('s', NULL, NULL)
        WHERE data ~ 'INSERT.*:[0124]$'";
    assert_eq!(text(decoded), xids);
    first.kill().unwrap_or_else(|e| panic!("{e}"));
    group.start(1);
    group.await_online(1);
    assert_eq!(text(written), xids, "recovery has them from WAL");
    assert_eq!(group.assert_identical(), 5);
}

#[test]
fn commits_with_more_than_rows_wait_for_their_sessions() {
    let tables = &format!("{TABLE}; CREATE TABLE old (); CREATE SEQUENCE s");
    let group = group_with("proxy-plain", options(3), tables);
    let first = group.member(1).expect("member");
    let mut listener = group.client(1);
    listener.batch_execute("LISTEN news").expect("listen");
    for more in [
        "NOTIFY news",
        "TRUNCATE old",
        "ALTER SEQUENCE s RESTART 7",
        "CREATE TEMP TABLE kept ()",
        "LOCK TABLE old",
    ] {
        group.execute_caught_up(2, "DELETE FROM t");
        group.wait_in_step(PATIENCE).expect("in step");
        let mut client = group.watcher(1);
        let sql = format!("BEGIN; INSERT INTO t VALUES (1); {more}");
        client.batch_execute(&sql).expect(more);
        let helpers = hold_up(&group);
        let (stopped, session) = commit_and_stop(&group, client, "COMMIT");
        drop(helpers);
        let busy = "SELECT apply_queue::int8 FROM pg_stat_get_replication_group()";
        group.await_own(first, busy, 0);
        let state = group.state(1);
        assert_eq!(
            state.last_committed_gid + 1,
            state.last_ordered_gid,
            "{more}"
        );
        drop(stopped);
        session.join().expect("session").expect(more);
    }
    let mut notifications = listener.notifications();
    let heard = notifications.timeout_iter(PATIENCE).next().expect("read");
    assert_eq!(heard.expect("a notification").channel(), "news");
    group.assert_identical();
}

#[test]
fn a_session_does_not_roll_back_what_a_proxy_has_when_the_postmaster_dies() {
    let group = group_with("proxy-orphan", options(3), TABLE);
    let first = group.member(1).expect("member");
    let attach = "SELECT injection_points_attach('replication-commit-proxy', 'wait')";
    group.execute(1, attach);
    let helpers = hold_up(&group);
    let (stopped, session) = commit_and_stop(&group, group.watcher(1), "INSERT INTO t VALUES (1)");
    drop(helpers);
    // A helper has written the session's commit record.
    let proxy = Pid::from_raw(await_waiting(&group, 1, "replication-commit-proxy"));

    let (all, stopped_proxy) = (first.processes(), Stopped::new(proxy));
    signal(&first.pid().expect("the postmaster"), Signal::SIGKILL);
    drop(stopped);
    let error = session.join().expect("session").expect_err("no answer");
    assert!(error.as_db_error().is_none(), "{error:?}");
    signal(&proxy, Signal::SIGKILL);
    drop(stopped_proxy);
    let are_gone = || all.iter().all(|pid| kill(*pid, None).is_err());
    wait_for(PATIENCE, || are_gone().then_some(())).expect("all processes end");
    let log = std::fs::read_to_string(&first.log).expect("its log");
    assert!(!log.contains("cannot abort transaction"), "{log}");

    group.start(1);
    group.await_online(1);
    assert_eq!(group.assert_identical(), 2);
}

#[test]
fn a_session_commits_by_itself_if_proxies_are_switched_off() {
    let mut options = options(3);
    (options.configuration).push_str("replication_enable_proxy_commit = off\n");
    let group = group_with("proxy-off", options, TABLE);
    let helpers = hold_up(&group);
    let (stopped, session) = commit_and_stop(&group, group.watcher(1), "INSERT INTO t VALUES (1)");
    drop(helpers);
    let busy = "SELECT apply_queue::int8 FROM pg_stat_get_replication_group()";
    group.await_own(group.member(1).expect("member"), busy, 0);
    let state = group.state(1);
    assert_eq!(state.last_committed_gid + 1, state.last_ordered_gid);
    drop(stopped);
    session.join().expect("session").expect("committed");
    assert_eq!(group.assert_identical(), 2);
}
