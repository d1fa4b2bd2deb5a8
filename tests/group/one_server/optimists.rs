//! Sessions that ask for their row locks only at COMMIT.

use super::{TABLE, Waiting, code, everywhere, fails, number, run, session, text, three, whole};
use local_group::server::wait_for;
use pgr_core::limits::{KEYS_EXACT_MAX, LOSSES_BEFORE_WAITING};
use postgres::Client;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use support::{Stop, TIMEOUT, TestGroup};

const INCREMENT: &str = "UPDATE t SET v = v + 1 WHERE id = 1";
const LEADER: &str = "SELECT member_id FROM pg_stat_replication_health WHERE is_leader";

/// The round trips of a session for locks of rows, and for commits.
fn trips(client: &mut Client) -> [i64; 2] {
    ["rows", "commit"].map(|purpose| {
        let view = "pg_stat_replication_round_trips";
        number(
            client,
            &format!("SELECT session_round_trips FROM {view} WHERE purpose = '{purpose}'"),
        )
    })
}

fn follower(group: &TestGroup) -> usize {
    number(&mut group.client(1), LEADER) as usize % 3 + 1
}

#[test]
fn its_locks_travel_with_its_changeset_where_the_leader_is_their_home() {
    let group = whole(
        "optimists-trips",
        3,
        "replication_enable_home_moves = off\n",
        TABLE,
    );
    let mut optimist = group.optimist(follower(&group));
    // The home follows the leader with a delay.
    let is_free = || {
        let [rows, commits] = trips(&mut optimist);
        (0..20).for_each(|_| run(&mut optimist, INCREMENT));
        (trips(&mut optimist) == [rows, commits + 20]).then_some(())
    };
    wait_for(TIMEOUT, is_free).expect("commits with one round trip each");

    let [rows, commits] = trips(&mut optimist);
    let mut holder = session(
        &group,
        follower(&group) % 3 + 1,
        "BEGIN; SELECT FROM t WHERE id = 1 FOR SHARE",
    );
    let error = optimist.batch_execute(INCREMENT).expect_err("it is locked");
    let detail = error.as_db_error().and_then(|e| e.detail());
    assert_eq!(
        detail,
        Some("A transaction of another member has locked a row of table \"t\".")
    );
    run(&mut optimist, "UPDATE t SET v = 7 WHERE id = 2");
    assert_eq!(trips(&mut optimist), [rows, commits + 1]);
    run(&mut holder, &format!("{INCREMENT}; COMMIT"));
    run(&mut optimist, INCREMENT);
    group.assert_identical();
}

#[test]
fn a_session_that_keeps_losing_waits_for_its_rows() {
    let group = three("optimists-fair", TABLE);
    let mut holder = session(&group, 1, &format!("BEGIN; {INCREMENT}"));
    let mut optimist = group.optimist(2);
    for _ in 0..LOSSES_BEFORE_WAITING {
        fails(&mut optimist, INCREMENT, "40001");
    }
    let waiting = Waiting::begin(&group, optimist, INCREMENT);
    run(&mut holder, "COMMIT; BEGIN");
    let mut optimist = waiting.ends_with("00000");
    run(&mut holder, INCREMENT);
    fails(&mut optimist, INCREMENT, "40001");
}

#[test]
fn a_session_that_has_waited_never_fails_for_them() {
    let group = three("optimists-mixed", TABLE);
    group.allow_blockers();
    let stop = AtomicBool::new(false);
    let counts = std::thread::scope(|scope| {
        // The lead and the home move meanwhile.
        scope.spawn(|| {
            let _stop = Stop(&stop);
            let mut admin = group.client(1);
            for _ in 0..3 {
                let before = number(&mut admin, "SELECT sum(v) FROM t");
                let goes_on =
                    || (number(&mut admin, "SELECT sum(v) FROM t") > before + 600).then_some(());
                wait_for(TIMEOUT, goes_on).expect("commits");
                let next = follower(&group);
                run(
                    &mut admin,
                    &format!("ALTER DATABASE app SET LEADER NUMBER {next}"),
                );
            }
        });
        everywhere(&group, 2, |nth, client| {
            let is_optimistic = nth < 4;
            if is_optimistic {
                run(client, "SET replication_row_locks = commit");
            }
            let (mut committed, mut failed) = (0, 0);
            for round in (nth..).take_while(|_| !stop.load(Relaxed)) {
                let sql = format!("UPDATE t SET v = v + 1 WHERE id = {}", round % 4 + 1);
                match code(&client.batch_execute(&sql)) {
                    "00000" => committed += 1,
                    "40001" if is_optimistic => failed += 1,
                    other => panic!("session {nth}: {other}"),
                }
            }
            (committed, failed)
        })
    });
    assert!(counts.iter().all(|(committed, _)| *committed > 0));
    assert!(counts.iter().any(|(_, failed)| *failed > 0), "{counts:?}");
    let committed: i64 = counts.iter().map(|(committed, _)| committed).sum();
    assert_eq!(
        number(&mut group.client(3), "SELECT sum(v) FROM t"),
        committed
    );
    group.assert_identical();
}

#[test]
fn a_deferrable_value_that_it_gives_up_fails_nobody() {
    let init = "CREATE TABLE d (id int4 PRIMARY KEY, u int4 UNIQUE DEFERRABLE INITIALLY DEFERRED)";
    let group = three("optimists-deferrable", init);
    for member in [1, 2] {
        for gives_up in [
            "DELETE FROM d WHERE id = 1",
            "UPDATE d SET u = 5 WHERE id = 1",
            "DELETE FROM d WHERE id = 1; INSERT INTO d VALUES (3, 1); DELETE FROM d WHERE id = 3",
        ] {
            group.execute(member, "DELETE FROM d; INSERT INTO d VALUES (1, 1)");
            let mut optimist = group.optimist(member);
            run(&mut optimist, &format!("BEGIN; {gives_up}"));
            let mut waits = session(&group, member, "BEGIN; INSERT INTO d VALUES (2, 1)");
            run(&mut optimist, "COMMIT");
            run(&mut waits, "COMMIT");
        }
    }
    // A value that it adds still meets that of another member.
    let mut optimist = group.optimist(2);
    run(&mut optimist, "BEGIN; INSERT INTO d VALUES (8, 8)");
    group.execute(3, "INSERT INTO d VALUES (9, 8)");
    fails(&mut optimist, "COMMIT", "40001");
    group.assert_identical();
}

#[test]
fn one_with_more_rows_than_it_can_put_off_waits_for_the_rest() {
    let last = KEYS_EXACT_MAX + 2000;
    let init = format!("{TABLE} INSERT INTO t SELECT generate_series(11, {last})");
    let group = three("optimists-large", &init);
    let hold = format!("BEGIN; UPDATE t SET v = v + 1 WHERE id = {last}");
    let mut holder = session(&group, 1, &hold);
    let waiting = Waiting::begin(&group, group.optimist(2), "UPDATE t SET v = v + 1");
    run(&mut holder, "COMMIT");
    waiting.ends_with("00000");
    assert_eq!(number(&mut holder, "SELECT sum(v) FROM t"), last as i64 + 1);
    group.assert_identical();
}

#[test]
fn one_with_very_many_rows_fails_nobody_over_equal_rows_without_a_key() {
    let last = KEYS_EXACT_MAX + 2000;
    let group = three("optimists-twins", "CREATE TABLE h (v int4)");
    // The equal rows are among those that it puts off, or among the rest.
    for twin in [1, last] {
        let fill = format!(
            "TRUNCATE h; INSERT INTO h SELECT i FROM generate_series(1, {last}) i,
            generate_series(1, 1 + (i = {twin})::int4)"
        );
        group.execute(2, &fill);
        let mut waits = group.client(2);
        let one = format!("SELECT min(ctid) FROM h WHERE v = {twin}");
        let place = text(&mut waits, &one);
        run(
            &mut waits,
            &format!("BEGIN; DELETE FROM h WHERE ctid = '{place}'"),
        );
        let mut optimist = group.optimist(2);
        let update = format!("UPDATE h SET v = -v WHERE ctid <> '{place}'");
        run(&mut optimist, &update);
        run(&mut waits, "COMMIT");
    }
    group.assert_identical();
}
