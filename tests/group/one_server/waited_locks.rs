//! Row locks that have met an update of their row. PostgreSQL sets them on the new version before
//! it looks at that.

use super::{Waiting, await_any, fails, number, run, session, three, whole};
use crate::processes::process_of;
use nix::sys::signal::{Signal, kill};
use postgres::Client;
use support::TestGroup;

const TABLES: &str =
    "CREATE TABLE parent (id int4 PRIMARY KEY, v int4); INSERT INTO parent VALUES (1, 0);
    CREATE TABLE child (id int4 REFERENCES parent); CREATE TABLE log ()";

const LOCKS: [&str; 4] = [
    "INSERT INTO child VALUES (1)",
    "SELECT FROM parent FOR SHARE",
    "SELECT FROM parent FOR NO KEY UPDATE",
    "SELECT FROM parent FOR UPDATE",
];

/// Lets a session of member 2 begin a writer, whose `lock` waits for another session there.
fn lock_after_update(group: &TestGroup, client: Client, lock: &str) -> Client {
    let update = "BEGIN; SELECT FROM parent FOR UPDATE; UPDATE parent SET v = v + 1";
    let mut updater = session(group, 2, update);
    let begin = format!("BEGIN; {lock}; INSERT INTO log SELECT");
    let waiting = Waiting::begin_locally(group, 2, client, &begin);
    run(&mut updater, "COMMIT");
    waiting.ends_with("00000")
}

#[test]
fn a_prepared_transaction_keeps_them_on_all_members() {
    let group = whole(
        "waited-prepared",
        3,
        "max_prepared_transactions = 1\n",
        TABLES,
    );
    for lock in LOCKS {
        let mut holder = lock_after_update(&group, group.client(2), lock);
        run(&mut holder, "PREPARE TRANSACTION 'p'");
        for member in [1, 3] {
            let mut rival = group.client(member);
            fails(&mut rival, "SELECT FROM parent FOR UPDATE NOWAIT", "55P03");
        }
        run(&mut holder, "COMMIT PREPARED 'p'");
    }
    group.assert_identical();
}

#[test]
fn an_optimistic_session_loses_them_to_a_lock_of_another_member() {
    support::share_group();
    let group = three("waited-optimistic", TABLES);
    for lock in LOCKS {
        let mut holder = lock_after_update(&group, group.optimist(2), lock);
        let _rival = session(&group, 3, "BEGIN; SELECT FROM parent FOR UPDATE");
        fails(&mut holder, "COMMIT", "40001");
    }
    group.assert_identical();
}

#[test]
fn a_prepared_transaction_keeps_a_row_without_a_key_that_was_updated_under_its_lock() {
    let table = "CREATE TABLE t (v int4); INSERT INTO t VALUES (0); CREATE TABLE log ()";
    let group = whole(
        "waited-keyless",
        3,
        "max_prepared_transactions = 1\n",
        table,
    );
    let lock = "BEGIN; SELECT FROM t FOR KEY SHARE; INSERT INTO log SELECT";
    for mut holder in [group.client(2), group.optimist(2)] {
        let mut updater = session(&group, 2, "BEGIN; UPDATE t SET v = v + 1");
        run(&mut holder, lock);
        run(&mut updater, "COMMIT");
        run(&mut holder, "PREPARE TRANSACTION 'p'");
        let delete = "SET lock_timeout = '100ms'; DELETE FROM t";
        fails(&mut group.client(3), delete, "55P03");
        run(&mut holder, "COMMIT PREPARED 'p'");
    }
    group.assert_identical();
}

#[test]
fn a_waiter_is_not_in_the_way_of_a_commit_that_has_the_new_key_of_its_row() {
    support::share_group();
    let group = three("waited-new-key", "");
    for (key, change) in [("", "v = v + 1"), ("PRIMARY KEY", "id = id + 1")] {
        let table = format!("CREATE TABLE t (id int4 {key}, v int4); INSERT INTO t VALUES (1, 0)");
        group.execute(1, &table);
        let update = format!("BEGIN; UPDATE t SET {change}");
        let (mut updater, mut locker) = (session(&group, 2, &update), group.client(2));
        let process = process_of(number(&mut locker, "pg_backend_pid()") as i32);
        let waiting = Waiting::begin_locally(&group, 2, locker, "SELECT FROM t FOR UPDATE");
        kill(process, Signal::SIGSTOP).expect("a signal");
        let mut rival = group.client(3);
        let outcome = (updater.batch_execute("COMMIT")).and_then(|()| rival.batch_execute(&update));
        kill(process, Signal::SIGCONT).expect("a signal");
        outcome.expect(&update);
        await_any(
            &mut group.client(1),
            "SELECT count(*) FROM pg_stat_replication_lock_waits",
        );
        run(&mut rival, "COMMIT");
        run(&mut waiting.ends_with("00000"), "DROP TABLE t");
    }
    group.assert_identical();
}
