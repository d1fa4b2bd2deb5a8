//! A statement without BEGIN runs once, and has the lock of each row before it uses that.

use super::trips::{AWAY, with_home};
use super::{TABLE, Waiting, assert_bystanders_go_on, await_any, code, everywhere, fails};
use super::{go_on, number, run, session, text, three};
use postgres::NoTls;
use std::sync::{Arc, Mutex};
use support::TestGroup;

const FUNCTIONS: &str = "CREATE SEQUENCE s;
    CREATE TABLE log (id int4 PRIMARY KEY);
    CREATE FUNCTION change(after text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        UPDATE t SET v = v + 1 WHERE id = 1;
        EXECUTE 'SELECT (' || after || ')::text' INTO result;
        RETURN result;
    END $$;
    CREATE FUNCTION tell() RETURNS int LANGUAGE plpgsql AS $$
        BEGIN RAISE NOTICE '%', (SELECT v FROM t WHERE id = 1); RETURN 0; END $$;
    CREATE FUNCTION stubborn() RETURNS int8 LANGUAGE plpgsql AS $$
        BEGIN RETURN nextval('s'); EXCEPTION WHEN OTHERS THEN RETURN -nextval('s'); END $$;";

/// A group, and a member that holds no locks.
fn away(name: &str) -> (TestGroup, usize) {
    (with_home(name, &format!("{TABLE} {FUNCTIONS}")), AWAY)
}

#[test]
fn a_function_waits_for_the_holder_of_a_row_and_has_each_effect_once() {
    support::share_group();
    let (group, member) = away("alone-once");
    let cases = [
        ("1", "1"),
        ("nextval(''s'')", "1"),
        ("stubborn()", "2"),
        ("tell()", "0"),
        ("pg_try_advisory_lock(7)", "true"),
        ("length(repeat(''x'', 9000))", "9000"),
    ];
    for (nth, (effect, result)) in (0..).zip(cases) {
        let holder = [member % 3 + 1, member][nth as usize % 2];
        let hold = "BEGIN; UPDATE t SET v = v + 10 WHERE id = 1";
        let mut holder = session(&group, holder, hold);
        let notices = Arc::new(Mutex::new(Vec::new()));
        let mut config: postgres::Config = (group.member(member).expect("member").url("app"))
            .parse()
            .expect("a connection string");
        let heard = Arc::clone(&notices);
        config
            .notice_callback(move |n| heard.lock().expect("no panic").push(n.message().to_owned()));
        let client = config.connect(NoTls).expect("a session");
        let sql = format!("INSERT INTO log SELECT {nth} WHERE change('{effect}') = '{result}'");
        let waiting = Waiting::begin(&group, client, &sql);
        run(&mut holder, "COMMIT");
        let mut client = waiting.ends_with("00000");

        let state = "SELECT (v, (SELECT count(*) FROM log)) FROM t WHERE id = 1";
        let v = 11 * (nth + 1);
        assert_eq!(
            text(&mut client, state),
            format!("({v},{})", nth + 1),
            "{effect}"
        );
        let told = Vec::from_iter((effect == "tell()").then(|| v.to_string()));
        assert_eq!(*notices.lock().expect("no panic"), told, "{effect}");
        if effect.contains("advisory") {
            let unlock = "SELECT pg_advisory_unlock(7)";
            assert_eq!(
                [(); 2].map(|()| text(&mut client, unlock)),
                ["true", "false"]
            );
        }
    }
    group.assert_identical();
}

#[test]
fn rows_and_errors_reach_the_client_only_under_their_locks() {
    let (group, member) = away("alone-output");
    let other = member % 3 + 1;
    // Without its lock, each of these would end at once, and in another way.
    for (hold, sql, outcome) in [
        (
            "DELETE FROM t WHERE id = 2",
            "INSERT INTO t VALUES (2)",
            "00000",
        ),
        (
            "INSERT INTO t VALUES (11)",
            "INSERT INTO t VALUES (11)",
            "23505",
        ),
        (
            "DELETE FROM t WHERE id = 3",
            "INSERT INTO t VALUES (3) ON CONFLICT DO NOTHING",
            "00000",
        ),
        (
            "UPDATE t SET v = 1 WHERE id = 4",
            "SELECT 1 / (v - 1) FROM (SELECT v FROM t WHERE id = 4 FOR UPDATE) r",
            "22012",
        ),
        (
            "UPDATE t SET v = 1 WHERE id = 5",
            "UPDATE t SET v = v WHERE id = 5 RETURNING 1 / v",
            "00000",
        ),
    ] {
        let mut holder = session(&group, other, &format!("BEGIN; {hold}"));
        let waiting = Waiting::begin(&group, group.client(member), sql);
        run(&mut holder, "COMMIT");
        waiting.ends_with(outcome);
    }
    assert_eq!(number(&mut group.client(1), "SELECT count(*) FROM t"), 11);

    let rows = group
        .client(member)
        .query("UPDATE t SET v = v + 1 RETURNING repeat('x', 5000)", &[]);
    assert_eq!(rows.expect("more than the buffer takes").len(), 11);
    assert_eq!(number(&mut group.client(1), "SELECT sum(v) FROM t"), 13);

    let _holder = session(&group, other, "BEGIN; UPDATE t SET v = 0");
    for (limit, code) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        let mut client = session(&group, member, &format!("SET {limit} = '200ms'"));
        fails(&mut client, "UPDATE t SET v = 7 WHERE id = 1", code);
    }
}

#[test]
fn a_seed_gives_the_same_values_when_a_statement_meets_a_lock() {
    support::share_group();
    let (group, member) = away("alone-seed");
    let seeded = || session(&group, member, "SELECT setseed(0.5)");
    let wanted = number(&mut seeded(), "SELECT random(1, 1000000)");
    let mut holder = session(&group, member % 3 + 1, "BEGIN; INSERT INTO t VALUES (11)");
    let sql = "INSERT INTO t VALUES (11, random(1, 1000000))";
    let waiting = Waiting::begin(&group, seeded(), sql);
    run(&mut holder, "ROLLBACK");
    let mut client = waiting.ends_with("00000");
    assert_eq!(number(&mut client, "SELECT v FROM t WHERE id = 11"), wanted);
}

#[test]
fn a_function_waits_for_a_row_that_another_session_has_only_locked() {
    support::share_group();
    let (group, member) = away("alone-mutex");
    let book = "CREATE FUNCTION book() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        PERFORM FROM t WHERE id = 1 FOR UPDATE;
        INSERT INTO log SELECT 1 WHERE NOT EXISTS (SELECT FROM log); END $$";
    group.execute(1, book);
    let mut holder = session(&group, 3, "BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE");
    // The parser's notice about this name reaches the client before the wait.
    let sql = format!("SELECT book() AS {}", "a".repeat(64));
    let waiting = Waiting::begin(&group, group.client(member), &sql);
    group.execute(3, "INSERT INTO log VALUES (2)");
    run(&mut holder, "COMMIT");
    let booked = "SELECT array_agg(id) FROM log";
    assert_eq!(text(&mut waiting.ends_with("00000"), booked), "{2}");
}

#[test]
fn a_statement_that_is_busy_holds_up_only_the_next_writer_of_its_row() {
    let (group, member) = away("alone-busy");
    let mut stopper = session(&group, member, "CREATE EXTENSION injection_points");
    let mut busy = group.client(member);
    let pid = number(&mut busy, "SELECT pg_backend_pid()");
    run(
        &mut stopper,
        "SELECT injection_points_attach('busy', 'wait')",
    );
    std::thread::scope(|scope| {
        let first =
            scope.spawn(|| busy.batch_execute("SELECT change('injection_points_run(''busy'')')"));
        let stands = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE pid = {pid} AND wait_event = 'busy'"
        );
        await_any(&mut stopper, &stands);
        let second = Waiting::begin(
            &group,
            group.client(3),
            "UPDATE t SET v = v + 10 WHERE id = 1",
        );
        assert_bystanders_go_on(&group);
        go_on(&group, member, "busy");
        assert_eq!(code(&first.join().expect("a session")), "00000");
        second.ends_with("00000");
    });
    assert_eq!(number(&mut stopper, "SELECT v FROM t WHERE id = 1"), 11);
    group.assert_identical();
}

#[test]
fn statements_of_all_members_lose_no_update_and_see_no_error_while_the_leader_changes() {
    let group = three("alone-storm", TABLE);
    let done = everywhere(&group, 3, |nth, client| {
        for round in 0..120 {
            if nth == 0 && round % 40 == 20 {
                let leader = round / 40 + 1;
                run(
                    client,
                    &format!("ALTER DATABASE app SET LEADER NUMBER {leader}"),
                );
            }
            let id = (nth as i32 + round) % 4 + 1;
            match nth % 3 == round as usize % 3 {
                true => run(
                    client,
                    &format!("BEGIN; UPDATE t SET v = v + 1 WHERE id = {id}; COMMIT"),
                ),
                false => drop(
                    client
                        .execute("UPDATE t SET v = v + 1 WHERE id = $1", &[&id])
                        .expect("an update"),
                ),
            }
        }
        120
    });
    let sum = number(&mut group.client(1), "SELECT sum(v) FROM t");
    assert_eq!(sum, done.iter().sum::<i64>());
    group.assert_identical();
}
