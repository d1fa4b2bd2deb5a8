//! What PostgreSQL promises a session: it holds in a group, whatever others do meanwhile.

use crate::held::Held;
use crate::processes::{Stopped, processes};
use local_group::group::query_one;
use postgres::Client;
use std::sync::atomic::{AtomicUsize, Ordering};
use support::{
    TIMEOUT, TestGroup, group, group_of_optimists, group_with, is_serialization_failure, optimists,
    options,
};

const ROWS: &str = "CREATE TABLE t (id int4 PRIMARY KEY, v int4 DEFAULT 0); INSERT INTO t SELECT generate_series(1, 3);";

fn run(client: &mut Client, extended: bool, sql: &str) -> Result<(), postgres::Error> {
    if extended {
        client.execute(sql, &[]).map(drop)
    } else {
        client.batch_execute(sql)
    }
}

fn waits_for_turn(group: &TestGroup, sessions: i64) {
    let sql = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationCommitTurn' AND backend_type = 'client backend'";
    let server = group.member(1).expect("member");
    group.await_own(server, sql, sessions);
}

#[test]
fn after_commit_and_rollback_there_is_no_transaction() {
    let mut options = optimists(2);
    // Each message that is logged is a place where an abort is noticed.
    options
        .configuration
        .push_str("log_min_duration_statement = 0\nlog_statement = all\n");
    let group = group_with("session-ends", options, ROWS);
    let failed = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for session in 0..6 {
            let (group, failed) = (&group, &failed);
            scope.spawn(move || {
                let mut client = group.client(session % 2 + 1);
                let extended = session >= 3;
                for round in 0.. {
                    if failed.load(Ordering::Relaxed) >= 600 {
                        break;
                    }
                    let (ends, savepoint) = (["COMMIT", "ROLLBACK"][round % 2], round % 3 == 0);
                    run(&mut client, extended, "BEGIN").expect("no transaction is left");
                    if savepoint {
                        run(&mut client, extended, "SAVEPOINT s").expect("it has just begun");
                    }
                    let sql = format!("UPDATE t SET v = v + 1 WHERE id = {}", round % 3 + 1);
                    let done = run(&mut client, extended, &sql);
                    let ended = run(&mut client, extended, ends);
                    match (&done, &ended) {
                        (_, Err(e)) if ends == "ROLLBACK" => panic!("ROLLBACK failed: {e:?}"),
                        (Err(e), _) | (_, Err(e)) => {
                            assert!(is_serialization_failure(e), "{e:?}");
                            failed.fetch_add(1, Ordering::Relaxed);
                        }
                        _ => {}
                    }
                    // In a failed block this fails, and in any other it is none of its own.
                    run(&mut client, extended, "DISCARD ALL").expect("the session is idle");
                }
            });
        }
    });
    group.assert_identical();
}

#[test]
fn a_cursor_that_a_failed_commit_has_held_is_gone() {
    let group = group_of_optimists("session-hold", 3, ROWS);
    let server = group.member(1).expect("member");
    let mut client = group.client(1);
    let block = "BEGIN; DECLARE k CURSOR WITH HOLD FOR SELECT id FROM t; UPDATE t SET v = v + 1 WHERE id = 1";
    client.batch_execute(block).expect("nobody is in the way");
    let deaf = Stopped::new(processes(server, "replication coordinator")[0]);
    group.execute(2, "UPDATE t SET v = 5 WHERE id = 1");
    let commit = std::thread::spawn(move || {
        let done = client.batch_execute("COMMIT");
        (client, done)
    });
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationVerdict'";
    group.await_own(server, waits, 1);
    drop(deaf);
    let (mut client, done) = commit.join().expect("it ends");
    let error = done.expect_err("the other was first");
    assert!(is_serialization_failure(&error), "{error:?}");
    group.wait_in_step(TIMEOUT).expect("the other is here");
    client.batch_execute(block).expect("the name is free");
    client
        .batch_execute("COMMIT")
        .expect("nobody is in the way");
    let row = client.query_one("FETCH k", &[]).expect("it is held");
    assert_eq!(row.get::<_, i32>(0), 2, "in the order of the heap");
}

#[test]
fn what_is_committed_is_not_cancelled() {
    let group = group(
        "session-cancel",
        3,
        &format!("CREATE EXTENSION injection_points; {ROWS}"),
    );
    let server = group.member(1).expect("member");
    let helpers = Held::helpers(&group, 1);
    // What comes behind it has its turn when helpers go on.
    group.execute(2, "UPDATE t SET v = 5 WHERE id = 1");
    let mut cancelled = group.watcher(1);
    let cancel = cancelled.cancel_token();
    let mut timed_out = group.watcher(1);
    timed_out
        .batch_execute("SET transaction_timeout = '500ms'")
        .expect("set");
    let sessions = std::thread::spawn(move || {
        let first = std::thread::spawn(move || {
            let done = cancelled.batch_execute("BEGIN; UPDATE t SET v = 7 WHERE id = 2; COMMIT");
            (done, cancelled.batch_execute("SELECT 1"))
        });
        let done = timed_out.batch_execute("BEGIN; UPDATE t SET v = 7 WHERE id = 3; COMMIT");
        let second = (done, timed_out.batch_execute("SELECT 1"));
        (first.join().expect("it ends"), second)
    });
    waits_for_turn(&group, 2);
    cancel.cancel_query(postgres::NoTls).expect("cancel");
    // The time of the other is over.
    let old = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationCommitTurn' AND backend_type = 'client backend' AND xact_start < now() - interval '1 s'";
    group.await_own(server, old, 2);
    drop(helpers);
    let ((committed, next), (also, its_next)) = sessions.join().expect("they end");
    committed.expect("it is committed");
    next.expect("the session goes on");
    also.expect("it is committed in spite of its timeout");
    its_next.expect("the session goes on");
    let seven = query_one::<i64>(server, "app", "SELECT count(*) FROM t WHERE v = 7");
    assert_eq!(seven.expect("rows"), 2);
    group.assert_identical();
}

#[test]
fn a_server_knows_what_became_of_its_transactions_after_a_crash() {
    let group = group("session-status", 3, ROWS);
    // What WAL has when the server is killed would need no other memory.
    let writer = processes(group.member(1).expect("member"), "walwriter")[0];
    let writer = Stopped::new(writer);
    let mut client = group.client(1);
    let mut xids = Vec::new();
    let mut transaction = |sql: &str| -> String {
        let sql = format!("BEGIN; {sql}; SELECT pg_current_xact_id()::text");
        let messages = client.simple_query(&sql).expect("nobody is in the way");
        let xid = messages.iter().find_map(|m| match m {
            postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        let end = if xids.len() % 5 == 4 {
            "ROLLBACK"
        } else {
            "COMMIT"
        };
        client.batch_execute(end).expect("its end");
        let xid = xid.expect("an id");
        xids.push((xid.clone(), end == "COMMIT"));
        xid
    };
    for i in 0..500 {
        transaction(&format!("UPDATE t SET v = {i} WHERE id = {}", i % 3 + 1));
    }
    drop(client);
    group.member(1).expect("member").kill().expect("kill");
    drop(writer);
    group.start(1);
    let server = group.member(1).expect("member").clone();
    let lost = server.data.join("pg_group.xids");
    assert!(lost.exists(), "WAL had all of them");
    let mut client = group.client(1);
    for (xid, committed) in &xids {
        let row = client.query_one("SELECT pg_xact_status($1::text::xid8)", &[xid]);
        let status: Option<String> = row.unwrap_or_else(|e| panic!("{xid}: {e:?}")).get(0);
        let right = if *committed { "committed" } else { "aborted" };
        assert_eq!(status.as_deref(), Some(right), "{xid}");
    }
    // No id is used twice.
    let row = client.query_one(
        "SELECT pg_current_xact_id()::text::int8 > $1::text::int8",
        &[&xids[499].0],
    );
    assert!(row.expect("an id").get::<_, bool>(0));
    group.assert_identical();
}

#[test]
fn a_message_for_logical_decoding_is_in_the_wal_of_all_members() {
    let mut options = options(3);
    options.configuration.push_str("wal_level = logical\n");
    let group = group_with("session-message", options, ROWS);
    let slot = "SET replication_logical_slots = member; SELECT pg_create_logical_replication_slot('s', 'test_decoding')";
    for member in 1..=3 {
        let mut client = group.client(member);
        client.batch_execute(slot).expect("a slot");
    }
    let send = "SELECT pg_logical_emit_message(true, 'outbox', 'order ' || id) FROM t";
    group.execute(1, send);
    group.execute(
        2,
        &format!("BEGIN; SAVEPOINT s; {send}; ROLLBACK TO s; UPDATE t SET v = 1; COMMIT"),
    );
    group.execute(2, &format!("BEGIN; {send}; ROLLBACK"));
    // The origin's crash takes its commit record away, not the message.
    group.execute(1, "SELECT pg_logical_emit_message(true, 'outbox', 'last')");
    group.member(1).expect("member").kill().expect("kill");
    group.start(1);
    group.wait_in_step(TIMEOUT).expect("in step");
    let read = "SELECT count(*) FILTER (WHERE data ~ 'content:order [123]$') * 10 + count(*) FILTER (WHERE data ~ 'content:last$') FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'skip-empty-xacts', '1')";
    // What is flushed is decoded.
    for member in group.running() {
        group.await_value(member, read, 31);
    }
}

#[test]
fn who_takes_values_of_a_sequence_fast_is_given_more_at_a_time() {
    let group = group(
        "session-serial",
        2,
        "CREATE TABLE s (id bigserial PRIMARY KEY, v int4); CREATE SEQUENCE one;",
    );
    let server = group.member(1).expect("member");
    let ordered = "SELECT last_committed_gid::int8 FROM pg_stat_replication_group";
    let count = || query_one::<i64>(server, "app", ordered).expect("a position");
    let before = count();
    group.execute(1, "INSERT INTO s (v) SELECT generate_series(1, 50000)");
    assert!(count() - before < 100, "{}", count() - before);
    group.execute(2, "INSERT INTO s (v) VALUES (0)");
    group.assert_identical();
}
