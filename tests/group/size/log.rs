//! The group log is kept for whoever needs it, and for nobody else.

use super::value;
use local_group::server::{StopMode, wait_for};
use local_group::{Server, network};
use postgres::Client;
use postgres::error::SqlState;
use support::{Incident, TIMEOUT, TestGroup, group_with, incidents, options};

const KEEP_MB: i64 = 64;
const TABLES: &str = "CREATE EXTENSION injection_points; CREATE TABLE kept (v text); CREATE TABLE passing (v text);
    ALTER TABLE kept ALTER v SET STORAGE external; ALTER TABLE passing ALTER v SET STORAGE external";
const LOG_MB: &str = "SELECT log_bytes >> 20 FROM pg_stat_replication_log";

fn group(name: &str, members: usize) -> TestGroup {
    let mut options = options(members);
    options.configuration += &format!(
        "replication_log_keep_size = {KEEP_MB}MB\nreplication_compression = off\nmax_wal_size = 128MB\n"
    );
    group_with(name, options, TABLES)
}

fn insert(table: &str, megabytes: i64) -> String {
    format!(
        "INSERT INTO {table} SELECT repeat('x', 1 << 17) FROM generate_series(1, 8 * {megabytes})"
    )
}

/// A session with a large transaction that is open.
fn open(group: &TestGroup, number: usize, table: &str, megabytes: i64) -> Client {
    let mut client = group.client(number);
    let sql = format!("BEGIN; {}", insert(table, megabytes));
    client.batch_execute(&sql).expect(&sql);
    client
}

/// Makes the log longer by small transactions, and leaves no rows.
fn write(group: &TestGroup, megabytes: i64) {
    let mut client = group.client(1);
    for _ in 0..megabytes {
        client.batch_execute(&insert("passing", 1)).expect("rows");
    }
    client.batch_execute("TRUNCATE passing").expect("truncate");
}

/// Waits until the log of a member has less than so much. Any commit moves on what can go.
fn await_log_below(group: &TestGroup, number: usize, megabytes: i64) {
    let is_short = || {
        group.execute(number, "INSERT INTO passing VALUES ('')");
        (value(group, number, LOG_MB) < megabytes).then_some(())
    };
    wait_for(TIMEOUT, is_short).unwrap_or_else(|| panic!("{} MB", value(group, number, LOG_MB)));
}

fn set(server: &Server, setting: &str) {
    for sql in [
        &format!("ALTER SYSTEM SET {setting}"),
        "SELECT pg_reload_conf()",
    ] {
        server.execute("postgres", sql, sql).expect(sql);
    }
}

fn await_words(server: &Server, words: &str) {
    let has_them = || incidents::read(&server.log).contains(words).then_some(());
    wait_for(TIMEOUT, has_them).expect(words);
}

#[test]
fn the_log_stays_short_although_a_large_transaction_is_always_open() {
    let mut group = group("size-overlap", 3);
    let mut older = open(&group, 1, "passing", 10);
    for batch in 0..12 {
        let newer = open(&group, 1 + batch % 2, "passing", 10);
        older.batch_execute("COMMIT").expect("commit");
        older = newer;
    }
    await_log_below(&group, 1, KEEP_MB + 20);

    // Members begin at checkpoints that lie between the fragments of a transaction.
    let mut long = open(&group, 1, "kept", 40);
    older.batch_execute("COMMIT").expect("commit");
    write(&group, 20);
    group.allow_lost_locks();
    group.member(3).expect("member").kill().expect("kill");
    let fourth = group.prepare_join(&mut |_| {}).expect("a copy");
    fourth.start(TIMEOUT).expect("start");
    group.await_online(4);
    long.batch_execute("COMMIT").expect("commit");
    group.start(3);
    group.assert_identical();
}

#[test]
fn the_log_of_a_large_transaction_goes_when_it_ends() {
    let group = group("size-ended", 2);
    for end in ["COMMIT", "ROLLBACK"] {
        let mut large = open(&group, 1, "passing", KEEP_MB + 40);
        large.batch_execute(end).expect(end);
        await_log_below(&group, 2, KEEP_MB + 20);
    }
}

#[test]
fn a_short_absence_at_the_end_of_a_long_transaction_needs_no_copy() {
    let group = group("size-absence", 3);
    let mut long = open(&group, 1, "kept", 3);
    write(&group, KEEP_MB + 20);
    group.wait_in_step(TIMEOUT).expect("in step");
    let third = group.member(3).expect("member");
    third.stop(StopMode::Fast).expect("stop");
    long.batch_execute("COMMIT").expect("commit");
    write(&group, 20);
    await_log_below(&group, 1, KEEP_MB + 20);
    group.start(3);
    group.assert_identical();
}

#[test]
fn the_size_of_the_log_follows_a_reload_and_tells_how_long_it_lasts() {
    let group = group("size-reload", 3);
    let [first, _, third] = &group.servers[..] else {
        unreachable!()
    };
    let keep = "SELECT keep_bytes >> 20 FROM pg_stat_replication_log";
    set(first, "replication_log_keep_size = -1");
    group.await_own(first, keep, 1024);
    third.stop(StopMode::Fast).expect("stop");
    write(&group, 2 * KEEP_MB);
    group.await_own(
        first,
        &format!("SELECT (({LOG_MB}) >= 2 * {KEEP_MB})::int4::int8"),
        1,
    );
    let lasts = "SELECT count(*) FROM pg_stat_replication_log
        WHERE bytes_per_second > 1e5 AND max_absence_seconds = keep_bytes / bytes_per_second";
    assert_eq!(value(&group, 1, lasts), 1);
    let too_small = "ALTER SYSTEM SET replication_log_keep_size = '63MB'";
    let error = group
        .client(1)
        .batch_execute(too_small)
        .expect_err("refused");
    assert_eq!(error.code(), Some(&SqlState::INVALID_PARAMETER_VALUE));
    set(first, &format!("replication_log_keep_size = {KEEP_MB}"));
    await_log_below(&group, 1, KEEP_MB + 20);
}

#[test]
fn a_member_without_room_ends_the_transaction_that_keeps_its_log() {
    let group = group("size-no-room", 2);
    let mut oldest = open(&group, 1, "kept", 3);
    write(&group, KEEP_MB + 30);
    let mut younger = open(&group, 1, "kept", 3);
    let full = "SELECT injection_points_attach('replication-log-full', 'notice')";
    group.execute(2, full);
    let open = "SELECT count(*) FROM pg_stat_replication_open_transactions";
    group.await_own(group.member(1).expect("member"), open, 1);
    await_log_below(&group, 2, KEEP_MB + 20);
    let error = oldest.batch_execute("COMMIT").expect_err("it has ended");
    assert_eq!(error.code(), Some(&SqlState::DISK_FULL), "{error:?}");
    younger.batch_execute("COMMIT").expect("commit");
    group.assert_identical();
    assert_eq!(value(&group, 2, "SELECT count(*) FROM kept"), 3 * 8);
}

/// Leaves member 3 without the log that it needs, and starts it.
fn outdate(group: &TestGroup, configuration: &str) {
    let third = group.member(3).expect("member");
    third.stop(StopMode::Fast).expect("stop");
    write(group, KEEP_MB + 30);
    (1..=2).for_each(|number| await_log_below(group, number, KEEP_MB + 20));
    third.configure(configuration).expect("configure");
    group.declare(3, &[Incident::Failure, Incident::Resync]);
    group.start_quietly(3);
}

fn copies(group: &TestGroup) -> usize {
    let logs = group
        .servers
        .iter()
        .map(|server| incidents::read(&server.log));
    logs.map(|log| log.matches("sending the data to").count())
        .sum()
}

#[test]
fn a_copy_holds_the_log_on_all_members_until_its_server_has_joined() {
    let group = group("size-hold", 3);
    outdate(&group, "restart_after_crash = off\n");
    let third = group.member(3).expect("member");
    await_words(third, "the server restarts with a new copy");
    wait_for(TIMEOUT, || third.pid().is_none().then_some(())).expect("it stays down");
    write(&group, KEEP_MB + 40);
    let held = "SELECT count(copy_gid) FROM pg_stat_replication_log";
    assert_eq!([1, 2].map(|number| value(&group, number, held)), [1, 1]);
    // One of these has given the copy, and the other one has only heard of it.
    for number in [1, 2] {
        let member = group.member(number).expect("member");
        member.stop(StopMode::Fast).expect("stop");
        group.start(number);
        group.await_own(member, held, 1);
    }
    write(&group, 20);
    for number in [1, 2] {
        assert!(value(&group, number, LOG_MB) >= KEEP_MB + 60);
    }
    group.start_quietly(3);
    group.await_resync(third, 4);
    assert_eq!(copies(&group), 1);
    for number in [1, 2] {
        group.await_own(group.member(number).expect("member"), held, 0);
        await_log_below(&group, number, KEEP_MB + 20);
    }
    group.assert_identical();
}

#[test]
fn the_slot_of_a_join_holds_the_log_only_while_its_session_lasts() {
    let group = group("size-join", 2);
    let mut join = group.client(1);
    let slot = "SELECT pg_create_physical_replication_slot('pgr_join_log_1', false, true)";
    join.batch_execute(slot).expect(slot);
    let held = "SELECT count(copy_gid) FROM pg_stat_replication_log";
    group.running().for_each(|s| group.await_own(s, held, 1));
    drop(join);
    group.running().for_each(|s| group.await_own(s, held, 0));
}

#[test]
fn a_throttled_copy_tells_the_time_left_and_outlasts_its_connection() {
    if !network::enter_own().unwrap_or_else(|e| panic!("{e}")) {
        eprintln!("skipped: only root can make a network namespace");
        return;
    }
    let group = group("size-resume", 3);
    outdate(&group, "replication_copy_max_rate = 1MB\n");
    let third = group.member(3).expect("member");
    let failure = || local_group::status::group_state(third).ok()?.failure;
    let has_begun = || failure().filter(|text| text.contains("and the rest takes about"));
    wait_for(TIMEOUT, has_begun).expect("the time left");
    let is_provider = |s: &&Server| incidents::read(&s.log).contains("sending the data to");
    let provider = group.servers.iter().find(is_provider).expect("a provider");
    group.allow_lost_locks();
    network::cut(&group, provider).unwrap_or_else(|e| panic!("{e}"));
    await_words(provider, "silent for too long");
    network::heal(provider).unwrap_or_else(|e| panic!("{e}"));
    await_words(third, "the copy has lost its connection");
    set(third, "replication_copy_max_rate = 0");
    group.await_resync(third, 4);
    assert_eq!(copies(&group), 1);
    group.assert_identical();
}
