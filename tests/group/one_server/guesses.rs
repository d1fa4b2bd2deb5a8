//! Away from its locks, a statement does what it does on one server. Nobody can tell that its locks
//! were guessed.

use super::trips::{AWAY, trips, with_home};
use super::{TABLE, Waiting, await_any, code, fails, number, run, session, text};
use postgres::{Client, NoTls, SimpleQueryMessage};
use std::io::Write;
use std::sync::{Arc, Mutex};
use support::stock::stock;

/// The rows, notices and errors of statements, each sent by itself in one new session.
fn transcript(url: &str, statements: &[&str]) -> (Vec<String>, Client) {
    let heard = Arc::new(Mutex::new(Vec::new()));
    let note = {
        let heard = Arc::clone(&heard);
        move |line: String| heard.lock().expect("no panic").push(line)
    };
    let mut config: postgres::Config = url.parse().expect("a connection string");
    let on_notice = note.clone();
    config.notice_callback(move |notice| on_notice(notice.to_string()));
    let mut client = config.connect(NoTls).expect("a session");
    for sql in statements {
        match client.simple_query(sql) {
            Ok(answer) => answer.iter().for_each(|message| match message {
                SimpleQueryMessage::Row(row) => {
                    note(format!(
                        "{:?}",
                        Vec::from_iter((0..row.len()).map(|i| row.get(i)))
                    ));
                }
                SimpleQueryMessage::CommandComplete(count) => note(format!("{sql}: {count}")),
                _ => {}
            }),
            Err(error) => {
                let e = error.as_db_error().expect("the session lives");
                note(format!("{sql}: {e} {:?} {:?}", e.code(), e.position()));
            }
        }
    }
    let lines = heard.lock().expect("no panic").clone();
    (lines, client)
}

/// Runs each script on one server and on a member that holds no locks, after `init`.
fn assert_as_on_one_server(name: &str, init: &str, scripts: &[&[&str]]) {
    let group = with_home(name, init);
    let reference = stock(&group, "", init);
    let member = group.member(AWAY).expect("member").url("app");
    for script in scripts {
        let (wanted, _) = transcript(&reference.0.url("postgres"), script);
        let (found, _) = transcript(&member, script);
        assert_eq!(found, wanted);
    }
    assert!(group.row_trips(AWAY) > 0);
    let log = group.member(AWAY).expect("member").log_tail(10_000);
    assert!(!log.contains("panic at"), "{log}");
    group.assert_identical();
}

#[test]
fn expressions_run_once_and_in_order() {
    let init = "CREATE SEQUENCE s;
        CREATE TABLE places (id int8 PRIMARY KEY, g int4, place int8);
        CREATE FUNCTION label() RETURNS text LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN 'INV-' || currval('s'); END $$;
        CREATE TABLE invoices (id int8 PRIMARY KEY DEFAULT nextval('s'), label text DEFAULT label(), amount int4);
        CREATE TABLE chain (id int4 PRIMARY KEY, previous text DEFAULT current_setting('my.last'));
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN PERFORM set_config('my.last', NEW.id::text, false); RETURN NEW; END $$;
        CREATE TRIGGER note BEFORE INSERT ON chain FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TABLE codes (id int4 PRIMARY KEY, code text);
        CREATE FUNCTION unused(c text) RETURNS bool LANGUAGE plpgsql AS
            'BEGIN RETURN NOT EXISTS (SELECT FROM public.codes WHERE code = c); END';
        CREATE DOMAIN fresh AS text CHECK (unused(VALUE)); ALTER TABLE codes ALTER code TYPE fresh;
        CREATE FUNCTION rows_so_far(int8, int4) RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM places); END';
        CREATE AGGREGATE so_far(int4) (SFUNC = rows_so_far, STYPE = int8);
        CREATE TABLE t (id int4 PRIMARY KEY, v text); INSERT INTO t VALUES (1, '1'), (2, '2'), (3, 'x');
        CREATE FUNCTION step(c refcursor) RETURNS int4 LANGUAGE plpgsql AS $$ DECLARE i int4;
            BEGIN FETCH c INTO i; UPDATE t SET v = v WHERE id = i; RAISE NOTICE '%', i; RETURN i; END $$;";
    assert_as_on_one_server(
        "guesses-order",
        init,
        &[
            &[
                "INSERT INTO places SELECT nextval('s'), g, row_number() OVER (ORDER BY g DESC) FROM generate_series(1, 3) g RETURNING *",
            ],
            &[
                "INSERT INTO places SELECT -g, g, so_far(g) OVER (ORDER BY g) FROM generate_series(1, 3) g RETURNING *",
            ],
            &[
                "INSERT INTO invoices (amount) VALUES (5) RETURNING *",
                "INSERT INTO invoices (amount) SELECT generate_series(1, 3) RETURNING *",
            ],
            &[
                "SET my.last = 0",
                "INSERT INTO chain (id) VALUES (1), (2), (3) RETURNING *",
            ],
            &["INSERT INTO codes VALUES (1, 'a'), (2, 'a')", "TABLE codes"],
            &["UPDATE places SET g = 0 WHERE EXISTS (SELECT FROM t WHERE v::int4 > 0 FOR UPDATE)"],
            &[
                "BEGIN",
                "DECLARE c CURSOR FOR SELECT v::int4 FROM t FOR UPDATE",
                "FETCH 0 c",
                "FETCH 1 c",
                "COMMIT",
            ],
            &["WITH gone AS (DELETE FROM t RETURNING *) INSERT INTO t SELECT id + 1, v FROM gone"],
            &[
                "DECLARE c CURSOR WITH HOLD FOR SELECT id FROM t ORDER BY id",
                "SELECT step('c')",
                "SELECT step('c')",
                "SELECT step('c')",
            ],
            &[
                "INSERT INTO invoices (amount) SELECT 1 / (50 - g) FROM generate_series(1, 99) g",
                "SELECT currval('s'), nextval('s')",
            ],
        ],
    );
}

#[test]
fn a_guess_leaves_no_trace() {
    let init = format!(
        "{TABLE} CREATE TABLE c (id int4 PRIMARY KEY, t int4 REFERENCES t, words tsquery);
        CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''stop at %'', NEW.id; END';
        CREATE TRIGGER stop BEFORE UPDATE ON t FOR EACH ROW WHEN (NEW.v = -1) EXECUTE FUNCTION stop();
        CREATE FUNCTION loud(int4, int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS
            'BEGIN PERFORM nextval(''calls''); RETURN btint4cmp($1, $2); END';
        CREATE TEMPORARY SEQUENCE calls;
        CREATE OPERATOR CLASS loud FOR TYPE int4 USING btree AS
            OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 loud(int4, int4);
        CREATE TABLE u (id int4 PRIMARY KEY, k int4, v int4); INSERT INTO u SELECT g, g FROM generate_series(1, 9) g;
        CREATE INDEX ON u (k loud); DROP SEQUENCE calls;"
    );
    let scans = "SELECT relname, seq_scan, seq_tup_read, idx_scan, idx_tup_fetch FROM pg_stat_xact_user_tables
        WHERE relname IN ('c', 't') ORDER BY 1";
    assert_as_on_one_server(
        "guesses-traces",
        &init,
        &[
            // An error of a later row, and a notice of a built-in function.
            &["UPDATE t SET v = CASE id WHEN 2 THEN -1 ELSE 1 / (5 - id) END"],
            &["SELECT id FROM t WHERE 1 / (5 - id) >= 0 LIMIT 2 FOR UPDATE SKIP LOCKED"],
            &[
                "INSERT INTO c SELECT g, g, plainto_tsquery('english', repeat('the ', g)) FROM generate_series(1, 3) g",
            ],
            // Statistics, and the numbers of commands.
            &[
                "BEGIN",
                "UPDATE t SET v = 1",
                "DELETE FROM c",
                scans,
                "SELECT DISTINCT cmin::text FROM t",
                "ROLLBACK",
            ],
            // Functions of an operator class.
            &[
                "CREATE TEMPORARY SEQUENCE calls",
                "SET enable_seqscan = off",
                "DELETE FROM u WHERE k < 5",
                "SELECT nextval('calls')",
            ],
            // A schema change.
            &[
                "CREATE TABLE nowhere.n (i int4)",
                "CREATE TABLE IF NOT EXISTS nowhere.n (i int4)",
                "SET search_path = ''",
                "CREATE TABLE n (i int4)",
            ],
        ],
    );
}

#[test]
fn a_guess_wastes_no_sequence_and_does_no_work_that_the_statement_spares() {
    let init = "CREATE TABLE t (id int4 PRIMARY KEY, n int8, v text);
        INSERT INTO t SELECT i, CASE i WHEN 1 THEN 1 ELSE 1e12 END FROM generate_series(1, 20) i;
        CREATE TABLE u AS SELECT id FROM t; ANALYZE t, u;
        CREATE SEQUENCE ring MAXVALUE 1000 CYCLE;
        CREATE TABLE r (id int4 PRIMARY KEY, n int4 DEFAULT nextval('ring'));
        CREATE FUNCTION told(i int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql
            AS $$BEGIN RAISE NOTICE 'hashes %', i; RETURN i; END$$;
        CREATE OPERATOR === (leftarg = int4, rightarg = int4, function = int4eq, commutator = ===, hashes);
        CREATE OPERATOR CLASS telling FOR TYPE int4 USING hash AS OPERATOR 1 ===, FUNCTION 1 told(int4);
        CREATE FUNCTION same(a int4, b int4) RETURNS bool IMMUTABLE STRICT LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_lock(a); RETURN a = b; END';
        CREATE OPERATOR =?= (leftarg = int4, rightarg = int4, function = same, hashes);
        CREATE OPERATOR !?= (leftarg = int4, rightarg = int4, function = int4ne, negator = =?=);
        CREATE OPERATOR CLASS locking FOR TYPE int4 USING hash AS OPERATOR 1 =?=, FUNCTION 1 hashint4(int4);";
    let sets = "t, LATERAL generate_series(1, n) g";
    let early_end = [
        "SET statement_timeout = '100s'; SET enable_indexscan = off",
        &format!("SELECT id, g FROM {sets} LIMIT 1 FOR UPDATE OF t SKIP LOCKED"),
        &format!("WITH c AS (SELECT id FROM {sets} FOR UPDATE OF t) SELECT EXISTS (SELECT FROM c)"),
        // Only the error at its first row spares this one the set of the second.
        &format!("UPDATE t a SET id = 2 FROM {sets} WHERE a.id = t.id AND g = 1"),
    ];
    let sequences = [
        "COPY r (id) FROM PROGRAM 'seq 300'",
        "INSERT INTO r (id) SELECT generate_series(301, 900)",
        "INSERT INTO r (id) SELECT CASE i WHEN 904 THEN 1 ELSE i END FROM generate_series(901, 1201) i",
        "SELECT nextval('ring'), sum(n) FROM r",
    ];
    let functions = [
        "SET enable_nestloop = off; SET enable_mergejoin = off",
        "UPDATE t SET v = '' FROM u WHERE t.id === u.id",
        "UPDATE t SET id = 20 WHERE id !?= ALL ('{11,12,13,14,15,16,17,18,19}')",
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'",
        "SET search_path = pg_temp, public",
        "UPDATE t SET v = CASE id WHEN 2 THEN left(current_schema, 7) END",
    ];
    assert_as_on_one_server(
        "guesses-bounds",
        init,
        &[&early_end, &sequences, &functions],
    );
}

#[test]
fn a_guess_works_wherever_a_statement_can_run() {
    let init = format!(
        "{TABLE} CREATE TABLE d (id int4 PRIMARY KEY);
        CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE t SET v = v + 1; RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER bump AFTER INSERT ON d INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION bump();
        CREATE TYPE mood AS ENUM ('ok');
        CREATE FUNCTION told(mood) RETURNS json LANGUAGE plpgsql AS 'BEGIN RETURN to_json(nextval(''calls'')); END';
        CREATE CAST (mood AS json) WITH FUNCTION told(mood);
        CREATE TABLE j (id int4 PRIMARY KEY, doc jsonb);
        CREATE TABLE e (id serial PRIMARY KEY, v int4);
        CREATE FUNCTION widen() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN ALTER SEQUENCE e_id_seq INCREMENT 10; RETURN NEW; END';
        CREATE TRIGGER widen BEFORE INSERT ON e FOR EACH ROW WHEN (NEW.v = 3) EXECUTE FUNCTION widen();"
    );
    assert_as_on_one_server(
        "guesses-places",
        &init,
        &[
            // A cursor that outlives the savepoint in which it has failed.
            &[
                "BEGIN",
                "DECLARE c CURSOR FOR SELECT id FROM (SELECT id FROM t ORDER BY id LIMIT 5 FOR UPDATE SKIP LOCKED) a WHERE 1 / (id - 3) < 9",
                "DECLARE other CURSOR FOR SELECT id FROM t WHERE id > 5 ORDER BY id FOR UPDATE",
                "SAVEPOINT s",
                "FETCH ALL c",
                "ROLLBACK TO s",
                "FETCH 4 other",
                "COMMIT",
            ],
            &[
                "BEGIN",
                "INSERT INTO d VALUES (1)",
                "COMMIT",
                "SELECT sum(v) FROM t",
            ],
            &[
                "SET exit_on_error = on",
                "SELECT id FROM t WHERE 10 / (id - 5) <> 77 LIMIT 1 FOR UPDATE SKIP LOCKED",
            ],
            // This aggregate is marked immutable, but calls casts.
            &[
                "CREATE TEMPORARY SEQUENCE calls",
                "INSERT INTO j SELECT id, jsonb_object_agg('k', 'ok'::mood) FROM t GROUP BY id",
                "SELECT nextval('calls')",
            ],
            &["INSERT INTO e (v) SELECT generate_series(1, 8) RETURNING id"],
            // A second candidate would take years to find.
            &[
                "SELECT id FROM t, LATERAL (SELECT generate_series(1, 1e15::int8 + id) AS n) s WHERE n::text = '1' LIMIT 1 FOR UPDATE OF t SKIP LOCKED",
                "SET enable_mergejoin = off; SET enable_hashjoin = off",
                "SELECT t.id FROM t a, LATERAL (SELECT generate_series(1, 1e15::int8 + a.id) AS n) s JOIN t ON t.id = n WHERE a.id = 1 LIMIT 1 FOR UPDATE OF t SKIP LOCKED",
            ],
        ],
    );
}

#[test]
fn a_guess_is_no_read_of_a_serializable_transaction() {
    support::share_group();
    let group = with_home("guesses-reads", TABLE);
    let begin = "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off;
        SET enable_material = off; BEGIN ISOLATION LEVEL SERIALIZABLE";
    let mut worker = session(&group, AWAY, begin);
    // The statement looks up two rows. The guess offers all three as candidates.
    let claim = "SELECT FROM (VALUES (1), (2), (9)) v (i) JOIN t ON id = i LIMIT 2 FOR UPDATE OF t SKIP LOCKED";
    run(&mut worker, claim);
    assert_eq!(trips(&mut worker), 1);
    let mut rival = session(&group, 3, begin);
    run(&mut rival, "UPDATE t SET v = 1 WHERE id = 9; COMMIT");
    run(&mut worker, "UPDATE t SET v = 1 WHERE id = 1; COMMIT");
}

#[test]
fn copy_reports_its_progress_after_a_guess_and_leaves_no_gap() {
    support::share_group();
    let group = with_home(
        "guesses-copy",
        "CREATE TABLE e (id serial PRIMARY KEY, v int4)",
    );
    let (mut client, mut watcher) = (group.client(AWAY), group.client(AWAY));
    run(&mut client, "SELECT nextval('e_id_seq')");
    for (count, next) in [(20, 22), (3000, 3023)] {
        let mut rows = client.copy_in("COPY e (v) FROM STDIN").expect("COPY");
        (0..count).for_each(|v| writeln!(rows, "{v}").expect("a row"));
        rows.flush().expect("the rows");
        // COPY stores a thousand rows at a time.
        if count > 1000 {
            let past = "SELECT count(*) FROM pg_stat_progress_copy WHERE tuples_processed > 1000";
            await_any(&mut watcher, past);
        }
        rows.finish().expect("COPY");
        assert_eq!(number(&mut client, "SELECT nextval('e_id_seq')"), next);
    }
}

#[test]
fn a_cancel_within_a_guess_ends_the_statement() {
    let group = with_home("guesses-cancel", TABLE);
    // The first row is found at once. The planner takes the search for the next one for short.
    let sql = "UPDATE t SET v = 1 FROM (SELECT generate_series(id, id * 1e15::int8) AS n FROM t WHERE id = 1) s
        WHERE n = 1 AND id = 1";
    let (mut client, mut watcher) = (group.client(AWAY), group.client(AWAY));
    let pid = number(&mut client, "SELECT pg_backend_pid()");
    std::thread::scope(|scope| {
        scope.spawn(|| fails(&mut client, sql, "57014"));
        let has_begun =
            format!("SELECT count(*) FROM pg_locks WHERE pid = {pid} AND relation = 't'::regclass");
        await_any(&mut watcher, &has_begun);
        run(&mut watcher, &format!("SELECT pg_cancel_backend({pid})"));
    });
    run(&mut client, "UPDATE t SET v = 2");
    assert_eq!(number(&mut group.client(1), "SELECT sum(v) FROM t"), 20);
}

#[test]
fn a_trigger_may_wait_for_another_session_that_needs_a_later_row() {
    let group = with_home("guesses-dblink", TABLE);
    let home = group.member(1).expect("member").url("app");
    group.execute(
        1,
        &format!(
            "CREATE EXTENSION dblink;
             CREATE FUNCTION ahead() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
                PERFORM dblink_exec('{home}', 'UPDATE t SET v = 100 WHERE id = 9'); RETURN NEW; END$$;
             CREATE TRIGGER ahead BEFORE UPDATE ON t FOR EACH ROW WHEN (OLD.id = 2) EXECUTE FUNCTION ahead()"
        ),
    );
    let mut client = session(&group, AWAY, "SET statement_timeout = '100s'");
    run(&mut client, "UPDATE t SET v = v + 1");
    let sums = "SELECT sum(v) || ' ' || max(v) FROM t";
    assert_eq!(text(&mut group.client(3), sums), "110 101");
    assert!(group.row_trips(AWAY) > 0);
}

#[test]
fn values_that_were_drawn_ahead_do_not_change_what_another_session_gets_or_sets() {
    let group = with_home("guesses-set", "CREATE EXTENSION dblink");
    let home = group.member(1).expect("member").url("app");
    let mut client = session(&group, AWAY, "SET statement_timeout = '100s'");
    run(
        &mut client,
        &format!(
            "CREATE TABLE e (id serial, v int4); CREATE TABLE few (id smallserial, v int4);
             ALTER SEQUENCE few_id_seq MAXVALUE 200;
             CREATE FUNCTION beside() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
                PERFORM FROM dblink('{home} options=-creplication_consistency=after', TG_ARGV[0]) r(n int8);
                RETURN NEW; END$$;
             CREATE TRIGGER b BEFORE INSERT ON e FOR EACH ROW WHEN (NEW.v = 20)
                EXECUTE FUNCTION beside('SELECT setval(''e_id_seq'', 1000)');
             CREATE TRIGGER b BEFORE INSERT ON few FOR EACH ROW WHEN (NEW.v = 20)
                EXECUTE FUNCTION beside('SELECT nextval(''few_id_seq'')')"
        ),
    );
    for (table, wanted) in [("e", "1001 1010"), ("few", "22 31")] {
        for fill in [
            format!("COPY {table} (v) FROM PROGRAM 'seq 30'"),
            format!("INSERT INTO {table} (v) SELECT generate_series(1, 30)"),
        ] {
            run(&mut client, &format!("TRUNCATE {table} RESTART IDENTITY"));
            run(&mut client, &fill);
            let ids = format!("SELECT min(id) || ' ' || max(id) FROM {table} WHERE v > 20");
            assert_eq!(text(&mut client, &ids), wanted, "{fill}");
        }
    }
    assert!(group.row_trips(AWAY) > 0);
    group.assert_identical();
}

#[test]
fn skip_locked_follows_a_row_that_has_changed() {
    support::share_group();
    let group = with_home("guesses-follows", TABLE);
    let mut gate = session(&group, 3, "SELECT pg_advisory_lock(1)");
    // A stable function may wait, so the rows change after the statement's snapshot.
    run(
        &mut gate,
        "CREATE FUNCTION pause() RETURNS int4 STABLE LANGUAGE plpgsql AS
            'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN 3; END';
        CREATE TABLE claimed (id int4, v int8)",
    );
    let claim = "BEGIN; INSERT INTO claimed SELECT * FROM
        (SELECT * FROM t WHERE v < 5 ORDER BY id LIMIT (SELECT pause()) FOR UPDATE SKIP LOCKED) j";
    let waiting = Waiting::begin(&group, group.client(AWAY), claim);
    run(&mut gate, "UPDATE t SET v = id * 2 WHERE id < 5");
    run(&mut gate, "SELECT pg_advisory_unlock(1)");
    let mut worker = waiting.ends_with("00000");
    let rows = "SELECT string_agg(id || ':' || v, ' ' ORDER BY id) FROM claimed";
    assert_eq!(text(&mut worker, rows), "1:2 2:4 5:0");
    // As on one server, it keeps the rows that no longer match, and has no others.
    let free = "SELECT array_agg(id) FROM (SELECT id FROM t ORDER BY id FOR UPDATE SKIP LOCKED) f";
    assert_eq!(text(&mut gate, free), "{6,7,8,9,10}");
}

#[test]
fn do_nothing_never_passes_a_delete_that_commits_meanwhile() {
    support::share_group();
    let group = with_home("guesses-duplicate", TABLE);
    let (mut deleter, mut inserter) = (group.client(3), group.client(AWAY));
    for round in 0..150 {
        let rows = ["(1)", "(1), (2)", "(2), (1)"][round % 3];
        let insert = format!("INSERT INTO t VALUES {rows} ON CONFLICT DO NOTHING");
        run(&mut deleter, "BEGIN; DELETE FROM t WHERE id = 1");
        std::thread::scope(|scope| {
            let inserted = scope.spawn(|| inserter.batch_execute(&insert));
            run(&mut deleter, "COMMIT");
            assert_eq!(code(&inserted.join().expect("a session")), "00000");
        });
        let found = number(&mut deleter, "SELECT count(*) FROM t WHERE id = 1");
        assert_eq!(found, 1, "round {round}");
    }
}

#[test]
fn an_upsert_with_one_snapshot_waits_for_the_writers_of_its_duplicate_first() {
    support::share_group();
    let group = with_home("guesses-conflict", TABLE);
    let level = "SET default_transaction_isolation = 'repeatable read'";
    let upsert = |rows: &str| {
        format!("INSERT INTO t VALUES {rows} ON CONFLICT (id) DO UPDATE SET v = t.v + 1")
    };
    for (hold, rows, outcome) in [
        ("DELETE FROM t WHERE id = 1", "(1)", "00000"),
        ("DELETE FROM t WHERE id = 3", "(2), (3), (4)", "00000"),
        ("UPDATE t SET id = 55 WHERE id = 5", "(5)", "00000"),
        ("SELECT FROM t WHERE id = 6 FOR UPDATE", "(6)", "00000"),
        ("UPDATE t SET v = 9 WHERE id = 7", "(7)", "40001"),
    ] {
        let mut holder = session(&group, 3, &format!("BEGIN; {hold}"));
        let waiting = Waiting::begin(&group, session(&group, AWAY, level), &upsert(rows));
        run(&mut holder, "COMMIT");
        waiting.ends_with(outcome);
    }
    let mut client = session(&group, AWAY, &format!("{level}; COMMIT; BEGIN"));
    let values = "SELECT array_agg(v ORDER BY id) FROM t WHERE id < 8";
    assert_eq!(text(&mut client, values), "{0,1,0,1,0,1,9}");
    run(&mut client, &upsert("(1)"));
    run(&mut client, &upsert("(2), (3), (4), (99)"));
    assert_eq!(trips(&mut client), 2);
}

#[test]
fn an_upsert_waits_for_a_key_although_a_trigger_has_changed_another() {
    support::share_group();
    let init = "CREATE TABLE k (id int4 PRIMARY KEY, name text UNIQUE);
        CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.name = upper(NEW.name); RETURN NEW; END';
        CREATE TRIGGER shift BEFORE INSERT ON k FOR EACH ROW EXECUTE FUNCTION shift();";
    let group = with_home("guesses-upsert", init);
    let mut holder = session(&group, 3, "BEGIN; INSERT INTO k VALUES (1, 'x')");
    let upsert = "INSERT INTO k VALUES (1, 'a'), (2, 'b') ON CONFLICT DO NOTHING";
    let waiting = Waiting::begin(&group, group.client(AWAY), upsert);
    run(&mut holder, "COMMIT");
    let names = "SELECT string_agg(name, '' ORDER BY id) FROM k";
    assert_eq!(text(&mut waiting.ends_with("00000"), names), "XB");
}

#[test]
fn a_duplicate_before_a_busy_row_fails_without_a_wait() {
    support::share_group();
    let init = "CREATE TABLE k (id int4 PRIMARY KEY, code int4);
        CREATE INDEX ON k (code, id); ALTER TABLE k ADD UNIQUE NULLS NOT DISTINCT (code);
        INSERT INTO k SELECT g, g FROM generate_series(1, 6) g";
    let group = with_home("early-duplicate", init);
    let mut holder = session(&group, 1, "BEGIN; SELECT FROM k WHERE id = 6 FOR UPDATE");
    let mut client = session(&group, AWAY, "SET lock_timeout = '20s'");
    for change in ["id = id - 1", "id = id + 1", "code = 1"] {
        fails(
            &mut client,
            &format!("UPDATE k SET {change} WHERE id + 0 > 2"),
            "23505",
        );
    }
    run(&mut holder, "COMMIT");
    // These make no duplicate, so they hold no row while they wait.
    for change in [
        "code - 1",
        "code + 100 FROM (VALUES (1), (2))",
        "random(1000, 2000000000)",
    ] {
        run(&mut holder, "BEGIN; SELECT FROM k WHERE id = 6 FOR UPDATE");
        let update = format!("UPDATE k SET code = {change}");
        let waiting = Waiting::begin(&group, group.client(AWAY), &update);
        run(&mut holder, "SELECT FROM k FOR UPDATE NOWAIT; COMMIT");
        waiting.ends_with("00000");
    }
}

#[test]
fn equal_statements_wait_for_each_other_in_any_order_of_rows() {
    support::share_group();
    let init = "CREATE TABLE note (id int4 PRIMARY KEY, seen int4, code int4 UNIQUE);
        CREATE FUNCTION one() RETURNS int4 LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'";
    let group = with_home("equal-statements", init);
    let mut home = group.client(1);
    // Each member stores its own open row before the others, so 2 and 3 have opposite orders.
    let mut race = |statement: &str| {
        run(&mut home, "TRUNCATE note");
        let insert = |id| format!("BEGIN; INSERT INTO note VALUES ({id}, 0)");
        let mut open = [2, 3].map(|member| session(&group, member, &insert(member)));
        run(&mut home, &format!("{}; COMMIT", insert(1)));
        open.iter_mut().for_each(|client| run(client, "TABLE note"));
        open.iter_mut().for_each(|client| run(client, "COMMIT"));
        let order = "SELECT string_agg(id::text, '') FROM note";
        assert_eq!(open.each_mut().map(|c| text(c, order)), ["213", "312"]);
        run(&mut home, "BEGIN; SELECT FROM note WHERE id = 1 FOR UPDATE");
        let waiting = open.map(|client| Waiting::begin(&group, client, statement));
        run(&mut home, "COMMIT");
        waiting.map(|waiting| waiting.0.join().expect("a session").1.err())
    };
    let mut check = group.client(1);
    for (statement, sum) in [
        ("UPDATE note SET seen = seen + 1", 6),
        ("DELETE FROM note WHERE seen = 0", 0),
        (
            "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; DELETE FROM note WHERE code IS NULL",
            0,
        ),
        (
            "DELETE FROM note WHERE id + 0 IN (SELECT unnest('{1,2,3}'::int4[]))",
            0,
        ),
        (
            "SET LOCAL enable_hashagg = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_nestloop = off;
            DELETE FROM note WHERE id + 0 IN (SELECT DISTINCT unnest('{1,2,3}'::int4[]))",
            0,
        ),
        (
            "DO $$BEGIN FOR i IN 1..5 LOOP INSERT INTO note VALUES (pg_backend_pid() * 10 + i, 0); END LOOP;
            UPDATE note SET seen = seen + 1 WHERE id + 0 < 4; END$$",
            6,
        ),
    ] {
        let errors = race(statement);
        assert!(errors.iter().all(Option::is_none), "{errors:?}");
        let seen = "SELECT coalesce(sum(seen), count(*)) FROM note";
        assert_eq!(number(&mut check, seen), sum);
    }
    let errors = race("UPDATE note SET seen = seen + one()");
    let victim = errors.iter().flatten().next().and_then(|e| e.as_db_error());
    let detail = victim.and_then(|e| e.detail()).expect("a deadlock");
    assert!(detail.contains("in opposite orders"), "{detail}");

    // A statement waits for no holder that it would pass on one server.
    run(
        &mut check,
        "CREATE UNIQUE INDEX ON note (id, seen); CREATE FUNCTION same(n int4) RETURNS int4
        IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n; END'",
    );
    run(
        &mut check,
        "BEGIN; SELECT FROM note WHERE id = 1 FOR KEY SHARE",
    );
    let mut away = group.client_with(AWAY, "lock_timeout", "'1min'");
    run(&mut away, "UPDATE note SET seen = same(seen)");
    let free = "SELECT id FROM note FOR UPDATE SKIP LOCKED";
    run(&mut away, &format!("DELETE FROM note WHERE id IN ({free})"));
    run(&mut check, "COMMIT");

    // Nor does it wait for a row that a trigger keeps it from reaching.
    run(&mut away, "TRUNCATE note; INSERT INTO note VALUES (1, 0), (2, 0), (3, 0);
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
        CREATE TRIGGER refuse BEFORE UPDATE OR DELETE ON note FOR EACH ROW EXECUTE FUNCTION refuse()");
    run(
        &mut check,
        "BEGIN; SELECT FROM note WHERE id = 3 FOR UPDATE",
    );
    for statement in ["UPDATE note SET seen = 1", "DELETE FROM note"] {
        super::fails(&mut away, statement, "22012");
    }
    run(&mut check, "COMMIT");
    group.assert_identical();
}

#[test]
fn the_locks_of_cascades_leave_room_for_all_rows_of_a_statement() {
    support::share_group();
    let init = "CREATE TABLE head (id int4 PRIMARY KEY); INSERT INTO head SELECT generate_series(1, 100);
        CREATE TABLE line (id int4 PRIMARY KEY, head int4 REFERENCES head ON DELETE CASCADE);
        INSERT INTO line SELECT g, g % 100 + 1 FROM generate_series(1, 6000) g; CREATE INDEX ON line (head)";
    let group = with_home("equal-cascades", init);
    let mut holder = session(
        &group,
        3,
        "BEGIN; SELECT FROM head WHERE id = 100 FOR UPDATE",
    );
    let waiting = Waiting::begin(&group, group.client(AWAY), "DELETE FROM head");
    run(&mut holder, "SELECT FROM head FOR UPDATE NOWAIT; COMMIT");
    assert_eq!(
        number(&mut waiting.ends_with("00000"), "SELECT count(*) FROM line"),
        0
    );
}
