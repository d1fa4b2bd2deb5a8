//! Nothing grows without bound, and nobody takes everything: the group's log, memory for
//! changesets, tables of helpers.

use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use local_group::status::wait_pool_free;
use nix::sys::signal::Signal;
use std::path::PathBuf;
use support::{TIMEOUT, TestGroup, group, group_with, options};

const TABLES: &str = "CREATE TABLE t (id int4, v text); CREATE TABLE other (id int4 PRIMARY KEY, v text); INSERT INTO other VALUES (1, 'x');
    ALTER TABLE t ALTER v SET STORAGE external;";

/// Four values of 30 kB. Taken in turn, each comes again only beyond LZ4's window of 64 kB.
const VALUES: &str =
    "ARRAY(SELECT string_agg(md5(j::text), '') FROM generate_series(1, 4 * 940) j GROUP BY j % 4)";

/// So many rows of 30 kB that compress badly.
fn rows(count: u32) -> String {
    format!("INSERT INTO t SELECT i, ({VALUES})[i % 4 + 1] FROM generate_series(1, {count}) i")
}

/// One row of this size.
fn row(kilobytes: u32) -> String {
    format!(
        "INSERT INTO t SELECT 1, string_agg(md5(j::text), '') FROM generate_series(1, {}) j",
        kilobytes * 32
    )
}

/// Files of a member's group log, the oldest first.
fn log_files(group: &TestGroup, member: usize) -> Vec<PathBuf> {
    let log = &group.member(member).expect("member").data;
    let files = std::fs::read_dir(log.join("pg_group/log")).expect("a log");
    let mut files: Vec<PathBuf> = files.flatten().map(|f| f.path()).collect();
    files.sort();
    files
}

/// Bytes of a member's group log.
fn log_bytes(group: &TestGroup, member: usize) -> u64 {
    let files = log_files(group, member);
    let sizes = files.iter().filter_map(|f| f.metadata().ok());
    sizes.map(|m| m.len()).sum()
}

#[test]
fn the_log_is_as_long_as_it_may_be_whatever_is_in_it() {
    let mut options = options(3);
    options.configuration +=
        "replication_log_keep_size = 64MB\nreplication_changeset_memory = 64MB\n";
    let mut group = group_with("log-size", options, TABLES);
    let mut client = group.client(1);
    let update = "UPDATE other SET v = v || '.'";
    // Few messages, each large.
    for _ in 0..10 {
        group.execute(1, &rows(600));
    }
    group.wait_in_step(TIMEOUT).expect("in step");
    for member in [1, 2] {
        let short = wait_for(TIMEOUT, || {
            // What is ordered moves on what can go.
            client.batch_execute(update).expect(update);
            (log_bytes(&group, member) <= (64 + 3 * 16) << 20).then_some(())
        });
        short.unwrap_or_else(|| panic!("member {member}: {} bytes", log_bytes(&group, member)));
    }
    // A member begins again where the log does now.
    group.member(2).expect("member").kill().expect("kill");
    group.execute(1, &rows(300));
    group.start(2);
    group.assert_identical();

    // One that was away for longer takes a new copy, and so does a copy that was not started for as
    // long.
    group.execute(1, "TRUNCATE t");
    let fourth = group.prepare_join(&mut |_| {}).expect("a copy");
    let third = group.member(3).expect("member");
    third.stop(StopMode::Fast).expect("stop");
    let begins = |member| log_files(&group, member).first().cloned();
    let old = begins(1);
    for _ in 0..6 {
        group.execute(1, &rows(600));
    }
    group.execute(1, "TRUNCATE t");
    let gone = wait_for(TIMEOUT, || {
        client.batch_execute(update).expect(update);
        (begins(1) != old).then_some(())
    });
    gone.expect("the old log goes");
    group.start_quietly(3);
    group.await_resync(third, 4);
    group.start_quietly(4);
    group.await_resync(&fourth, 5);
    group.assert_identical();
}

#[test]
fn an_idle_transaction_does_not_keep_the_log() {
    let mut options = options(2);
    options.configuration +=
        "replication_changeset_memory = 1MB\nreplication_idle_transaction_log_size = 20MB\n";
    let group = group_with("idle-log", options, TABLES);
    let mut idle = group.client(1);
    idle.batch_execute(&format!("BEGIN; {}", rows(100)))
        .expect("rows");
    let open = "SELECT count(*) FROM pg_stat_replication_open_transactions";
    group.await_value(group.member(1).expect("member"), open, 1);
    for _ in 0..3 {
        group.execute(2, &rows(300));
    }
    group.await_value(group.member(1).expect("member"), open, 0);
    let error = idle.batch_execute("SELECT 1").expect_err("it was aborted");
    let db = error.as_db_error().unwrap_or_else(|| panic!("{error:?}"));
    assert_eq!(db.code().code(), "53400", "{db:?}");
    idle.batch_execute("ROLLBACK; UPDATE other SET v = 'on'")
        .expect("the session goes on");
    group.assert_identical();
}

#[test]
fn idle_transactions_leave_memory_for_others() {
    let mut options = options(2);
    options.configuration += "replication_imessage_buffers = 16MB\n";
    let group = group_with("memory", options, TABLES);
    let mut idle = Vec::new();
    for _ in 0..8 {
        let mut client = group.client(1);
        // Each row in a subtransaction, as procedural code does it.
        client
            .batch_execute(&format!(
                "BEGIN; DO $$ DECLARE four text[] := {VALUES}; BEGIN FOR i IN 1..300 LOOP
                 BEGIN INSERT INTO t VALUES (i, four[i % 4 + 1]);
                 EXCEPTION WHEN unique_violation THEN NULL; END; END LOOP; END $$"
            ))
            .expect("all of them find room");
        idle.push(client);
    }
    for member in [1, 2] {
        group.execute_caught_up(member, "UPDATE other SET v = v || 'x'");
    }
    for mut client in idle {
        client.batch_execute("COMMIT").expect("commit");
    }
    assert_eq!(group.assert_identical(), 8 * 300 + 1);
}

#[test]
fn a_large_transaction_gets_through_the_memory_that_others_have_left() {
    let mut options = options(2);
    options.configuration += "replication_imessage_buffers = 16MB\n";
    let group = group_with("memory-left", options, TABLES);
    // Each row takes nearly half of what is left, and stays there. In the end that is less than
    // twice what is kept for small transactions.
    let idle = [3900, 2000, 1000, 450].map(|kilobytes| {
        let mut client = group.client(1);
        let sql = format!("BEGIN; {}", row(kilobytes));
        client.batch_execute(&sql).expect("a large row");
        client
    });
    group.execute(1, &rows(100));
    drop(idle);
    assert_eq!(group.assert_identical(), 100 + 1);
}

#[test]
fn changesets_that_waited_for_a_majority_give_their_memory_back() {
    let mut options = options(2);
    options.configuration += "replication_imessage_buffers = 16MB\nreplication_compression = off\n";
    let group = group_with("memory-lent", options, TABLES);
    // The coordinator borrows the memory of some, and copies the others.
    let sessions = [1, 200, 200, 200, 900].map(|kilobytes| {
        let mut client = group.client(1);
        let sql = format!("BEGIN; {}", row(kilobytes));
        client.batch_execute(&sql).expect("a row");
        client
    });
    let [first, second] = [1, 2].map(|number| group.member(number).expect("member"));
    second.signal_all(Signal::SIGSTOP).expect("pause");
    let commits = sessions.map(|mut c| std::thread::spawn(move || c.batch_execute("COMMIT")));
    let is_alone = || (group.state(1).state != "online").then_some(());
    let was_alone = wait_for(TIMEOUT, is_alone);
    second.signal_all(Signal::SIGCONT).expect("go on");
    was_alone.expect("the majority is gone");

    // A COMMIT that came too late is refused.
    let outcomes = commits.map(|commit| commit.join().expect("session"));
    let committed = outcomes.iter().flatten().count() as u64;
    assert!(committed > 0, "{outcomes:?}");
    group.allow_lost_locks();
    assert_eq!(group.assert_identical(), committed + 1);
    for server in [first, second] {
        wait_pool_free(server, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
    }
}

#[test]
fn a_transaction_is_as_large_as_the_member_with_least_room_takes() {
    let mut options = options(1);
    options.configuration += "replication_imessage_buffers = 64MB\n";
    let mut group = group_with("least-room", options, TABLES);
    let small = group.prepare_join(&mut |_| {}).expect("a copy");
    small
        .configure("replication_imessage_buffers = 8MB\n")
        .expect("configure");
    small.start(TIMEOUT).expect("start");
    group.await_online(2);
    let refused = wait_for(TIMEOUT, || group.client(1).batch_execute(&row(6000)).err());
    let error = refused.expect("the other has no room for it");
    let db = error.as_db_error().unwrap_or_else(|| panic!("{error:?}"));
    assert_eq!(db.code().code(), "54000", "{db:?}");
    assert!(
        db.hint()
            .is_some_and(|h| h.contains("replication_imessage_buffers")),
        "{db:?}"
    );
    group.execute(1, &row(3000));
    group.assert_identical();
}

#[test]
fn helpers_let_go_of_tables_that_they_do_not_use() {
    let many = "DO $$ BEGIN FOR i IN 1..1500 LOOP EXECUTE format('CREATE TABLE many_%s (id int4 PRIMARY KEY, v int4)', i); END LOOP; END $$;";
    let group = group("many-tables", 2, many);
    // With assertions, each statement of a client would check the memory of all these tables.
    let inserts = "DO $$ BEGIN FOR round IN 0..1 LOOP FOR i IN 1..1500 LOOP
        EXECUTE format('INSERT INTO many_%s VALUES (%s, %s)', i, round, i); COMMIT; END LOOP; END LOOP; END $$";
    group.execute(1, inserts);
    group.wait_in_step(TIMEOUT).expect("in step");
    assert_eq!(group.assert_identical(), 3000);
    let helpers: i64 = query_one(
        group.member(2).expect("member"),
        "postgres",
        "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'replication helper'",
    )
    .expect("helpers");
    assert!(helpers > 0);
}
