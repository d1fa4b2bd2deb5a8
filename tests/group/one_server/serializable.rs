//! SERIALIZABLE transactions fail only for each other. With the defaults of release 0.5.0, every
//! late writer fails, but not for ever.

use super::{TABLE, Waiting, code, fails, number, run, session, whole};
use pgr_core::limits::LOSSES_BEFORE_LOCKS;
use postgres::Client;
use postgres::fallible_iterator::FallibleIterator;
use support::{TIMEOUT, TestGroup, group_with, group_with_local_locks, local_locks};

const LOG: &str = "CREATE TABLE log (v int8)";
const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";
const COPY: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO log SELECT sum(v) FROM t";
const CHANGE: &str = "UPDATE t SET v = v + 1 WHERE id = 1";

/// A group as it is after an upgrade from release 0.5.0.
fn with_earlier_defaults(name: &str, init: &str) -> TestGroup {
    let mut options = local_locks(3);
    options.configuration += "max_prepared_transactions = 2\n";
    let group = group_with(
        name,
        options,
        &format!("CREATE EXTENSION injection_points; {init}"),
    );
    let mut client = session(&group, 1, "SELECT injection_points_set_local()");
    run(
        &mut client,
        "SELECT injection_points_attach('replication-earlier-defaults', 'notice')",
    );
    run(&mut client, "ALTER SYSTEM UPDATE REPLICATION");
    let is_on = "SELECT (current_setting('replication_locks') = 'group')::int4::int8";
    (group.servers.iter()).for_each(|server| group.await_value(server, is_on, 1));
    group
}

#[test]
fn an_upgraded_group_lets_late_writers_pass_after_one_statement() {
    let group = with_earlier_defaults("late-upgraded", &format!("{TABLE} {LOG}"));
    let change = format!("{BEGIN}; {CHANGE}; COMMIT");
    let mut older = session(&group, 1, COPY);
    group.execute(2, &change);
    group.execute(2, "ALTER SYSTEM UPDATE REPLICATION");
    fails(&mut older, "COMMIT", "40001");
    run(&mut older, COPY);
    group.execute(2, &change);
    run(&mut older, "COMMIT");
}

#[test]
fn only_serializable_writers_outdate_what_was_read() {
    let configuration = "max_prepared_transactions = 4\n";
    let group = whole("plain-writers", 3, configuration, &format!("{TABLE} {LOG}"));
    let plain = format!("BEGIN; {CHANGE}; INSERT INTO t SELECT max(id) + 1 FROM t; COMMIT");
    let repeatable = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {CHANGE}; COMMIT");
    let serializable = format!("{BEGIN}; {CHANGE}; COMMIT");
    let prepared = |begin| format!("{begin}; {CHANGE}; PREPARE TRANSACTION 'w'");
    let (plain_prepared, serializable_prepared) = (prepared("BEGIN"), prepared(BEGIN));
    let decide = "COMMIT PREPARED 'w'";
    let cases: [(&[&str], &str); 6] = [
        (&[&plain], "00000"),
        (&[&repeatable], "00000"),
        (&[&plain_prepared, decide], "00000"),
        (&[&serializable], "40001"),
        (&[&serializable, &plain], "40001"),
        (&[&serializable_prepared, decide], "40001"),
    ];
    for search in ["", " WHERE id = 1"] {
        for (member, (meanwhile, wanted)) in [1, 2].into_iter().flat_map(|m| cases.map(|c| (m, c)))
        {
            let mut reader = session(&group, 1, &format!("{COPY}{search}"));
            meanwhile.iter().for_each(|sql| group.execute(member, sql));
            group.execute(3, &format!("{BEGIN}; SELECT FROM log; COMMIT"));
            let outcome = reader.batch_execute("COMMIT");
            assert_eq!(code(&outcome), wanted, "{meanwhile:?}{search}");
        }
    }

    // Nor does a plain writer that is prepared keep a reader from being prepared.
    let mut reader = session(&group, 1, COPY);
    group.execute(2, &plain_prepared);
    run(&mut reader, "PREPARE TRANSACTION 'r'");
    run(&mut reader, decide);
    run(&mut reader, "COMMIT PREPARED 'r'");
    group.assert_identical();
}

#[test]
fn a_group_without_the_new_defaults_keeps_its_stricter_rule() {
    let group = group_with_local_locks("strict-readers", 2, &format!("{TABLE} {LOG}"));
    let mut reader = session(&group, 1, COPY);
    group.execute(2, CHANGE);
    fails(&mut reader, "COMMIT", "40001");
}

#[test]
fn writers_wait_for_a_reader_that_keeps_losing() {
    let group = with_earlier_defaults("outdated-reader", &format!("{TABLE} {LOG}"));
    let change = format!("{BEGIN}; {CHANGE}; COMMIT");
    let mut reader = group.client(1);
    for (member, pings) in [(1, 0), (2, 0), (3, 1)] {
        // A pool may test its connection between the attempts, which costs one more of them.
        let ping = format!("{BEGIN}; SELECT 1; COMMIT;").repeat(pings as usize);
        for _ in 0..LOSSES_BEFORE_LOCKS + pings {
            run(&mut reader, &format!("{ping} {COPY}"));
            group.execute(member, &change);
            fails(&mut reader, "COMMIT", "40001");
        }
        run(&mut reader, &format!("{ping} {COPY}"));
        let writer = Waiting::begin(&group, group.client(member), &change);
        run(&mut reader, "COMMIT");
        writer.ends_with("00000");
    }

    // It has got through, so it locks nothing any more.
    run(&mut reader, COPY);
    session(
        &group,
        2,
        "BEGIN; LOCK t IN ROW EXCLUSIVE MODE NOWAIT; COMMIT",
    );
    run(&mut reader, "COMMIT");
    assert_eq!(number(&mut reader, "SELECT count(*) FROM log"), 4);
    group.assert_identical();
}

#[test]
fn a_role_that_may_only_read_a_table_keeps_no_writer_out() {
    let rights = "CREATE ROLE reader; GRANT SELECT ON t TO reader; GRANT INSERT ON log TO reader";
    let group = with_earlier_defaults("outdated-rights", &format!("{TABLE} {LOG}; {rights}"));
    let change = format!("{BEGIN}; LOCK t IN ROW EXCLUSIVE MODE NOWAIT; {CHANGE}; COMMIT");
    let mut reader = session(&group, 1, "SET ROLE reader");
    for _ in 0..=LOSSES_BEFORE_LOCKS {
        run(&mut reader, COPY);
        group.execute(2, &change);
        fails(&mut reader, "COMMIT", "40001");
    }
}

#[test]
fn a_holder_that_is_idle_or_waits_gives_up_the_locks_that_it_has_not_asked_for() {
    let group = with_earlier_defaults("outdated-idle", &format!("{TABLE} {LOG}"));
    let change = format!("{BEGIN}; {CHANGE}; COMMIT");
    // It is idle, or waits for a session of its own member, or for one of another.
    for rival in [None, Some(1), Some(3)] {
        let mut reader = loser(&group);
        run(&mut reader, &format!("{COPY}; SAVEPOINT s"));
        let lock = "SELECT pg_advisory_xact_lock(1)";
        let holder = rival.map(|member| session(&group, member, &format!("BEGIN; {lock}")));
        let end = format!("{lock}; COMMIT");
        let write = || group.execute(2, &format!("SET statement_timeout = '60s'; {change}"));
        if let Some(mut holder) = holder {
            let waiting = Waiting::begin(&group, reader, &end);
            write();
            run(&mut holder, "COMMIT");
            waiting.ends_with("40001");
        } else {
            write();
            fails(&mut reader, &end, "40001");
        }
    }
}

#[test]
fn a_holder_whose_client_does_not_read_gives_up_those_locks() {
    let group = with_earlier_defaults("outdated-unread", &format!("{TABLE} {LOG}"));
    let mut reader = loser(&group);
    run(&mut reader, COPY);
    let large = "COPY (SELECT repeat('x', 999) FROM generate_series(1, 100000)) TO STDOUT";
    let mut unread = reader.copy_out(large).expect(large);
    let blocked = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ClientWrite'";
    group.await_own(&group.servers[0], blocked, 1);
    group.execute(
        2,
        &format!("SET statement_timeout = '60s'; {BEGIN}; {CHANGE}; COMMIT"),
    );
    let bytes = std::io::copy(&mut unread, &mut std::io::sink()).expect(large);
    assert_eq!(bytes, 100_000_000);
    drop(unread);
    fails(&mut reader, "COMMIT", "40001");
}

/// A session of member 1 whose next transaction locks `t`.
fn loser(group: &TestGroup) -> Client {
    let mut reader = session(group, 1, "CREATE TEMP TABLE own (); LISTEN news");
    for _ in 0..LOSSES_BEFORE_LOCKS {
        run(&mut reader, COPY);
        group.execute(2, &format!("{BEGIN}; {CHANGE}; COMMIT"));
        fails(&mut reader, "COMMIT", "40001");
    }
    reader
}

#[test]
fn a_session_does_not_wait_for_ever_for_a_lock_that_it_has_not_asked_for() {
    let group = with_earlier_defaults("outdated-awaited", &format!("{TABLE} {LOG}"));
    for (member, lock_timeout) in [(1, 0), (3, 0), (1, 10), (3, 10)] {
        let mut reader = loser(&group);
        let mut writer = session(&group, member, &format!("BEGIN; {CHANGE}"));
        let settings = format!("SET statement_timeout = '60s'; SET lock_timeout = {lock_timeout}");
        run(&mut reader, &settings);
        run(&mut reader, COPY);
        group.execute(2, "BEGIN; LOCK t IN ROW EXCLUSIVE MODE NOWAIT; COMMIT");
        run(&mut reader, "COMMIT");
        run(&mut writer, "ROLLBACK");
    }
}

#[test]
fn notifications_and_the_exit_of_a_session_lock_no_table() {
    let group = with_earlier_defaults("outdated-internal", &format!("{TABLE} {LOG}"));
    for member in [1, 3] {
        let mut reader = loser(&group);
        run(
            &mut reader,
            "SET default_transaction_isolation = serializable",
        );
        let mut writer = session(&group, member, &format!("BEGIN; {CHANGE}"));
        group.execute(1, "NOTIFY news");
        let mut notifications = reader.notifications();
        let first = notifications.timeout_iter(TIMEOUT).next();
        assert!(first.expect("a session").is_some());
        drop(notifications);
        run(&mut reader, "SHOW port");
        drop(reader);
        let left = "SELECT count(*) FROM pg_class WHERE relname = 'own'";
        group.await_own(&group.servers[0], left, 0);
        run(&mut writer, "ROLLBACK");
    }
}

#[test]
fn a_prepared_transaction_keeps_no_lock_that_it_has_not_asked_for() {
    let group = with_earlier_defaults("outdated-prepared", &format!("{TABLE} {LOG}"));
    let mut reader = loser(&group);
    run(&mut reader, COPY);
    let write = "BEGIN; LOCK t IN ROW EXCLUSIVE MODE NOWAIT; COMMIT";
    fails(&mut group.client(3), write, "55P03");
    run(&mut reader, "PREPARE TRANSACTION 'x'");
    (1..=3).for_each(|member| group.execute(member, write));
    run(&mut reader, "COMMIT PREPARED 'x'");
    group.assert_identical();
}
