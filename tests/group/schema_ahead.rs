//! Large schema changes, which other members apply before their turn, so that they don't hold up
//! changes of other tables.

use crate::large::{SCHEMA, check, insert};
use crate::streaming::at_work;
use postgres::error::SqlState;
use support::{group, group_with, is_serialization_failure, optimists};

/// An index on it is not built where the stop point is attached.
const SLOW: &str = "CREATE EXTENSION injection_points;
    CREATE FUNCTION slow(int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
    PERFORM public.injection_points_run('index-entry'); RETURN $1; END $$;";

#[test]
fn other_tables_are_written_while_members_build_an_index() {
    // With one apply worker, too.
    let mut options = optimists(3);
    options
        .configuration
        .push_str("replication_helpers = 1\nlog_lock_waits = on\n");
    let init = format!("{SCHEMA} {}; {SLOW}", insert(1, 30_000));
    let group = group_with("ahead-index", options, &init);
    group.bypass_locks();
    let mut writer = group.client(2);
    writer
        .batch_execute("BEGIN; UPDATE big SET v = 'lost' WHERE id = 1")
        .expect("update");
    let second = group.member(2).expect("member");
    group.execute(2, "SELECT injection_points_attach('index-entry', 'wait')");
    let mut client = group.client(1);
    let sql = "CREATE UNIQUE INDEX big_once ON big (slow(id))";
    let creates = std::thread::spawn(move || client.batch_execute(sql));
    let builds = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'replication helper' AND wait_event = 'index-entry'";
    group.await_value(second, builds, 1);
    for number in [1, 3] {
        group.execute_caught_up(number, "UPDATE small SET v = v + 1 WHERE id = 1");
    }
    group.await_value(second, "SELECT v FROM small WHERE id = 1", 2);
    assert!(
        !creates.is_finished(),
        "the statement waits for all members"
    );
    group.execute(
        2,
        "SELECT injection_points_detach('index-entry'); SELECT injection_points_wakeup('index-entry')",
    );
    creates.join().expect("the session").expect(sql);
    let error = writer.batch_execute("COMMIT").expect_err("it has lost");
    assert!(is_serialization_failure(&error), "{error:?}");
    let detail = error.as_db_error().and_then(|e| e.detail());
    assert_eq!(
        detail,
        Some("A schema change of member 1 needed a lock that this one held on table \"big\".")
    );
    for number in 1..=3 {
        let twice = "INSERT INTO big VALUES (1, 'twice')";
        let error = group.client(number).batch_execute(twice);
        let error = error.expect_err("the index is there");
        assert_eq!(error.code(), Some(&SqlState::UNIQUE_VIOLATION), "{error:?}");
    }
    check(&group, 30_000);
}

#[test]
fn a_table_is_not_locked_while_members_work_on_earlier_statements() {
    let group = group(
        "ahead-lock",
        2,
        &format!("{SCHEMA} {}; {SLOW}", insert(1, 30_000)),
    );
    group.execute(2, "SELECT injection_points_attach('index-entry', 'wait')");
    let mut client = group.client(1);
    let sql = "BEGIN; CREATE TABLE copy AS TABLE big; CREATE INDEX ON copy (slow(id))";
    client.batch_execute(sql).expect(sql);
    let builds = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'index-entry'";
    group.await_value(&group.servers[1], builds, 1);
    let alters =
        std::thread::spawn(move || client.batch_execute("ALTER TABLE small ADD more int4; COMMIT"));
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'ALTER%' AND wait_event = 'ReplicationFragments'";
    group.await_value(&group.servers[0], waits, 1);
    for number in [2, 1] {
        group.execute(
            number,
            &format!("UPDATE small SET v = 1 WHERE id = {number}"),
        );
    }
    group.execute(2, "SELECT injection_points_detach('index-entry'); SELECT injection_points_wakeup('index-entry')");
    alters.join().expect("the session").expect("the migration");
    group.assert_identical();
}

#[test]
fn a_table_is_written_anew_ahead_of_the_commit() {
    let group = group(
        "ahead-rewrite",
        3,
        &format!("{SCHEMA} {}", insert(1, 30_000)),
    );
    let mut client = group.client(1);
    client
        .batch_execute("BEGIN; ALTER TABLE big ALTER id TYPE int8, ADD n serial")
        .expect("nobody is in its way");
    let applied = || {
        for number in [2, 3] {
            let locked = "SELECT count(*) FROM pg_locks WHERE relation = 'big'::regclass AND mode = 'AccessExclusiveLock'
                AND pid IN (SELECT pid FROM pg_stat_activity WHERE backend_type = 'replication helper')";
            group.await_own(group.member(number).expect("member"), locked, 1);
        }
        at_work(&group, "AccessExclusiveLock")
    };
    let helpers = applied();
    group.execute(3, "UPDATE small SET v = v + 1 WHERE id = 1");
    group.await_value(
        group.member(2).expect("member"),
        "SELECT v FROM small WHERE id = 1",
        1,
    );
    client.batch_execute("COMMIT").expect("commit");
    helpers.iter().for_each(|h| h.await_rows(&group, 30_000));
    check(&group, 30_000);

    // What was done ahead is undone with the transaction.
    client
        .batch_execute("BEGIN; ALTER TABLE big ALTER id TYPE int4, DROP n")
        .expect("nobody is in its way");
    applied();
    client.batch_execute("ROLLBACK").expect("rollback");
    group.execute(2, "INSERT INTO big VALUES (30001, 'new')");
    check(&group, 30_001);
}

/// Without a place in the order, the index gives way to whoever has one.
#[test]
fn an_index_that_is_built_ahead_gives_way() {
    let mut options = optimists(3);
    // For so long, the index waits for the winner.
    options.configuration.push_str("deadlock_timeout = 1min\n");
    let init = format!("{SCHEMA} {}", insert(1, 30_000));
    let group = group_with("ahead-way", options, &init);
    group.bypass_locks();
    let mut winner = group.client(2);
    winner
        .batch_execute("BEGIN; UPDATE big SET v = 'won' WHERE id = 1")
        .expect("update");
    let mut loser = group.client(1);
    loser
        .batch_execute(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE small SET v = 7 WHERE id = 1; CREATE INDEX big_v ON big (v)",
        )
        .expect("nobody is in its way");
    let third = group.member(3).expect("member");
    let locked =
        "SELECT count(*) FROM pg_locks WHERE relation = 'big'::regclass AND mode = 'ShareLock'";
    group.await_value(third, locked, 1);
    winner.batch_execute("COMMIT").expect("it is the first");
    let won = "SELECT count(*) FROM big WHERE v = 'won'";
    group.await_value(third, won, 1);
    let error = loser.batch_execute("COMMIT").expect_err("it has lost");
    assert!(is_serialization_failure(&error), "{error:?}");
    loser.batch_execute("ROLLBACK").expect("rollback");
    check(&group, 30_000);
}
