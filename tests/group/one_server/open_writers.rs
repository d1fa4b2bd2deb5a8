//! Readers of snapshots, and the views of sessions and locks, know of all open writers.

use super::{Waiting, connect, everywhere, fails, number, run, session, text, three, whole};
use crate::pgr_command::{all_servers, pgr};
use crate::processes::{Stopped, processes};
use local_group::server::wait_for;
use postgres::Client;
use support::{TIMEOUT, TestGroup};

const EVENTS: &str = "CREATE TABLE event (id bigserial PRIMARY KEY)";
const ADD: &str = "INSERT INTO event DEFAULT VALUES";
const READS: &str = "SELECT pg_current_snapshot()";
const HAS_READERS: &str =
    "SELECT pg_stat_get_replication_early_xids(oid) FROM pg_database WHERE datname = 'app'";

/// The usual reader of an outbox: it takes what is older than all open transactions.
#[derive(Default)]
struct Reader(Vec<i64>);

impl Reader {
    fn poll(&mut self, client: &mut Client) -> usize {
        let sql = "SELECT id FROM event WHERE id > $1 AND xmin::text::int8
            < (SELECT pg_snapshot_xmin(pg_current_snapshot())::xid::text::int8) ORDER BY id";
        let last = self.0.last().copied().unwrap_or_default();
        let rows = client.query(sql, &[&last]).expect(sql);
        self.0.extend(rows.iter().map(|row| row.get::<_, i64>(0)));
        self.0.len()
    }
}

fn open_writer(group: &TestGroup, member: usize) -> Client {
    session(group, member, &format!("BEGIN; {ADD}"))
}

/// The round trips that a writer takes for its id.
fn trips_for_id(client: &mut Client) -> i64 {
    let trips =
        "SELECT session_round_trips FROM pg_stat_replication_round_trips WHERE purpose = 'commit'";
    let before = number(client, trips);
    run(client, "BEGIN; INSERT INTO event VALUES (0)");
    let after = number(client, trips);
    run(client, "ROLLBACK");
    after - before
}

#[test]
fn the_first_reader_passes_no_writer_that_has_begun_before_it() {
    let group = whole("writers-first", 3, "", EVENTS);
    let (mut reader, mut client) = (Reader::default(), group.client(3));
    // The second round begins after an administrator has ended the early ids.
    for before in [0, 5] {
        let mut late = open_writer(&group, 2);
        group.execute(1, ADD);
        assert_eq!(reader.poll(&mut client), before);
        let mut early = open_writer(&group, 1);
        run(&mut late, "COMMIT");
        assert_eq!(reader.poll(&mut client), before);
        // The reader goes on although some writer is always open.
        let mut next = open_writer(&group, 2);
        run(&mut early, "COMMIT");
        assert_eq!(reader.poll(&mut client), before + 3);
        group.execute(3, ADD);
        assert_eq!(reader.poll(&mut client), before + 3);
        run(&mut next, "COMMIT");
        assert_eq!(reader.poll(&mut client), before + 5);
        group.execute(2, "SELECT pg_replication_end_early_xids()");
    }
    assert_eq!(reader.0, Vec::from_iter(1..=10));
    group.assert_identical();
}

#[test]
fn a_query_gets_one_xmin_for_all_its_rows() {
    let rows = format!("{EVENTS}; INSERT INTO event SELECT generate_series(-20000, -1)");
    let group = whole("writers-stable", 3, "", &rows);
    let horizon = "pg_snapshot_xmin(pg_current_snapshot())::text";
    let mut late = session(
        &group,
        2,
        "SELECT pg_advisory_lock(1); BEGIN; INSERT INTO event VALUES (0)",
    );
    // The query stands still in its second row, until the late writer has gone.
    let pauses = format!(
        "SELECT set_config('test.count', count(DISTINCT x)::text, false) FROM (SELECT {horizon} AS x,
        CASE WHEN id = -19999 THEN pg_advisory_xact_lock(1) END FROM event WHERE id < -19990) e"
    );
    let waiting = Waiting::begin(&group, group.client(3), &pauses);
    run(&mut late, "ROLLBACK; SELECT pg_advisory_unlock(1)");
    let mut reader = waiting.ends_with("00000");
    assert_eq!(text(&mut reader, "current_setting('test.count')"), "1");

    let parallel = "SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0; SET min_parallel_table_scan_size = 0";
    for leader in ["on", "off"] {
        group.execute(1, "SELECT pg_replication_end_early_xids()");
        run(
            &mut reader,
            &format!("{parallel}; SET parallel_leader_participation = {leader}"),
        );
        let older = format!(
            "SELECT count(*) FROM event WHERE xmin::text::int8 < {horizon}::int8 % 4294967296"
        );
        let count: i64 = reader.query_one(&older, &[]).expect(&older).get(0);
        assert!([0, 20_000].contains(&count), "{count}");
        assert_eq!(text(&mut reader, HAS_READERS), "true");
    }
}

#[test]
fn ids_follow_the_values_of_a_sequence() {
    let table = format!("{EVENTS}; ALTER TABLE event ADD v int4");
    let group = whole("writers-order", 3, "", &table);
    group.execute(3, READS);
    let kinds = [ADD, "INSERT INTO event (v) VALUES (1), (2)"];
    everywhere(&group, 2, |nth, client| {
        (0..100).for_each(|_| run(client, kinds[nth / 3 % 2]));
    });
    let mut client = group.client(2);
    let share = "SELECT 100 * count(*) FILTER (WHERE falls) / count(*)
        FROM (SELECT age(xmin) > lag(age(xmin)) OVER (ORDER BY id) AS falls FROM event) e";
    // A home gives up on a session that a busy machine does not run.
    let share = number(&mut client, share);
    assert!(
        share < 2,
        "{share} % of the values have a lower id than the one before"
    );
    group.assert_identical();
}

#[test]
fn a_snapshot_lists_each_kind_of_writer() {
    let group = whole("writers-kinds", 3, "", &format!("{EVENTS}; {ADD}"));
    let (mut writer, mut reader) = (group.client(2), session(&group, 3, READS));
    for write in [
        "INSERT INTO event VALUES (-1)",
        "COPY event FROM PROGRAM 'echo -2'",
        "UPDATE event SET id = -3 WHERE id = -2",
        "WITH gone AS (DELETE FROM event WHERE id = -3) SELECT",
        "SELECT nextval('event_id_seq')",
        "SELECT lo_from_bytea(0, 'a')",
        "SELECT pg_logical_emit_message(true, 'a', 'b')",
        "CREATE TABLE made AS SELECT 1",
        "TRUNCATE made",
        "CREATE ROLE early",
        "DROP TABLE made",
    ] {
        run(&mut writer, &format!("BEGIN; {write}"));
        group.execute(1, "UPDATE event SET id = id WHERE id = 1");
        let listed = "SELECT count(*) FROM pg_snapshot_xip(pg_current_snapshot())";
        assert_eq!(number(&mut reader, listed), 1, "{write}");
        run(&mut writer, "COMMIT");
    }
    for maintenance in [
        "VACUUM ANALYZE event",
        "VACUUM FULL event",
        "CREATE INDEX CONCURRENTLY i ON event (id)",
        "REINDEX INDEX CONCURRENTLY i",
        "DROP INDEX CONCURRENTLY i",
        "CREATE DATABASE other",
        "DROP DATABASE other",
    ] {
        run(&mut writer, maintenance);
    }
    group.assert_identical();
}

#[test]
fn only_a_database_with_a_reader_pays_and_its_members_remember_that() {
    let group = whole(
        "writers-cost",
        3,
        "",
        &format!("{EVENTS}; CREATE ROLE plain"),
    );
    group.execute(1, "CREATE DATABASE other");
    let mut other = connect(&group, 2, "other");
    run(&mut other, EVENTS);
    assert_eq!(trips_for_id(&mut group.client(2)), 0);

    group.execute(3, READS);
    super::crash(&group, 2);
    group.start(2);
    let (mut client, mut other) = (group.client(2), connect(&group, 2, "other"));
    assert_eq!(text(&mut client, HAS_READERS), "true");
    assert_eq!(trips_for_id(&mut client), 1);
    assert_eq!(trips_for_id(&mut other), 0);
    let (_, status) = pgr(&group, &["status", &all_servers(&group, "app")], &[]);
    assert!(
        status.contains("database app has a reader") && !status.contains("database other has"),
        "{status}"
    );

    let end = "SELECT pg_replication_end_early_xids()";
    fails(&mut session(&group, 1, "SET ROLE plain"), end, "42501");
    group.execute(1, end);
    assert_eq!(text(&mut client, HAS_READERS), "false");
    assert_eq!(trips_for_id(&mut client), 0);
    group.execute(1, "ALTER DATABASE app SET replication_early_xids = on");
    assert_eq!(trips_for_id(&mut group.client(2)), 1);
}

#[test]
fn without_a_majority_the_first_reader_gets_the_floor() {
    let group = whole("writers-alone", 3, "", &format!("{EVENTS}; {ADD}"));
    let mut client = group.client(1);
    let id = text(&mut client, "SELECT xmin FROM event");
    [2, 3]
        .into_iter()
        .for_each(|member| super::crash(&group, member));
    let passes = format!("pg_snapshot_xmin(pg_current_snapshot())::xid::text::int8 > {id}");
    assert_eq!(text(&mut client, &passes), "false");
    [2, 3]
        .into_iter()
        .for_each(|member| group.start_quietly(member));
    [1, 2, 3]
        .into_iter()
        .for_each(|member| group.await_online(member));
    group.assert_identical();
}

#[test]
fn a_writer_of_another_member_has_a_backend_xid() {
    support::share_group();
    let group = three("writers-xid", EVENTS);
    let mut writer = session(
        &group,
        2,
        "SET application_name = writer; COMMIT; BEGIN; TABLE event",
    );
    let mut job = group.client(3);
    let shown = "SELECT backend_xid FROM pg_stat_activity WHERE application_name = 'writer'";
    assert_eq!(text(&mut job, shown), "");
    run(&mut writer, ADD);
    let lowest: u32 = text(&mut job, shown).parse().expect("an id");
    let own = text(&mut writer, "pg_current_xact_id()::xid");
    assert!(lowest <= own.parse().expect("an id") && lowest > 2);
    assert_eq!(text(&mut job, shown), own);
}

#[test]
fn the_views_omit_a_silent_member_only_when_its_writers_can_not_commit() {
    let group = whole("writers-silent", 3, "", EVENTS);
    group.allow_lost_locks();
    for writers in [
        "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND backend_type = 'client backend'",
        "SELECT count(*) FROM pg_locks WHERE relation = 'event'::regclass AND mode = 'RowExclusiveLock'",
    ] {
        group.await_online(3);
        let (mut optimist, mut job) = (group.optimist(3), group.client(2));
        run(&mut optimist, "BEGIN; INSERT INTO event VALUES (0)");
        let mut drawer = session(&group, 3, "BEGIN; SELECT nextval('event_id_seq')");
        let writer = open_writer(&group, 3);
        assert_eq!(number(&mut job, writers), 2);
        let coordinator = processes(&group.servers[2], "replication coordinator")[0];
        let silent = Stopped::new(coordinator);
        assert_eq!(number(&mut job, writers), 0);
        drop(silent);
        let has_gone_on = || {
            group
                .client(3)
                .batch_execute("SELECT nextval('event_id_seq')")
                .ok()
        };
        wait_for(TIMEOUT, has_gone_on).expect("a new fencing token");
        fails(
            &mut drawer,
            "INSERT INTO event VALUES (currval('event_id_seq')); COMMIT",
            "40001",
        );
        for mut writer in [writer, optimist] {
            assert!(writer.batch_execute("COMMIT").is_err(), "{writers}");
        }
    }
    assert_eq!(
        number(&mut group.client(2), "SELECT count(*) FROM event"),
        0
    );
}
