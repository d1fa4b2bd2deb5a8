//! The versions of columns are the group's, and rise on whichever server a change runs.

use crate::minor_fixes::has_18_7;
use local_group::Server;
use local_group::server::StopMode;
use postgres::Client;
use support::archive::{self, restored_value};
use support::stock::stock;
use support::{TIMEOUT, TestGroup, group, group_with, options};

const TABLES: &str = "CREATE TYPE pair AS (a int4, b int4);
    CREATE TABLE t (id int4 PRIMARY KEY, p pair); INSERT INTO t VALUES (1, (1, 2));
    CREATE TABLE u (n int4)";
const WAL: &str = "SELECT (pg_current_wal_insert_lsn() - '0/0')::int8";
const HIGHEST: &str = "SELECT coalesce(max(substr(o, 11)::int8), 0)
    FROM pg_attribute, unnest(attoptions) o WHERE o LIKE 'pg_attver=%'";

fn run(client: &mut Client, sql: &str) {
    (client.batch_execute(sql)).unwrap_or_else(|e| panic!("{sql}: {e:?}"));
}

fn number(client: &mut Client, sql: &str) -> i64 {
    client.query_one(sql, &[]).expect(sql).get(0)
}

fn version(client: &mut Client, relation: &str) -> i64 {
    number(
        client,
        &format!("{HIGHEST} AND attrelid = '{relation}'::regclass"),
    )
}

/// Gives member 1 much more WAL than the others.
fn with_uneven_wal(group: &TestGroup) {
    let mut first = group.client(1);
    for _ in 0..4 {
        run(
            &mut first,
            "SELECT pg_create_restore_point('p'), pg_switch_wal()",
        );
    }
}

/// Changes columns in each way, and asserts that their versions rise above `last`.
fn change_columns(client: &mut Client, mut last: i64) -> i64 {
    for (relation, change) in [
        ("u", "ALTER TABLE u ADD m int4"),
        ("u", "ALTER TABLE u ALTER n TYPE int8, DROP m"),
        ("pair", "ALTER TYPE pair ADD ATTRIBUTE c text"),
    ] {
        run(client, change);
        let version = version(client, relation);
        assert!(version > last, "{change}: {version} follows {last}");
        last = version;
    }
    run(client, "ALTER TYPE pair DROP ATTRIBUTE c");
    assert_eq!(number(client, "SELECT max((p).b)::int8 FROM t"), 2);
    last
}

/// Stock PostgreSQL could change the columns of this server.
fn assert_below_wal(client: &mut Client) {
    assert!(number(client, HIGHEST) < number(client, WAL));
}

#[test]
fn they_rise_over_members_rollbacks_restarts_and_resyncs() {
    let group = group("versions-rise", 3, TABLES);
    if !has_18_7(&group) {
        return;
    }
    with_uneven_wal(&group);
    let mut sessions = [1, 2, 3].map(|member| group.client(member));
    let mut last = version(&mut sessions[0], "u");
    for nth in [0, 1, 2, 2, 1, 0] {
        let [undone, other] = sessions
            .get_disjoint_mut([nth, (nth + 1) % 3])
            .expect("two");
        run(undone, "BEGIN; SAVEPOINT s");
        last = change_columns(undone, last);
        run(undone, "ROLLBACK TO s");
        last = change_columns(undone, last);
        run(undone, "ROLLBACK");
        last = change_columns(other, last);
    }
    run(&mut sessions[1], "BEGIN");
    last = change_columns(&mut sessions[1], last);

    let third = group.member(3).expect("member");
    for server in &group.servers {
        server.kill().expect("kill");
    }
    pgr_core::datadir::diverged::write(&third.data, "a test says so").expect("write");
    group.declare(3, &[support::Incident::Failure]);
    for server in &group.servers {
        server.start(TIMEOUT).expect("start");
    }
    group.await_resync(third, 4);
    for member in [3, 1, 2] {
        group.await_online(member);
        last = change_columns(&mut group.client(member), last);
    }
    group.assert_identical();
    for member in 1..=3 {
        assert_eq!(version(&mut group.client(member), "pair"), last);
        assert_below_wal(&mut group.client(member));
    }
}

#[test]
fn they_rise_on_a_server_that_was_restored_has_left_or_was_upgraded() {
    let mut options = options(2);
    options.configuration.push_str(archive::SETTINGS);
    let group = group_with("versions-leave", options, TABLES);
    if !has_18_7(&group) {
        return;
    }
    let second = group.member(2).expect("member");
    archive::base_backup(second, "backup", &[]).expect("a backup");
    with_uneven_wal(&group);
    let mut last = change_columns(&mut group.client(1), 0);
    group.assert_identical();
    archive::await_archived(second);
    let change = "CREATE FUNCTION change() RETURNS int8 LANGUAGE plpgsql AS $$ BEGIN
        ALTER TYPE pair ADD ATTRIBUTE d int4; RETURN (SELECT (p).b FROM t); END $$";
    group.execute(2, change);
    archive::await_archived(second);
    assert_eq!(
        restored_value(second, "backup", "", "app", "SELECT change()"),
        2
    );

    group.execute(2, "ALTER DATABASE app STOP REPLICATION");
    group.execute(2, "ALTER DATABASE app ALLOW WRITES");
    assert_below_wal(&mut group.client(2));
    last = change_columns(&mut group.client(2), last);

    second.stop(StopMode::Fast).expect("stop");
    let new = Server {
        data: group.dir.join("new"),
        ..second.clone()
    };
    new.initdb_once(group.initdb_template()).expect("initdb");
    let bin = second.bin.display().to_string();
    let upgrade = ["-N", "-U", "postgres", "-b", &bin, "-d", "m2", "-D", "new"];
    (second.run("upgrading", "pg_upgrade", &upgrade)).expect("pg_upgrade");
    let configuration = |server: &Server| server.data.join("postgresql.conf");
    std::fs::copy(configuration(second), configuration(&new)).expect("copy");
    std::fs::remove_dir_all(&second.data).expect("remove");
    std::fs::rename(&new.data, &second.data).expect("rename");
    second.configure("archive_mode = off\n").expect("configure");
    second.start(TIMEOUT).expect("start");
    let mut upgraded = group.client(2);
    run(&mut upgraded, "BEGIN");
    last = change_columns(&mut upgraded, last);
    run(&mut upgraded, "ROLLBACK");

    group.execute(2, "ALTER SYSTEM START REPLICATION IN GROUP again");
    group.await_online(2);
    change_columns(&mut group.client(2), last);
    assert_below_wal(&mut group.client(2));
}

#[test]
fn the_wal_of_an_idle_member_stays_ahead_of_them() {
    let group = group("versions-wal", 2, TABLES);
    if !has_18_7(&group) {
        return;
    }
    with_uneven_wal(&group);
    // This stands for many thousands of changes that were rolled back.
    let mut first = group.client(1);
    let position = number(&mut first, WAL);
    assert!(number(&mut group.client(2), WAL) < position);
    let raise = format!(
        "UPDATE pg_attribute SET attoptions = '{{pg_attver={position}}}'
        WHERE attrelid = 'u'::regclass AND attnum > 0"
    );
    run(&mut first, &raise);
    change_columns(&mut first, position);
    group.assert_identical();
    assert_below_wal(&mut group.client(2));
}

#[test]
fn they_come_with_the_locks_of_a_statement() {
    support::share_group();
    let group = group("versions-trips", 2, "");
    if !has_18_7(&group) {
        return;
    }
    let mut client = group.client(2);
    let mut asks = |sql: &str| {
        let trips = "SELECT session_round_trips FROM pg_stat_replication_round_trips
            WHERE purpose = 'columns'";
        let before = number(&mut client, trips);
        run(&mut client, sql);
        number(&mut client, trips) - before
    };
    let temporary = "CREATE TEMP TABLE own (a int4); ALTER TABLE own ADD b int4";
    assert_eq!(asks(temporary), 0);
    let partitions = "CREATE TABLE p (id int4) PARTITION BY LIST (id); DO $$ BEGIN FOR n IN 1..50 LOOP
        EXECUTE format('CREATE TABLE p%s PARTITION OF p FOR VALUES IN (%1$s)', n); END LOOP; END $$";
    assert_eq!(asks(partitions), 0);
    assert_eq!(asks("ALTER TABLE p ADD a int4, ADD b int4, ADD c int4"), 0);
    let columns = (1..=20).map(|nth| format!("ADD c{nth} int4"));
    let columns = Vec::from_iter(columns).join(", ");
    assert_eq!(asks(&format!("ALTER TABLE p {columns}")), 2);
    group.assert_identical();
}

#[test]
fn statements_that_fail_after_they_have_asked_leave_no_answers_behind() {
    let init = format!("{TABLES}; CREATE ROLE guest");
    let group = group("versions-unread", 2, &init);
    if !has_18_7(&group) {
        return;
    }
    let (mut other, mut client) = (group.client(1), group.client(2));
    let before = change_columns(&mut other, 0);
    run(
        &mut client,
        "SET ROLE guest; DO $$ BEGIN FOR n IN 1..2000 LOOP
            BEGIN CREATE TABLE public.refused (); EXCEPTION WHEN insufficient_privilege THEN END;
        END LOOP; END $$; RESET ROLE",
    );
    run(&mut other, "BEGIN");
    let undone = change_columns(&mut other, before);
    run(&mut other, "ROLLBACK");
    change_columns(&mut client, undone);
    group.assert_identical();
}

#[test]
fn a_statement_that_has_waited_gets_a_version_of_its_own() {
    support::share_group();
    let group = group("versions-waiter", 2, TABLES);
    if !has_18_7(&group) {
        return;
    }
    let (mut holder, mut waiter) = (group.client(1), group.client(2));
    for (nth, end) in ["COMMIT", "ROLLBACK"].into_iter().enumerate() {
        run(&mut holder, "BEGIN; LOCK u");
        let before = version(&mut holder, "u");
        let held = std::thread::scope(|scope| {
            scope.spawn(|| run(&mut waiter, &format!("ALTER TABLE u ADD w{nth} text")));
            let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'
                AND query LIKE 'ALTER TABLE u ADD w%'";
            group.await_value(&group.servers[1], waits, 1);
            run(&mut holder, &format!("ALTER TABLE u ADD h{nth} int4"));
            let held = version(&mut holder, "u");
            run(&mut holder, end);
            held
        });
        let last = version(&mut waiter, "u");
        assert!(last > before && last != held, "{before}, {held}, {last}");
        assert!(end == "ROLLBACK" || last > held, "{last} follows {held}");
    }
    group.assert_identical();
}

#[test]
fn a_server_gets_past_versions_of_one_with_more_wal() {
    let group = group("versions-above", 1, "");
    if !has_18_7(&group) {
        return;
    }
    let stock = stock(&group, "", TABLES);
    let mut client = stock.connect();
    let far = 1_i64 << 40;
    run(
        &mut client,
        &format!(
            "UPDATE pg_attribute SET attoptions = '{{pg_attver={far}}}'
            WHERE attrelid = 'u'::regclass AND attnum > 0"
        ),
    );
    let mut last = far;
    for end in ["ROLLBACK", "COMMIT", "COMMIT"] {
        run(&mut client, "BEGIN; ALTER TABLE u ALTER n TYPE int8");
        let now = version(&mut client, "u");
        assert!(now > last, "{now} follows {last}");
        run(&mut client, end);
        last = now;
    }
}

#[test]
fn columns_without_a_version_take_old_values_and_none_of_a_rollback() {
    let group = group("versions-old", 1, "");
    if !has_18_7(&group) {
        return;
    }
    // The first four bytes of a value are the lower half of its version.
    let init = "CREATE TYPE pair AS (a int4, b int4);
        UPDATE pg_attribute SET attoptions = NULL WHERE attrelid = 'pair'::regclass;
        CREATE FUNCTION bytes(pair) RETURNS bytea LANGUAGE internal AS 'byteasend';
        CREATE FUNCTION value(bytea) RETURNS pair LANGUAGE internal AS 'byteasend'";
    let stock = stock(&group, "", init);
    let mut client = stock.connect();
    let reads = |client: &mut Client, version: u32| {
        let sql = "SELECT (value(overlay(bytes((1, 2)) PLACING $1 FROM 1))).b";
        let read = client.query_one(sql, &[&&version.to_ne_bytes()[..]]);
        read.map(|row| assert_eq!(row.get::<_, i32>(0), 2)).is_ok()
    };
    run(
        &mut client,
        "BEGIN; ALTER TYPE pair ALTER ATTRIBUTE b TYPE text",
    );
    let undone = version(&mut client, "pair") as u32;
    run(&mut client, "ROLLBACK");
    let (copied, upgraded, of_group) = (u32::MAX, 0x0603_6d80, 0x0603_6d82);
    let all = |client: &mut Client| [copied, upgraded, undone, of_group].map(|v| reads(client, v));
    assert_eq!(all(&mut client), [true, true, false, false]);
    run(&mut client, "ALTER TYPE pair ALTER ATTRIBUTE a TYPE int4");
    assert_eq!(all(&mut client), [false; 4]);
}

#[test]
fn a_server_without_versions_begins_no_group_on_data_that_has_them() {
    let group = group("versions-downgrade", 1, TABLES);
    let mut client = group.client(1);
    run(&mut client, "ALTER DATABASE app STOP REPLICATION");
    let later = "UPDATE pg_attribute SET attoptions = '{pg_attver=8}' WHERE attrelid = 'u'::regclass AND attnum > 0";
    run(&mut client, later);
    let started = client.batch_execute("ALTER DATABASE app START REPLICATION IN GROUP again");
    let refusal = started
        .err()
        .and_then(|e| Some(e.code()?.code().to_owned()));
    let is_older = support::postgres_version() == "18.6";
    assert_eq!(refusal.as_deref(), is_older.then_some("55000"));
}
