//! READ COMMITTED waits for all that a prepared transaction holds, and gets no 40001.

use super::{
    Waiting, await_any, connect, crash, fails, go_on, number, prepare, run, shop, stop_at,
};
use local_group::server::wait_for;
use postgres::Client;
use support::{TIMEOUT, TestGroup};

const ROOM: &str = "max_prepared_transactions = 4\n";

/// Adds so many rows that the transaction has one key for the whole table.
fn load(table: &str, from: u32) -> String {
    format!(
        "SET replication_changeset_memory = '64kB'; INSERT INTO {table} SELECT generate_series({from}, {from} + 69999)"
    )
}

/// Returns when `sql` waits for a lock of its own member.
fn waiting(group: &TestGroup, member: usize, sql: &str) -> Waiting {
    Waiting::begin_locally(group, member, connect(group, member, "shop"), sql)
}

#[test]
fn each_of_many_locked_rows_is_waited_for_and_no_other() {
    let init = "CREATE TABLE parent (id int4 PRIMARY KEY, v int4); CREATE TABLE child (id int4 REFERENCES parent);
        INSERT INTO parent SELECT generate_series(1, 400)";
    let (group, [mut first, ..]) = shop("pins-rows", ROOM, init);
    prepare(
        &mut first,
        "a",
        "INSERT INTO child SELECT generate_series(1, 150)",
    );
    prepare(
        &mut first,
        "b",
        "SELECT FROM parent WHERE id > 300 FOR NO KEY UPDATE",
    );
    crash(&group, 3);
    group.start(3);
    let free = |mode| format!("SELECT count(*) FROM (SELECT FROM parent FOR {mode} SKIP LOCKED) s");
    for member in 1..=3 {
        let mut client = connect(&group, member, "shop");
        for (mode, rows) in [("UPDATE", 150), ("SHARE", 300), ("KEY SHARE", 400)] {
            assert_eq!(number(&mut client, &free(mode)), rows, "{mode} on {member}");
        }
        run(
            &mut client,
            "UPDATE parent SET v = 1 WHERE id <= 300; INSERT INTO parent VALUES (0)",
        );
        run(&mut client, "DELETE FROM parent WHERE id = 0");
    }
    // Of a hundred and fifty rows, the lock manager has at most 48.
    let mut impatient = connect(&group, 2, "shop");
    run(&mut impatient, "SET lock_timeout = 10");
    for id in 1..=50 {
        fails(
            &mut impatient,
            &format!("DELETE FROM parent WHERE id = {id}"),
            "55P03",
        );
    }
    let delete = waiting(&group, 2, "DELETE FROM parent WHERE id <= 150");
    let update = waiting(&group, 3, "UPDATE parent SET v = 2 WHERE id > 300");
    run(&mut first, "COMMIT PREPARED 'a'");
    delete.ends_with("23503");
    run(&mut first, "ROLLBACK PREPARED 'b'");
    update.ends_with("00000");
    group.assert_identical();
}

/// What is prepared, what waits for it, and what passes both on one server.
const PASSES: [(&str, &str, &str); 5] = [
    (
        "SELECT FROM t WHERE id = 1 FOR KEY SHARE",
        "SELECT FROM t WHERE id = 1 FOR UPDATE",
        "UPDATE t SET v = v WHERE id = 1",
    ),
    (
        "SELECT FROM t WHERE id = 1 FOR SHARE",
        "UPDATE t SET v = v WHERE id = 1",
        "SELECT FROM t WHERE id = 1 FOR SHARE NOWAIT",
    ),
    (
        "SAVEPOINT s; UPDATE t SET v = v WHERE id = 1; RELEASE s",
        "SELECT FROM t WHERE id = 1 FOR UPDATE",
        "INSERT INTO child VALUES (1)",
    ),
    // The lock manager does not have all of these.
    (
        "SELECT FROM t FOR KEY SHARE",
        "SELECT FROM t WHERE id = 1 FOR UPDATE",
        "UPDATE t SET v = v WHERE id = 1",
    ),
    (
        "INSERT INTO child VALUES (2)",
        "DELETE FROM t WHERE id = 2",
        "UPDATE t SET v = v WHERE id = 2",
    ),
];
const PARENTS: &str = "CREATE TABLE t (id int4 PRIMARY KEY, v int4 DEFAULT 0);
    CREATE TABLE child (id int4 REFERENCES t); INSERT INTO t SELECT generate_series(1, 400)";

#[test]
fn whoever_passes_it_passes_its_waiters() {
    let (group, [mut first, ..]) = shop("pins-passing", ROOM, PARENTS);
    for (holder, waiter, passer) in PASSES {
        for (waits_on, passes_on) in [(1, 2), (2, 1), (2, 3), (3, 3)] {
            prepare(&mut first, "a", holder);
            let waiter = waiting(&group, waits_on, &format!("BEGIN; {waiter}; ROLLBACK"));
            let mut client = connect(&group, passes_on, "shop");
            run(&mut client, &format!("SET lock_timeout = '20s'; {passer}"));
            run(&mut first, "ROLLBACK PREPARED 'a'");
            waiter.ends_with("00000");
        }
    }
    group.assert_identical();
}

#[test]
fn its_waiters_keep_their_order_and_pass_none_who_has_the_row() {
    let (group, [mut first, ..]) = shop("pins-order", ROOM, PARENTS);
    let append = |digit| format!("UPDATE t SET v = v * 10 + {digit} WHERE id = 1");
    let locking = |digit| format!("SELECT FROM t WHERE id = 1 FOR UPDATE; {}", append(digit));
    let queued = |member, sql: &str| Waiting::begin(&group, connect(&group, member, "shop"), sql);
    let take = "WITH t AS (UPDATE t SET v = 0 WHERE id = 1 RETURNING old.v) SELECT v FROM t";
    let taken = |client: &mut Client| client.query_one(take, &[]).expect(take).get::<_, i32>(0);
    for (early, late) in [(2, 1), (1, 2), (3, 2), (2, 2)] {
        for holder in [PASSES[1].0, PASSES[2].0] {
            prepare(&mut first, "a", holder);
            let waiters = [
                waiting(&group, early, &locking(1)),
                queued(late, &append(2)),
            ];
            run(&mut first, "ROLLBACK PREPARED 'a'");
            drop(waiters.map(|waiter| waiter.ends_with("00000")));
            assert_eq!(taken(&mut first), 12, "{holder}, on {early} and {late}");
        }
        // A session that has the row does not queue behind one that must wait for it.
        prepare(&mut first, "a", PASSES[0].0);
        let waiter = waiting(&group, early, &locking(2));
        let mut owner = connect(&group, late, "shop");
        run(&mut owner, &format!("BEGIN; {}", append(1)));
        let owner = Waiting::begin(&group, owner, &format!("{}; COMMIT", PASSES[0].1));
        run(&mut first, "ROLLBACK PREPARED 'a'");
        drop([owner, waiter].map(|waiter| waiter.ends_with("00000")));
        assert_eq!(taken(&mut first), 12, "an owner, on {early} and {late}");
    }
    group.assert_identical();
}

#[test]
fn writers_wait_for_one_that_has_a_single_key_for_a_table() {
    support::share_group();
    let init = "CREATE TABLE t (id int4 PRIMARY KEY); CREATE TABLE other (id int4)";
    let (group, [mut first, mut second, _]) = shop("pins-table", ROOM, init);
    let mut open = connect(&group, 2, "shop");
    run(&mut open, "BEGIN; INSERT INTO t VALUES (-1)");
    prepare(&mut first, "large", &load("t", 0));
    run(&mut second, "INSERT INTO other VALUES (1)");
    let open = Waiting::begin_locally(&group, 2, open, "COMMIT");
    let later = waiting(&group, 3, "INSERT INTO t VALUES (-2)");
    run(&mut first, "COMMIT PREPARED 'large'");
    open.ends_with("00000");
    later.ends_with("00000");

    // The other way round, the large one waits, and holds up no other commit.
    prepare(&mut first, "small", "INSERT INTO t VALUES (-3)");
    let large = waiting(&group, 2, &load("t", 70000));
    run(&mut second, "INSERT INTO other VALUES (2)");
    run(&mut first, "INSERT INTO other VALUES (3)");
    run(&mut first, "COMMIT PREPARED 'small'");
    large.ends_with("00000");
    assert_eq!(number(&mut second, "SELECT count(*) FROM t"), 140_003);
    group.assert_identical();
}

const UNLOGGED: &str = "SET replication_unlogged_tables = local;
    CREATE UNLOGGED TABLE u (id int4 PRIMARY KEY); CREATE TABLE t (id int4)";

#[test]
fn schema_changes_wait_for_one_that_has_locked_an_unlogged_table_elsewhere() {
    let (group, [mut first, mut second, _]) = shop("pins-unlogged", ROOM, UNLOGGED);
    let (insert, log) = ("INSERT INTO u VALUES (1)", "ALTER TABLE u SET LOGGED");
    for (prepared, decision, change, outcome) in [
        (insert, "ROLLBACK", "ALTER TABLE u ADD v int4", "00000"),
        (
            "LOCK u",
            "COMMIT",
            "ALTER TABLE u ADD CHECK (id > 0)",
            "00000",
        ),
        (
            "LOCK u",
            "COMMIT",
            "CREATE VIEW v AS SELECT id FROM u",
            "00000",
        ),
        (
            "TRUNCATE u",
            "COMMIT",
            "ALTER INDEX u_pkey SET (fillfactor = 50)",
            "00000",
        ),
        (insert, "COMMIT", log, "0A000"),
        ("DELETE FROM u", "COMMIT", log, "00000"),
    ] {
        prepare(&mut second, "a", prepared);
        fails(&mut first, "BEGIN; LOCK TABLE u NOWAIT", "55P03");
        run(&mut first, "ROLLBACK");
        let change = waiting(&group, 3, change);
        run(&mut first, "INSERT INTO t VALUES (1)");
        run(&mut first, &format!("{decision} PREPARED 'a'"));
        change.ends_with(outcome);
    }
    group.assert_identical();
}

#[test]
fn one_that_has_only_read_an_unlogged_table_stops_no_schema_change() {
    let (group, [mut first, mut second, _]) = shop("pins-unlogged-read", ROOM, UNLOGGED);
    let read = "SELECT FROM u WHERE id = 1; INSERT INTO t VALUES (1)";
    prepare(&mut second, "a", read);
    // Under a replication origin, only its own member prepares a transaction.
    run(&mut second, "SELECT pg_replication_origin_create('o')");
    run(
        &mut second,
        "SELECT pg_replication_origin_session_setup('o')",
    );
    prepare(&mut second, "b", "SELECT FROM u WHERE id = 1");
    run(&mut first, "ALTER TABLE u DROP CONSTRAINT u_pkey");
    run(&mut first, "DROP TABLE u");
    let tables = "SELECT count(*) FROM pg_class WHERE relname = 'u'";
    assert_eq!(number(&mut second, tables), 0);
    run(&mut second, "ROLLBACK PREPARED 'b'");
    run(&mut first, "COMMIT PREPARED 'a'");
    assert_eq!(number(&mut second, "SELECT count(*) FROM t"), 1);
    group.assert_identical();
}

#[test]
fn the_twin_of_a_row_that_it_has_changed_is_waited_for() {
    support::share_group();
    let init = "CREATE TABLE t AS SELECT 1 AS v FROM generate_series(1, 2)";
    let (group, [mut first, mut second, _]) = shop("pins-twins", ROOM, init);
    prepare(
        &mut first,
        "a",
        "DELETE FROM t WHERE ctid = (SELECT min(ctid) FROM t)",
    );
    assert_eq!(
        number(
            &mut second,
            "SELECT count(*) FROM (SELECT FROM t FOR UPDATE SKIP LOCKED) s"
        ),
        0
    );
    let last = waiting(
        &group,
        2,
        "DELETE FROM t WHERE ctid = (SELECT max(ctid) FROM t)",
    );
    run(&mut first, "COMMIT PREPARED 'a'");
    last.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_role_keeps_its_name_until_the_one_that_has_used_it_ends() {
    let (group, [mut first, ..]) = shop("pins-role", ROOM, "CREATE ROLE clerk");
    prepare(
        &mut first,
        "a",
        "SET LOCAL ROLE clerk; SELECT lo_create(7); RESET ROLE",
    );
    let rename = "ALTER ROLE clerk RENAME TO former";
    let rename = Waiting::begin_locally(&group, 2, connect(&group, 2, "postgres"), rename);
    run(&mut first, "COMMIT PREPARED 'a'");
    rename.ends_with("00000");

    prepare(
        &mut first,
        "b",
        "SELECT lo_unlink(7); SET LOCAL ROLE former; SELECT lo_create(8); RESET ROLE",
    );
    let drop = waiting(&group, 3, "DROP ROLE former");
    run(&mut first, "COMMIT PREPARED 'b'");
    drop.ends_with("2BP01");
    group.assert_identical();
}

#[test]
fn writers_of_an_exclusion_constraint_on_one_member_pass_whatever_commits_beside_them() {
    support::share_group();
    let init = "CREATE TABLE booking (during int4range, EXCLUDE USING gist (during WITH &&));
        CREATE TABLE other (id int4)";
    let (group, [mut first, mut second, _]) = shop("pins-exclusion", ROOM, init);
    let book = |n: u32| format!("INSERT INTO booking VALUES (int4range({n}, {n} + 1))");
    let begin = |n| format!("BEGIN; {}", book(n));

    let mut open = connect(&group, 2, "shop");
    run(&mut open, &begin(1));
    run(&mut second, &book(2));
    run(&mut first, "CREATE TABLE unrelated ()");
    prepare(&mut first, "a", "INSERT INTO other VALUES (1)");
    run(&mut first, "COMMIT PREPARED 'a'");
    run(&mut open, "SELECT; COMMIT");

    run(&mut open, &begin(3));
    prepare(&mut second, "b", &book(4));
    let open = Waiting::begin_locally(&group, 2, open, "COMMIT");
    run(&mut first, "COMMIT PREPARED 'b'");
    let mut open = open.ends_with("00000");

    // A rollback ends the turn, and the next one begins after the other member's.
    run(
        &mut open,
        &format!("BEGIN; SAVEPOINT s; {}; ROLLBACK TO s", book(5)),
    );
    run(&mut first, &format!("{}; CREATE TABLE more ()", book(5)));
    run(&mut open, &format!("{}; COMMIT", book(6)));
    assert_eq!(number(&mut first, "SELECT count(*) FROM booking"), 6);
    group.assert_identical();
}

#[test]
fn one_that_is_checked_by_table_passes_beside_a_schema_change() {
    support::share_group();
    let init = "CREATE TABLE t (id int4 PRIMARY KEY); INSERT INTO t VALUES (0);
        CREATE TABLE child (id int4 REFERENCES t)";
    let (group, [mut first, mut second, _]) = shop("pins-coarse", "", init);
    run(&mut second, &format!("BEGIN; {}", load("t", 1)));
    run(&mut first, "INSERT INTO child VALUES (0)");
    run(&mut first, "CREATE TABLE unrelated (); ANALYZE child");
    run(&mut second, "SELECT; COMMIT");
    assert_eq!(number(&mut first, "SELECT count(*) FROM t"), 70_001);
    group.assert_identical();
}

#[test]
fn one_that_is_checked_by_table_passes_beside_commits_without_locks() {
    support::share_group();
    let init = "CREATE TABLE t (id int4 PRIMARY KEY); INSERT INTO t VALUES (0);
        CREATE TABLE child (id int4 REFERENCES t)";
    let (group, [mut first, mut second, _]) = shop("pins-beside", ROOM, init);
    let mut large = connect(&group, 2, "shop");
    let refer = "INSERT INTO child VALUES (0)";
    for (from, own) in [(1, "SELECT"), (70_001, "CREATE TABLE migrated ()")] {
        run(&mut large, &format!("BEGIN; {own}; {}", load("t", from)));
        for client in [&mut first, &mut second] {
            run(client, refer);
            prepare(client, "a", refer);
            run(client, "COMMIT PREPARED 'a'");
            run(client, "NOTIFY news");
            run(client, "SELECT pg_logical_emit_message(true, 'a', 'b')");
            run(client, &format!("CREATE ROLE r{from}; DROP ROLE r{from}"));
        }
        run(&mut large, "SELECT; COMMIT");
    }
    assert_eq!(number(&mut first, "SELECT count(*) FROM t"), 140_001);
    group.assert_identical();
}

/// No key of the large transaction names the row, so only its wait keeps the foreign key true.
#[test]
fn one_that_is_checked_by_table_waits_for_each_kind_of_locked_row() {
    support::share_group();
    let tables = [
        ("keyed", "id int4 PRIMARY KEY", "int4", "0"),
        ("keyless", "id int4 UNIQUE", "int4", "0"),
        (
            "unhashed",
            "id bit(32) PRIMARY KEY",
            "bit(32)",
            "0::bit(32)",
        ),
    ];
    let create = |(table, key, kind, zero)| {
        format!(
            "CREATE TABLE {table} ({key}, n int4 UNIQUE); INSERT INTO {table} VALUES ({zero});
             CREATE TABLE {table}_child (id {kind} REFERENCES {table} (id));"
        )
    };
    let (group, [mut first, ..]) = shop("pins-kinds", ROOM, &tables.map(create).concat());
    for (table, _, kind, zero) in tables {
        let refer = format!("INSERT INTO {table}_child VALUES ({zero})");
        let load = format!(
            "BEGIN; SET replication_changeset_memory = '64kB';
             INSERT INTO {table} SELECT n::{kind}, n FROM generate_series(1, 70000) n"
        );
        let change = format!("UPDATE {table} SET id = (-1)::{kind} WHERE id = {zero}; COMMIT");
        prepare(&mut first, "a", &refer);
        let large = waiting(&group, 2, &format!("{load}; {change}"));
        run(&mut first, "COMMIT PREPARED 'a'");
        large.ends_with("23503");
    }
    group.assert_identical();
}

#[test]
fn sessions_of_one_member_each_take_one_of_equal_rows_beside_prepared_ones() {
    support::share_group();
    let init = "CREATE TABLE t AS SELECT 1 AS v FROM generate_series(1, 9); CREATE TABLE other ()";
    let (group, [mut first, mut second, _]) = shop("pins-queue", ROOM, init);
    let lock = |order| format!("SELECT ctid FROM t ORDER BY ctid {order} LIMIT 1 FOR UPDATE");
    let take = |order| format!("DELETE FROM t WHERE ctid = ({})", lock(order));
    let (begin, take, lock) = (
        format!("BEGIN; {}", take("ASC")),
        take("DESC"),
        lock("DESC"),
    );
    let mut open = connect(&group, 2, "shop");
    run(&mut open, &begin);
    run(&mut second, &take);
    prepare(&mut first, "a", "INSERT INTO other DEFAULT VALUES");
    run(&mut first, "COMMIT PREPARED 'a'");
    run(&mut open, "SELECT; COMMIT");

    for (theirs, decision) in [(&take, "COMMIT"), (&take, "ROLLBACK"), (&lock, "COMMIT")] {
        run(&mut open, &begin);
        prepare(&mut second, "b", theirs);
        let commit = Waiting::begin_locally(&group, 2, open, "COMMIT");
        run(&mut first, &format!("{decision} PREPARED 'b'"));
        open = commit.ends_with("00000");
    }
    assert_eq!(number(&mut first, "SELECT count(*) FROM t"), 3);
    group.assert_identical();
}

/// Tables at which the commits of a member take turns: for equal rows, and for a constraint.
const WITH_TURNS: &str = "CREATE TABLE queue AS SELECT 1 AS v FROM generate_series(1, 2);
    CREATE TABLE booking (during int4range, EXCLUDE USING gist (during WITH &&))";

/// Changes both of them. `end` is `min` or `max`.
fn with_turns(end: &str, day: i32) -> String {
    format!(
        "DELETE FROM queue WHERE ctid = (SELECT {end}(ctid) FROM queue);
         INSERT INTO booking VALUES ('[{day},{day}]')"
    )
}

fn commit_at_once(mut client: Client, work: String) {
    let commit = std::thread::spawn(move || run(&mut client, &work));
    wait_for(TIMEOUT, || commit.is_finished().then_some(())).expect("it waits for nobody");
    commit.join().expect("it commits");
}

#[test]
fn a_commit_leaves_the_gate_to_wait_for_one_that_was_prepared_at_the_last_moment() {
    const POINT: &str = "replication-commit-gate";
    let init = format!(
        "CREATE TABLE t (id int4 PRIMARY KEY); CREATE TABLE other (LIKE t INCLUDING ALL); {WITH_TURNS}"
    );
    let (group, [mut first, mut second, _]) = shop("pins-gate", ROOM, &init);
    let mut late = None;
    stop_at(&group, 2, POINT, || {
        let work = format!("INSERT INTO t VALUES (-1); {}", with_turns("min", 1));
        late = Some(std::thread::spawn(move || run(&mut second, &work)));
    });
    prepare(&mut first, "large", &load("t", 0));
    go_on(&group, 2, POINT);
    let mut neighbour = connect(&group, 2, "shop");
    await_any(
        &mut neighbour,
        "SELECT count(*) FROM pg_locks WHERE NOT granted",
    );
    // The first commit needs the same turns, and the second needs the gate for itself.
    commit_at_once(neighbour, with_turns("max", 2));
    run(&mut first, &load("other", 0));
    run(&mut first, "COMMIT PREPARED 'large'");
    late.expect("it has begun").join().expect("it commits");
    group.assert_identical();
}

#[test]
fn a_commit_that_waits_for_a_prepared_one_has_not_taken_its_turns() {
    support::share_group();
    let init = format!("CREATE TABLE t (id int4 PRIMARY KEY); {WITH_TURNS}");
    let (group, [mut first, second, _]) = shop("pins-turns", ROOM, &init);
    prepare(&mut first, "small", "INSERT INTO t VALUES (-1)");
    let large = format!("{}; {}", load("t", 0), with_turns("min", 1));
    let large = waiting(&group, 2, &large);
    commit_at_once(second, with_turns("max", 2));
    run(&mut first, "COMMIT PREPARED 'small'");
    large.ends_with("00000");
    assert_eq!(number(&mut first, "SELECT count(*) FROM queue"), 0);
    group.assert_identical();
}

#[test]
fn all_that_meet_the_turn_of_a_writer_take_turns_with_it() {
    support::share_group();
    const ROUNDS: usize = 60;
    let init = "CREATE TABLE booking (during int4range, EXCLUDE USING gist (during WITH &&));
        CREATE TABLE other (id int4);
        CREATE TABLE parent (id bit(8) PRIMARY KEY, v int4); CREATE TABLE child (id bit(8) REFERENCES parent);
        INSERT INTO parent VALUES (77::bit(8), 0), (78::bit(8), 0)";
    let (group, [mut first, ..]) = shop("pins-lockers", ROOM, init);
    // A mere lock is no turn. It waits for no writer, and no writer waits for it.
    const LOCK: &str = "LOCK booking IN ROW EXCLUSIVE MODE; INSERT INTO other VALUES (0)";
    prepare(&mut first, "a", "DELETE FROM booking WHERE false");
    prepare(&mut first, "b", LOCK);
    for member in [1, 2] {
        let mut writer = connect(&group, member, "shop");
        let book = format!("BEGIN; INSERT INTO booking VALUES ('[-{member},-{member}]')");
        run(&mut writer, &book);
        for locker in [1, 2] {
            let locks = format!("BEGIN; {LOCK}; COMMIT");
            commit_at_once(connect(&group, locker, "shop"), locks);
        }
        commit_at_once(writer, "COMMIT".into());
    }
    let sharer = waiting(&group, 2, "BEGIN; LOCK booking IN SHARE MODE; COMMIT");
    run(&mut first, "COMMIT PREPARED 'a'");
    run(&mut first, "COMMIT PREPARED 'b'");
    sharer.ends_with("00000");

    // Each session has its member, and the statements that it repeats. `#` is a new number.
    let race = |sessions: &[(usize, &[&str])]| {
        std::thread::scope(|scope| {
            for (nth, (member, statements)) in sessions.iter().enumerate() {
                let mut client = connect(&group, *member, "shop");
                scope.spawn(move || {
                    for new in nth * ROUNDS..(nth + 1) * ROUNDS {
                        for sql in *statements {
                            run(&mut client, &sql.replace('#', &new.to_string()));
                        }
                    }
                });
            }
        });
        run(&mut connect(&group, 1, "shop"), "DELETE FROM booking");
    };
    let book = ["INSERT INTO booking VALUES ('[#,#]')"];
    let lock = ["BEGIN; LOCK booking IN ROW EXCLUSIVE MODE; INSERT INTO other VALUES (#); COMMIT"];
    race(&[(1, &book), (1, &lock), (2, &lock)]);
    let prepares = format!("BEGIN; {}; PREPARE TRANSACTION '#'", book[0]);
    let prepares = [&prepares, "COMMIT PREPARED '#'"];
    race(&[(1, &book), (1, &book), (1, &prepares), (1, &prepares)]);
    let refer = ["INSERT INTO child VALUES (77::bit(8))"];
    let update = ["UPDATE parent SET v = # WHERE id = 78::bit(8)"];
    race(&[(1, &refer), (1, &update), (2, &refer)]);
    group.assert_identical();
}

#[test]
fn a_row_lock_does_not_replace_the_check_of_a_later_write() {
    support::share_group();
    let init = "CREATE TABLE booking (id bit(8) PRIMARY KEY, during int4range, EXCLUDE USING gist (during WITH &&));
        INSERT INTO booking VALUES (1::bit(8), '[9,9]')";
    let (group, [mut first, mut second, _]) = shop("pins-locker-writes", ROOM, init);
    run(
        &mut first,
        "SET replication_row_locks = commit; BEGIN; SELECT FROM booking FOR UPDATE;
         INSERT INTO booking VALUES (2::bit(8), '[1,5)')",
    );
    run(
        &mut second,
        "INSERT INTO booking VALUES (3::bit(8), '[2,6)')",
    );
    await_any(
        &mut connect(&group, 1, "shop"),
        "SELECT count(*) FROM booking WHERE id = 3::bit(8)",
    );
    fails(&mut first, "COMMIT", "40001");
    assert_eq!(number(&mut second, "SELECT count(*) FROM booking"), 2);
}

#[test]
fn a_commit_evaluates_no_index_of_a_table_that_it_has_only_locked() {
    support::share_group();
    let init = "CREATE FUNCTION five() RETURNS int4 IMMUTABLE LANGUAGE sql AS 'SELECT 5';
        CREATE TABLE t (v int4); CREATE INDEX ON t (v) WHERE v > five(); CREATE TABLE other (id int4)";
    let (group, [_, mut second, mut third]) = shop("pins-locked-only", ROOM, init);
    let work = "LOCK t IN ROW EXCLUSIVE MODE; INSERT INTO other VALUES (1)";
    run(&mut second, &format!("BEGIN; {work}; COMMIT"));
    prepare(&mut third, "a", work);
    run(&mut third, "COMMIT PREPARED 'a'");
    assert_eq!(number(&mut second, "SELECT count(*) FROM other"), 2);
    group.assert_identical();
}

#[test]
fn a_schema_change_waits_for_what_only_one_server_has_prepared() {
    let init = "SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE u (id int4)";
    let (group, [mut first, mut second, _]) = shop("pins-alone", ROOM, init);
    let origin = "SELECT pg_replication_origin_create('o');
        SELECT pg_replication_origin_session_setup('o')";
    run(&mut second, origin);
    let strong = "BEGIN; LOCK u IN SHARE MODE; PREPARE TRANSACTION 'a'";
    fails(&mut second, strong, "0A000");
    for (work, change) in [
        ("INSERT INTO u VALUES (1)", "ALTER TABLE u ADD a int4"),
        ("SELECT FROM u FOR SHARE", "ALTER TABLE u ADD b int4"),
    ] {
        prepare(&mut second, "a", work);
        fails(&mut first, "BEGIN; LOCK u NOWAIT", "55P03");
        run(&mut first, "ROLLBACK");
        let waiter = Waiting::begin(&group, connect(&group, 1, "shop"), change);
        run(&mut second, "COMMIT PREPARED 'a'");
        waiter.ends_with("00000");
    }
    let rows = "SELECT count(*) FROM u WHERE a IS NULL AND b IS NULL";
    assert_eq!(number(&mut second, rows), 1);
    group.assert_identical();
}
