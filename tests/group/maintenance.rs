//! REINDEX and CLUSTER in a transaction that does more, and locks that they keep until its end.

use crate::held::Held;
use support::{group, group_with, is_serialization_failure, options};

const TABLES: &str = "CREATE TABLE t (id int4 PRIMARY KEY, v int4); CREATE INDEX t_v ON t (v); CREATE TABLE done (what text);
    INSERT INTO t SELECT i, -i FROM generate_series(1, 100) i;";

#[test]
fn a_transaction_may_do_maintenance_and_more() {
    support::share_group();
    let group = group("maintenance-block", 2, TABLES);
    group.execute(
        1,
        "BEGIN; INSERT INTO done VALUES ('a'); CLUSTER t USING t_v; UPDATE t SET v = v - 1; REINDEX TABLE t; COMMIT",
    );
    group.execute_caught_up(
        2,
        "DO $$ BEGIN REINDEX INDEX t_v; INSERT INTO done VALUES ('b'); END $$",
    );
    // Others know by which index the table was clustered.
    group.execute(2, "CLUSTER t");
    assert_eq!(group.assert_identical(), 102);
}

#[test]
fn a_lock_of_maintenance_is_judged_with_its_transaction() {
    let group = support::group_without_locks("maintenance-lock", 2, TABLES);
    for sql in ["CLUSTER t USING t_pkey", "REINDEX TABLE t"] {
        let mut client = group.client(1);
        let begun = format!("BEGIN; {sql}; INSERT INTO done VALUES ('never')");
        client
            .batch_execute(&begun)
            .unwrap_or_else(|e| panic!("{begun}: {e:?}"));
        group.execute(2, "UPDATE t SET v = v - 1 WHERE id = 1");
        let error = client
            .batch_execute("COMMIT")
            .expect_err("another member has written");
        assert!(is_serialization_failure(&error), "{sql}: {error:?}");
        group.assert_identical();
    }
    // An event trigger makes a change while REINDEX holds its lock.
    group.execute(
        1,
        "CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO done VALUES (tg_tag); END $$;
         CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('REINDEX') EXECUTE FUNCTION note();",
    );
    group.execute(1, "REINDEX TABLE t");
    assert_eq!(group.assert_identical(), 101);
}

#[test]
fn a_lock_of_maintenance_in_a_function_is_judged_too() {
    let group = support::group_without_locks(
        "maintenance-function",
        2,
        &format!("CREATE EXTENSION injection_points; {TABLES}"),
    );
    let second = group.member(2).expect("member");
    // Nothing is applied beside a schema change.
    let stopped = Held::helpers(&group, 2);
    let mut writer = group.client_with(1, "replication_consistency", "eventual");
    writer
        .batch_execute("CREATE SCHEMA first")
        .expect("created");
    group.execute(1, "UPDATE t SET v = 0 WHERE id = 1");
    let mut client = group.client(2);
    let sql = "DO $$ BEGIN REINDEX INDEX t_v; INSERT INTO done VALUES ('never'); END $$";
    let session = std::thread::spawn(move || client.batch_execute(sql));
    let failures = "SELECT certification_failures FROM pg_stat_replication_group";
    group.await_value(second, failures, 1);
    drop(stopped);
    let error = session.join().expect("session").expect_err(sql);
    assert!(is_serialization_failure(&error), "{error:?}");
    assert_eq!(group.assert_identical(), 100);
}

#[test]
fn vacuum_marks_what_was_committed_just_before() {
    let mut options = options(2);
    options.configuration.push_str("wal_writer_delay = 10s\n");
    let group = group_with("maintenance-vacuum", options, TABLES);
    let mut client = group.client(1);
    let fill = "INSERT INTO t SELECT i, -i FROM generate_series(101, 5000) i";
    // What the statement itself commits then comes while it reads the table.
    let slow = "SET vacuum_cost_delay = 5; SET vacuum_cost_limit = 1";
    for sql in [fill, slow, "VACUUM t"] {
        client
            .batch_execute(sql)
            .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
    let marked =
        "SELECT relallvisible = relpages AND relpages > 1 FROM pg_class WHERE relname = 't'";
    let row = client.query_one(marked, &[]).expect(marked);
    assert!(row.get::<_, bool>(0), "all pages are visible to all");
}
