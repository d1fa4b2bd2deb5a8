//! Rows of unlogged tables, and values of unlogged sequences.

use super::{assert_refused, assert_sound, group, run, value, values};
use local_group::server::StopMode;
use postgres::error::SqlState;
use support::is_serialization_failure;

const HAS_ROWS: &str = "another member has rows";
const COUNT: &str = "SELECT count(*) FROM t";

#[test]
fn rows_survive_set_unlogged_and_set_logged_on_any_members() {
    let group = group("round-trip", 3, "CREATE TABLE t (id int4 PRIMARY KEY, v text);
        INSERT INTO t SELECT i, (SELECT string_agg(md5(j::text), '') FROM generate_series(1, i * 3) j) FROM generate_series(1, 100) i;");
    group.execute(1, "ALTER TABLE t SET UNLOGGED");
    assert_eq!(values(&group, COUNT), ["100"; 3]);
    group.execute(3, "ALTER TABLE t ALTER id TYPE int8");
    assert_eq!(values(&group, COUNT), ["100"; 3]);
    group.execute(2, "ALTER TABLE t SET LOGGED");
    assert_eq!(values(&group, COUNT), ["100"; 3]);

    // A bulk load on one member.
    group.execute(1, "ALTER TABLE t SET UNLOGGED");
    group.execute(2, "INSERT INTO t SELECT generate_series(101, 200)");
    group.execute(2, "ALTER TABLE t ADD CHECK (id > 0)");
    group.execute(2, "DELETE FROM t WHERE id <= 10");
    assert_refused(&group, 2, "ALTER TABLE t ADD CHECK (id > 10)", HAS_ROWS);
    assert_refused(&group, 1, "ALTER TABLE t SET LOGGED", HAS_ROWS);
    group.execute(2, "ALTER TABLE t SET LOGGED");
    assert_eq!(values(&group, COUNT), ["190"; 3]);

    group.execute(
        1,
        "BEGIN; ALTER TABLE t SET UNLOGGED; DELETE FROM t WHERE id <= 20;
        SAVEPOINT s; ALTER TABLE t SET LOGGED; ROLLBACK TO s; COMMIT",
    );
    assert_eq!(values(&group, COUNT), ["180", "190", "190"]);
    group.servers[0].stop(StopMode::Immediate).expect("stop");
    let connected = "SELECT count(*) FROM pg_stat_replication_members WHERE connected";
    group.await_value(&group.servers[1], connected, 2);
    let unique = "CREATE UNIQUE INDEX CONCURRENTLY ON t (id)";
    let unique = group.client(2).batch_execute(unique).expect_err("away");
    let hint = unique.as_db_error().and_then(|e| e.hint());
    assert_eq!(hint, Some("Start that member, or leave out UNIQUE."));
    group.execute(2, "CREATE INDEX CONCURRENTLY ON t (id)");
    let away = group
        .client(2)
        .batch_execute("ALTER TABLE t SET LOGGED")
        .expect_err("member 1 may have rows");
    assert_eq!(
        away.code(),
        Some(&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE)
    );
    group.start(1);
    assert_refused(&group, 1, "ALTER TABLE t SET LOGGED", HAS_ROWS);
    group.execute(3, "ALTER TABLE t SET LOGGED");
    assert_eq!(values(&group, COUNT), ["190"; 3]);
    assert_sound(&group);
}

#[test]
fn rows_of_another_member_neither_vanish_nor_escape_a_constraint() {
    support::share_group();
    let group = group(
        "unlogged",
        2,
        "CREATE DOMAIN d AS int4; CREATE UNLOGGED TABLE parent (id int4 PRIMARY KEY);
        CREATE UNLOGGED TABLE t (id serial, k int4, v d);",
    );
    group.execute(2, "INSERT INTO t (k) VALUES (1), (1), (NULL)");
    for sql in [
        "ALTER TABLE t ADD a int4, ADD b int4 NOT NULL DEFAULT 7",
        "ALTER TABLE t ADD CONSTRAINT later CHECK (k > 5) NOT VALID",
        "CREATE INDEX ON t (k)",
        "ALTER SEQUENCE t_id_seq INCREMENT 10",
    ] {
        group.execute(1, sql);
    }
    assert_eq!(values(&group, "SELECT nextval('t_id_seq')"), ["1", "13"]);
    let changes = [
        "ALTER TABLE t ADD PRIMARY KEY (k)",
        "CREATE UNIQUE INDEX ON t (k)",
        "ALTER TABLE t ADD EXCLUDE (k WITH =)",
        "ALTER TABLE t ADD CHECK (k > 1)",
        "ALTER TABLE t VALIDATE CONSTRAINT later",
        "ALTER TABLE t ALTER a SET NOT NULL",
        "ALTER TABLE t ADD c int4 NOT NULL",
        "ALTER TABLE t ADD FOREIGN KEY (k) REFERENCES parent",
        "ALTER DOMAIN d SET NOT NULL",
        "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
        "ALTER TABLE t ALTER k TYPE int8",
        "ALTER TABLE t ADD r float8 DEFAULT random()",
    ];
    for sql in changes {
        assert_refused(&group, 1, sql, HAS_ROWS);
    }
    assert_eq!(value(&group, 2, "SELECT sum(b) FROM t"), "21");
    group.execute(2, "ALTER TABLE t ALTER b TYPE int8");
    assert_eq!(values(&group, COUNT), ["0", "3"]);
    group.execute(2, "TRUNCATE t");
    changes.iter().for_each(|sql| group.execute(1, sql));
    assert_sound(&group);
}

#[test]
fn writers_wait_for_a_change_or_pass_it_as_on_one_server() {
    support::share_group();
    let group = group("unlogged-writers", 2, "CREATE UNLOGGED TABLE t (k int4);");
    group.execute(1, "ALTER TABLE t ADD CONSTRAINT c CHECK (k > 0) NOT VALID");
    let mut client = group.client(1);
    let mut writer = group.client_with(2, "lock_timeout", "'100ms'");
    let insert = "INSERT INTO t VALUES (1)";
    for change in [
        "ALTER TABLE t ADD CHECK (k < 9)",
        "CREATE UNIQUE INDEX ON t (k)",
        "ALTER TABLE t ALTER k TYPE int8",
    ] {
        run(&mut client, &format!("BEGIN; {change}"));
        let error = writer.batch_execute(insert).expect_err(change);
        assert_eq!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE));
        run(&mut client, "COMMIT");
    }
    run(&mut client, "BEGIN; ALTER TABLE t VALIDATE CONSTRAINT c");
    group.execute(2, insert);
    let error = group.client(2).batch_execute("INSERT INTO t VALUES (0)");
    let error = error.expect_err("the constraint holds for new rows");
    assert_eq!(error.code(), Some(&SqlState::CHECK_VIOLATION));
    run(&mut client, "COMMIT");
    assert_eq!(values(&group, COUNT), ["0", "1"]);
    assert_sound(&group);
}

#[test]
fn a_row_that_comes_after_the_check_fails_the_change() {
    let group = group("unlogged-race", 2, "CREATE UNLOGGED TABLE t (k int4);");
    // With the group's locks, the insert would wait.
    group.bypass_locks();
    let (change, mut client) = ("ALTER TABLE t ADD CHECK (k > 0)", group.client(1));
    run(&mut client, &format!("BEGIN; {change}"));
    group.execute(2, "INSERT INTO t VALUES (0)");
    let error = client
        .batch_execute("COMMIT")
        .expect_err("member 2 has a row now");
    assert!(is_serialization_failure(&error), "{error:?}");

    group.execute(2, "DELETE FROM t");
    let point = "'replication-unlogged-answered'";
    run(
        &mut client,
        &format!("SELECT injection_points_set_local(), injection_points_attach({point}, 'wait')"),
    );
    let committing = std::thread::spawn(move || client.batch_execute(change));
    let waits = format!("SELECT count(*) FROM pg_stat_activity WHERE wait_event = {point}");
    group.await_value(&group.servers[0], &waits, 1);
    group.execute(2, "INSERT INTO t VALUES (0)");
    group.execute(1, &format!("SELECT injection_points_wakeup({point})"));
    let error = committing
        .join()
        .expect("the thread")
        .expect_err("the write was ordered first");
    assert!(is_serialization_failure(&error), "{error:?}");
    assert_eq!(values(&group, COUNT), ["0", "1"]);
    assert_sound(&group);
}

#[test]
fn a_member_starts_after_a_crash_that_follows_the_rollback_of_an_unlogged_table() {
    let group = group("undone", 1, "CREATE TABLE t (id int4 PRIMARY KEY)");
    group.restart_with(1, "wal_writer_delay = 10s\nbgwriter_delay = 10s");
    for (begin, end) in [
        ("BEGIN", "ROLLBACK"),
        ("BEGIN; SAVEPOINT s", "ROLLBACK TO s"),
    ] {
        let mut client = group.client(1);
        // The switch flushes the record that makes the init fork.
        let create = format!("{begin}; CREATE UNLOGGED TABLE u (id int4); SELECT pg_switch_wal()");
        client.batch_execute(&create).expect("a table");
        client.batch_execute(end).expect("a rollback");
        group.servers[0].stop(StopMode::Immediate).expect("stop");
        group.start(1);
        let left = "SELECT count(*) FROM pg_class WHERE relname = 'u'";
        assert_eq!(values(&group, left), ["0"]);
    }
}
