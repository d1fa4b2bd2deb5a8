//! Indexes that members build from their own rows, outside of the order of commits.

use crate::held::await_waiting;
use postgres::Client;
use postgres::error::SqlState;
use std::sync::atomic::{AtomicBool, Ordering};
use support::{Stop, TIMEOUT, TestGroup, check_trees, group, until_committed};

/// Whether an index is valid on a member: 1 or 0.
fn valid(index: &str) -> String {
    format!(
        "SELECT count(*) FROM pg_index WHERE indexrelid = to_regclass('{index}') AND indisvalid AND indisready"
    )
}

fn await_valid(group: &TestGroup, index: &str, wanted: i64) {
    for number in 1..=3 {
        if let Ok(server) = group.member(number) {
            group.await_value(server, &valid(index), wanted);
        }
    }
}

/// An index on it can't be built where a session has the advisory lock of that member's port.
const HELD: &str = "CREATE FUNCTION held(int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
    PERFORM pg_advisory_lock_shared(p), pg_advisory_unlock_shared(p) FROM CAST(current_setting('port') AS int8) p; RETURN $1; END $$;";

/// Holds up builds on a member until [`release`].
fn hold(group: &TestGroup, member: usize) -> Client {
    let mut client = group.client(member);
    client
        .batch_execute("SELECT pg_advisory_lock(inet_server_port())")
        .expect("hold");
    client
}

fn release(holder: &mut Client) {
    holder
        .batch_execute("SELECT pg_advisory_unlock_all()")
        .expect("release");
}

/// Compares three members, and checks the two B-trees that each has.
fn assert_two_sound_trees(group: &TestGroup) {
    group.assert_identical();
    for number in 1..=3 {
        let server = group.member(number).expect("member");
        assert_eq!(check_trees(server), 2, "member {number}");
    }
}

#[test]
fn all_members_build_an_index_beside_writers() {
    support::share_group();
    let group = group(
        "builds",
        3,
        "CREATE EXTENSION amcheck;
         CREATE TABLE t (id int4 NOT NULL, v int4, w int4 NOT NULL); INSERT INTO t SELECT i, i % 100, -i FROM generate_series(1, 20000) i;
         CREATE UNIQUE INDEX t_w ON t (w); ALTER TABLE t REPLICA IDENTITY USING INDEX t_w;",
    );
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for member in 1..=3 {
            let (mut client, stop) = (group.client(member), &stop);
            scope.spawn(move || {
                let mut next = 100_000 * member as i32;
                while !stop.load(Ordering::Relaxed) {
                    next += 1;
                    let sql = format!(
                        "INSERT INTO t VALUES ({next}, {next} % 100, -{next}); UPDATE t SET v = v + 1 WHERE w = -{}; DELETE FROM t WHERE w = -{}",
                        next % 20000,
                        next - 5
                    );
                    until_committed(&mut client, |t| t.batch_execute(&sql))
                        .unwrap_or_else(|e| panic!("{e:?}"));
                }
            });
        }
        for (member, sql) in [
            (1, "CREATE INDEX CONCURRENTLY t_v ON t (v)"),
            (2, "CREATE UNIQUE INDEX CONCURRENTLY t_id ON t (id)"),
            (
                3,
                "CREATE INDEX CONCURRENTLY t_half ON t (abs(v)) WHERE id % 2 = 0",
            ),
            (1, "DROP INDEX CONCURRENTLY t_v"),
        ] {
            group.client(member).batch_execute(sql).expect(sql);
        }
    });
    group.assert_identical();
    for index in ["t_id", "t_half"] {
        await_valid(&group, index, 1);
    }
    group.execute(
        2,
        "ALTER TABLE t ADD PRIMARY KEY USING INDEX t_id; ALTER TABLE t REPLICA IDENTITY DEFAULT; DROP INDEX t_w",
    );
    group.execute_caught_up(
        3,
        "UPDATE t SET v = 0 WHERE id <= 1000; DELETE FROM t WHERE id = 7",
    );
    assert_two_sound_trees(&group);
}

#[test]
fn an_index_that_cannot_be_built_stays_invalid_everywhere() {
    let group = group(
        "builds-failed",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 5), (2, 5);
         CREATE FUNCTION here(int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN $1 / (SELECT count(*) FROM pg_roles WHERE rolname = 'builder'); END $$;",
    );
    let mut client = group.client(1);
    let twice = "CREATE UNIQUE INDEX CONCURRENTLY t_v ON t (v)";
    let error = client.batch_execute(twice).expect_err(twice);
    assert_eq!(error.code(), Some(&SqlState::UNIQUE_VIOLATION), "{error:?}");
    await_valid(&group, "t_v", 0);
    // This leaves an index that only one member has.
    let again = "REINDEX INDEX CONCURRENTLY t_v";
    let error = client.batch_execute(again).expect_err(again);
    assert_eq!(error.code(), Some(&SqlState::UNIQUE_VIOLATION), "{error:?}");
    group.assert_identical();
    client.batch_execute("UPDATE t SET v = id").expect("update");
    // Any member can mend it.
    group.execute_caught_up(3, "REINDEX INDEX CONCURRENTLY t_v");
    await_valid(&group, "t_v", 1);
    let error =
        (group.client(2).batch_execute("INSERT INTO t VALUES (3, 1)")).expect_err("a duplicate");
    assert_eq!(error.code(), Some(&SqlState::UNIQUE_VIOLATION), "{error:?}");

    // A row that can't have an entry can be mended or deleted.
    let wrong = "INSERT INTO t VALUES (3, 0)";
    let inverse = "CREATE UNIQUE INDEX CONCURRENTLY t_inverse ON t ((100 / v))";
    client.batch_execute(wrong).expect(wrong);
    let error = client.batch_execute(inverse).expect_err(inverse);
    assert_eq!(error.code(), Some(&SqlState::DIVISION_BY_ZERO), "{error:?}");
    let repair = "BEGIN; DELETE FROM t WHERE v = 0; ROLLBACK; UPDATE t SET v = id WHERE v = 0";
    client.batch_execute(repair).expect(repair);
    // As on one server, a build also computes the entries of rows that some snapshot still shows.
    let old = "SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_xmin IS NOT NULL AND pid <> pg_backend_pid()";
    group.wait_in_step(TIMEOUT).expect("in step");
    for member in group.running() {
        group.await_own(member, old, 0);
    }
    let mend = "REINDEX INDEX t_inverse";
    client.batch_execute(mend).expect(mend);
    await_valid(&group, "t_inverse", 1);

    // Two members have the role. The third one can't compute the entries.
    for number in [1, 3] {
        group
            .local_database(number)
            .batch_execute("BEGIN; CREATE ROLE builder; COMMIT")
            .expect("role");
    }
    let sql = "CREATE INDEX CONCURRENTLY t_here ON t (here(v))";
    let error = client.batch_execute(sql).expect_err(sql);
    let told = error.as_db_error().expect("an error of the server");
    assert_eq!(told.message(), "member 2 could not build index \"t_here\"");
    assert!(
        told.detail()
            .is_some_and(|d| d.contains("division by zero")),
        "{told:?}"
    );
    await_valid(&group, "t_here", 0);
    let mend = "REINDEX INDEX CONCURRENTLY t_here";
    let error = client.batch_execute(mend).expect_err(mend);
    let told = error.as_db_error().expect("an error of the server");
    assert_eq!(told.message(), "member 2 could not build index \"t_here\"");
    await_valid(&group, "t_here", 0);
    group
        .local_database(2)
        .batch_execute("BEGIN; CREATE ROLE builder; COMMIT")
        .expect("role");
    let in_block = "BEGIN; REINDEX INDEX t_here; COMMIT";
    client.batch_execute(in_block).expect(in_block);
    await_valid(&group, "t_here", 1);
    group.execute(2, "DROP TABLE t");
    group.assert_identical();
    let left = "SELECT count(*) FROM pg_class WHERE relname ~ 'ccnew'";
    let left: i64 = client.query_one(left, &[]).expect(left).get(0);
    assert_eq!(left, 0);
}

#[test]
fn maintenance_does_not_wait_for_what_another_session_builds() {
    support::share_group();
    let group = group(
        "builds-beside",
        2,
        &format!(
            "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 1), (2, 0); CREATE TABLE other (id int4 PRIMARY KEY); {HELD}"
        ),
    );
    let first = group.member(1).expect("member");
    let mut holder = hold(&group, 2);
    let mut client = group.client(1);
    let sql = "CREATE INDEX CONCURRENTLY t_inverse ON t ((100 / held(v)))";
    let error = client.batch_execute(sql).expect_err(sql);
    assert_eq!(error.code(), Some(&SqlState::DIVISION_BY_ZERO), "{error:?}");
    client
        .batch_execute("DELETE FROM t WHERE v = 0")
        .expect("delete");
    let mut blocker = group.client(1);
    let lock = "BEGIN; LOCK TABLE other IN SHARE UPDATE EXCLUSIVE MODE";
    blocker.batch_execute(lock).expect(lock);
    let vacuum = "VACUUM other";
    let vacuums = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE query = '{vacuum}' AND state = 'active'"
    );
    std::thread::scope(|scope| {
        let mut another = group.client(1);
        scope.spawn(move || another.batch_execute(vacuum).expect(vacuum));
        let waits = format!("{vacuums} AND wait_event_type = 'Lock'");
        group.await_value(first, &waits, 1);
        let mend = "REINDEX INDEX CONCURRENTLY t_inverse";
        let mends = scope.spawn(move || client.batch_execute(mend));
        let waits =
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationIndexBuild'";
        group.await_value(first, waits, 1);
        blocker.batch_execute("ROLLBACK").expect("rollback");
        group.await_value(first, &vacuums, 0);
        assert!(!mends.is_finished(), "member 2 can't have built it");
        release(&mut holder);
        mends.join().expect("the session").expect(mend);
    });
    await_valid(&group, "t_inverse", 1);
    group.assert_identical();
}

/// A copy of a server that is in the middle of a build begins anew.
#[test]
fn a_member_may_join_while_an_index_is_built() {
    let mut group = group(
        "builds-joined",
        2,
        &format!(
            "CREATE EXTENSION amcheck; CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t SELECT i, i FROM generate_series(1, 3000) i; {HELD}"
        ),
    );
    let mut holder = hold(&group, 1);
    let mut client = group.client(1);
    std::thread::scope(|scope| {
        let sql = "CREATE INDEX CONCURRENTLY t_held ON t (held(v))";
        let creates = scope.spawn(move || client.batch_execute(sql));
        let first = group.member(1).expect("member");
        let building = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
        group.await_value(first, building, 1);
        group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
        release(&mut holder);
        creates.join().expect("the session").expect(sql);
    });
    group.execute(3, "INSERT INTO t VALUES (5000, 5000)");
    await_valid(&group, "t_held", 1);
    assert_two_sound_trees(&group);
}

#[test]
fn a_large_index_does_not_hold_up_the_changes_of_others() {
    let group = support::group_without_locks(
        "builds-large",
        2,
        // One row a page
        &format!(
            "CREATE TABLE t (id int4 PRIMARY KEY, v text) WITH (fillfactor = 10); INSERT INTO t SELECT i, repeat('x', 700) FROM generate_series(1, 8500) i; {HELD}"
        ),
    );
    let second = group.member(2).expect("member");
    let mut holder = hold(&group, 2);
    group.execute(1, "CREATE INDEX t_held ON t (held(id))");
    group.execute(1, "INSERT INTO t VALUES (9000, 'new')");
    group.await_value(second, "SELECT count(*) FROM t WHERE id = 9000", 1);
    let aside = "SELECT count(*) FROM pg_stat_replication_indexes_aside";
    let waiting: i64 = group.client(2).query_one(aside, &[]).expect(aside).get(0);
    assert_eq!(waiting, 1, "the build goes on");
    // Another process takes its place.
    let builders = "FROM pg_stat_activity WHERE backend_type = 'replication index rebuild' AND wait_event_type = 'Lock'";
    let pid = format!("SELECT pid {builders}");
    let pid: i32 = group.client(2).query_one(&pid, &[]).expect("pid").get(0);
    group.execute(2, &format!("SELECT pg_terminate_backend({pid})"));
    let next = format!("SELECT count(*) {builders} AND pid <> {pid}");
    group.await_value(second, &next, 1);
    release(&mut holder);
    await_valid(&group, "t_held", 1);
    group.assert_identical();
}

/// The index is there when the statement begins, and gone when the statement has its lock.
#[test]
fn if_not_exists_builds_an_index_that_is_dropped_while_it_waits() {
    let group = group(
        "dropped",
        3,
        "CREATE EXTENSION amcheck; CREATE TABLE t (id int4 PRIMARY KEY, v int4, w int4);
         INSERT INTO t VALUES (1, 1, 1); CREATE INDEX t_v ON t (w);",
    );
    // This snapshot keeps a HOT chain that is broken for the new index.
    let mut reader = group.client(2);
    (reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")).expect("snapshot");
    group.execute(1, "UPDATE t SET v = 2");
    let mut dropper = group.client(1);
    (dropper.batch_execute("BEGIN; DROP INDEX t_v")).expect("drop");
    std::thread::scope(|scope| {
        scope.spawn(|| group.execute(1, "CREATE INDEX CONCURRENTLY IF NOT EXISTS t_v ON t (v)"));
        await_waiting(&group, 1, "relation");
        dropper.batch_execute("COMMIT").expect("commit");
        await_waiting(&group, 2, "virtualxid");
        reader.batch_execute("COMMIT").expect("the reader lives");
    });
    await_valid(&group, "t_v", 1);
    assert_two_sound_trees(&group);
}
