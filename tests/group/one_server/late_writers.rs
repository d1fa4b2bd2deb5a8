//! A SERIALIZABLE writer whose reads are outdated commits, unless it has a second conflict.

use super::{
    TABLE, Waiting, code, crash, fails, go_on, number, run, session, stop_at, three, whole,
};
use local_group::server::wait_for;
use postgres::Client;
use support::{TIMEOUT, TestGroup};

const LOG: &str = "CREATE TABLE log (id int4 PRIMARY KEY, v int8); CREATE INDEX by_v ON log (v);
    INSERT INTO log SELECT i, -i FROM generate_series(101, 1100) i; ANALYZE log;";
const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";
const READ_ONLY: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY";
const REPORT: &str = "INSERT INTO log SELECT 1, sum(v) FROM t";
const CHANGE: &str =
    "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE t SET v = v + 1 WHERE id = 1; COMMIT";
const LOOK: &str = "SELECT count(*) FROM log";
const CLEAR: &str = "DELETE FROM log WHERE id < 100";

fn group(name: &str) -> TestGroup {
    three(name, &format!("{TABLE} {LOG}"))
}

/// A session of member 1 whose report member 2 has outdated.
fn late(group: &TestGroup) -> Client {
    group.execute(1, CLEAR);
    let writer = session(group, 1, &format!("{BEGIN}; {REPORT}"));
    group.execute(2, CHANGE);
    writer
}

fn late_trips(client: &mut Client) -> i64 {
    let sql = "SELECT session_round_trips FROM pg_stat_replication_round_trips
        WHERE purpose = 'late commit'";
    number(client, sql)
}

#[test]
fn one_outdated_read_costs_two_round_trips_and_no_failure() {
    let group = group("late-passes");
    let mut writer = session(&group, 1, &format!("{BEGIN}; {REPORT}; COMMIT"));
    assert_eq!(late_trips(&mut writer), 0);
    let mut writer = late(&group);
    // Its own reads of what it writes are not in its way.
    run(&mut writer, "UPDATE log SET v = 7 WHERE id = 1; COMMIT");
    assert_eq!(late_trips(&mut writer), 3);

    // Nor are readers of other rows, or of other levels, or with an older snapshot.
    group.execute(1, CLEAR);
    let mut older = session(&group, 3, &format!("{READ_ONLY}; SELECT 1"));
    let mut writer = session(&group, 1, &format!("{BEGIN}; {REPORT}"));
    group.execute(2, CHANGE);
    group.execute(3, &format!("{BEGIN}; SELECT FROM log WHERE id = 2; COMMIT"));
    group.execute(
        3,
        &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {LOOK}; COMMIT"),
    );
    run(&mut older, "SELECT FROM log WHERE id = 1");
    run(&mut writer, "COMMIT");
    run(&mut older, &format!("{LOOK}; COMMIT"));
    group.assert_identical();
}

#[test]
fn a_large_late_writer_keeps_its_fragments_until_the_answers_come() {
    let group = group("late-large");
    let rows = "INSERT INTO log SELECT i, i FROM generate_series(2000, 150000) i";
    for (look, wanted, count) in [(LOOK, "40001", 1000), ("SELECT", "00000", 149_002)] {
        let mut writer = late(&group);
        run(&mut writer, rows);
        let open = "SELECT count(*) FROM pg_stat_replication_open_transactions";
        group.await_value(&group.servers[2], open, 1);
        group.execute(3, &format!("{BEGIN}; {look}; COMMIT"));
        fails(&mut writer, "COMMIT", wanted);
        group.await_value(&group.servers[2], open, 0);
        assert_eq!(number(&mut group.client(3), LOOK), count);
    }
    group.assert_identical();
}

#[test]
fn the_read_only_anomaly_on_three_members_fails_the_one_that_comes_last() {
    let parallel =
        "SET LOCAL debug_parallel_query = on; SET LOCAL parallel_leader_participation = off";
    let group = group("late-anomaly");
    let plan = format!("{READ_ONLY}; {parallel}; EXPLAIN (ANALYZE, FORMAT JSON) {LOOK}");
    let plan = format!("{:?}", group.client(3).simple_query(&plan).expect("a plan"));
    assert!(plan.contains("Workers Launched\\\": 1"), "{plan}");
    let forms = [
        (BEGIN, LOOK.into()),
        (READ_ONLY, LOOK.into()),
        (READ_ONLY, "SELECT FROM log WHERE id = 1".into()),
        (READ_ONLY, "SELECT min(id) FROM log".into()),
        (READ_ONLY, format!("{parallel}; {LOOK}")),
    ];
    for (begin, look) in forms {
        let mut writer = late(&group);
        group.execute(3, &format!("{begin}; {look}; ROLLBACK"));
        fails(&mut writer, "COMMIT", "40001");

        let mut writer = late(&group);
        let mut reader = session(&group, 3, &format!("{begin}; SELECT sum(v) FROM t"));
        run(&mut writer, "COMMIT");
        fails(&mut reader, &look, "40001");
    }

    // A reader that catches the error has learnt from it, and one with a cursor has seen its rows.
    let mut writer = late(&group);
    let mut catcher = session(&group, 3, &format!("{BEGIN}; SELECT FROM t; SAVEPOINT s"));
    let cursor = "DECLARE c CURSOR FOR SELECT id FROM log ORDER BY id; FETCH c";
    let mut fetcher = session(&group, 3, &format!("{BEGIN}; {cursor}"));
    run(&mut writer, "COMMIT");
    fails(&mut catcher, LOOK, "40001");
    fails(&mut catcher, "ROLLBACK TO s; COMMIT", "40001");
    fails(&mut fetcher, "COMMIT", "40001");
    group.assert_identical();
}

#[test]
fn a_reader_with_an_imported_snapshot_counts_like_any_other() {
    let group = group("late-import");
    for is_reader_first in [true, false] {
        let mut writer = late(&group);
        let mut exporter = session(&group, 2, READ_ONLY);
        let name = exporter.query_one("SELECT pg_export_snapshot()", &[]);
        let name: String = name.expect("an export").get(0);
        let import = format!("{READ_ONLY}; SET TRANSACTION SNAPSHOT '{name}'; {LOOK}; COMMIT");
        if is_reader_first {
            group.execute(3, &import);
            fails(&mut writer, "COMMIT", "40001");
        } else {
            run(&mut writer, "COMMIT");
            (2..=3).for_each(|member| fails(&mut group.client(member), &import, "40001"));
            fails(&mut exporter, LOOK, "40001");
        }
    }
}

#[test]
fn readers_wait_for_an_open_question_and_a_deferrable_one_never_fails() {
    let group = group("late-open");
    group.allow_lost_locks();
    let deferrable = format!("{READ_ONLY} DEFERRABLE");
    let mut writer = late(&group);
    let mut report = session(&group, 3, &format!("{deferrable}; SELECT 1"));
    fails(&mut writer, "COMMIT", "40001");
    run(&mut late(&group), "COMMIT");
    assert_eq!(number(&mut report, LOOK), 1000);
    run(&mut report, "COMMIT");

    // The late writer has passed, and member 3 does not show it yet.
    group.execute(1, "CREATE EXTENSION injection_points");
    let mut writer = late(&group);
    let point = "replication-commit-visible";
    run(&mut report, "SET replication_consistency = eventual");
    run(&mut writer, "SET LOCAL replication_consistency = eventual");
    stop_at(&group, 3, point, || run(&mut writer, "COMMIT"));
    fails(&mut report, &format!("{READ_ONLY}; {LOOK}"), "40001");
    run(&mut report, "ROLLBACK");
    let waits = std::thread::spawn(move || {
        run(&mut report, &deferrable);
        number(&mut report, LOOK)
    });
    let waiting = "SELECT count(*) FROM pg_stat_get_activity(NULL)
        WHERE wait_event = 'ReplicationApply' AND query LIKE '%FROM log%'";
    super::await_any(&mut super::watcher(&group, 3), waiting);
    go_on(&group, 3, point);
    assert_eq!(waits.join().expect("the report"), 1001);
}

#[test]
fn two_conflicts_in_a_row_fail_a_writer_in_either_order() {
    let group = group("late-twice");
    let copy = format!("{BEGIN}; SELECT FROM log WHERE id = 1; UPDATE t SET v = 0 WHERE id = 5");
    let report = "INSERT INTO log SELECT 1, v FROM t WHERE id = 1";
    for is_late_one_first in [true, false] {
        group.execute(1, CLEAR);
        let indexed = "SET enable_seqscan = off";
        let mut first = session(&group, 3, &format!("{indexed}; {copy}"));
        let mut second = session(&group, 1, &format!("{indexed}; {BEGIN}; {report}"));
        group.execute(2, &format!("{indexed}; {CHANGE}"));
        if is_late_one_first {
            std::mem::swap(&mut first, &mut second);
        }
        run(&mut first, "COMMIT");
        fails(&mut second, "COMMIT", "40001");
    }
}

#[test]
fn the_check_of_a_foreign_key_is_a_read() {
    let child = "CREATE TABLE child (id int4 REFERENCES log)";
    let group = three("late-parent", &format!("{TABLE} {LOG} {child}"));
    let mut writer = late(&group);
    group.execute(
        3,
        &format!("{BEGIN}; INSERT INTO child VALUES (101); COMMIT"),
    );
    group.execute(3, "DELETE FROM child");
    let outcome = writer.batch_execute("DELETE FROM log WHERE id = 101; COMMIT");
    assert_eq!(code(&outcome), "40001");
}

#[test]
fn a_prepared_transaction_is_never_late_and_its_reads_count_when_it_commits() {
    let configuration = "max_prepared_transactions = 2\n";
    let group = whole("late-prepared", 3, configuration, &format!("{TABLE} {LOG}"));
    fails(&mut late(&group), "PREPARE TRANSACTION 'late'", "40001");
    let prepare = "UPDATE log SET v = 0 WHERE id = 101; PREPARE TRANSACTION 'a'";
    group.execute(
        3,
        &format!("{BEGIN}; SELECT FROM log WHERE id = 1; {prepare}"),
    );
    let mut writer = session(&group, 1, &format!("{BEGIN}; SELECT sum(v) FROM t"));
    group.execute(2, CHANGE);
    group.execute(2, "COMMIT PREPARED 'a'");
    fails(
        &mut writer,
        "INSERT INTO log VALUES (1, 0); COMMIT",
        "40001",
    );

    // Its search stays protected if the index goes, and stays narrow after ANALYZE.
    let search = "SELECT FROM log WHERE v = 5; UPDATE t SET v = 0 WHERE id = 2";
    group.execute(3, &format!("{BEGIN}; {search}; PREPARE TRANSACTION 'b'"));
    group.execute(2, "ANALYZE log");
    let insert = |id, v| format!("{BEGIN}; INSERT INTO log VALUES ({id}, {v}); COMMIT");
    group.execute(1, &insert(2, 6));
    group.execute(2, "DROP INDEX CONCURRENTLY by_v");
    fails(&mut group.client(1), &insert(3, 5), "40001");
    group.execute(2, "COMMIT PREPARED 'b'");
    group.execute(1, &insert(3, 5));
    group.assert_identical();
}

#[test]
fn an_index_that_comes_or_goes_hides_no_conflict() {
    let group = three("late-index", &format!("{TABLE} CREATE TABLE bare (v int8)"));
    let search = "SET LOCAL enable_seqscan = off; SELECT FROM bare WHERE v = 5";
    for how in ["", "CONCURRENTLY"] {
        let mut reader = session(&group, 1, &format!("{BEGIN}; SELECT 1"));
        let skew = "SELECT FROM t WHERE id = 1; INSERT INTO bare VALUES (5)";
        group.execute(2, &format!("{BEGIN}; {skew}; COMMIT"));
        group.execute(2, "CREATE INDEX by_v ON bare (v)");
        run(&mut reader, search);
        let outcome = reader.batch_execute("UPDATE t SET v = 1 WHERE id = 1; COMMIT");
        assert_eq!(code(&outcome), "40001");

        let mut writer = session(&group, 1, &format!("{BEGIN}; SELECT sum(v) FROM t"));
        group.execute(2, CHANGE);
        group.execute(3, &format!("{READ_ONLY}; {search}; COMMIT"));
        group.execute(2, &format!("DROP INDEX {how} by_v"));
        fails(&mut writer, "INSERT INTO bare VALUES (5); COMMIT", "40001");
    }
}

#[test]
fn a_row_is_the_same_under_a_new_identity() {
    let group = group("late-identity");
    let indexed = "SET enable_seqscan = off";
    let by_b = "ALTER TABLE r REPLICA IDENTITY USING INDEX r_b";
    let keyed = "ALTER TABLE r ADD PRIMARY KEY (a)";
    let replaced = "ALTER TABLE r DROP CONSTRAINT r_pkey, ADD PRIMARY KEY (b)";
    for (before, change) in [
        ("", keyed),
        (keyed, by_b),
        (keyed, replaced),
        (&format!("{keyed}; {by_b}"), "DROP INDEX r_b"),
        (
            &format!("{keyed}; {by_b}"),
            "ALTER TABLE r REPLICA IDENTITY DEFAULT",
        ),
    ] {
        group.execute(
            1,
            &format!(
                "DROP TABLE IF EXISTS r; CREATE TABLE r (a int4 NOT NULL, b int4 NOT NULL, c int4, v int4);
                CREATE UNIQUE INDEX r_b ON r (b); CREATE INDEX ON r (c);
                INSERT INTO r VALUES (1, 2, 3, 0); {before}"
            ),
        );
        let mut writer = session(&group, 1, &format!("{BEGIN}; SELECT sum(v) FROM t"));
        group.execute(2, CHANGE);
        let mut reader = session(&group, 3, &format!("{indexed}; {READ_ONLY}; SELECT 1"));
        run(&mut writer, "UPDATE r SET v = 1; COMMIT");
        group.execute(2, change);
        let outcome = reader.batch_execute("SELECT v FROM r WHERE c = 3");
        assert_eq!(code(&outcome), "40001", "{before}; {change}");
    }
}

#[test]
fn an_index_of_the_transaction_itself_hides_no_conflict() {
    let group = three(
        "late-own",
        &format!("{TABLE} {LOG} CREATE TABLE bare (v int8)"),
    );
    // The lock gives it an id, which another commit puts below the end of its snapshot.
    let mut builder = session(&group, 1, &format!("{BEGIN}; LOCK log"));
    group.execute(1, CHANGE);
    run(&mut builder, "SELECT 1");
    let skew = "SELECT FROM t WHERE id = 1; INSERT INTO bare VALUES (5)";
    group.execute(2, &format!("{BEGIN}; {skew}; COMMIT"));
    let outcome = builder.batch_execute(
        "CREATE INDEX ON bare (v); SET LOCAL enable_seqscan = off; SELECT FROM bare WHERE v = 5;
        UPDATE t SET v = 1 WHERE id = 1; COMMIT",
    );
    assert_eq!(code(&outcome), "40001");
}

/// A table, a search of it, a schema change, and a write that the search would have found.
const RESHAPES: [(&str, &str, &str, &str); 6] = [
    (
        "CREATE TABLE r (a int4); CREATE INDEX r_a ON r (a)",
        "SAVEPOINT s; SELECT FROM r WHERE a = 7; ROLLBACK TO s",
        "DROP INDEX r_a",
        "INSERT INTO r VALUES (7)",
    ),
    (
        "CREATE TABLE r (a int4 PRIMARY KEY, b int4 NOT NULL UNIQUE)",
        "SAVEPOINT s; SELECT FROM r WHERE a = 7; ROLLBACK TO s",
        "ALTER TABLE r REPLICA IDENTITY USING INDEX r_b_key",
        "INSERT INTO r VALUES (7, 8)",
    ),
    // PostgreSQL 18.7 refuses this identity, but tables of earlier releases have it.
    (
        "CREATE TABLE r (a int4 UNIQUE); ALTER TABLE r ADD CONSTRAINT n NOT NULL a NOT VALID;
        DO $$ BEGIN ALTER TABLE r REPLICA IDENTITY USING INDEX r_a_key;
            EXCEPTION WHEN object_not_in_prerequisite_state THEN END $$",
        "SELECT FROM r WHERE a = 7",
        "ALTER TABLE r VALIDATE CONSTRAINT n",
        "INSERT INTO r VALUES (7)",
    ),
    (
        "CREATE TYPE k AS (x int4); CREATE TABLE r (id k PRIMARY KEY, a int4, v int4);
        CREATE INDEX ON r (a); INSERT INTO r VALUES (ROW(1), 7, 0)",
        "SAVEPOINT s; SELECT FROM r WHERE a = 7; ROLLBACK TO s",
        "ALTER TYPE k ADD ATTRIBUTE y int4",
        "UPDATE r SET v = 1",
    ),
    // The check of a foreign key needs no schema change to lose its keys.
    (
        "CREATE TABLE r (a int4 PRIMARY KEY); CREATE TABLE c (a int4 REFERENCES r);
        INSERT INTO r VALUES (7)",
        "SAVEPOINT s; SAVEPOINT u; INSERT INTO c VALUES (7); RELEASE u; ROLLBACK TO s",
        "SELECT",
        "DELETE FROM r",
    ),
    (
        "CREATE TABLE c (a int4 PRIMARY KEY); CREATE TABLE r (a int4 REFERENCES c);
        INSERT INTO c VALUES (7)",
        "SAVEPOINT s; DELETE FROM c; ROLLBACK TO s",
        "SELECT",
        "INSERT INTO r VALUES (7)",
    ),
];

#[test]
fn a_search_counts_although_its_keys_have_gone() {
    let group = group("late-reshaped");
    let begin = format!("SET enable_seqscan = off; {BEGIN}");
    let clear = "DROP TABLE IF EXISTS r, c; DROP TYPE IF EXISTS k";
    for (table, search, change, write) in RESHAPES {
        for is_searcher_first in [true, false] {
            group.execute(1, &format!("{clear}; {table}"));
            let searcher = session(&group, 2, &format!("{begin}; {search}"));
            group.execute(1, change);
            let writer = session(&group, 3, &format!("{begin}; SELECT FROM t WHERE id = 1"));
            let mut both = [
                (searcher, "UPDATE t SET v = v + 1 WHERE id = 1"),
                (writer, write),
            ];
            both.rotate_left(usize::from(!is_searcher_first));
            let ends = both.map(|(mut own, sql)| own.batch_execute(&format!("{sql}; COMMIT")));
            let codes = ends.each_ref().map(code);
            assert_eq!(codes, ["00000", "40001"], "{search}; {change}");
        }
    }
    group.assert_identical();
}

#[test]
fn a_parallel_worker_that_fails_has_read_its_rows() {
    let group = group("late-worker");
    let mut writer = late(&group);
    let parallel = "SET LOCAL debug_parallel_query = on; SAVEPOINT s";
    let mut reader = session(&group, 3, &format!("{READ_ONLY}; {parallel}"));
    let least = "SELECT (id || 'x')::int4 FROM log ORDER BY id LIMIT 1";
    fails(&mut reader, least, "22P02");
    run(&mut reader, "ROLLBACK TO s; COMMIT");
    fails(&mut writer, "COMMIT", "40001");
}

#[test]
fn a_snapshot_that_only_its_member_has_meets_only_the_late_writers_that_it_does_not_show() {
    let group = group("late-own-import");
    let export = |begin: &str| {
        let mut exporter = session(&group, 3, &format!("{begin}; SELECT FROM t"));
        group.execute(2, CHANGE);
        let name = exporter.query_one("SELECT pg_export_snapshot()", &[]);
        let name: String = name.expect("an export").get(0);
        assert!(name.ends_with("-0"), "{name}");
        let import = format!("{READ_ONLY}; SET TRANSACTION SNAPSHOT '{name}'; {LOOK}; COMMIT");
        (exporter, import)
    };
    run(&mut late(&group), "COMMIT");
    for begin in [READ_ONLY, &format!("{READ_ONLY} DEFERRABLE")] {
        let (_exporter, import) = export(begin);
        group.execute(3, &import);
    }
    let mut writer = late(&group);
    let (_exporter, import) = export(READ_ONLY);
    run(&mut writer, "COMMIT");
    fails(&mut group.client(3), &import, "40001");
}

#[test]
fn a_member_that_is_down_holds_up_only_the_late_writers_that_it_may_have_met() {
    let group = group("late-absent");
    group.allow_lost_locks();
    let mut writer = late(&group);
    group.execute(3, &format!("{READ_ONLY}; {LOOK}; COMMIT"));
    crash(&group, 3);
    fails(&mut writer, "COMMIT", "40001");
    let passes = || late(&group).batch_execute("COMMIT").ok();
    wait_for(TIMEOUT, passes).expect("a late writer passes without member 3");

    let mut writer = late(&group);
    group.start(3);
    group.execute(3, &format!("{READ_ONLY}; {LOOK}; COMMIT"));
    fails(&mut writer, "COMMIT", "40001");
    run(&mut late(&group), "COMMIT");
    group.assert_identical();
}

#[test]
fn a_session_that_keeps_failing_locks_no_table() {
    let group = group("late-unlocked");
    let mut writer = group.client(1);
    let locked = "BEGIN; LOCK t, log IN ROW EXCLUSIVE MODE NOWAIT; COMMIT";
    for _ in 0..6 {
        run(&mut writer, &format!("{BEGIN}; {LOOK}; {REPORT}"));
        group.execute(2, locked);
        group.execute(
            2,
            &format!("{BEGIN}; {LOOK}; UPDATE t SET v = v + 1; COMMIT"),
        );
        fails(&mut writer, "COMMIT", "40001");
    }
    // The writer that waits for a row of a late one goes on after its commit.
    let mut writer = late(&group);
    let waiting = Waiting::begin(&group, group.client(3), "INSERT INTO log VALUES (1, 0)");
    run(&mut writer, "COMMIT");
    waiting.ends_with("23505");
}
