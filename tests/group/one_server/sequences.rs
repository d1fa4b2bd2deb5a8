//! Sequences.

use super::{number, run, session, text, three};
use local_group::server::StopMode;
use support::TIMEOUT;

const NEXT: &str = "SELECT nextval('s')";

#[test]
fn values_rise_in_real_time_also_when_members_stop_or_crash() {
    let group = three("rising", "CREATE SEQUENCE s");
    let mut clients = [1, 2, 3].map(|n| group.client(n));
    for n in 0..90 {
        assert_eq!(number(&mut clients[n % 3], NEXT), n as i64 + 1);
    }
    let mut last = 90;
    let mut take = |member: usize, count: usize| {
        let mut client = group.client(member);
        for _ in 0..count {
            let value = number(&mut client, NEXT);
            assert!(value > last, "{value} after {last} on member {member}");
            last = value;
        }
    };
    for (victim, crashes) in [(2, false), (3, true), (1, true)] {
        // So many make it the home.
        take(victim, 200);
        let server = group.member(victim).expect("member");
        let ended = if crashes {
            server.kill()
        } else {
            server.stop(StopMode::Fast)
        };
        ended.expect("the end of a member");
        take(victim % 3 + 1, 3);
        group.start(victim);
        (1..=3).for_each(|member| take(member, 2));
    }
}

#[test]
fn setval_and_restart_hold_for_all_members_at_once() {
    support::share_group();
    let group = three(
        "setval",
        "CREATE SEQUENCE s; CREATE SEQUENCE cached CACHE 20",
    );
    let mut clients = [1, 2, 3].map(|n| group.client(n));
    for n in 0..3 {
        run(&mut clients[n], "SELECT setval('s', 500)");
        assert_eq!(number(&mut clients[(n + 1) % 3], NEXT), 501);
        assert_eq!(number(&mut clients[(n + 2) % 3], NEXT), 502);
        run(&mut clients[n], "ALTER SEQUENCE s RESTART WITH 7");
        assert_eq!(number(&mut clients[(n + 2) % 3], NEXT), 7);
        assert_eq!(number(&mut clients[n], NEXT), 8);
    }
    let cached = [0, 1, 0].map(|n| number(&mut clients[n], "SELECT nextval('cached')"));
    assert!(
        cached[1] > cached[2] && cached[2] == cached[0] + 1,
        "{cached:?}"
    );
}

#[test]
fn an_orderly_restart_of_all_members_skips_no_value() {
    let group = three("restarted", "CREATE SEQUENCE s");
    group.keep_locks_on(1);
    let restart = |order: [usize; 3], mode| {
        group.wait_in_step(TIMEOUT).expect("in step");
        for member in order {
            let server = group.member(member).expect("member");
            server.stop(mode).expect("stop");
        }
        (1..=3).for_each(|member| group.start_quietly(member));
        (1..=3).for_each(|member| group.await_online(member));
        group.await_locks_on(1);
    };
    let next = |member| number(&mut group.client(member), NEXT);
    assert_eq!(next(2), 1);
    // The home stops without a majority.
    restart([2, 3, 1], StopMode::Fast);
    assert_eq!(next(1), 2);
    // It stops first, and nobody uses the sequence until the next stop.
    restart([1, 2, 3], StopMode::Fast);
    restart([3, 1, 2], StopMode::Fast);
    assert_eq!([1, 3].map(next), [3, 4]);
    // What it has put back once must not come again.
    restart([1, 2, 3], StopMode::Immediate);
    assert_eq!(next(1), 33);
}

#[test]
fn last_value_is_the_last_one_that_a_session_has_got() {
    let init = "CREATE SEQUENCE s; CREATE TABLE t (id serial); CREATE SEQUENCE unused START 5;
        CREATE FUNCTION in_worker() RETURNS int8 STABLE PARALLEL SAFE LANGUAGE plpgsql
            AS 'BEGIN RETURN last_value FROM s; END'";
    let group = three("last-value", init);
    group.keep_locks_on(1);
    let readers = [
        "SELECT last_value FROM s WHERE is_called",
        "SELECT (row).last_value FROM (SELECT row FROM (TABLE s ORDER BY 1) row OFFSET 0) r",
        "SELECT last_value FROM pg_sequences WHERE sequencename = 's'",
        "SELECT last_value FROM pg_get_sequence_data('s')",
    ];
    let mut clients = [1, 2, 3].map(|n| session(&group, n, "SET debug_parallel_query = on"));
    for wanted in 1..=34 {
        assert_eq!(number(&mut clients[wanted % 3], NEXT), wanted as i64);
        for sql in readers {
            let found = number(&mut clients[wanted / 3 % 3], sql);
            assert_eq!(found, wanted as i64, "{sql}");
        }
    }
    run(
        &mut clients[1],
        "INSERT INTO t SELECT FROM generate_series(1, 7)",
    );
    for client in &mut clients {
        assert_eq!(number(client, "in_worker()"), 34);
        assert_eq!(number(client, "SELECT last_value FROM t_id_seq"), 7);
        assert_eq!(
            text(client, "SELECT (last_value, is_called) FROM unused"),
            "(5,f)"
        );
    }
    let stored = number(&mut group.watcher(2), readers[0]);
    assert!(stored > 34);
    let up_to_stock = format!("BEGIN; ALTER SEQUENCE s RESTART {stored}; {NEXT}");
    run(&mut clients[1], &up_to_stock);
    assert_eq!(number(&mut clients[1], "in_worker()"), stored);
    run(&mut clients[1], "ROLLBACK");
    group.assert_identical();
}
