//! What logical decoding shows agrees with what sessions are told.

use super::failover_slots::{APART, CREATE, LOGICAL, text};
use super::{code, connect, fails, number, on_each, prepare, run, session, whole};
use nix::sys::signal::Signal;
use postgres::Client;
use support::TestGroup;

const TEMPORARY: &str = "SELECT pg_create_logical_replication_slot('own', 'test_decoding', true)";

fn group(name: &str) -> TestGroup {
    let configuration =
        format!("{LOGICAL}max_prepared_transactions = 2\nlogical_decoding_work_mem = 64kB\n");
    whole(
        name,
        3,
        &configuration,
        "CREATE TABLE t (id int4 PRIMARY KEY)",
    )
}

/// A query for a value of each line of a slot that matches a pattern.
fn lines(slot: &str, value: &str, pattern: &str) -> String {
    format!(
        "SELECT string_agg(({value})::text, ' ')
        FROM pg_logical_slot_peek_changes('{slot}', NULL, NULL, 'skip-empty-xacts', '1')
        WHERE data ~ '{pattern}'"
    )
}

#[test]
fn a_transaction_has_the_id_of_its_writer() {
    let group = group("streams-ids");
    group.execute(1, CREATE);
    let mut own = session(&group, 3, TEMPORARY);
    for (member, sql) in [
        (1, "INSERT INTO t VALUES (1)"),
        (2, "SELECT txid_current(); INSERT INTO t VALUES (2)"),
        (3, "BEGIN; SAVEPOINT a; INSERT INTO t VALUES (3); COMMIT"),
    ] {
        group.execute(member, sql);
    }
    prepare(&mut group.client(2), "p", "INSERT INTO t VALUES (4)");
    group.execute(3, "COMMIT PREPARED 'p'");
    let wanted = text(
        &mut own,
        "SELECT string_agg(xmin::text, ' ' ORDER BY id) FROM t",
    );
    let named = "split_part(data, ' ', 2)";
    for (value, pattern) in [("xid", "INSERT"), (named, "^BEGIN"), (named, "^COMMIT")] {
        assert_eq!(on_each(&group, &lines("s", value, pattern)), [&*wanted; 3]);
        assert_eq!(text(&mut own, &lines("own", value, pattern)), wanted);
    }
}

#[test]
fn a_transaction_that_comes_in_parts_keeps_one_id() {
    let group = group("streams-parts");
    group.execute(1, &CREATE.replace("failover", "twophase => true, failover"));
    let mut writer = session(&group, 2, "BEGIN; INSERT INTO t VALUES (0)");
    let id = text(&mut writer, "pg_current_xact_id()::xid");
    run(&mut writer, "PREPARE TRANSACTION 'p'");
    group.execute(3, "COMMIT PREPARED 'p'");
    let wanted = [&*id; 4].join(" ");
    assert_eq!(on_each(&group, &lines("s", "xid", "")), [&*wanted; 3]);

    let mut own = session(&group, 3, TEMPORARY);
    group.execute(1, "INSERT INTO t SELECT generate_series(1, 5000)");
    let ids = "SELECT count(DISTINCT xid::text)
        FROM pg_logical_slot_peek_changes('own', NULL, NULL, 'stream-changes', '1') WHERE data ~ 'stream'";
    assert_eq!(number(&mut own, ids), 1);
}

#[test]
fn a_message_outside_of_transactions_reaches_all_consumers_once_at_its_place() {
    let group = group("streams-messages");
    group.execute(1, CREATE);
    let mut own = session(&group, 3, TEMPORARY);
    let emit = |client: &mut Client, content: &str| {
        text(
            client,
            &format!("pg_logical_emit_message(false, 'p', {content})"),
        )
    };
    let first = emit(&mut group.client(1), "'#1'");
    let mut undone = session(&group, 2, "BEGIN; INSERT INTO t VALUES (1)");
    let second = emit(&mut undone, "'#2'::bytea");
    run(&mut undone, "ROLLBACK");
    group.execute(1, "INSERT INTO t VALUES (3)");
    let mut reader = session(&group, 3, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
    let third = emit(&mut reader, "'#4' || repeat('x', 3000000)");
    let order = "substring(data FROM '(?:#|:)(\\d)(?:x*$)')";
    assert_eq!(
        on_each(&group, &lines("s", order, "#|INSERT")),
        ["1 2 3 4"; 3]
    );
    assert_eq!(text(&mut own, &lines("own", order, "#|INSERT")), "1 2 3 4");
    let wanted = [first, second, third].join(" ");
    assert_eq!(on_each(&group, &lines("s", "lsn", "#")), [&*wanted; 3]);

    run(&mut own, APART);
    let lsn = emit(&mut own, "'#5'");
    assert_eq!(text(&mut own, &lines("own", "lsn", "#5")), lsn);
    let consume =
        "SELECT count(*) FROM pg_logical_slot_get_changes('s', NULL, NULL) WHERE data ~ '#'";
    assert_eq!(
        [2, 1, 3].map(|member| number(&mut group.client(member), consume)),
        [4, 0, 0]
    );
    group.assert_identical();
}

#[test]
fn the_current_lsn_is_a_position_that_counts_as_its_place_in_wal() {
    let group = group("streams-lsns");
    let is_position = "pg_current_wal_lsn() - '0/0' >= 2 ^ 62";
    let mut client = session(&group, 2, TEMPORARY);
    assert_eq!(text(&mut client, is_position), "false");
    group.execute(1, CREATE);
    assert_eq!(text(&mut client, is_position), "true");
    let mut elsewhere = connect(&group, 2, "postgres");
    assert_eq!(text(&mut elsewhere, is_position), "true");
    run(&mut elsewhere, &TEMPORARY.replace("own", "other"));
    assert_eq!(text(&mut elsewhere, is_position), "false");
    assert_eq!(text(&mut session(&group, 2, APART), is_position), "false");
    run(&mut elsewhere, "SELECT pg_drop_replication_slot('other')");

    let mut apart = session(&group, 2, APART);
    let mut read = |client: &mut Client| {
        let low = text(&mut apart, "pg_current_wal_lsn()");
        let position = text(client, "pg_current_wal_lsn()");
        (low, position)
    };
    let (low, before) = read(&mut client);
    group.execute(3, "INSERT INTO t SELECT generate_series(1, 10000)");
    let (high, after) = read(&mut client);
    group.execute(3, "INSERT INTO t VALUES (0)");
    for check in [
        format!("'{before}'::pg_lsn BETWEEN '{low}' AND '{high}'"),
        format!("pg_wal_lsn_diff('{after}', '{before}') BETWEEN 500000 AND 5000000"),
        format!("'{after}'::pg_lsn - 400000 BETWEEN '{low}' AND '{high}'"),
        format!("pg_walfile_name('{after}') IN (SELECT name FROM pg_ls_waldir())"),
        "SELECT bool_and(pg_current_wal_lsn() - restart_lsn BETWEEN 500000 AND 5000000) FROM pg_replication_slots".into(),
        format!("SELECT count(*) = 10000 FROM pg_logical_slot_peek_changes('own', '{after}', NULL) WHERE data ~ 'INSERT'"),
        format!("SELECT end_lsn = '{after}' FROM pg_replication_slot_advance('own', '{after}')"),
    ] {
        assert_eq!(text(&mut client, &check), "true", "{check}");
    }
    let mut other = group.client(1);
    let is_consumed = format!("SELECT confirmed_flush_lsn >= '{after}' FROM pg_replication_slots");
    assert_eq!(text(&mut other, &is_consumed), "false");
    run(
        &mut other,
        &format!("SELECT pg_replication_slot_advance('s', '{after}')"),
    );
    assert_eq!(text(&mut other, &is_consumed), "true");
    fails(
        &mut other,
        &format!("SELECT pg_walfile_name('{after}')"),
        "22023",
    );
}

#[test]
fn a_member_without_a_majority_names_no_lsn_that_a_consumer_can_have_reached() {
    let group = group("streams-cut-off");
    let mut client = session(&group, 2, CREATE);
    let signal = |signal| {
        for other in [0, 2] {
            group.servers[other].signal_all(signal).expect("a signal");
        }
    };
    signal(Signal::SIGSTOP);
    fails(
        &mut client,
        "SELECT pg_logical_emit_message(false, 'p', '')",
        "PR003",
    );
    let lsn = text(&mut client, "pg_current_wal_lsn()");
    let retained = "SELECT pg_current_wal_lsn() - restart_lsn < 5000000 FROM pg_replication_slots";
    let is_plausible = text(&mut client, retained);
    signal(Signal::SIGCONT);
    assert_eq!([&*lsn, &*is_plausible], ["7FFFFFFF/FFFF0000", "true"]);
    group.allow_lost_locks();
}

#[test]
fn a_slot_exists_after_the_retry_of_a_cancelled_creation() {
    let group = group("streams-cancel");
    let (mut first, mut second) = (group.client(2), group.client(3));
    for milliseconds in [1, 2, 3, 5, 8, 13, 21, 34] {
        let brief = format!("SET LOCAL statement_timeout = {milliseconds}; {CREATE}");
        if first.batch_execute(&brief).is_err() {
            // As on one server, the cancel may come when the slot is complete.
            let again = second.batch_execute(CREATE);
            assert!(["00000", "42710"].contains(&code(&again)), "{again:?}");
        }
        run(&mut second, "SELECT pg_drop_replication_slot('s')");
    }
}
