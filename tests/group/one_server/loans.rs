//! A session that locks row after row borrows its tables, and nobody can tell but by the time.

use super::trips::{AWAY, trips, with_home};
use super::{Waiting, crash, everywhere, fails, number, run, session, text};
use crate::wire::{Answer, Session};
use local_group::server::wait_for;
use postgres::{Client, Config, NoTls};
use std::sync::mpsc::channel;
use support::{TIMEOUT, TestGroup};

const TABLES: &str = "
    CREATE TABLE users (id int4 PRIMARY KEY, email text, n int4 DEFAULT 0);
    INSERT INTO users SELECT g, g FROM generate_series(1, 1000) g;
    CREATE TABLE events (id bigserial PRIMARY KEY, user_id int4 REFERENCES users);";

/// A loop that updates the first twenty users and gives each an event, and then runs `rest`.
fn after_loop(rest: &str) -> String {
    format!(
        "DO $$BEGIN FOR i IN 1..20 LOOP UPDATE users SET n = n + 1 WHERE id = i;
            INSERT INTO events (user_id) VALUES (i); END LOOP; {rest}; END$$"
    )
}

/// A session that stands still after that loop, and the session that holds it up.
fn hanging_borrower(group: &TestGroup, rest: &str) -> (Waiting, Client) {
    let gate = session(group, AWAY, "SELECT pg_advisory_lock(1)");
    let sql = after_loop(&format!("PERFORM pg_advisory_xact_lock(1); {rest}"));
    (Waiting::begin(group, group.client(AWAY), &sql), gate)
}

/// Waits for the end of that loop. Without a loan, each of its statements takes a round trip.
fn ends_with_loan(borrower: Waiting) -> Client {
    let mut client = borrower.ends_with("00000");
    let trips = trips(&mut client);
    assert!(trips < 30, "{trips} round trips");
    client
}

#[test]
fn functions_and_triggers_take_a_few_round_trips_for_many_rows() {
    support::share_group();
    let more = "
        CREATE TABLE audit (id bigserial PRIMARY KEY, what text);
        CREATE TABLE audited (id int4 PRIMARY KEY, n int4);
        INSERT INTO audited SELECT generate_series(1, 200), 0;
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO audit (what) VALUES (NEW.id); RETURN NEW; END';
        CREATE TRIGGER note AFTER UPDATE ON audited FOR EACH ROW EXECUTE FUNCTION note();
        CREATE FUNCTION slug(t text) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN lower(t); END';
        CREATE TABLE docs (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), v int4);
        CREATE TABLE people (id bigserial PRIMARY KEY, email text, deleted bool DEFAULT false);
        CREATE UNIQUE INDEX ON people (lower(email)) WHERE NOT deleted;
        CREATE TABLE metrics (id bigserial, day int4, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
        CREATE TABLE metrics0 PARTITION OF metrics FOR VALUES IN (0);
        CREATE TABLE metrics1 PARTITION OF metrics FOR VALUES IN (1);
        CREATE TABLE queue (id int4 PRIMARY KEY); INSERT INTO queue SELECT generate_series(1, 500);
        CREATE TABLE kv (k int4 PRIMARY KEY);";
    let group = with_home("loans-jobs", &format!("{TABLES} {more}"));
    let defaults = ["(DEFAULT, 1)"; 200].join(", ");
    let jobs = [
        "DO $$BEGIN FOR i IN 1..200 LOOP UPDATE users SET n = n + 1 WHERE id = i;
            INSERT INTO events (user_id) VALUES (i + 200); END LOOP; END$$",
        "UPDATE audited SET n = n + 1",
        "UPDATE users SET email = slug(email) WHERE id <= 200",
        &format!("INSERT INTO events VALUES {defaults}"),
        "INSERT INTO docs (v) SELECT generate_series(1, 200)",
        "INSERT INTO people (email) SELECT '$n-' || g FROM generate_series(1, 200) g",
        "INSERT INTO metrics (day) SELECT g % 2 FROM generate_series(1, 200) g",
        "MERGE INTO kv USING generate_series($n000, $n199) g ON k = g WHEN NOT MATCHED THEN INSERT VALUES (g)",
        "DO $$BEGIN FOR i IN 1..100 LOOP
            DELETE FROM queue WHERE id = (SELECT id FROM queue LIMIT 1 FOR UPDATE SKIP LOCKED); END LOOP; END$$",
    ];
    let mut client = group.client(AWAY);
    // The first run finds its sequences empty. On a slow machine, a loan may end by its age.
    let fewest = jobs.map(|sql| {
        let count = |n: u32| {
            // A new session has no earlier loan to repeat.
            trips(&mut session(
                &group,
                AWAY,
                &sql.replace("$n", &n.to_string()),
            ))
        };
        (1..=3).map(count).min().expect("three runs")
    });
    assert!(fewest.iter().all(|trips| *trips <= 8), "{fewest:?}");
    run(&mut client, "SET replication_enable_loans = off");
    let before = trips(&mut client);
    run(&mut client, jobs[2]);
    assert!(trips(&mut client) - before > 200);
    let ids = "SELECT (count(*), max(id)) FROM events";
    assert_eq!(text(&mut client, ids), "(1200,1200)");
    group.assert_identical();
}

#[test]
fn a_borrower_that_is_idle_in_its_transaction_holds_only_its_rows() {
    support::share_group();
    let group = with_home("loans-idle", TABLES);
    let mut idle = session(&group, AWAY, "BEGIN");
    let insert = "INSERT INTO events (user_id) VALUES (100) RETURNING id";
    let next_id = |client: &mut Client| {
        client
            .query_one(insert, &[])
            .expect(insert)
            .get::<_, i64>(0)
    };
    for id in 1..=30 {
        run(
            &mut idle,
            &format!("UPDATE users SET n = 1 WHERE id = {id}"),
        );
        assert_eq!(next_id(&mut idle), id);
    }
    assert!(trips(&mut idle) < 40);
    for (member, id) in [(3, 31), (1, 33)] {
        let mut other = group.client(member);
        fails(
            &mut other,
            "SELECT FROM users WHERE id = 30 FOR UPDATE NOWAIT",
            "55P03",
        );
        run(
            &mut other,
            "SELECT FROM users WHERE id = 31 FOR UPDATE NOWAIT",
        );
        assert_eq!([next_id(&mut other), next_id(&mut idle)], [id, id + 1]);
    }
    group.execute(3, "SELECT setval('events_id_seq', 500)");
    assert_eq!(next_id(&mut idle), 501);
    run(&mut idle, "SET replication_enable_loans = off");
    let before = trips(&mut idle);
    for id in 41..=70 {
        run(
            &mut idle,
            &format!("UPDATE users SET n = 1 WHERE id = {id}"),
        );
    }
    // The last loan ends a moment after the SET.
    assert!(trips(&mut idle) - before > 10);
    run(&mut idle, "COMMIT");
    group.assert_identical();
}

#[test]
fn a_prepared_borrower_holds_only_its_rows() {
    let mut options = support::options(3);
    options.configuration += "max_prepared_transactions = 1\n";
    let group = support::group_with("loans-prepared", options, TABLES);
    group.keep_locks_on(1);
    let mut borrower = session(&group, AWAY, "BEGIN");
    for id in 1..=40 {
        run(
            &mut borrower,
            &format!("UPDATE users SET n = 1 WHERE id = {id}"),
        );
    }
    assert!(trips(&mut borrower) < 30);
    run(&mut borrower, "PREPARE TRANSACTION 'loan'");
    let free = "SELECT min(id) FROM (SELECT id FROM users WHERE id < 50 FOR UPDATE SKIP LOCKED) u";
    for member in 1..=3 {
        assert_eq!(text(&mut group.client(member), free), "41");
    }
    let update = "UPDATE users SET n = n + 1 WHERE id = 40";
    let waiting = Waiting::begin(&group, group.client(3), update);
    group.execute(1, "COMMIT PREPARED 'loan'");
    waiting.ends_with("00000");
    assert_eq!(text(&mut borrower, "SELECT sum(n) FROM users"), "41");
    group.assert_identical();
}

#[test]
fn a_borrower_guesses_the_rows_that_the_planner_did_not_expect() {
    support::share_group();
    let group = with_home("loans-unexpected", TABLES);
    let _holder = session(
        &group,
        3,
        "BEGIN; SELECT FROM users WHERE id > 800 FOR KEY SHARE",
    );
    let update = "UPDATE users SET n = 1 WHERE id > 800 AND id * 0 = 0 AND n * 0 = 0";
    let trips = trips(&mut session(&group, AWAY, &after_loop(update)));
    assert!(trips < 40, "{trips} round trips");
}

#[test]
fn batches_and_long_transactions_borrow_and_short_ones_do_not() {
    let group = with_home("loans-batch", TABLES);
    let mut wire = Session::connect(&group, AWAY);
    let mut trips_of = |statements: usize, has_one_sync: bool| {
        let before = group.row_trips(AWAY);
        wire.run("BEGIN");
        for id in 1..=statements {
            wire.run(&format!("UPDATE users SET n = n + 1 WHERE id = {id}"));
            if !has_one_sync {
                wire.sync();
            }
        }
        wire.run("COMMIT").sync().send();
        loop {
            match wire.answer() {
                Answer::Ready('I') => break group.row_trips(AWAY) - before,
                error @ Answer::Error(..) => panic!("{error:?}"),
                _ => {}
            }
        }
    };
    assert_eq!(trips_of(5, false), 5);
    // On a slow machine, a loan may end by its age.
    let mut fewest = |has_one_sync| (0..4).map(|_| trips_of(50, has_one_sync)).min();
    assert_eq!(fewest(false), Some(6));
    // From its second run on, a batch borrows with its first round trip.
    assert_eq!(fewest(true), Some(1));
    assert_eq!(
        number(&mut group.client(1), "SELECT sum(n) FROM users"),
        405
    );
}

#[test]
fn a_borrower_that_hangs_holds_its_rows_and_nothing_else() {
    support::share_group();
    let group = with_home("loans-hang", TABLES);
    let (borrower, mut gate) = hanging_borrower(&group, "INSERT INTO events VALUES (DEFAULT)");
    let mut waiting = Vec::new();
    for member in [1, 3] {
        let mut other = group.client(member);
        let lock = |id| format!("SELECT FROM users WHERE id = {id} FOR UPDATE NOWAIT");
        run(&mut other, &lock(21));
        fails(&mut other, &lock(20), "55P03");
        let free = "SELECT min(id) FROM (SELECT id FROM users FOR UPDATE SKIP LOCKED) u";
        assert_eq!(number(&mut other, free), 21);
        run(&mut other, "INSERT INTO events VALUES (DEFAULT)");
        let update = format!("UPDATE users SET n = n * 10 WHERE id = 10 + {member}");
        waiting.push(Waiting::begin(&group, other, &update));
    }
    let duplicate = Waiting::begin(&group, group.client(3), "INSERT INTO events VALUES (19)");
    run(&mut gate, "SELECT pg_advisory_unlock(1)");
    duplicate.ends_with("23505");
    ends_with_loan(borrower);
    for session in waiting {
        session.ends_with("00000");
    }
    let outcome = "SELECT (sum(n), (SELECT (count(*), max(id)) FROM events)) FROM users";
    assert_eq!(text(&mut gate, outcome), "(38,\"(23,23)\")");
    group.assert_identical();
}

#[test]
fn a_borrower_waits_for_rows_of_others_and_is_found_in_a_deadlock() {
    let group = with_home("loans-deadlock", TABLES);
    for member in [1, 3] {
        let mut holder = session(
            &group,
            member,
            "BEGIN; UPDATE users SET n = 7 WHERE id = 15",
        );
        let client = session(&group, AWAY, "SET deadlock_timeout = '1h'");
        let borrower = Waiting::begin(&group, client, &after_loop("NULL"));
        fails(&mut holder, "UPDATE users SET n = 7 WHERE id = 14", "40P01");
        ends_with_loan(borrower);
    }
    assert_eq!(number(&mut group.client(1), "SELECT sum(n) FROM users"), 40);
}

#[test]
fn a_setval_makes_borrowed_values_void() {
    let group = with_home("loans-setval", TABLES);
    let next = "INSERT INTO events VALUES (DEFAULT)";
    let (borrower, mut gate) = hanging_borrower(&group, next);
    run(&mut group.client(3), "SELECT setval('events_id_seq', 100)");
    run(&mut gate, "SELECT pg_advisory_unlock(1)");
    let mut client = ends_with_loan(borrower);
    assert_eq!(number(&mut client, "SELECT lastval()"), 101);
    let own = format!("PERFORM setval('events_id_seq', 500); {next}");
    run(&mut client, &after_loop(&own));
    assert_eq!(number(&mut client, "SELECT lastval()"), 501);
    run(
        &mut client,
        &after_loop("ASSERT (SELECT last_value FROM events_id_seq) = 521"),
    );
}

#[test]
fn loops_of_all_members_lose_no_update_and_their_values_rise() {
    let group = with_home("loans-all", TABLES);
    // Whoever has the row of the counter draws a value, so the values must rise with the counter.
    run(
        &mut group.client(1),
        "CREATE TABLE seen (n int4 PRIMARY KEY, value int8)",
    );
    let trips = everywhere(&group, 2, |session, client| {
        let (first, last) = (100 * session + 1, 100 * session + 60);
        let job = format!(
            "DO $$DECLARE turn int4; BEGIN FOR i IN {first}..{last} LOOP
                UPDATE users SET n = n + 1 WHERE id = i; INSERT INTO events (user_id) VALUES (i); END LOOP;
            UPDATE users SET n = n + 1 WHERE id = 1000 RETURNING n INTO turn;
            INSERT INTO seen VALUES (turn, nextval('events_id_seq')); END$$"
        );
        (0..5).for_each(|_| run(client, &job));
        trips(client)
    });
    // Each of the four sessions away from the home would take 600 without loans.
    assert!(trips.iter().sum::<i64>() < 1800, "{trips:?}");
    let outcome = "SELECT (sum(n), (SELECT count(*) FROM events),
        (SELECT array_agg(n ORDER BY value) = array_agg(n ORDER BY n) FROM seen)) FROM users";
    assert_eq!(text(&mut group.client(1), outcome), "(1830,1800,t)");
    group.assert_identical();
}

#[test]
fn the_others_go_on_when_a_borrower_is_lost() {
    let group = with_home("loans-lost", TABLES);
    let endless = "DO $$BEGIN FOR i IN 1..1000000000 LOOP UPDATE users SET n = 1 WHERE id = i;
        RAISE NOTICE '%', nextval('events_id_seq'); END LOOP; END$$";
    let url = group.member(AWAY).expect("member").url("app");
    let (mut config, (sender, values)) = (url.parse::<Config>().expect("a URL"), channel());
    config.notice_callback(move |n| drop(sender.send(n.message().parse::<i64>())));
    let mut borrower = config.connect(NoTls).expect("a session");
    let job = std::thread::spawn(move || borrower.batch_execute(endless));
    let mut last = values.iter().nth(500);
    assert!(group.row_trips(AWAY) < 250);
    crash(&group, AWAY);
    assert!(job.join().expect("a session").is_err());
    last = values.try_iter().last().or(last);
    let mut other = session(&group, 3, "UPDATE users SET n = n + 2");
    let next = number(&mut other, "SELECT nextval('events_id_seq')");
    assert!(next > last.expect("a notice").expect("a value"));
    assert_eq!(number(&mut other, "SELECT sum(n) FROM users"), 2000);
}

#[test]
fn a_borrower_leaves_a_short_sequence_its_small_stock() {
    support::share_group();
    let group = with_home(
        "loans-short",
        &format!("{TABLES} CREATE SEQUENCE short MAXVALUE 999 CYCLE"),
    );
    let mut client = session(&group, AWAY, &after_loop("PERFORM nextval('short')"));
    // This shows the end of the stock.
    run(&mut client, "SET replication_consistency = eventual");
    assert_eq!(number(&mut client, "SELECT last_value FROM short"), 32);
}

/// The round trips of a batch in which a statement ends with each number from 1 to 1,000.
fn trips_of_batch(group: &TestGroup, member: usize, statement: &str) -> i64 {
    let (mut wire, before) = (Session::connect(group, member), group.row_trips(member));
    for id in 1..=1000 {
        wire.run(&format!("{statement} {id}"));
    }
    wire.sync().send();
    loop {
        match wire.answer() {
            Answer::Ready(_) => return group.row_trips(member) - before,
            error @ Answer::Error(..) => panic!("{error:?}"),
            _ => {}
        }
    }
}

#[test]
fn batches_borrow_a_table_beside_a_large_load() {
    let group = with_home("loans-load", TABLES);
    let load = "BEGIN; INSERT INTO users SELECT generate_series(2001, 42000)";
    let mut loader = session(&group, 1, load);
    let update = "UPDATE users SET n = n + 1 WHERE id =";
    let trips = [2, 3, 2].map(|member| trips_of_batch(&group, member, update));
    assert!(trips.iter().all(|trips| *trips < 64), "{trips:?}");
    let duplicate = after_loop("INSERT INTO users VALUES (2001)");
    let duplicate = Waiting::begin(&group, group.client(AWAY), &duplicate);
    run(&mut loader, "COMMIT");
    assert_eq!(
        number(
            &mut duplicate.ends_with("23505"),
            "SELECT sum(n) FROM users"
        ),
        3000
    );
}

#[test]
fn a_batch_fetches_the_home_of_rows_that_it_shares_with_another_member() {
    let group = with_home("loans-fetch", TABLES);
    let _holder = session(&group, 1, "BEGIN; SELECT FROM users FOR KEY SHARE");
    let trips = || trips_of_batch(&group, AWAY, "UPDATE users SET n = n + 1 WHERE id =");
    assert!(trips() >= 64);
    for member in 1..=3 {
        let mut client = session(
            &group,
            member,
            "ALTER SYSTEM SET replication_enable_home_moves = on",
        );
        run(&mut client, "SELECT pg_reload_conf()");
    }
    // Only its effect shows that the coordinators have read the setting.
    wait_for(TIMEOUT, || (trips() < 64).then_some(())).expect("the home moves");
}
