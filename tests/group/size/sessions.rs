//! Many sessions and many sequences need no settings of their own.

use super::value;
use postgres::error::SqlState;
use support::{group, group_with, options};

#[test]
fn open_transactions_have_more_changes_than_the_shared_memory() {
    let mut options = options(2);
    options.configuration += "replication_imessage_buffers = 4MB\nreplication_compression = off\n";
    let init = "CREATE TABLE t (v text); ALTER TABLE t ALTER v SET STORAGE external";
    let group = group_with("size-open", options, init);
    let insert = "INSERT INTO t VALUES (repeat('x', 700000));";
    // Every other one is large. All commit at once.
    let open = |n: usize| {
        let mut client = group.client(2);
        let sql = format!("BEGIN; {}", insert.repeat(1 + 3 * (n % 2)));
        client.batch_execute(&sql).expect("rows");
        client
    };
    std::thread::scope(|scope| {
        for mut client in Vec::from_iter((0..30).map(open)) {
            scope.spawn(move || client.batch_execute("COMMIT").expect("commit"));
        }
    });
    assert_eq!(group.assert_identical(), 15 + 15 * 4);
}

#[test]
fn thousands_of_sequences_skip_no_value() {
    let create = "DO $$ BEGIN FOR i IN 1..4500 LOOP EXECUTE 'CREATE SEQUENCE s' || i;
        IF i % 500 = 0 THEN COMMIT; END IF; END LOOP; END $$";
    let mut options = options(1);
    options.configuration += "fsync = off\nmax_locks_per_transaction = 200\n";
    let group = group_with("size-sequences", options, "");
    group.execute(1, create);
    let highest = "SELECT max(nextval('s' || i)) FROM generate_series(1, 4500) i";
    assert_eq!([(); 3].map(|()| value(&group, 1, highest)), [1, 2, 3]);
}

#[test]
fn a_deadlock_is_found_through_a_long_queue_for_one_row() {
    const QUEUE: i64 = 30;
    let init =
        "CREATE TABLE t (id int4 PRIMARY KEY, n int4); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)";
    let group = group("size-queue", 2, init);
    let update = |id| format!("UPDATE t SET n = n + 1 WHERE id = {id}");
    let holding = |number, id| {
        let mut client = group.client(number);
        let sql = format!("BEGIN; {}", update(id));
        client.batch_execute(&sql).expect(&sql);
        client
    };
    let (first, last, remote) = (holding(1, 1), holding(1, 2), holding(2, 3));
    let waiting = "SELECT count(DISTINCT group_pid) FROM pg_stat_replication_lock_waits";
    let member = group.member(1).expect("member");
    // The last in the queue has the row that the other member wants, and so closes a cycle.
    let queue = (0..QUEUE).map(|_| (group.client(1), 1));
    let sessions = queue.chain([(last, 1), (remote, 2), (first, 3)]);
    let outcomes = std::thread::scope(|scope| {
        let ask = |(n, (mut client, id)): (i64, (postgres::Client, i32))| {
            group.await_own(member, waiting, n);
            let sql = format!("{}; COMMIT", update(id));
            scope.spawn(move || client.batch_execute(&sql).err()?.code().cloned())
        };
        let threads = Vec::from_iter((0..).zip(sessions).map(ask));
        Vec::from_iter(
            threads
                .into_iter()
                .filter_map(|t| t.join().expect("session")),
        )
    });
    assert!(!outcomes.is_empty());
    let is_deadlock = |code: &SqlState| *code == SqlState::T_R_DEADLOCK_DETECTED;
    assert!(outcomes.iter().all(is_deadlock), "{outcomes:?}");
    group.assert_identical();
}
