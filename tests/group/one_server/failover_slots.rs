//! The life of logical slots that all members have, and their SQL functions.

use super::{code, connect, crash, fails, log_in, number, on_each, run, session, stop_at, whole};
use local_group::server::wait_for;
use postgres::Client;
use support::{TIMEOUT, TestGroup};

pub(super) const LOGICAL: &str = "wal_level = logical\nwal_writer_delay = 10ms\n";
const INIT: &str = "CREATE EXTENSION injection_points; CREATE TABLE t (id int4 PRIMARY KEY)";
pub(super) const CREATE: &str =
    "SELECT lsn FROM pg_create_logical_replication_slot('s', 'test_decoding', failover => true)";
const DROP: &str = "SELECT pg_drop_replication_slot('s')";
pub(super) const APART: &str = "SET replication_logical_slots = member";
const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots";
const PEEK: &str = "SELECT pg_logical_slot_peek_changes('s', NULL, NULL)";

pub(super) fn text(client: &mut Client, sql: &str) -> String {
    let row = client.query_one(&format!("SELECT coalesce(({sql})::text, '')"), &[]);
    row.unwrap_or_else(|e| panic!("{sql}: {e:?}")).get(0)
}

/// A column of the view, for the only slot.
pub(super) fn shown(group: &TestGroup, member: usize, column: &str) -> String {
    let sql = format!("SELECT {column} FROM pg_stat_replication_failover_slots");
    text(&mut group.client(member), &sql)
}

pub(super) fn await_shown(group: &TestGroup, member: usize, condition: &str) {
    let sql = format!("SELECT count(*) FROM pg_stat_replication_failover_slots WHERE {condition}");
    group.await_value(group.member(member).expect("member"), &sql, 1);
}

fn await_everywhere(group: &TestGroup, sql: &str, wanted: i64) {
    (group.running()).for_each(|server| group.await_value(server, sql, wanted));
}

fn insert(group: &TestGroup, member: usize, id: i32) {
    group.execute(member, &format!("INSERT INTO t VALUES ({id})"));
}

/// The ids of the inserted rows that a call returns.
fn ids(client: &mut Client, call: &str) -> String {
    let id = "substring(data FROM 'id.integer.:(\\d+)')";
    text(
        client,
        &format!("SELECT string_agg({id}, ' ') FROM pg_logical_slot_{call}"),
    )
}

fn consume(group: &TestGroup, member: usize) -> String {
    ids(&mut group.client(member), "get_changes('s', NULL, NULL)")
}

#[test]
fn every_member_has_it_at_the_same_place_and_returns_each_change_once() {
    let group = whole("slots-sql", 3, LOGICAL, INIT);
    insert(&group, 2, 1);
    run(&mut group.client(1), CREATE);
    for member in 1..=3 {
        assert_eq!(
            number(
                &mut group.client(member),
                &format!("{SLOTS} WHERE failover")
            ),
            1
        );
        assert_eq!(
            shown(&group, member, "concat(database, plugin, state)"),
            "apptest_decodingready"
        );
        insert(&group, member, 1 + member as i32);
    }
    group.execute(2, "INSERT INTO t VALUES (5), (6)");
    let all = "SELECT string_agg(concat(lsn, data), ',')
        FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'include-xids', '0', 'skip-empty-xacts', '1')";
    let seen = [1, 2, 3].map(|member| text(&mut group.client(member), all));
    assert!(seen[0].starts_with("40000000/"), "{seen:?}");
    assert_eq!(seen, [&*seen[0]; 3]);

    let mut two = group.client(2);
    let commit = |nth| {
        format!("(SELECT lsn FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'skip-empty-xacts', '1')
            WHERE data LIKE 'COMMIT%' OFFSET {nth} LIMIT 1)")
    };
    let [first, second] = [0, 1].map(|nth| text(&mut two, &commit(nth)));
    assert_eq!(
        ids(
            &mut group.client(3),
            &format!("get_changes('s', '{first}', NULL)")
        ),
        "2"
    );
    let advance = |to: &str| format!("SELECT end_lsn FROM pg_replication_slot_advance('s', {to})");
    assert_eq!(
        text(
            &mut connect(&group, 1, "postgres"),
            &advance(&format!("'{second}'"))
        ),
        second
    );
    fails(&mut two, &advance(&format!("'{first}'")), "55000");
    let unread = "(SELECT restart_lsn + 1 FROM pg_replication_slots)";
    fails(&mut two, &advance(unread), "22023");
    let up_to_unread = format!("SELECT pg_logical_slot_get_changes('s', {unread}, NULL)");
    fails(&mut two, &up_to_unread, "22023");
    assert_eq!(consume(&group, 2), "4 5 6");
    for id in 7..40 {
        insert(&group, id as usize % 2 + 1, id);
        assert_eq!(consume(&group, id as usize % 3 + 1), id.to_string());
    }
    insert(&group, 1, 40);
    run(&mut two, &advance("'FFFFFFFF/FFFFFFFF'"));
    assert_eq!(consume(&group, 3), "");

    // Requests about other slots don't confirm a message.
    run(
        &mut two,
        "SELECT pg_logical_emit_message(false, 'p', 'id[integer]:77', true)",
    );
    run(&mut two, &CREATE.replace("'s'", "'other'"));
    run(&mut two, "SELECT pg_drop_replication_slot('other')");
    assert_eq!([consume(&group, 1), consume(&group, 2)], ["77", ""]);

    // Its LSN is an end on any member, which includes the message.
    insert(&group, 2, 41);
    let mark = "SELECT pg_logical_emit_message(false, 'p', 'id[integer]:78', true)";
    let up_to_mark = format!("peek_changes('s', '{}', NULL)", text(&mut two, mark));
    insert(&group, 2, 42);
    let seen = [2, 3].map(|member| ids(&mut group.client(member), &up_to_mark));
    assert_eq!(seen, ["41 78"; 2]);

    // That of a transactional message lies before its own commit.
    let within = text(&mut two, &mark.replace("false", "true").replace("78", "79"));
    let up_to_within = format!("peek_changes('s', '{within}', NULL)");
    assert_eq!(ids(&mut group.client(3), &up_to_within), "41 78 42");

    // Many messages don't displace an LSN that was read.
    run(&mut two, APART);
    let read = text(&mut two, "SELECT pg_current_wal_lsn()");
    let many = "SELECT pg_logical_emit_message(true, 'p', '') FROM generate_series(1, 1100)";
    run(&mut two, many);
    let up_to_read = format!("peek_changes('s', '{read}', NULL)");
    assert_eq!(ids(&mut two, &up_to_read), "41 78 42 79");

    run(&mut connect(&group, 3, "postgres"), DROP);
    fails(&mut two, PEEK, "42704");
    fails(&mut two, DROP, "42704");
    await_everywhere(&group, SLOTS, 0);
    let keepers =
        "SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'replication slot%'";
    await_everywhere(&group, keepers, 0);
    group.assert_identical();
}

#[test]
fn pollers_on_all_members_get_each_change_once() {
    const ROUNDS: i64 = 5;
    const ROWS: i64 = 5000;
    let group = whole("slots-pollers", 3, LOGICAL, INIT);
    run(&mut group.client(1), CREATE);
    let poll = |client: &mut Client| {
        let sql = "SELECT count(*) FROM pg_logical_slot_get_changes('s', NULL, NULL) WHERE data ~ 'INSERT'";
        let outcome = client.query_one(sql, &[]);
        assert!(["00000", "55006"].contains(&code(&outcome)), "{outcome:?}");
        outcome.map_or(0, |row| row.get::<_, i64>(0))
    };
    let mut clients = [1, 2, 3].map(|member| group.client(member));
    for first in (0..ROUNDS).map(|round| round * ROWS) {
        let rows = format!("INSERT INTO t SELECT {first} + generate_series(1, {ROWS})");
        group.execute(1, &rows);
        let counts = std::thread::scope(|scope| {
            let pollers = clients
                .each_mut()
                .map(|client| scope.spawn(|| poll(client)));
            pollers.map(|poller| poller.join().expect("a poller"))
        });
        assert_eq!(counts.iter().sum::<i64>(), ROWS, "{counts:?}");
    }
}

#[test]
fn a_permanent_slot_is_the_groups_unless_it_is_kept_apart() {
    let group = whole("slots-default", 3, LOGICAL, INIT);
    let create = |rest: &str| format!("SELECT pg_create_logical_replication_slot({rest})");
    let mut one = session(&group, 1, &create("'s', 'test_decoding'"));
    run(&mut one, &create("'brief', 'test_decoding', true"));
    run(
        &mut one,
        "SELECT pg_copy_logical_replication_slot('s', 'copy')",
    );
    run(&mut one, APART);
    run(&mut one, &create("'own', 'test_decoding'"));
    let names = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots";
    assert_eq!(on_each(&group, names), ["brief copy own s", "s", "s"]);
    insert(&group, 2, 1);
    assert_eq!([consume(&group, 3), consume(&group, 1)], ["1", ""]);
}

#[test]
fn an_lsn_that_the_role_has_read_on_any_member_counts() {
    let init = format!("{INIT}; CREATE ROLE other REPLICATION LOGIN");
    let group = whole("slots-lsns", 3, LOGICAL, &init);
    run(&mut group.client(1), CREATE);
    let functions = ["lsn", "insert_lsn", "flush_lsn"];
    let lsns = [1, 2, 3].map(|member| {
        insert(&group, member % 3 + 1, member as i32);
        let read = format!("pg_current_wal_{}()", functions[member - 1]);
        text(&mut session(&group, member, APART), &read)
    });
    insert(&group, 1, 4);
    let upto = |lsn: &str| format!("peek_changes('s', '{lsn}', NULL)");
    for member in 1..=3 {
        let found = lsns
            .each_ref()
            .map(|lsn| ids(&mut group.client(member), &upto(lsn)));
        assert_eq!(found, ["1", "1 2", "1 2 3"]);
    }
    let advance = format!("SELECT pg_replication_slot_advance('s', '{}')", lsns[1]);
    let mut other = log_in(&group, 2, "dbname=app user=other").expect("a role");
    fails(&mut other, &advance, "22023");
    run(&mut group.client(3), &advance);
    assert_eq!(consume(&group, 1), "3 4");
}

#[test]
fn copies_keep_no_wal_that_is_confirmed() {
    let configuration = format!("{LOGICAL}replication_local_databases = own\n");
    let group = whole("slots-wal", 2, &configuration, INIT);
    let mut two = session(&group, 2, "CREATE DATABASE own");
    run(&mut group.client(1), CREATE);
    insert(&group, 1, 1);
    assert_eq!(consume(&group, 1), "1");
    // The group commits nothing more, and the consumer does not come back.
    let last = "SELECT last_committed_gid FROM pg_stat_replication_group";
    run(&mut two, PEEK);
    let gid = number(&mut two, last);
    run(
        &mut connect(&group, 2, "own"),
        "CREATE TABLE big AS SELECT generate_series(1, 100000)",
    );
    let written = text(&mut two, "SELECT pg_current_wal_lsn()");
    let is_past = format!("{SLOTS} WHERE restart_lsn >= '{written}'");
    wait_for(TIMEOUT, || {
        run(&mut two, "SELECT pg_log_standby_snapshot()");
        (number(&mut two, &is_past) == 1).then_some(())
    })
    .expect("the copy lets go of the WAL");
    assert_eq!(number(&mut two, last), gid);
}

#[test]
fn creation_fails_as_a_whole_and_names_the_member_that_objects() {
    let group = whole("slots-refused", 3, LOGICAL, INIT);
    let (mut one, mut two) = (group.client(1), group.client(2));
    fails(
        &mut one,
        &CREATE.replace("test_decoding", "unknown"),
        "42501",
    );
    // The first objection ends the statement, so member 2 may still be at its own attempt.
    let physical = "SELECT pg_create_physical_replication_slot('s')";
    wait_for(TIMEOUT, || two.batch_execute(physical).ok()).expect("the name is free again");
    let error = one.batch_execute(CREATE).expect_err("the name is taken");
    let error = error.as_db_error().expect("of the server");
    assert_eq!(error.code().code(), "42710");
    assert!(error.message().starts_with("member 2 "), "{error:?}");
    run(&mut two, DROP);
    await_everywhere(&group, SLOTS, 0);

    let restart = |line| {
        group.restart_with(3, line);
        let online = "SELECT count(*) FROM pg_stat_replication_health WHERE state = 'online'";
        await_everywhere(&group, online, 3);
    };
    restart("wal_level = replica\n");
    fails(&mut one, CREATE, "55000");
    restart(LOGICAL);

    // A transaction that is open on another member is waited for, as on one server.
    let mut open = session(&group, 3, "BEGIN; INSERT INTO t VALUES (1)");
    fails(
        &mut session(&group, 1, "SET statement_timeout = 300"),
        CREATE,
        "57014",
    );
    await_everywhere(&group, SLOTS, 0);
    run(&mut open, "COMMIT");

    for _ in 0..10 {
        let mut codes = std::thread::scope(|scope| {
            let create = |mut client: Client| {
                scope.spawn(move || code(&client.batch_execute(CREATE)).to_owned())
            };
            [1, 2]
                .map(|member| group.client(member))
                .map(create)
                .map(|thread| thread.join().expect("a session"))
        });
        codes.sort();
        assert_eq!(codes, ["00000", "42710"]);
        fails(
            &mut group.client(3),
            "SELECT pg_create_physical_replication_slot('s')",
            "42710",
        );
        run(&mut group.client(3), DROP);
    }
    await_everywhere(&group, SLOTS, 0);
    group.assert_identical();
}

#[test]
fn a_crash_at_any_step_leaves_the_slot_on_all_members_or_on_none() {
    let group = whole("slots-crash", 3, LOGICAL, INIT);
    let create = || {
        let mut client = group.client(1);
        std::thread::spawn(move || code(&client.batch_execute(CREATE)).to_owned())
    };
    let mut creation = None;
    stop_at(&group, 1, "replication-slot-announced", || {
        creation = Some(create())
    });
    crash(&group, 1);
    assert_eq!(
        creation.take().expect("begun").join().expect("a session"),
        "lost"
    );
    await_everywhere(&group, SLOTS, 0);
    group.start(1);
    await_everywhere(&group, SLOTS, 0);

    let mut id = 0;
    for point in ["replication-slots-stored", "replication-slot-copied"] {
        stop_at(&group, 2, point, || creation = Some(create()));
        crash(&group, 2);
        assert_eq!(
            creation.take().expect("begun").join().expect("a session"),
            "00000"
        );
        id += 1;
        insert(&group, 3, id);
        group.start(2);
        await_shown(&group, 2, "state = 'waiting'");
        fails(&mut group.client(2), PEEK, "55000");
        assert_eq!(consume(&group, 3), id.to_string());
        id += 1;
        insert(&group, 3, id);
        assert_eq!(consume(&group, 2), id.to_string());

        // It is dropped, and comes again, while a member is away.
        crash(&group, 3);
        run(&mut group.client(2), &format!("{DROP}; {CREATE}"));
        insert(&group, 2, -id);
        group.start(3);
        await_shown(&group, 3, "state = 'waiting'");
        run(&mut group.client(3), DROP);
        await_everywhere(&group, SLOTS, 0);
    }

    run(&mut group.client(1), CREATE);
    group.execute(2, "INSERT INTO t VALUES (100)");
    assert_eq!(consume(&group, 1), "100");
    group.execute(2, "INSERT INTO t VALUES (101)");
    (1..=3).for_each(|member| crash(&group, member));
    (1..=3).for_each(|member| group.start_quietly(member));
    (1..=3).for_each(|member| group.await_online(member));
    assert_eq!(consume(&group, 3), "101");
    group.assert_identical();
}

#[test]
fn a_member_that_was_behind_has_each_transaction_by_itself_and_a_new_one_gets_a_copy() {
    let mut group = whole("slots-behind", 3, LOGICAL, INIT);
    let mut one = session(&group, 1, CREATE);
    crash(&group, 3);
    for id in 1..=300 {
        run(&mut one, &format!("INSERT INTO t VALUES ({id})"));
    }
    group.start(3);
    let commits = "SELECT count(*) FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'skip-empty-xacts', '1')
        WHERE data LIKE 'COMMIT%'";
    assert_eq!(number(&mut group.client(3), commits), 300);

    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    await_shown(&group, 4, "state = 'waiting' AND lag_transactions >= 300");
    assert_eq!(consume(&group, 3).split(' ').count(), 300);
    await_shown(&group, 4, "state = 'ready'");
    insert(&group, 2, 301);
    assert_eq!(consume(&group, 4), "301");
    group.assert_identical();
}

#[test]
fn an_invalidated_copy_is_replaced_when_the_consumer_goes_on_elsewhere() {
    let group = whole("slots-invalid", 2, LOGICAL, INIT);
    run(&mut group.client(1), CREATE);
    insert(&group, 1, 1);
    let mut two = session(&group, 2, "ALTER SYSTEM SET max_slot_wal_keep_size = 1");
    run(&mut two, "SELECT pg_reload_conf()");
    wait_for(TIMEOUT, || {
        run(&mut two, "SELECT pg_switch_wal()");
        run(&mut two, "CHECKPOINT");
        (shown(&group, 2, "state") == "invalidated").then_some(())
    })
    .expect("it loses its WAL");
    fails(&mut two, PEEK, "55000");
    run(&mut two, "ALTER SYSTEM RESET max_slot_wal_keep_size");
    run(&mut two, "SELECT pg_reload_conf()");
    let mut id = 1;
    wait_for(TIMEOUT, || {
        assert_eq!(consume(&group, 1), id.to_string());
        id += 1;
        insert(&group, 1, id);
        (shown(&group, 2, "state") == "ready").then_some(())
    })
    .expect("it gets a new copy");
    assert_eq!(consume(&group, 2), id.to_string());
}

#[test]
fn it_follows_its_database() {
    let group = whole("slots-databases", 2, LOGICAL, INIT);
    let mut admin = session(&group, 1, "CREATE DATABASE shop");
    run(
        &mut connect(&group, 2, "shop"),
        &format!("{CREATE}; CREATE TABLE t (id int4)"),
    );
    run(&mut connect(&group, 1, "shop"), "INSERT INTO t VALUES (8)");
    insert(&group, 1, 9);
    run(&mut admin, "ALTER DATABASE shop RENAME TO store");
    assert_eq!(shown(&group, 2, "database"), "store");
    assert_eq!(
        ids(
            &mut connect(&group, 1, "store"),
            "get_changes('s', NULL, NULL)"
        ),
        "8"
    );
    fails(&mut admin, PEEK, "55000");
    run(&mut admin, "DROP DATABASE store");
    await_everywhere(&group, SLOTS, 0);
    run(&mut admin, CREATE);
    let server = group.member(2).expect("member");
    let port = server.port.to_string();
    let dump = server.run(
        "dumping",
        "pg_dumpall",
        &["-h", "127.0.0.1", "-p", &port, "-U", "postgres"],
    );
    assert!(!dump.expect("a dump").contains("SECURITY LABEL"));
    group.assert_identical();
}
