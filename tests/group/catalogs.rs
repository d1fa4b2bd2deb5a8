//! Rows of system catalogs that a superuser changes by hand.

use std::sync::atomic::{AtomicBool, Ordering};
use support::{Stop, group, group_with, options};

#[test]
fn rows_of_catalogs_are_changed_everywhere() {
    let group = group(
        "catalogs",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v text); CREATE TYPE mood AS ENUM ('sad', 'odd', 'fine'); COMMENT ON TABLE t IS 'x'; CREATE VIEW w AS SELECT v FROM t;",
    );
    let changes = [
        "UPDATE pg_attribute SET atttypmod = 14 WHERE attrelid = 't'::regclass AND attname = 'v'",
        "DELETE FROM pg_enum WHERE enumlabel = 'odd'",
        "WITH gone AS (DELETE FROM pg_description WHERE objoid = 't'::regclass RETURNING *) SELECT * FROM gone",
        "DO $$ BEGIN UPDATE pg_class SET reloptions = '{fillfactor=50}' WHERE oid = 't'::regclass; END $$",
        "DELETE FROM pg_depend WHERE refobjid = 't'::regclass AND deptype = 'n'; ALTER TABLE t ADD u int4",
        "MERGE INTO pg_type USING (VALUES ('mood')) m (name) ON typname = name WHEN MATCHED THEN UPDATE SET typname = 'temper'",
    ];
    for (n, sql) in changes.into_iter().enumerate() {
        group.execute(n % 3 + 1, sql);
        group.assert_identical();
    }
    // What a table holds and costs is known to each member, so this is sent to nobody.
    let before = group.state(1).last_committed_gid;
    group.execute(
        1,
        "UPDATE pg_class SET reltuples = 7, relpages = 3 WHERE oid = 't'::regclass",
    );
    assert_eq!(group.state(1).last_committed_gid, before);
    let known = "SELECT reltuples::int8 FROM pg_class WHERE oid = 't'::regclass";
    let seen = |member| {
        group
            .client(member)
            .query_one(known, &[])
            .expect(known)
            .get::<_, i64>(0)
    };
    assert_eq!((seen(1), seen(2)), (7, -1));
}

#[test]
fn a_grant_on_two_databases_is_replicated_for_one() {
    let group = group("catalogs-grant", 2, "CREATE TABLE t (id int4 PRIMARY KEY);");
    group.local_database(1);
    group.execute(1, "GRANT CREATE ON DATABASE app, own TO pg_monitor");
    let granted = "SELECT count(*) FROM pg_database WHERE has_database_privilege('pg_monitor', datname, 'CREATE')";
    let seen = |member| {
        group
            .client(member)
            .query_one(granted, &[])
            .expect(granted)
            .get::<_, i64>(0)
    };
    assert_eq!((seen(1), seen(2)), (2, 1));
}

/// ANALYZE notes that a table has no children any more, while a GRANT of another member reaches the
/// same row.
#[test]
fn analyze_and_helpers_change_the_same_rows() {
    support::share_group();
    let group = group("catalogs-analyze", 2, "CREATE TABLE parent (id int4);");
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| {
            let mut client = group.client(2);
            while !stop.load(Ordering::Relaxed) {
                // Beside GRANT it may fail, as on one server.
                let _ = client.batch_execute("ANALYZE parent");
            }
        });
        let mut client = group.client(1);
        for _ in 0..100 {
            for sql in [
                "CREATE TABLE child () INHERITS (parent)",
                "DROP TABLE child",
                "GRANT SELECT ON parent TO PUBLIC",
                "REVOKE SELECT ON parent FROM PUBLIC",
            ] {
                client
                    .batch_execute(sql)
                    .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
            }
        }
    });
    group.assert_identical();
}

/// Helpers create databases in subtransactions, which last long.
#[test]
fn decoding_may_restart_within_a_subtransaction_that_changes_a_catalog() {
    let mut options = options(1);
    options.configuration += "wal_level = logical\n";
    let group = group_with("catalogs-decoding", options, "CREATE TABLE t (id int4)");
    group.execute(
        1,
        "SET replication_logical_slots = member; SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
    );
    let (mut other, mut writer, mut reader) =
        (group.local_database(1), group.client(1), group.client(1));
    // The restart point lies between the row and its invalidation.
    let change = "BEGIN; SAVEPOINT s;
        UPDATE pg_namespace SET nspowner = nspowner WHERE nspname = 'public' RETURNING pg_log_standby_snapshot(); COMMIT";
    let mut decode = || {
        let sql = "SELECT FROM pg_logical_slot_get_changes('s', NULL, NULL) WHERE data ~ 'INSERT'";
        reader
            .batch_execute("CHECKPOINT")
            .and_then(|()| reader.execute(sql, &[]))
            .expect(sql)
    };
    for _ in 0..5 {
        other.batch_execute(change).expect(change);
        writer
            .batch_execute("BEGIN; INSERT INTO t VALUES (1)")
            .expect("insert");
        assert_eq!([decode(), decode()], [0, 0]);
        writer.batch_execute("COMMIT").expect("commit");
        assert_eq!(decode(), 1);
    }
}
