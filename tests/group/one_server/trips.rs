//! A statement takes one round trip for all its locks, and behaves as if it took them one by one.

use super::{TABLE, Waiting, fails, number, run, session, text, three};
use local_group::server::wait_for;
use postgres::Client;
use std::io::Write;
use support::{TIMEOUT, TestGroup};

const SHOP: &str = "
    CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE, seen int4 DEFAULT 0);
    CREATE TABLE products (id int4 GENERATED ALWAYS AS IDENTITY PRIMARY KEY, stock int4);
    CREATE TABLE orders (id bigserial PRIMARY KEY, user_id int8 REFERENCES users, token uuid UNIQUE DEFAULT gen_random_uuid());
    CREATE TABLE lines (id serial PRIMARY KEY, order_id int8 REFERENCES orders ON DELETE CASCADE, product_id int8 REFERENCES products);
    CREATE INDEX ON lines (order_id);
    CREATE TABLE likes (user_id int8 REFERENCES users INITIALLY DEFERRED, product_id int4 REFERENCES products INITIALLY DEFERRED);
    CREATE TABLE events (id bigserial PRIMARY KEY, v int4);
    CREATE TABLE jobs (id int4 PRIMARY KEY, done bool DEFAULT false);
    CREATE TABLE kv (k int4 PRIMARY KEY, v int4) PARTITION BY HASH (k);
    CREATE TABLE kv0 PARTITION OF kv FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE kv1 PARTITION OF kv FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE TABLE wide (k int4 PRIMARY KEY, v int4);
    INSERT INTO users (email) SELECT generate_series(1, 500);
    INSERT INTO products (stock) SELECT generate_series(1, 500);
    INSERT INTO jobs SELECT generate_series(1, 500);
    INSERT INTO kv SELECT generate_series(1, 500), 0;
    INSERT INTO wide SELECT generate_series(1, 4000, 2), 0;";

pub fn trips(client: &mut Client) -> i64 {
    let sql = "SELECT sum(session_round_trips) FROM pg_stat_replication_round_trips";
    number(client, sql)
}

/// A member of [`with_home`] that neither leads nor is the home of anything.
pub const AWAY: usize = 2;

/// A group whose first member keeps the lead and all locks.
pub fn with_home(name: &str, init: &str) -> TestGroup {
    let mut options = support::options(3);
    // Only tests with the same configuration share a group.
    options.configuration += "replication_enable_home_moves = off\n";
    let group = support::group_with(name, options, init);
    group.keep_locks_on(1);
    group
}

/// The round trips of some work. The best of three runs counts, because a sequence runs out now and
/// then.
fn fewest(group: &TestGroup, client: &mut Client, work: impl Fn(&mut Client, usize)) -> i64 {
    let count = |run| {
        group.await_locks_on(1);
        let before = trips(client);
        work(client, run);
        trips(client) - before
    };
    (1..=3).map(count).min().expect("three runs")
}

/// Checks transactions, in which `$n` differs each time. A COMMIT takes two round trips.
fn assert_trips(group: &TestGroup, cases: &[(&str, i64)]) {
    let mut client = group.client(AWAY);
    let count = |(sql, _): &(&'_ str, i64)| {
        let work = |client: &mut Client, n: usize| {
            let statements = sql.replace("$n", &n.to_string());
            statements.split("; ").for_each(|one| run(client, one));
        };
        fewest(group, &mut client, work)
    };
    let found = cases.iter().zip(cases.iter().map(count));
    let wrong: Vec<_> = found.filter(|(case, trips)| case.1 != *trips).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    group.assert_identical();
}

/// A member that is not the home of a table's rows.
pub fn away(group: &TestGroup, table: &str) -> usize {
    let is_away = |member: &usize| {
        let mut client = session(group, *member, "BEGIN");
        run(
            &mut client,
            &format!("SELECT FROM {table} LIMIT 1 FOR KEY SHARE"),
        );
        let is_away = trips(&mut client) > 0;
        run(&mut client, "ROLLBACK");
        is_away
    };
    [2, 3, 1].into_iter().find(is_away).expect("one home")
}

#[test]
fn a_statement_on_rows_takes_one_round_trip() {
    assert_trips(
        &with_home("trips-rows", SHOP),
        &[
            ("SELECT FROM users WHERE id = $n", 0),
            ("INSERT INTO events (v) VALUES (1)", 3),
            (
                "UPDATE wide SET v = $n WHERE k IN (SELECT unnest('{1,3,5,7,9,11}'::int4[]))",
                3,
            ),
            (
                "UPDATE wide SET v = $n WHERE k IN (SELECT k FROM wide ORDER BY k LIMIT 10)",
                3,
            ),
            ("INSERT INTO events (v) SELECT generate_series(1, 50)", 3),
            (
                "INSERT INTO users (email) VALUES ('a$n'), ('b$n'), ('c$n') RETURNING id",
                3,
            ),
            (
                "BEGIN; INSERT INTO orders (user_id) VALUES ($n); \
                 INSERT INTO lines (order_id, product_id) SELECT currval('orders_id_seq'), $n * 5 + g FROM generate_series(1, 5) g; \
                 UPDATE products SET stock = stock - 1 WHERE id BETWEEN $n * 5 + 1 AND $n * 5 + 5; COMMIT",
                // The order's random token can't be foreseen.
                6,
            ),
            (
                "BEGIN; INSERT INTO likes VALUES (1, 1); INSERT INTO likes SELECT g, g FROM generate_series(2, 20) g; COMMIT",
                3,
            ),
            (
                "BEGIN; UPDATE wide SET v = v + 1 WHERE k BETWEEN 1001 AND 3000; COMMIT",
                3,
            ),
            ("BEGIN; UPDATE kv SET v = v + 1 WHERE k < 50; COMMIT", 3),
            (
                "BEGIN; SELECT FROM kv WHERE k < 50 FOR UPDATE; UPDATE kv SET v = 0 WHERE k < 50; COMMIT",
                3,
            ),
            (
                "UPDATE jobs SET done = true WHERE id IN (SELECT id FROM jobs WHERE NOT done ORDER BY id LIMIT 10 FOR UPDATE SKIP LOCKED)",
                3,
            ),
            // Each request is for 4,096 rows.
            (
                "INSERT INTO wide SELECT generate_series($n * 10000, $n * 10000 + 9999)",
                5,
            ),
            (
                "BEGIN; SET LOCAL replication_row_locks = commit; UPDATE users SET seen = 2; UPDATE kv SET v = 2; COMMIT",
                2,
            ),
        ],
    );
}

#[test]
fn so_does_every_kind_of_plain_statement_with_and_without_begin() {
    let more = "INSERT INTO orders (user_id) SELECT generate_series(1, 20);
        INSERT INTO lines (order_id, product_id) SELECT o, p FROM generate_series(1, 20) o, generate_series(1, 5) p;
        CREATE DOMAIN code AS text CHECK (VALUE <> '');
        CREATE TABLE items (code code PRIMARY KEY, due timestamptz DEFAULT now(), tags int4[], note text);
        CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.due = now(); RETURN NEW; END';
        CREATE TRIGGER touch BEFORE UPDATE ON items FOR EACH ROW EXECUTE FUNCTION touch();
        CREATE FUNCTION own(int4) RETURNS text LANGUAGE plpgsql STABLE AS 'BEGIN RETURN $1; END';
        CREATE FUNCTION caught(text) RETURNS int4 LANGUAGE plpgsql STABLE AS
            'BEGIN RETURN $1::int4; EXCEPTION WHEN OTHERS THEN RETURN 0; END';
        CREATE FUNCTION bump(ids int4[]) RETURNS void LANGUAGE plpgsql AS
            'BEGIN UPDATE products SET stock = stock + 1 WHERE id = ANY (ids); END';
        ANALYZE";
    let statements = [
        "UPDATE users SET seen = 1 WHERE id = $n",
        "UPDATE users SET email = 'new' || $n WHERE id = $n",
        "UPDATE lines SET product_id = product_id + 100 WHERE order_id = $n",
        "DELETE FROM orders WHERE id = $n",
        "INSERT INTO wide SELECT $n * 50 + g, 1 FROM generate_series(1, 50) g ON CONFLICT (k) DO UPDATE SET v = wide.v + 1",
        "UPDATE users SET email = email || '+' WHERE id BETWEEN 100 AND 150",
        "MERGE INTO kv USING generate_series(1, 50) g ON k = g WHEN MATCHED THEN UPDATE SET v = g",
        "INSERT INTO items (code, note) SELECT concat($n, '-', g), own(g) FROM generate_series(1, 30) g",
        "UPDATE items SET tags[1] = 7 WHERE due > date_trunc('day', now()) - interval '1 day'",
        "UPDATE users SET seen = caught('x' || id) WHERE id < 50",
        "UPDATE products SET stock = n FROM (VALUES (1, $n), (2, 0), (3, 0)) v (i, n) WHERE id = i",
        "UPDATE users SET seen = 3 WHERE id IN (SELECT user_id FROM orders)",
        "UPDATE users SET seen = 4 WHERE id > (SELECT max(id) - 9 FROM users)",
        "INSERT INTO wide SELECT -order_id - 100 * $n, count(*) FROM lines GROUP BY order_id",
        "INSERT INTO wide SELECT k - 10000 * $n, v FROM kv ORDER BY k LIMIT 40",
        "SELECT bump(ARRAY[$n, 100, 200, 300])",
    ];
    let in_block = statements.map(|sql| format!("BEGIN; {sql}; COMMIT").replace("$n", "($n + 10)"));
    let all = statements
        .into_iter()
        .chain(in_block.iter().map(String::as_str));
    assert_trips(
        &with_home("trips-plain", &format!("{SHOP} {more}")),
        &Vec::from_iter(all.map(|sql| (sql, 3))),
    );
}

#[test]
fn a_schema_change_takes_one_round_trip() {
    assert_trips(
        &with_home("trips-schema", SHOP),
        &[
            (
                "BEGIN; CREATE TABLE m$n (id bigserial PRIMARY KEY, u int8 REFERENCES users, v text UNIQUE); \
                 ALTER TABLE m$n ADD w int4; CREATE INDEX ON m$n (w); COMMIT",
                5,
            ),
            (
                "CREATE TABLE d$n (id serial PRIMARY KEY, v text UNIQUE); DROP TABLE d$n",
                6,
            ),
            ("ALTER TABLE events ADD c$n int4", 3),
            ("CREATE INDEX ON events (c$n)", 3),
            ("BEGIN; LOCK TABLE events; COMMIT", 2),
            (
                "SELECT pg_advisory_lock(1); SELECT pg_advisory_lock(2); SELECT pg_advisory_unlock_all()",
                3,
            ),
        ],
    );
}

#[test]
fn copy_asks_for_many_values_keys_and_parents_at_once() {
    let group = with_home("trips-copy", SHOP);
    let mut client = group.client(AWAY);
    let copy = |client: &mut Client, _| {
        let mut rows = client
            .copy_in("COPY lines (product_id) FROM STDIN")
            .expect("COPY");
        (1..=200).for_each(|product| writeln!(rows, "{product}").expect("a row"));
        rows.finish().expect("COPY");
    };
    // Two requests for values, one for locks, and the commit.
    assert_eq!(fewest(&group, &mut client, copy), 5);
    let ids = "SELECT (count(*), min(id), max(id)) FROM lines";
    assert_eq!(text(&mut client, ids), "(600,1,600)");
    group.assert_identical();
}

#[test]
fn explain_and_the_view_show_the_round_trips() {
    let group = three("trips-shown", TABLE);
    let mut client = session(&group, away(&group, "t"), "BEGIN");
    let mut explain = |sql: &str| {
        let lines = client
            .query(&format!("EXPLAIN (ANALYZE) {sql}"), &[])
            .expect(sql);
        let lines = lines.iter().map(|line| line.get::<_, String>(0));
        lines
            .filter(|line| line.starts_with("Round Trip"))
            .collect::<Vec<_>>()
    };
    let shown = explain("UPDATE t SET v = 1");
    assert_eq!(shown[0], "Round Trips: 1");
    assert!(shown[1].starts_with("Round Trip Time: ") && shown[1].ends_with(" ms"));
    assert_eq!(explain("UPDATE t SET v = 2"), [""; 0]);
    let view = "SELECT string_agg(concat_ws(' ', purpose, session_round_trips, session_time > 0, round_trips > session_round_trips), ',')
        FROM pg_stat_replication_round_trips WHERE session_round_trips > 0";
    assert_eq!(text(&mut client, view), "rows 1 t t");
}

#[test]
fn a_statement_that_waits_holds_no_row_that_it_has_not_reached() {
    let group = three("trips-waits", TABLE);
    let member = away(&group, "t");
    // The row is locked by a session of the same member, and then by one of another.
    for other in [member, member % 3 + 1] {
        let mut holder = session(&group, other, "BEGIN; UPDATE t SET v = v WHERE id = 4");
        let sql =
            "UPDATE t SET v = v + 1 WHERE id IN (SELECT id FROM t ORDER BY id FOR NO KEY UPDATE)";
        let waiting = Waiting::begin(&group, group.client(member), sql);
        // One server has no deadlock here.
        run(&mut holder, "UPDATE t SET v = v + 10 WHERE id > 4");
        fails(
            &mut group.client(other),
            "SELECT FROM t WHERE id = 3 FOR UPDATE NOWAIT",
            "55P03",
        );
        run(&mut holder, "COMMIT");
        waiting.ends_with("00000");
    }
    let values = "SELECT array_agg(v ORDER BY id) FROM t";
    assert_eq!(
        text(&mut group.client(1), values),
        "{2,2,2,2,22,22,22,22,22,22}"
    );
    group.assert_identical();
}

#[test]
fn what_a_statement_has_not_used_is_free_when_it_ends() {
    support::share_group();
    let group = three(
        "trips-unused",
        &format!(
            "{TABLE} CREATE TABLE e (id serial PRIMARY KEY, v int4 CHECK (v < 3), seen int8);
            CREATE FUNCTION odd() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN CASE WHEN NEW.id % 2 = 1 THEN NEW END; END';
            CREATE TRIGGER odd BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION odd();
            CREATE TABLE c (id int4 PRIMARY KEY, t int4 REFERENCES t); INSERT INTO c VALUES (1, 1);
            CREATE FUNCTION orphan() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.t = NULL; RETURN NEW; END';
            CREATE TRIGGER orphan BEFORE INSERT ON c FOR EACH ROW EXECUTE FUNCTION orphan();"
        ),
    );
    let member = away(&group, "t");
    let (mut client, mut other) = (group.client(member), group.client(member % 3 + 1));
    run(&mut client, "BEGIN; INSERT INTO c VALUES (2, 2), (3, 3)");
    run(&mut other, "SELECT FROM t FOR UPDATE NOWAIT");
    run(
        &mut client,
        "SAVEPOINT s; UPDATE t SET v = 1; ROLLBACK TO s",
    );
    run(&mut other, "SELECT FROM t FOR UPDATE NOWAIT");
    run(&mut client, "COMMIT");

    // As on one server, the row that fails has taken a value, and the later ones have not.
    fails(
        &mut client,
        "INSERT INTO e (v) SELECT generate_series(1, 20)",
        "23514",
    );
    assert_eq!(number(&mut client, "SELECT currval('e_id_seq')"), 3);
    assert_eq!(number(&mut other, "SELECT nextval('e_id_seq')"), 4);
    // Nothing is computed ahead of a function that could tell.
    run(
        &mut client,
        "INSERT INTO e (v, seen) SELECT 0, currval('e_id_seq') FROM generate_series(1, 3)",
    );
    run(
        &mut client,
        "INSERT INTO e (id, v) VALUES (DEFAULT, 1), (DEFAULT, 2), (nextval('e_id_seq') + 10, 2)",
    );
    let rows = "SELECT string_agg(concat_ws(':', id, seen), ' ' ORDER BY id) FROM e";
    assert_eq!(text(&mut other, rows), "5:3 6:5 7:6 8 9 20");
    group.assert_identical();
}

#[test]
fn a_claim_passes_over_many_taken_jobs_at_once() {
    support::share_group();
    let group = three("trips-queue", SHOP);
    let member = away(&group, "jobs");
    let busy = "BEGIN; SELECT FROM jobs WHERE id <= 300 AND id <> 7 FOR UPDATE";
    let _holder = session(&group, member % 3 + 1, busy);
    let mut worker = session(&group, member, "BEGIN");
    let claim = "SELECT array_agg(id) FROM (SELECT id FROM jobs ORDER BY id LIMIT 3 FOR UPDATE SKIP LOCKED) j";
    assert_eq!(text(&mut worker, claim), "{7,301,302}");
    assert!((1..=2).contains(&trips(&mut worker)));
    assert_eq!(
        text(&mut session(&group, member, "BEGIN"), claim),
        "{303,304,305}"
    );
}

#[test]
fn a_claim_does_not_search_far_for_spare_candidates() {
    let init = "CREATE TABLE jobs (id int4 PRIMARY KEY, done bool);
        INSERT INTO jobs SELECT g, g > 12 FROM generate_series(1, 50000) g";
    let group = with_home("trips-sparse", init);
    let mut worker = session(&group, AWAY, "BEGIN");
    let claim =
        "SELECT count(*) FROM (SELECT FROM jobs WHERE NOT done LIMIT 10 FOR UPDATE SKIP LOCKED) j";
    assert_eq!((number(&mut worker, claim), trips(&mut worker)), (10, 1));
}

#[test]
fn the_default_home_follows_the_leader() {
    let group = three("trips-leader", TABLE);
    let member = away(&group, "t");
    group.execute(1, &format!("ALTER DATABASE app SET LEADER NUMBER {member}"));
    let mut client = group.client(member);
    // Advisory locks have no other home.
    let is_free_of_trips = || {
        let before = trips(&mut client);
        run(&mut client, "SELECT pg_advisory_xact_lock(1)");
        (trips(&mut client) == before).then_some(())
    };
    wait_for(TIMEOUT, is_free_of_trips).expect("the home comes");
    let before = trips(&mut client);
    run(
        &mut client,
        "BEGIN; UPDATE t SET v = 1; INSERT INTO t VALUES (11); COMMIT",
    );
    assert_eq!(trips(&mut client) - before, 1);
}

#[test]
fn a_table_moves_to_its_only_writer_and_back_when_it_is_shared_again() {
    let group = three("trips-homes", TABLE);
    let lone = away(&group, "t");
    let mut clients = [1, 2, 3].map(|member| group.client(member));
    // A rollback keeps the lead where it is, and takes no round trip on the home.
    let mut is_home = |member: usize| {
        let client = &mut clients[member - 1];
        let before = trips(client);
        run(client, "BEGIN; UPDATE t SET v = 1 WHERE id = 1; ROLLBACK");
        trips(client) == before
    };
    let first = (1..=3).find(|member| is_home(*member)).expect("a home");
    wait_for(TIMEOUT, || is_home(lone).then_some(())).expect("the table comes");
    let is_back = || [1, 2, 3].map(&mut is_home)[first - 1].then_some(());
    wait_for(TIMEOUT, is_back).expect("the table returns");
}

#[test]
fn a_loop_on_tables_that_have_moved_to_its_member_asks_nobody_for_each_row() {
    const ROWS: i64 = 2000;
    const SLEEPS: &str = r"SELECT substring(pg_read_file('/proc/self/status')
        FROM '\nvoluntary_ctxt_switches:\s+(\d+)')::int8";
    let child = "CREATE TABLE child (id bigserial PRIMARY KEY, parent int4 REFERENCES t)";
    let group = three("trips-homes-loop", &format!("{TABLE} {child}"));
    let mut client = group.client(away(&group, "t"));
    // Without loans, the homes move soon. A rollback keeps the lead where it is.
    run(&mut client, "SET replication_enable_loans = off");
    let mut inserts = |rows: i64| {
        let before = (trips(&mut client), number(&mut client, SLEEPS));
        let work = format!(
            "BEGIN; DO $$BEGIN FOR i IN 1..{rows} LOOP
             INSERT INTO child (parent) VALUES (1 + i % 2); END LOOP; END$$; ROLLBACK"
        );
        run(&mut client, &work);
        let sleeps = number(&mut client, SLEEPS) - before.1;
        (trips(&mut client) - before.0, sleeps)
    };
    wait_for(TIMEOUT, || (inserts(10).0 == 0).then_some(())).expect("the homes come");
    let sleeps = (0..3).map(|_| inserts(ROWS).1).min().expect("three runs");
    assert!(sleeps < ROWS / 10, "{sleeps} sleeps");
}
