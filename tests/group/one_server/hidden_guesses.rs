//! What a statement has got ahead of its use shows to no other session.

use super::trips::{AWAY, with_home};
use super::{Waiting, await_any, number, run, session, watcher};
use std::io::Write;
use support::TestGroup;

/// The trigger makes a statement wait at its first row, without any lock.
const STOP: &str =
    "CREATE EXTENSION injection_points; CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN PERFORM injection_points_run('row'); RETURN NEW; END $$;";

/// Runs `sql` away from the home, and `meanwhile` when its trigger has come to [`STOP`].
fn beside<T>(group: &TestGroup, sql: &str, meanwhile: impl FnOnce() -> T) -> T {
    std::thread::scope(|scope| {
        super::stop_at(group, AWAY, "row", || {
            drop(scope.spawn(|| group.execute(AWAY, sql)))
        });
        let result = meanwhile();
        super::go_on(group, AWAY, "row");
        result
    })
}

#[test]
fn a_version_from_a_sequence_never_goes_back() {
    let init = format!(
        "{STOP} CREATE TABLE doc (id int4 PRIMARY KEY, version bigserial, copy int8 GENERATED ALWAYS AS (version) STORED);
        INSERT INTO doc VALUES (1), (2), (3);
        CREATE TRIGGER a BEFORE UPDATE ON doc FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION stop();
        CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN NEW.version := nextval('doc_version_seq'); RETURN NEW; END $$;
        CREATE TRIGGER b BEFORE UPDATE OF id ON doc FOR EACH ROW EXECUTE FUNCTION bump()"
    );
    let group = with_home("hidden-versions", &init);
    let mut other = group.client(AWAY);
    for change in [
        "version = DEFAULT",
        "version = excluded.version",
        "id = excluded.id",
        "version = lastval()",
        "version = excluded.copy",
        "version = doc.version + 100 WHERE doc.version < excluded.version",
    ] {
        let upsert = format!(
            "INSERT INTO doc SELECT generate_series(1, 6) ON CONFLICT (id) DO UPDATE SET {change}"
        );
        let version = "SELECT version FROM doc WHERE id = 2";
        let before = beside(&group, &upsert, || {
            run(&mut other, "UPDATE doc SET version = DEFAULT WHERE id = 2");
            number(&mut other, version)
        });
        assert!(number(&mut other, version) > before, "{change}");
    }
}

#[test]
fn no_value_up_to_one_that_was_shown_is_handed_out_later() {
    let group = with_home(
        "hidden-last-value",
        "CREATE TABLE event (id bigserial PRIMARY KEY, body text)",
    );
    for home in [1, 3] {
        let mut loader = group.client(AWAY);
        let mut copy = loader
            .copy_in("COPY event (body) FROM STDIN")
            .expect("COPY");
        (0..3000).for_each(|n| writeln!(copy, "{n}").expect("a row"));
        copy.flush().expect("the rows");
        // COPY stores a thousand rows at a time.
        let progress = "SELECT count(*) FROM pg_stat_progress_copy WHERE tuples_processed > 1000";
        await_any(&mut watcher(&group, AWAY), progress);
        let shown = number(&mut group.client(3), "SELECT last_value FROM event_id_seq");
        group.keep_locks_on(home);
        copy.finish().expect("COPY");
        for member in [AWAY, 1] {
            let next = number(&mut group.client(member), "nextval('event_id_seq')");
            assert!(
                next > shown,
                "{next} after {shown}, with the home on {home}"
            );
        }
    }
    group.keep_locks_on(1);
}

#[test]
fn an_update_of_several_rows_keeps_its_place_in_the_queue() {
    let init = "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0), (2, 0); ANALYZE t";
    let group = with_home("hidden-place", init);
    let mut holder = session(&group, 1, "BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE");
    let all = "BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE t SET v = 1; COMMIT";
    let early = Waiting::begin(&group, group.client(AWAY), all);
    let late = Waiting::begin(&group, group.client(3), "UPDATE t SET v = 2 WHERE id = 1");
    run(&mut holder, "COMMIT");
    early.ends_with("00000");
    late.ends_with("00000");
    assert_eq!(number(&mut holder, "SELECT sum(v) FROM t"), 3);
}

#[test]
fn a_claim_locks_no_more_jobs_than_it_reads() {
    let init = format!(
        "{STOP} CREATE TABLE job (id int4 PRIMARY KEY, done bool); INSERT INTO job SELECT generate_series(1, 100), false; ANALYZE job;
        CREATE TRIGGER a AFTER UPDATE ON job FOR EACH ROW EXECUTE FUNCTION stop()"
    );
    let group = with_home("hidden-claims", &init);
    let free = "SELECT id FROM job WHERE NOT done ORDER BY id FOR UPDATE SKIP LOCKED";
    let claim = "UPDATE job SET done = true WHERE id =";
    for (nth, sql) in (1..).zip([
        format!("WITH free AS ({free}) {claim} (TABLE free LIMIT 1)"),
        format!("WITH free AS ({free} LIMIT 50) {claim} (TABLE free LIMIT 1)"),
        format!("WITH a AS ({free}), b AS MATERIALIZED (TABLE a) {claim} (TABLE b LIMIT 1)"),
        format!("{claim} (SELECT id FROM ({free} LIMIT 50) s LIMIT 1)"),
        format!("WITH free AS ({free}) {claim} 5 AND id IN (TABLE free)"),
        format!("WITH free AS ({free}) {claim} 6 AND EXISTS (TABLE free)"),
    ]) {
        let next = beside(&group, &sql, || {
            number(&mut group.client(3), &format!("{free} LIMIT 1"))
        });
        assert_eq!(next, nth + 1, "{sql}");
    }
}

#[test]
fn a_guess_does_not_copy_the_array_of_which_a_statement_uses_one_element() {
    let init = "CREATE TABLE t (id int4 PRIMARY KEY, g int4, v int4); CREATE INDEX ON t (g);
        INSERT INTO t SELECT i, i / 3, 0 FROM generate_series(1, 3000) i; ANALYZE t;
        CREATE TABLE used (bytes int8); CREATE FUNCTION measure() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN INSERT INTO used SELECT sum(total_bytes) FROM pg_backend_memory_contexts; RETURN NULL; END $$;
        CREATE TRIGGER a AFTER UPDATE ON t EXECUTE FUNCTION measure()";
    let group = with_home("hidden-array", init);
    let job = "SET plan_cache_mode = force_generic_plan;
        DO $$ DECLARE a text[] := ARRAY(SELECT generate_series(1, 1000000)); k text; BEGIN a[1] := 1; k := a[2];
            UPDATE t SET v = 1 WHERE g = k::int4; UPDATE t SET v = 1 WHERE g = a[3]::int4; END $$";
    let mut client = session(&group, AWAY, job);
    let more = number(&mut client, "SELECT max(bytes) - min(bytes) FROM used");
    assert!(more < 4 << 20, "{more} bytes");
}
