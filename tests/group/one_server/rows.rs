//! Rows and keys.

use super::{TABLE, Waiting, code, everywhere, number, run, session, text, three};
use support::{group_with, options};

const FAMILY: &str = "CREATE TABLE parent (id int4 PRIMARY KEY, name text UNIQUE, v int4);
    CREATE TABLE child (id int4 PRIMARY KEY, parent int4 REFERENCES parent);
    INSERT INTO parent SELECT i, i, 0 FROM generate_series(1, 10) i;";

#[test]
fn a_session_waits_for_a_row_of_another_member_and_then_sees_its_new_version() {
    let group = three("row-waits", TABLE);
    let increment = "UPDATE t SET v = v + 1 WHERE id = 1";
    for (holder, waiter) in [(1, 2), (2, 1), (2, 3)] {
        let before = number(&mut group.client(3), "SELECT v FROM t WHERE id = 1");
        let mut first = session(&group, holder, &format!("BEGIN; {increment}"));
        let mut second = group.client(waiter);
        let nowait = second.batch_execute("SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT");
        assert_eq!(code(&nowait), "55P03");
        let free = "SELECT min(id) FROM (SELECT id FROM t FOR UPDATE SKIP LOCKED) s";
        assert_eq!(number(&mut second, free), 2);
        for (setting, wanted) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
            let timed = second.batch_execute(&format!("SET LOCAL {setting} = 50; {increment}"));
            assert_eq!(code(&timed), wanted);
        }
        let waiting = Waiting::begin(&group, second, increment);
        let repeatable = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {increment}");
        let repeatable = Waiting::begin(&group, group.client(waiter), &repeatable);
        run(&mut first, "COMMIT");
        let mut second = waiting.ends_with("00000");
        repeatable.ends_with("40001");
        assert_eq!(
            number(&mut second, "SELECT v FROM t WHERE id = 1"),
            before + 2
        );
    }

    let mut first = session(&group, 3, &format!("BEGIN; SAVEPOINT s; {increment}"));
    let waiting = Waiting::begin(&group, group.client(2), increment);
    run(&mut first, "ROLLBACK TO s");
    waiting.ends_with("00000");
    run(&mut first, "DELETE FROM t WHERE id = 2");
    let waiting = Waiting::begin(&group, group.client(2), "UPDATE t SET v = 7 WHERE id = 2");
    drop(first);
    let mut second = waiting.ends_with("00000");
    assert_eq!(number(&mut second, "SELECT v FROM t WHERE id = 2"), 7);
    group.assert_identical();
}

#[test]
fn for_key_share_goes_on_to_the_new_version_of_a_row_that_was_locked_for_update() {
    support::share_group();
    let tables = format!(
        "{TABLE} CREATE TABLE indexed (LIKE t INCLUDING ALL); CREATE INDEX ON indexed (abs(v));
         INSERT INTO indexed SELECT * FROM t"
    );
    let group = three("exclusive-updates", &tables);
    for table in ["t", "indexed"] {
        for (id, (holder, waiter)) in (1..).zip([(1, 2), (2, 1), (2, 3), (2, 2)]) {
            let row = format!("{table} WHERE id = {id}");
            let mut first = session(
                &group,
                holder,
                &format!("BEGIN; SELECT FROM {row} FOR UPDATE"),
            );
            let read = format!(
                "SELECT set_config('test.v', v::text, false) FROM (SELECT v FROM {row} FOR KEY SHARE) s"
            );
            let waiting = Waiting::begin(&group, group.client(waiter), &read);
            let repeatable = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {read}");
            let repeatable = Waiting::begin(&group, group.client(waiter), &repeatable);
            run(
                &mut first,
                &format!("UPDATE {table} SET v = 7 WHERE id = {id}; COMMIT"),
            );
            assert_eq!(
                text(&mut waiting.ends_with("00000"), "current_setting('test.v')"),
                "7"
            );
            repeatable.ends_with("40001");
        }
        // After a weaker lock, or one that was rolled back, the old version will do.
        for lock in ["FOR NO KEY UPDATE", "FOR UPDATE; ROLLBACK TO s"] {
            let begin = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM {table}");
            let mut reader = session(&group, 3, &begin);
            let row = format!("{table} WHERE id = 9");
            let update = format!("UPDATE {table} SET v = v + 1 WHERE id = 9");
            session(
                &group,
                2,
                &format!("BEGIN; SAVEPOINT s; SELECT FROM {row} {lock}; {update}; COMMIT"),
            );
            run(
                &mut reader,
                &format!("SELECT FROM {row} FOR KEY SHARE; COMMIT"),
            );
        }
    }
    group.assert_identical();
}

#[test]
fn a_waiter_keeps_no_lock_of_a_row_that_is_gone() {
    let group = three("row-gone", TABLE);
    let changes = "BEGIN; UPDATE t SET v = 1 WHERE id = 1; DELETE FROM t WHERE id = 1";
    let insert = "SET LOCAL lock_timeout = '20s'; INSERT INTO t VALUES (1)";
    for statement in [
        "UPDATE t SET v = 2 WHERE id = 1",
        "DELETE FROM t WHERE id = 1",
        "SELECT FROM t WHERE id = 1 FOR UPDATE",
        "SELECT FROM t WHERE id = 1 FOR SHARE",
    ] {
        let mut first = session(&group, 1, changes);
        let waiting = Waiting::begin(&group, session(&group, 2, "BEGIN"), statement);
        run(&mut first, "COMMIT");
        let mut waiter = waiting.ends_with("00000");
        group.execute(3, insert);
        run(&mut waiter, "COMMIT");
    }
    group.assert_identical();
}

#[test]
fn a_new_key_waits_for_the_end_of_a_former_row_that_was_locked() {
    support::share_group();
    let tables = format!("{TABLE} CREATE TABLE keyless (id int4 UNIQUE, v int4)");
    let group = three("new-keys", &tables);
    let removals = [
        "SELECT FROM $t WHERE id = 6 FOR UPDATE; DELETE FROM $t WHERE id = 6",
        "SELECT FROM $t WHERE id = 6 FOR KEY SHARE; UPDATE $t SET id = 8 WHERE id = 6",
    ];
    let additions = [
        "INSERT INTO $t VALUES (6, 1)",
        "UPDATE $t SET id = 6 WHERE id = 1",
    ];
    for (table, member) in [("t", 1), ("t", 2), ("keyless", 2)] {
        for (removal, addition) in removals.into_iter().flat_map(|r| additions.map(|a| (r, a))) {
            let sql = |text: &str| text.replace("$t", table);
            group.execute(
                member,
                &sql("DELETE FROM $t; INSERT INTO $t VALUES (1, 0), (6, 0)"),
            );
            let mut first = session(&group, member, &format!("BEGIN; {}", sql(removal)));
            let waiting =
                Waiting::begin_locally(&group, member, group.client(member), &sql(addition));
            // After a schema change, certification no longer relies on locks.
            group.execute(3, "CREATE TABLE beside (); DROP TABLE beside");
            run(&mut first, "COMMIT");
            waiting.ends_with("00000");
        }
    }
    group.assert_identical();
}

#[test]
fn a_deadlock_is_found_behind_the_queue_of_another_key_of_the_same_row() {
    support::share_group();
    let init = "CREATE TABLE p (id int4 PRIMARY KEY, u int4 UNIQUE); INSERT INTO p VALUES (3, 3), (4, 4), (5, 5)";
    let group = three("two-queues", init);
    let begin = |member, id| {
        let sql = format!("SET statement_timeout = '60s'; BEGIN; DELETE FROM p WHERE id = {id}");
        session(&group, member, &sql)
    };
    let [first, second, mut third] = [begin(2, 4), begin(3, 5), begin(3, 3)];
    let first = Waiting::begin(&group, first, "DELETE FROM p WHERE id = 3; ROLLBACK");
    let second = Waiting::begin(&group, second, "INSERT INTO p VALUES (3, 4); ROLLBACK");
    let third = code(&third.batch_execute("DELETE FROM p WHERE id = 5; ROLLBACK")).to_owned();
    let codes = [first.end().1, second.end().1, third];
    assert!(
        codes.contains(&"40P01".into()) && !codes.contains(&"57014".into()),
        "{codes:?}"
    );
}

#[test]
fn keys_and_foreign_keys_give_the_errors_of_one_server() {
    support::share_group();
    let group = three("key-waits", FAMILY);
    let merge = "MERGE INTO parent USING (VALUES (4)) n(id) ON parent.id = n.id WHEN MATCHED THEN UPDATE SET v = v + 1";
    let insert = |values: &str| format!("INSERT INTO parent VALUES {values}");
    let upsert = insert("(23, 'd', 1) ON CONFLICT (id) DO UPDATE SET v = parent.v + 1");
    let cases: [(&str, &str, &str, &str); 9] = [
        (
            &insert("(20, 'a')"),
            &insert("(20, 'b')"),
            "COMMIT",
            "23505",
        ),
        (
            &insert("(21, 'b')"),
            &insert("(22, 'b')"),
            "ROLLBACK",
            "00000",
        ),
        (
            &insert("(24, 'e')"),
            &insert("(25, 'e') ON CONFLICT DO NOTHING"),
            "COMMIT",
            "00000",
        ),
        (&upsert, &upsert, "COMMIT", "00000"),
        (
            "DELETE FROM parent WHERE id = 1",
            &insert("(1, 'c')"),
            "COMMIT",
            "00000",
        ),
        (
            "DELETE FROM parent WHERE id = 2",
            "INSERT INTO child VALUES (1, 2)",
            "COMMIT",
            "23503",
        ),
        (
            "INSERT INTO child VALUES (2, 3)",
            "DELETE FROM parent WHERE id = 3",
            "COMMIT",
            "23503",
        ),
        (
            "INSERT INTO child VALUES (3, 5)",
            "DELETE FROM parent WHERE id = 5",
            "ROLLBACK",
            "00000",
        ),
        (merge, merge, "COMMIT", "00000"),
    ];
    for (n, (first, second, end, wanted)) in cases.into_iter().enumerate() {
        let mut holder = session(&group, n % 3 + 1, &format!("BEGIN; {first}"));
        let waiting = Waiting::begin(&group, group.client((n + 1) % 3 + 1), second);
        run(&mut holder, end);
        assert_eq!(waiting.end().1, wanted, "{second}");
    }
    // A row on its way to a partition is in a slot of another kind.
    group.execute(1, "CREATE TABLE parted (id int4 PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF parted DEFAULT");
    let routed = "INSERT INTO parted VALUES (1) ON CONFLICT DO NOTHING";
    let mut client = session(&group, 1, &format!("BEGIN; {routed}"));
    let waiting = Waiting::begin(&group, group.client(2), routed);
    run(&mut client, "COMMIT");
    waiting.ends_with("00000");
    assert_eq!(
        number(&mut client, "SELECT sum(v) FROM parent WHERE id IN (4, 23)"),
        4
    );

    // A check of a foreign key and an update of other columns don't meet.
    run(&mut client, "BEGIN; INSERT INTO child VALUES (4, 6)");
    group.execute(2, "UPDATE parent SET v = 1 WHERE id = 6");
    run(&mut client, "COMMIT");
    group.assert_identical();
}

#[test]
fn a_deadlock_of_three_members_has_one_victim() {
    let group = three("deadlock", TABLE);
    let update = |id: usize| format!("UPDATE t SET v = v + 1 WHERE id = {id}");
    let begin = |n| {
        session(
            &group,
            n,
            &format!("BEGIN; SET deadlock_timeout = 100; {}", update(n)),
        )
    };
    let clients = [1, 2, 3].map(begin);
    let threads = (1..).zip(clients).map(|(n, mut client)| {
        let sql = format!("{}; COMMIT", update(n % 3 + 1));
        std::thread::spawn(move || code(&client.batch_execute(&sql)).to_owned())
    });
    let threads: Vec<_> = threads.collect();
    let mut codes: Vec<_> = threads
        .into_iter()
        .map(|t| t.join().expect("a session"))
        .collect();
    codes.sort();
    assert_eq!(codes, ["00000", "00000", "40P01"]);
    assert_eq!(number(&mut group.client(1), "SELECT sum(v) FROM t"), 4);
}

#[test]
fn counters_and_queues_need_no_retry() {
    let jobs =
        "CREATE TABLE job (id int4 PRIMARY KEY); INSERT INTO job SELECT generate_series(1, 300);
        CREATE TABLE done (id int4); CREATE TABLE tag (name int4 PRIMARY KEY, uses int4);";
    let group = three("no-retry", &[TABLE, jobs].concat());
    everywhere(&group, 2, |_, client| {
        for n in 0..50 {
            run(
                client,
                "WITH taken AS (DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id FOR UPDATE SKIP LOCKED LIMIT 1) RETURNING id) INSERT INTO done TABLE taken",
            );
            run(client, "UPDATE t SET v = v + 1 WHERE id = 1");
            run(
                client,
                &format!(
                    "INSERT INTO tag VALUES ({n}, 1) ON CONFLICT (name) DO UPDATE SET uses = tag.uses + 1"
                ),
            );
        }
    });
    for sql in [
        "SELECT v FROM t WHERE id = 1",
        "SELECT sum(uses) FROM tag",
        "SELECT count(*) FROM done",
        "SELECT count(DISTINCT id) FROM done",
    ] {
        assert_eq!(number(&mut group.client(3), sql), 300, "{sql}");
    }
    group.assert_identical();
}

#[test]
fn disjoint_changes_do_not_conflict() {
    support::share_group();
    let tables = "CREATE TABLE booking (id int4 PRIMARY KEY, during int4range, EXCLUDE USING gist (during WITH &&));
        CREATE TABLE keyless (name int4 UNIQUE NOT NULL, v int4); INSERT INTO keyless VALUES (1, 0);
        CREATE TABLE follower (name int4 REFERENCES keyless (name));";
    let group = three("disjoint", &[FAMILY, tables].concat());
    everywhere(&group, 2, |session, client| {
        for n in (session..120).step_by(6) {
            run(
                client,
                &format!("INSERT INTO booking VALUES ({n}, int4range({n}, {n} + 1))"),
            );
            run(client, "INSERT INTO follower VALUES (1)");
            run(client, "UPDATE keyless SET v = v + 1");
        }
    });
    for member in [1, 2] {
        let (first, last) = (member * 200_000, member * 200_000 + 120_000);
        let bulk = format!("BEGIN; INSERT INTO parent SELECT generate_series({first}, {last})");
        let mut loader = session(&group, 1, &bulk);
        let mut other = session(
            &group,
            member,
            &format!("BEGIN; INSERT INTO child VALUES ({member}, 1)"),
        );
        group.execute(member, &format!("INSERT INTO child VALUES (-{member}, 2)"));
        run(&mut loader, "COMMIT");
        run(&mut other, "COMMIT");
    }
    group.assert_identical();
}

#[test]
fn a_transaction_with_more_rows_than_lock_memory_keeps_other_members_out_of_its_table() {
    let mut options = options(3);
    options.configuration += "replication_lock_buffers = 64kB\n";
    let rows =
        "INSERT INTO t SELECT generate_series(11, 10000); CREATE TABLE other (id int4 PRIMARY KEY)";
    let group = group_with("overflow", options, &[TABLE, rows].concat());
    for (holder, waiter) in [(1, 2), (3, 1)] {
        let mut bulk = session(&group, holder, "BEGIN; UPDATE t SET v = v + 1");
        group.execute(waiter, &format!("INSERT INTO other VALUES ({waiter})"));
        let last = "UPDATE t SET v = v + 1 WHERE id = 9999";
        let waiting = Waiting::begin(&group, group.client(waiter), last);
        run(&mut bulk, "COMMIT");
        waiting.ends_with("00000");
    }
    assert_eq!(number(&mut group.client(2), "SELECT sum(v) FROM t"), 20002);
    group.assert_identical();
}

#[test]
fn a_large_load_keeps_out_only_its_own_keys() {
    let rows = 120_000 * support::scale();
    let group = three(
        "load",
        "CREATE TABLE t (id int4 PRIMARY KEY, u int4 UNIQUE)",
    );
    let load = format!("BEGIN; INSERT INTO t SELECT n, n FROM generate_series(1, {rows}) n");
    let mut loader = session(&group, 2, &load);
    for member in [1, 3] {
        let mut other = group.client_with(member, "lock_timeout", "'1ms'");
        let insert = |id, u| format!("INSERT INTO t VALUES ({id}, {u})");
        let (own, last) = (-(member as i64), i64::from(rows));
        run(&mut other, &insert(own, own));
        for taken in [insert(last, 0), insert(0, last)] {
            assert_eq!(code(&other.batch_execute(&taken)), "55P03", "{taken}");
        }
    }
    run(&mut loader, "COMMIT");
    let count = number(&mut group.client(1), "SELECT count(*) FROM t");
    assert_eq!(count, i64::from(rows) + 2);
}

#[test]
fn an_optimistic_session_does_not_wait_and_loses_to_a_lock() {
    let group = three("optimistic", TABLE);
    let increment = "BEGIN; UPDATE t SET v = v + 1 WHERE id = 1";
    let mut waits = session(&group, 1, increment);
    let mut optimist = group.client_with(2, "replication_row_locks", "commit");
    run(&mut optimist, increment);
    assert_eq!(code(&optimist.batch_execute("COMMIT")), "40001");
    run(&mut waits, "COMMIT");
    run(&mut optimist, &format!("{increment}; COMMIT"));
    assert_eq!(number(&mut waits, "SELECT sum(v) FROM t"), 2);
}

#[test]
fn sessions_of_one_member_share_out_equal_rows_without_a_key() {
    support::share_group();
    let init =
        "CREATE TABLE tokens (v int4); INSERT INTO tokens SELECT 1 FROM generate_series(1, 200);";
    let group = three("twins", &format!("{TABLE} {init}"));
    let one = "SELECT ctid FROM tokens FOR UPDATE SKIP LOCKED LIMIT 1";
    let take = format!("DELETE FROM tokens WHERE ctid = ({one})");
    for member in [1, 2] {
        let holds = format!("BEGIN; {one}; UPDATE t SET v = v + 1 WHERE id = {member}");
        let sessions = [&holds, &format!("BEGIN; {take}"), &format!("BEGIN; {take}")];
        for mut client in sessions.map(|sql| session(&group, member, sql)) {
            run(&mut client, "COMMIT");
        }
    }
    let taken = everywhere(&group, 3, |_, client| {
        let mut taken = 0;
        while number(client, "SELECT count(*) FROM tokens") > 0 {
            taken += client.execute(&take, &[]).expect("no conflict");
        }
        taken
    });
    assert_eq!(taken.iter().sum::<u64>(), 196);
    group.assert_identical();
}

#[test]
fn an_optimistic_session_fails_no_other_that_has_an_equal_row() {
    let init =
        "CREATE TABLE tokens (v int4); INSERT INTO tokens SELECT 1 FROM generate_series(1, 600)";
    let group = three("optimistic-twins", init);
    let take =
        "DELETE FROM tokens WHERE ctid = (SELECT ctid FROM tokens FOR UPDATE SKIP LOCKED LIMIT 1)";
    // The locks of member 2 travel with its changesets, and those of the leader don't.
    group.keep_locks_on(1);
    for member in [2, 1] {
        let mut optimist = group.client_with(member, "replication_row_locks", "commit");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..150 {
                    let outcome = optimist.batch_execute(take);
                    assert!(["00000", "40001"].contains(&code(&outcome)), "{outcome:?}");
                }
            });
            let mut waits = group.client(member);
            for _ in 0..150 {
                assert_eq!(waits.execute(take, &[]).expect("no conflict"), 1);
            }
        });
    }
    group.assert_identical();
}

#[test]
fn rows_and_tables_are_free_as_soon_as_a_large_update_is_rolled_back() {
    support::share_group();
    let table = "CREATE TABLE t (id int4 PRIMARY KEY, v int8); INSERT INTO t SELECT generate_series(1, 20000), 0";
    let group = super::three("rows-rolled-back", table);
    let mut writer = super::session(&group, 1, "SET replication_changeset_memory = '256kB'");
    let mut other = group.client(2);
    for (rollback, sql) in [
        (
            "ROLLBACK TO a",
            "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED",
        ),
        (
            "ROLLBACK TO a",
            "SELECT id FROM t WHERE id = 1 FOR UPDATE NOWAIT",
        ),
        (
            "ROLLBACK",
            "SELECT id FROM t WHERE id = 1 FOR UPDATE NOWAIT",
        ),
        ("ROLLBACK TO a", ""),
    ] {
        super::run(
            &mut writer,
            "ROLLBACK; BEGIN; SAVEPOINT a; UPDATE t SET v = 1",
        );
        let streams = "SELECT count(*) FROM pg_locks WHERE relation = 't'::regclass AND mode = 'RowExclusiveLock'
            AND pid IN (SELECT pid FROM pg_stat_activity WHERE backend_type = 'replication helper')";
        super::await_any(&mut other, streams);
        super::run(&mut writer, rollback);
        match sql {
            "" => super::run(&mut other, "BEGIN; LOCK t NOWAIT; COMMIT"),
            _ => assert_eq!(super::number(&mut other, sql), 1, "{rollback}; {sql}"),
        }
    }
    super::run(&mut writer, "UPDATE t SET v = 2 WHERE id = 1; COMMIT");
    group.assert_identical();
}
