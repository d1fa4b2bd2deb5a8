//! Transaction ids and `xmin` mean the same on all members.

use super::{TABLE, await_any, crash, fails, number, run, session, text, whole};
use crate::held::Held;
use local_group::server::{StopMode, wait_for};
use nix::sys::signal::Signal;
use postgres::Client;
use std::collections::BTreeSet;
use support::{TIMEOUT, TestGroup};

const VERSIONS: &str = "SELECT string_agg(id || ':' || xmin, ' ' ORDER BY id) FROM t";
const SNAPSHOT: &str = "pg_current_snapshot()";

fn shared(name: &str, configuration: &str) -> TestGroup {
    let configuration = format!("max_prepared_transactions = 4\n{configuration}");
    whole(name, 3, &configuration, TABLE)
}

/// The value of a query, which all running members must give alike.
fn alike(group: &TestGroup, sql: &str) -> String {
    let of = |server: &local_group::server::Server| text(&mut group.client(server.number), sql);
    let values = BTreeSet::from_iter(group.running().map(of));
    assert_eq!(values.len(), 1, "{sql}: {values:?}");
    values.into_iter().next().expect("one")
}

fn status(group: &TestGroup, id: &str) -> String {
    alike(group, &format!("pg_xact_status('{id}')"))
}

fn own_id(client: &mut Client) -> String {
    text(client, "pg_current_xact_id()")
}

/// Freezes all databases of one member until a condition holds there.
fn freeze_until(group: &TestGroup, member: usize, condition: &str) {
    group.execute(member, "ALTER DATABASE template0 ALLOW_CONNECTIONS on");
    let holds = || {
        for database in ["template0", "template1", "postgres", "app"] {
            let mut client = super::connect(group, member, database);
            run(&mut client, "SET replication_maintenance = member");
            run(&mut client, "VACUUM FREEZE");
        }
        (text(&mut group.client(member), condition) == "true").then_some(())
    };
    wait_for(TIMEOUT, holds).expect(condition);
}

fn commit_trips(client: &mut Client) -> i64 {
    let sql =
        "SELECT session_round_trips FROM pg_stat_replication_round_trips WHERE purpose = 'commit'";
    number(client, sql)
}

fn first_value(client: &mut Client, sql: &str) -> String {
    client.query_one(sql, &[]).expect(sql).get(0)
}

#[test]
fn each_kind_of_write_gives_a_row_one_new_version_on_all_members() {
    let group = shared("gx-writes", "track_commit_timestamp = on\n");
    let mut seen = BTreeSet::from([alike(&group, VERSIONS)]);
    for (nth, sql) in [
        "UPDATE t SET v = 1 WHERE id = 1",
        "UPDATE t SET v = v WHERE id = 1",
        "INSERT INTO t VALUES (2) ON CONFLICT (id) DO UPDATE SET v = 2",
        "BEGIN; SAVEPOINT a; UPDATE t SET v = 3 WHERE id = 3; ROLLBACK TO a;
         UPDATE t SET v = 3 WHERE id = 4; SAVEPOINT b; UPDATE t SET v = 3 WHERE id = 5; COMMIT",
        "BEGIN; UPDATE t SET v = 4 WHERE id = 6; PREPARE TRANSACTION 'p'; COMMIT PREPARED 'p'",
        "DO $$BEGIN FOR i IN 11..3000 LOOP
            BEGIN INSERT INTO t VALUES (i); EXCEPTION WHEN others THEN NULL; END; END LOOP; END$$",
        "INSERT INTO t SELECT generate_series(3001, 60000)",
        "ALTER TABLE t ALTER v TYPE numeric",
        "BEGIN; TRUNCATE t; COPY t (id) FROM PROGRAM 'seq 10' (FREEZE); COMMIT",
    ]
    .into_iter()
    .enumerate()
    {
        let mut client = group.client(nth % 3 + 1);
        match sql.split_once("COMMIT PREPARED") {
            Some((before, name)) => {
                run(&mut client, before);
                group.execute(1, &format!("COMMIT PREPARED {name}"));
            }
            None => run(&mut client, sql),
        }
        let versions = alike(&group, &format!("SELECT md5(({VERSIONS}))"));
        assert!(seen.insert(versions), "{sql}");
    }

    let update = "UPDATE t SET v = 5 WHERE id = 1 RETURNING xmin::text";
    let version = first_value(&mut group.client(2), update);
    assert_eq!(alike(&group, "SELECT xmin FROM t WHERE id = 1"), version);
    group.execute(3, "SELECT FROM t WHERE id = 1 FOR UPDATE");
    let save = format!("UPDATE t SET v = 6 WHERE id = 1 AND xmin = '{version}'");
    let saved = [3, 1].map(|member| group.client(member).execute(&save, &[]).expect("no error"));
    assert_eq!(saved, [1, 0], "only the current version matches");
    let ages = "SELECT array_agg(age(xmin) ORDER BY id) FROM t WHERE id < 3";
    assert_eq!(alike(&group, ages), "{1,3}");
    let monitor = "SELECT age(relfrozenxid) BETWEEN 0 AND 1000 FROM pg_class WHERE relname = 't'";
    assert_eq!(alike(&group, monitor), "true");
    let times = "SELECT array_agg(id ORDER BY pg_xact_commit_timestamp(xmin)) FROM t WHERE id < 3";
    assert_eq!(alike(&group, times), "{2,1}");

    let mut client = session(&group, 1, "BEGIN");
    let before = text(&mut client, ages);
    group.execute(2, "UPDATE t SET v = 1 WHERE id = 9");
    assert_eq!(
        text(&mut client, ages),
        before,
        "the transaction has one age"
    );
    run(&mut client, "COMMIT");

    let history = "CREATE TABLE history (version xid, is_own bool);
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO history VALUES (OLD.xmin, OLD.xmin = pg_current_xact_id()::xid); RETURN NEW; END $$;
        CREATE TRIGGER keep BEFORE UPDATE ON t FOR EACH ROW WHEN (OLD.id = 8) EXECUTE FUNCTION keep()";
    group.execute(1, history);
    let version = alike(&group, "SELECT xmin FROM t WHERE id = 8");
    group.execute(
        2,
        "UPDATE t SET v = 1 WHERE id = 8; UPDATE t SET v = 2 WHERE id = 8",
    );
    let kept = "SELECT string_agg(version::text, ' ') FROM history WHERE NOT is_own";
    assert_eq!(alike(&group, kept), version);

    group.execute(2, "CREATE MATERIALIZED VIEW m AS TABLE t");
    group.execute(2, "REFRESH MATERIALIZED VIEW m");
    alike(&group, "SELECT xmin FROM m LIMIT 1");

    let mut client = session(&group, 3, "BEGIN; UPDATE t SET v = 7 WHERE id = 2");
    run(&mut client, "SET debug_parallel_query = on");
    let in_worker = text(&mut client, "SELECT xmin FROM t WHERE id = 2");
    assert_eq!(in_worker, text(&mut client, "pg_current_xact_id()::xid"));
    run(&mut client, "COMMIT");
    assert_eq!(alike(&group, "SELECT xmin FROM t WHERE id = 2"), in_worker);
    group.assert_identical();
}

#[test]
fn of_equal_rows_without_a_key_all_members_change_the_same_version() {
    let group = shared("gx-equal", "");
    group.execute(
        1,
        "CREATE TABLE plain (v int4); CREATE TABLE indexed (v int4); CREATE INDEX ON indexed (v)",
    );
    // Member 3 gets all of it at once, and tries to commit it together.
    let away = group.member(3).expect("member");
    away.stop(StopMode::Fast).expect("stop");
    let mut shown = Vec::new();
    for table in ["plain", "indexed"] {
        let load = format!("INSERT INTO {table} VALUES (1), (2)");
        let newest = format!("(SELECT max(xmin::text::int8) FROM {table} WHERE v < 3)::text::xid");
        group.execute(1, &format!("INSERT INTO {table} VALUES (5), (5), (6)"));
        for member in [1, 2, 1, 2, 1] {
            group.execute(member, &load);
        }
        let counts = [
            format!("DELETE FROM {table} WHERE xmin = {newest} OR v = 5"),
            format!("UPDATE {table} SET v = v + 2 WHERE xmin = {newest} OR v = 6"),
        ]
        .map(|sql| group.client(2).execute(&sql, &[]).expect(&sql));
        assert_eq!(counts, [4, 3]);
        let own = "xmin = pg_current_xact_id()::xid";
        group.execute(
            1,
            &format!("{load}; DELETE FROM {table} WHERE {own} AND v = 1"),
        );
        let versions =
            format!("SELECT string_agg(v || ':' || xmin, ' ' ORDER BY v, xmin::text) FROM {table}");
        shown.push((alike(&group, &versions), versions));
    }
    group.start(3);
    for (before, versions) in shown {
        assert_eq!(alike(&group, &versions), before);
    }
    group.assert_identical();
}

#[test]
fn snapshots_and_outcomes_are_the_same_on_all_members() {
    let group = shared("gx-snapshots", "");
    // The first reader gets a lower `xmin` while any transaction is open.
    alike(&group, SNAPSHOT);
    let mut clients = [1, 2, 3, 2].map(|member| session(&group, member, "BEGIN"));
    let unassigned = text(&mut clients[0], "pg_current_xact_id_if_assigned()");
    assert_eq!(unassigned, "");
    let ids = clients.each_mut().map(own_id);
    let [commits, aborts, prepares, idles] = &mut clients;
    assert_eq!(own_id(commits), ids[0]);
    // Others need not show an id until something is committed after it.
    group.execute(1, "UPDATE t SET v = 9 WHERE id = 9");
    let xmax = ids[3].parse::<u64>().expect("a number") + 2;
    let all_open = format!("{}:{xmax}:{}", ids[0], ids.join(","));
    assert_eq!(alike(&group, SNAPSHOT), all_open);
    assert_eq!(status(&group, &ids[1]), "in progress");
    let without_own = format!("{}:{xmax}:{}", ids[0], ids[1..].join(","));
    assert_eq!(text(commits, SNAPSHOT), without_own);
    let mut old = session(&group, 3, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t");

    run(commits, "UPDATE t SET v = 1 WHERE id = 1; COMMIT");
    run(aborts, "UPDATE t SET v = 1 WHERE id = 2; ROLLBACK");
    assert!(!text(aborts, SNAPSHOT).contains(&ids[1]));
    let outcome = text(aborts, &format!("pg_xact_status('{}')", ids[1]));
    assert_eq!(outcome, "aborted");
    run(idles, "COMMIT");
    run(
        prepares,
        "DELETE FROM t WHERE id = 3; PREPARE TRANSACTION 'p'",
    );
    let outcomes = ids.each_ref().map(|id| status(&group, id));
    assert_eq!(
        outcomes,
        ["committed", "aborted", "in progress", "committed"]
    );
    assert_eq!(alike(&group, SNAPSHOT), format!("{0}:{xmax}:{0}", ids[2]));
    group.execute(1, "ROLLBACK PREPARED 'p'");
    assert_eq!(status(&group, &ids[2]), "aborted");
    assert_eq!(alike(&group, SNAPSHOT), format!("{xmax}:{xmax}:"));
    assert_eq!(text(&mut old, SNAPSHOT), all_open);
    fails(
        commits,
        &format!("SELECT pg_xact_status('{xmax}')"),
        "22023",
    );
    group.assert_identical();
}

#[test]
fn the_id_of_a_lost_transaction_ends_and_a_prepared_one_stays() {
    let group = shared("gx-orphans", "");
    let is_aborted = |id: &str| format!("SELECT count(*) WHERE pg_xact_status('{id}') = 'aborted'");
    let begin = |member, row: i32| {
        let sql = format!("BEGIN; UPDATE t SET v = 1 WHERE id = {row}");
        let mut client = session(&group, member, &sql);
        (own_id(&mut client), client)
    };
    let (stays, mut staying) = begin(3, 1);
    let (prepared, mut client) = begin(1, 2);
    run(&mut client, "PREPARE TRANSACTION 'p'");

    let (left, client) = begin(2, 3);
    drop(client);
    await_any(&mut group.client(3), &is_aborted(&left));
    let (restarted, _client) = begin(2, 4);
    crash(&group, 2);
    group.start(2);
    await_any(&mut group.client(3), &is_aborted(&restarted));
    let (vanished, _client) = begin(1, 5);
    crash(&group, 1);
    let mut survivor = group.client(3);
    wait_for(TIMEOUT, || {
        let row = survivor.query_one(&is_aborted(&vanished), &[]).ok()?;
        (row.get::<_, i64>(0) == 1).then_some(())
    })
    .expect("the next leader ends it");

    assert_eq!(status(&group, &prepared), "in progress");
    assert_eq!(status(&group, &stays), "in progress");
    run(&mut staying, "ROLLBACK");
    group.execute(2, "COMMIT PREPARED 'p'");
    group.start(1);
    assert_eq!(status(&group, &prepared), "committed");
    let xmin = alike(&group, "SELECT xmin FROM t WHERE id = 2");
    assert_eq!(xmin, alike(&group, &format!("'{prepared}'::xid8::xid")));
    alike(&group, SNAPSHOT);
    group.assert_identical();
}

#[test]
fn a_transaction_whose_id_was_ended_for_its_member_cannot_commit() {
    let group = shared("gx-fenced", "");
    let mut client = session(&group, 3, "BEGIN");
    let id = own_id(&mut client);
    let server = group.member(3).expect("member");
    server.signal_all(Signal::SIGSTOP).expect("a pause");
    let is_aborted = format!("SELECT count(*) WHERE pg_xact_status('{id}') = 'aborted'");
    await_any(&mut group.client(1), &is_aborted);
    server.signal_all(Signal::SIGCONT).expect("its end");
    group.await_online(3);
    let outcome = client.batch_execute("INSERT INTO t VALUES (11); COMMIT");
    assert_eq!(super::code(&outcome), "40001");
    assert_eq!(alike(&group, "SELECT count(*) FROM t"), "10");
}

#[test]
fn versions_outlast_a_backlog_freezing_rewrites_crashes_and_truncation() {
    let group = shared("gx-storage", "wal_consistency_checking = 'heap2'\n");
    let mut first = group.client(1);
    let old = own_id(&mut first);
    let stop = |member: usize| group.member(member).expect("member").stop(StopMode::Fast);
    stop(3).expect("stop");
    for id in 11..200 {
        run(&mut first, &format!("INSERT INTO t VALUES ({id})"));
    }
    group.start(3);
    let versions = alike(&group, VERSIONS);
    let distinct = "SELECT count(DISTINCT xmin::text) FROM t";
    assert_eq!(alike(&group, distinct), "190");

    let restart = |member| {
        crash(&group, member);
        group.start(member);
        assert_eq!(alike(&group, VERSIONS), versions);
    };
    restart(2);
    let mut alone = group.client_with(2, "replication_maintenance", "member");
    run(&mut alone, "CHECKPOINT; SELECT FROM t FOR SHARE");
    run(&mut alone, "VACUUM FREEZE t");
    run(&mut alone, "SELECT pg_switch_wal()");
    restart(2);
    for sql in ["VACUUM FULL t", "CLUSTER t USING t_pkey"] {
        group.execute(3, sql);
        assert_eq!(alike(&group, VERSIONS), versions, "{sql}");
    }

    // More than a file of the log. A rollback of a subtransaction takes an XID, and no round trip.
    let burn = "DO $$BEGIN CREATE TEMP TABLE burn (); FOR i IN 1..40000 LOOP
        BEGIN INSERT INTO burn DEFAULT VALUES; RAISE 'undo'; EXCEPTION WHEN others THEN NULL; END;
        END LOOP; DROP TABLE burn; END$$";
    run(&mut first, burn);
    run(
        &mut first,
        "INSERT INTO t VALUES (0); DELETE FROM t WHERE id = 0",
    );
    let files = "SELECT count(*) FROM pg_ls_dir('pg_group.xacts')";
    let before = number(&mut first, files);
    freeze_until(&group, 1, &format!("({files}) < {before}"));
    assert_eq!(text(&mut first, &format!("pg_xact_status('{old}')")), "");
    restart(1);
    alike(&group, SNAPSHOT);
    group.assert_identical();
}

#[test]
fn a_new_copy_has_the_versions_and_the_open_ids() {
    let group = shared("gx-copy", "");
    group.execute(1, "CREATE EXTENSION injection_points");
    let mut open = session(&group, 1, "BEGIN; UPDATE t SET v = 1 WHERE id = 1");
    let id = own_id(&mut open);
    let fail = "SELECT injection_points_attach('replication-apply', 'error')";
    group.execute_caught_up(3, fail);
    group.execute(2, "UPDATE t SET v = 1 WHERE id = 2");
    let server = group.member(3).expect("member");
    let log = || std::fs::read_to_string(&server.log).expect("its log");
    wait_for(TIMEOUT, || log().find("the data was replaced")).expect("a new copy");
    group.await_resync(server, 3);
    assert!(alike(&group, SNAPSHOT).ends_with(&format!(":{id}")));
    run(&mut open, "COMMIT");
    group.execute(3, "UPDATE t SET v = 1 WHERE id = 3");
    let distinct = "SELECT count(DISTINCT xmin::text) FROM t";
    assert_eq!(alike(&group, distinct), "4");
    alike(&group, VERSIONS);
    assert_eq!(status(&group, &id), "committed");
}

#[test]
fn versions_and_snapshots_outlast_the_wraparound_of_a_member() {
    let group = shared("gx-wraparound", "");
    let server = group.member(2).expect("member");
    let data = server.data.to_str().expect("UTF-8");
    for (row, xid) in [(1, 1_500_000_000), (2, 3_000_000_000), (3, u32::MAX - 50)] {
        let versions = alike(&group, VERSIONS);
        server.stop(StopMode::Fast).expect("stop");
        let jump = ["-x", &xid.to_string(), data];
        server.run("jump", "pg_resetwal", &jump).expect("a jump");
        let file = format!("{data}/pg_xact/{:04X}", xid >> 20);
        let mut truncate = server.account.command("truncate", &server.data);
        let status = truncate.args(["-s", "256K", &file]).status();
        assert!(status.expect("truncate").success());
        group.start(2);
        let is_young = "SELECT max(age(datfrozenxid)) < 1000 FROM pg_database";
        freeze_until(&group, 2, is_young);
        assert_eq!(alike(&group, VERSIONS), versions);
        alike(&group, SNAPSHOT);
        group.execute(row, &format!("UPDATE t SET v = 1 WHERE id = {row}"));
    }
    let mut open = session(&group, 3, "BEGIN");
    let id = own_id(&mut open);
    let mut old = session(&group, 2, "BEGIN ISOLATION LEVEL REPEATABLE READ");
    let before = text(&mut old, SNAPSHOT);
    let mut clients = [1, 2].map(|member| group.client(member));
    for row in 11..111 {
        run(
            &mut clients[row % 2],
            &format!("INSERT INTO t VALUES ({row})"),
        );
    }
    let mut own = session(&group, 2, "CHECKPOINT");
    assert_eq!(
        number(
            &mut own,
            "SELECT split_part(next_xid, ':', 1) FROM pg_control_checkpoint()"
        ),
        1
    );
    assert!(alike(&group, SNAPSHOT).ends_with(&format!(":{id}")));
    assert_eq!(text(&mut old, SNAPSHOT), before);
    alike(&group, VERSIONS);
}

#[test]
fn a_transaction_knows_its_own_rows_and_locks_by_its_id() {
    let group = shared("group-xids-own", "");
    let mut client = group.client(2);
    run(
        &mut client,
        "CREATE TABLE child (parent int4 REFERENCES t DEFERRABLE INITIALLY DEFERRED, n int4)",
    );
    // The check of the INSERT is skipped, so the UPDATE must know that the row is new.
    let orphan = "TRUNCATE child; COPY child (parent) FROM PROGRAM 'echo 999' (FREEZE); UPDATE child SET n = 1";
    fails(&mut client, orphan, "23503");

    run(&mut client, "CREATE TEMP TABLE own (n int4)");
    let shown = first_value(
        &mut client,
        "INSERT INTO own VALUES (1) RETURNING xmin::text",
    );
    assert_eq!(text(&mut client, "SELECT xmin FROM own"), shown);

    let upsert = |result| {
        format!("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET v = 1 RETURNING {result}")
    };
    let mut with_trips = |result| {
        let before = commit_trips(&mut client);
        let value = first_value(&mut client, &upsert(result));
        (value, commit_trips(&mut client) - before)
    };
    let plain = with_trips("'false'");
    assert_eq!(with_trips("(xmax = 0)::text"), plain);
    for result in [
        "(xmax = xmin)::text",
        "(xmax = pg_current_xact_id()::xid)::text",
    ] {
        assert_eq!(with_trips(result).0, "true", "{result}");
    }
    assert_eq!(
        text(&mut client, "SELECT xmax = xmin FROM t WHERE id = 1"),
        "true"
    );

    // Others of its member find an open transaction by the xmax of its rows.
    run(
        &mut client,
        "BEGIN; SELECT pg_current_xact_id() FROM t WHERE id = 2 FOR UPDATE",
    );
    let holder = "SELECT pid FROM pg_stat_activity JOIN t ON backend_xid = t.xmax WHERE id = 2";
    assert_eq!(
        text(&mut group.client(2), holder),
        text(&mut client, "pg_backend_pid()")
    );
    run(&mut client, "ROLLBACK");

    run(&mut client, "BEGIN; SELECT pg_current_xact_id()");
    for view in [
        "pg_locks WHERE transactionid",
        "pg_stat_activity WHERE backend_xid",
    ] {
        let sql = format!("SELECT pid = pg_backend_pid() FROM {view} = pg_current_xact_id()::xid");
        assert_eq!(text(&mut client, &sql), "true", "{view}");
    }
}

#[test]
fn an_id_that_the_member_has_not_applied_yet_has_its_age() {
    let group = shared("gx-age-ahead", "");
    group.execute(1, "CREATE EXTENSION injection_points");
    let mut reader = session(&group, 3, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    let held = Held::helpers(&group, 3);
    let mut writer = session(&group, 2, "INSERT INTO t VALUES (11)");
    run(&mut writer, "INSERT INTO t VALUES (12)");
    let id = text(&mut writer, "SELECT xmin::text FROM t WHERE id = 12");
    let age = std::thread::spawn(move || number(&mut reader, &format!("age('{id}'::xid)")));
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationConsistency'";
    let mut watcher = group.watcher(3);
    let is_due = || (age.is_finished() || number(&mut watcher, waits) > 0).then_some(());
    wait_for(TIMEOUT, is_due).expect(waits);
    drop(held);
    assert_eq!(age.join().expect("a session"), 1);
}

#[test]
fn each_id_that_sql_shows_has_its_age() {
    let group = shared("gx-ages", "");
    let mut client = session(&group, 2, "UPDATE t SET v = 1 WHERE id = 1");
    assert_eq!(
        number(
            &mut client,
            &format!("age(pg_snapshot_xmax({SNAPSHOT})::xid)")
        ),
        0
    );
    run(
        &mut client,
        "BEGIN; UPDATE t SET v = 2 WHERE id = 2; SELECT age(xmin) FROM t WHERE id = 1",
    );
    group.execute(3, "UPDATE t SET v = 3 WHERE id = 3");
    assert_eq!(
        text(
            &mut client,
            "SELECT array_agg(id) FROM t WHERE age(xmin) = 0"
        ),
        "{2}"
    );
    run(&mut client, "COMMIT; CREATE TEMP TABLE mine (id xid8)");
    run(
        &mut client,
        "INSERT INTO mine VALUES (pg_current_xact_id())",
    );
    assert_eq!(text(&mut client, "SELECT xmin = id::xid FROM mine"), "true");
}
