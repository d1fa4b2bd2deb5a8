//! Once anybody can know that a transaction has ended, none of its locks is refused.

use super::trips::with_home;
use super::{
    TABLE, Waiting, await_any, fails, go_on, number, outcome, outcome_beside, run, session,
    watcher, whole,
};
use crate::held::{Held, await_waiting};
use local_group::server::{StopMode, wait_for};
use nix::sys::signal::Signal;
use postgres::Client;
use support::{TIMEOUT, TestGroup};

const OBJECTS: &str =
    "CREATE EXTENSION injection_points; CREATE TABLE locked (); CREATE TABLE read ();
    CREATE TABLE log (id int4)";
const HOLD: &str =
    "BEGIN; SELECT FROM t FOR UPDATE; SELECT pg_advisory_xact_lock(1); LOCK locked; TABLE read";
/// What gets each of those locks without waiting, and what it returns then.
const TOLD: [(&str, &str); 4] = [
    ("SELECT id FROM t WHERE id = 2 FOR UPDATE NOWAIT", "2"),
    ("SELECT pg_try_advisory_xact_lock(1)", "t"),
    (
        "BEGIN; LOCK locked IN SHARE MODE NOWAIT; LOCK read NOWAIT; SELECT 1; ROLLBACK",
        "1",
    ),
    (
        "BEGIN; LOCK locked IN ACCESS SHARE MODE NOWAIT; SELECT 1; ROLLBACK",
        "1",
    ),
];
const SKIPPED: [(&str, &str); 2] = [
    ("SELECT id FROM t WHERE id = 2 FOR UPDATE SKIP LOCKED", "2"),
    (
        "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED",
        "1",
    ),
];
const PAST_READER: (&str, &str) = ("BEGIN; LOCK read NOWAIT; SELECT 1; ROLLBACK", "1");
const GAVE_UP: &str = "the lock counts as taken because a member lags";

fn group(name: &str) -> TestGroup {
    with_home(name, &format!("{TABLE} {OBJECTS}"))
}

/// The outcome of a query on one member, while the `end` of a rival on another stands at a point.
fn outcome_within(
    group: &TestGroup,
    (holder, rival, end): (usize, &mut Client, &str),
    point: &str,
    (asker, sql): (usize, &str),
) -> String {
    let stop =
        format!("SELECT injection_points_set_local(), injection_points_attach('{point}', 'wait')");
    let stands = format!("SELECT count(*) FROM pg_stat_activity WHERE wait_event = '{point}'");
    run(rival, &stop);
    std::thread::scope(|scope| {
        scope.spawn(|| run(rival, end));
        await_any(&mut watcher(group, holder), &stands);
        outcome_beside(group, asker, sql, || go_on(group, holder, point))
    })
}

#[test]
fn a_transaction_that_has_ended_in_its_heap_has_ended_everywhere() {
    const POINT: &str = "replication-lock-release";
    let group = group("endings-local");
    // Member 1 is the home.
    for (holder, asker, end) in [
        (2, 1, "ROLLBACK"),
        (2, 3, "COMMIT"),
        (1, 2, "ROLLBACK"),
        (2, 2, "COMMIT"),
    ] {
        // At this point, one server also has the weak table locks of its own sessions.
        let past_reader = (holder != asker).then_some(PAST_READER);
        let told = TOLD
            .into_iter()
            .filter(|(sql, _)| holder != asker || !sql.contains("LOCK read"));
        for (sql, wanted) in told.chain(SKIPPED).chain(past_reader) {
            let mut rival = session(&group, holder, HOLD);
            let found = outcome_within(&group, (holder, &mut rival, end), POINT, (asker, sql));
            assert_eq!(found, wanted, "{sql}, on {asker} after {end} on {holder}");
        }
    }
}

#[test]
fn the_locks_of_a_savepoint_end_at_one_moment() {
    const POINT: &str = "replication-savepoint-release";
    let group = group("endings-savepoint");
    let within = HOLD.replace("BEGIN;", "BEGIN; INSERT INTO log VALUES (1); SAVEPOINT s;");
    let before = format!("{HOLD}; SAVEPOINT s; SAVEPOINT t");
    let nested = format!("{within}; SAVEPOINT t");
    for (holder, asker, hold, end) in [
        (2, 1, &within, "ROLLBACK TO s"),
        (1, 3, &nested, "ROLLBACK TO s"),
        (2, 3, &before, "ROLLBACK"),
    ] {
        for (sql, wanted) in TOLD.into_iter().chain(SKIPPED).chain([PAST_READER]) {
            let mut rival = session(&group, holder, hold);
            let found = outcome_within(&group, (holder, &mut rival, end), POINT, (asker, sql));
            assert_eq!(found, wanted, "{sql}, on {asker} after {end} on {holder}");
            run(&mut rival, "ROLLBACK");
        }
    }
    let _keeper = session(&group, 2, &format!("{before}; ROLLBACK TO s"));
    let found = TOLD.map(|(sql, _)| outcome_beside(&group, 3, sql, || ()));
    assert_eq!(found, ["55P03", "f", "55P03", "55P03"]);
}

#[test]
fn a_waiter_that_is_terminated_within_a_savepoint_gets_no_lock() {
    const POINT: &str = "replication-savepoint-release";
    let group = group("endings-terminated");
    for lock in ["SELECT pg_advisory_xact_lock(1)", "LOCK locked"] {
        let mut holder = session(&group, 1, &format!("BEGIN; {lock}"));
        let mut waiter = session(&group, 2, "CREATE TEMP TABLE mine ()");
        let pid = number(&mut waiter, "pg_backend_pid()");
        run(
            &mut waiter,
            "BEGIN; SAVEPOINT s; SELECT pg_current_xact_id()",
        );
        let waiting = Waiting::begin(&group, waiter, lock);
        let held = Held::at(&group, 2, POINT);
        group.execute(2, &format!("SELECT pg_terminate_backend({pid})"));
        await_waiting(&group, 2, POINT);
        run(&mut holder, "COMMIT");
        run(
            &mut holder,
            &format!("BEGIN; SET LOCAL lock_timeout = '20s'; {lock}; COMMIT"),
        );
        drop(held);
        waiting.ends_with("57P01");
    }
    group.assert_identical();
}

#[test]
fn no_snapshot_lists_a_transaction_that_is_known_to_be_rolled_back() {
    // A helper aborts the first for the second.
    const OPTIMIST: &str = "SET replication_row_locks = commit; BEGIN; UPDATE t SET v = 1";
    const RIVAL: &str = "UPDATE t SET v = 2";
    let group = group("endings-id");
    group.allow_blockers();
    // The reader has its answer, or waits for what its member has not applied.
    let is_past =
        "SELECT (count(*) = 0)::int4 FROM pg_stat_activity WHERE query ~ 'snapshot_[x]min'
        AND state = 'active' AND coalesce(wait_event, '') !~ 'Replication(Consistency|Apply)'";
    for (reader, begin, end) in [
        (3, "BEGIN", "ROLLBACK"),
        (2, "BEGIN", "ROLLBACK"),
        (2, "BEGIN; SAVEPOINT s", "ROLLBACK"),
        (1, "BEGIN", "SELECT 1 / 0"),
        (3, "BEGIN", ""),
        (3, OPTIMIST, RIVAL),
        (
            2,
            "CREATE TEMP TABLE mine (); COMMIT; BEGIN; SAVEPOINT s",
            "",
        ),
    ] {
        let mut holder = session(
            &group,
            2,
            &format!("{begin}; SELECT pg_advisory_xact_lock(1)"),
        );
        let id = number(&mut holder, "pg_current_xact_id()::text::int8");
        group.execute(1, "INSERT INTO log VALUES (1)");
        let is_over = format!("SELECT pg_snapshot_xmin(pg_current_snapshot()) > '{id}'");
        assert_eq!(outcome_beside(&group, reader, &is_over, || ()), "f");
        let after_wait = format!("SELECT pg_advisory_xact_lock(1); {is_over}");
        let found = outcome_beside(&group, reader, &after_wait, || {
            let _held = Held::commits(&group, reader);
            match end {
                "" => drop(holder),
                RIVAL => group.execute(1, RIVAL),
                _ => assert_eq!(holder.batch_execute(end).is_ok(), end == "ROLLBACK"),
            }
            await_any(&mut watcher(&group, reader), is_past);
        });
        assert_eq!(found, "t", "on {reader} after {begin}; {end}");
    }
}

#[test]
fn a_rollback_that_cannot_reach_the_group_ends_with_the_majority() {
    let group = group("endings-cut-off");
    let mut holder = session(&group, 2, "BEGIN");
    let id = number(&mut holder, "txid_current()");
    let (cancel, server) = (holder.cancel_token(), &group.servers[1]);
    let signal = |signal| {
        for other in [0, 2] {
            group.servers[other].signal_all(signal).expect("a signal");
        }
    };
    signal(Signal::SIGSTOP);
    std::thread::scope(|scope| {
        let rollback = scope.spawn(|| holder.batch_execute("ROLLBACK"));
        wait_for(TIMEOUT, || {
            cancel.cancel_query(postgres::NoTls).expect("a request");
            rollback.is_finished().then_some(())
        })
    })
    .expect("the wait ends");
    let is_online = "SELECT count(*) FROM pg_stat_replication_group WHERE state = 'online'";
    assert_eq!(
        number(&mut group.client(2), is_online),
        0,
        "despite the cancels"
    );
    signal(Signal::SIGCONT);
    let is_aborted = format!("SELECT (txid_status({id}) = 'aborted')::int4::int8");
    group.await_value(server, &is_aborted, 1);
    group.allow_lost_locks();
}

#[test]
fn a_commit_that_another_member_shows_has_ended_on_its_own() {
    let group = group("endings-ordered");
    let mut count = 0;
    for asker in [1, 3] {
        for (sql, wanted) in TOLD.into_iter().chain([PAST_READER]) {
            let mut rival = session(&group, 2, &format!("{HOLD}; INSERT INTO log VALUES (1)"));
            let held = Held::commits(&group, 2);
            count += 1;
            let found = std::thread::scope(|scope| {
                scope.spawn(|| run(&mut rival, "COMMIT"));
                group.await_own(&group.servers[asker - 1], "SELECT count(*) FROM log", count);
                outcome_beside(&group, asker, sql, || drop(held))
            });
            assert_eq!(found, wanted, "{sql}, on {asker}");
        }
    }
}

#[test]
fn a_commit_that_stands_still_holds_up_only_those_who_need_its_end() {
    let group = group("endings-lagging");
    let bounded = |member| session(&group, member, "SET statement_timeout = '60s'");
    let lead = "SELECT pg_advisory_lock(2); BEGIN; INSERT INTO log VALUES (1)";
    let mut elected = session(&group, 2, lead);
    std::thread::scope(|scope| {
        let _held = Held::commits(&group, 2);
        scope.spawn(|| run(&mut elected, "COMMIT"));
        group.await_own(&group.servers[0], "SELECT count(*) FROM log", 1);
        for member in [1, 3] {
            let kept = "SELECT pg_try_advisory_lock(2)::int4";
            assert_eq!(number(&mut bounded(member), kept), 0);
        }
    });
    let mut rival = session(&group, 2, &format!("{HOLD}; INSERT INTO log VALUES (2)"));
    std::thread::scope(|scope| {
        let held = Held::commits(&group, 2);
        scope.spawn(|| run(&mut rival, "COMMIT"));
        group.await_own(&group.servers[0], "SELECT count(*) FROM log", 2);
        let mut impatient = bounded(3);
        run(&mut impatient, "SET lock_timeout = 1");
        let ending = "SELECT pg_try_advisory_lock(1)::int4";
        assert_eq!(number(&mut impatient, ending), 0);
        fails(&mut impatient, "BEGIN; LOCK read NOWAIT", "55P03");
        let log = group.servers[2].log_tail(50);
        assert_eq!(log.matches(GAVE_UP).count(), 2, "{log}");
        // A NOWAIT that waits for the end lets a reader in, and is refused while that one runs.
        let mut reader = bounded(1);
        let found = outcome_beside(&group, 3, PAST_READER.0, || {
            run(&mut reader, "BEGIN; TABLE read");
        });
        assert_eq!(found, "55P03");
        run(&mut reader, "COMMIT");
        let found = outcome_beside(&group, 3, PAST_READER.0, || drop(held));
        assert_eq!(found, PAST_READER.1);
    });
}

#[test]
fn nowait_does_not_wait_for_ever_for_a_commit_that_stands_still() {
    let group = group("endings-bounded");
    let mut rival = session(&group, 2, &format!("{HOLD}; INSERT INTO log VALUES (1)"));
    let advisory = TOLD[1].0;
    let refused = [
        (1, advisory, "f"),
        (3, advisory, "f"),
        (1, TOLD[3].0, "55P03"),
        (3, PAST_READER.0, "55P03"),
        // The holder's member does not show the commit.
        (2, advisory, "f"),
        (2, TOLD[0].0, "55P03"),
        (
            2,
            "SELECT id FROM t WHERE id = 1 FOR UPDATE SKIP LOCKED",
            "",
        ),
        (2, TOLD[2].0, "55P03"),
    ];
    std::thread::scope(|scope| {
        let _held = Held::commits(&group, 2);
        scope.spawn(|| run(&mut rival, "COMMIT"));
        for asker in [0, 2] {
            group.await_own(&group.servers[asker], "SELECT count(*) FROM log", 1);
        }
        let askers = refused.map(|(asker, sql, _)| {
            let bounded = format!("SET statement_timeout = '60s'; {sql}");
            let mut client = watcher(&group, asker);
            scope.spawn(move || outcome(&client.simple_query(&bounded)))
        });
        let found = askers.map(|asker| asker.join().expect("a session"));
        assert_eq!(found, refused.map(|(.., wanted)| wanted));
    });
    for (server, warnings) in group.servers.iter().zip([2, 4, 2]) {
        let log = server.log_tail(100);
        assert_eq!(log.matches(GAVE_UP).count(), warnings, "{log}");
    }
    // The requests that were given up have left nothing behind.
    for (sql, wanted) in TOLD {
        assert_eq!(outcome_beside(&group, 3, sql, || ()), wanted, "{sql}");
    }
}

#[test]
fn a_statement_waits_once_for_a_rollback_that_stands_still() {
    let group = group("endings-impatient");
    let many = "SELECT pg_advisory_xact_lock(g) FROM generate_series(1, 50) g";
    // A wait for each lock would exceed the time of the statement.
    let tries = "SET lock_timeout = 1; SET statement_timeout = '60s';
        SELECT count(*) FROM generate_series(1, 53) g WHERE pg_try_advisory_xact_lock(g)";
    let skips = "SET statement_timeout = '60s';
        SELECT count(*) FROM (SELECT FROM t ORDER BY id FOR UPDATE SKIP LOCKED) s";
    let hold = format!("BEGIN; SELECT FROM t WHERE id = 2 FOR UPDATE; {many}");
    let mut rival = session(&group, 2, &hold);
    std::thread::scope(|scope| {
        const POINT: &str = "replication-lock-release";
        let stop = format!(
            "SELECT injection_points_set_local(), injection_points_attach('{POINT}', 'wait')"
        );
        run(&mut rival, &stop);
        scope.spawn(|| run(&mut rival, "ROLLBACK"));
        await_waiting(&group, 2, POINT);
        let found =
            [1, 3].map(|asker| [tries, skips].map(|sql| outcome_beside(&group, asker, sql, || ())));
        go_on(&group, 2, POINT);
        assert_eq!(found, [["3", "9"]; 2]);
    });
    for asker in [0, 2] {
        let log = group.servers[asker].log_tail(100);
        assert_eq!(log.matches(GAVE_UP).count(), 2, "{log}");
    }
}

#[test]
fn a_free_lock_is_not_refused_while_its_home_is_silent() {
    let group = group("endings-free");
    let askers = [0, 1, 2].map(|n| (session(&group, 2, "SET lock_timeout = 1"), TOLD[n].0));
    group.servers[0].signal_all(Signal::SIGSTOP).expect("stop");
    let threads = askers
        .map(|(mut client, sql)| std::thread::spawn(move || outcome(&client.simple_query(sql))));
    let found = threads.map(|thread| thread.join().expect("a session"));
    group.servers[0].signal_all(Signal::SIGCONT).expect("go on");
    assert_eq!(found, ["2", "t", "1"]);
    group.allow_lost_locks();
}

#[test]
fn a_decision_that_another_member_shows_has_ended_the_prepared_transaction() {
    let init = format!("{TABLE} {OBJECTS}");
    let group = whole(
        "endings-prepared",
        3,
        "max_prepared_transactions = 1\n",
        &init,
    );
    let locker = format!("{HOLD}; PREPARE TRANSACTION 'p'");
    let writer = "BEGIN; UPDATE t SET v = v + 1; PREPARE TRANSACTION 'p'";
    let of_locker = TOLD
        .into_iter()
        .chain(SKIPPED)
        .map(|probe| (&*locker, probe));
    let probes = Vec::from_iter(of_locker.chain([(writer, TOLD[0]), (writer, SKIPPED[0])]));
    let count = "SELECT count(*) FROM pg_prepared_xacts";
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationApply'";
    for end in ["COMMIT PREPARED 'p'", "ROLLBACK PREPARED 'p'"] {
        for &(prepare, (sql, wanted)) in &probes {
            // Such a session does not wait for its member by itself.
            let sql = format!("SET replication_consistency = eventual; {sql}");
            let mut rival = session(&group, 2, prepare);
            group.await_own(&group.servers[2], count, 1);
            assert_ne!(outcome_beside(&group, 3, &sql, || ()), wanted, "{sql}");
            let (mut asker, mut watcher) = (group.client(3), watcher(&group, 3));
            let held = Held::helpers(&group, 3);
            group.execute(1, "INSERT INTO log VALUES (1)");
            run(&mut rival, end);
            let found = std::thread::scope(|scope| {
                let query = scope.spawn(|| outcome(&asker.simple_query(&sql)));
                let is_due =
                    || (query.is_finished() || number(&mut watcher, waits) > 0).then_some(());
                wait_for(TIMEOUT, is_due).expect(waits);
                drop(held);
                query.join().expect("a session")
            });
            assert_eq!(found, wanted, "{sql}, after {end}");
        }
    }
}

#[test]
fn the_rows_of_a_large_transaction_are_free_at_once() {
    let group = with_home(
        "endings-slices",
        "CREATE TABLE t (id int4 PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 30000)",
    );
    for _ in 0..3 {
        let mut rival = session(
            &group,
            2,
            "BEGIN; SELECT count(*) FROM (SELECT FROM t ORDER BY id FOR UPDATE) s",
        );
        let both = "SELECT FROM t WHERE id = 30000 FOR UPDATE; SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT";
        let waiting = Waiting::begin(&group, group.client(3), both);
        run(&mut rival, "ROLLBACK");
        waiting.ends_with("00000");
    }
}

#[test]
fn a_rollback_shows_nowhere_before_its_notice_and_holds_up_no_shutdown() {
    let init = format!("{TABLE} CREATE EXTENSION pgrowlocks");
    let group = with_home("endings-notice", &init);
    let hold = |id| format!("BEGIN; SAVEPOINT s; SELECT FROM t WHERE id = {id} FOR UPDATE");
    let (mut rival, _idle) = (session(&group, 2, &hold(2)), session(&group, 2, &hold(3)));
    assert_eq!(outcome_beside(&group, 3, SKIPPED[0].0, || ()), "");
    let (mut reader, others) = (watcher(&group, 2), [&group.servers[0], &group.servers[2]]);
    let signal = |signal| {
        for server in others {
            server.signal_all(signal).expect("a signal");
        }
    };
    signal(Signal::SIGSTOP);
    let rollback = std::thread::spawn(move || rival.batch_execute("ROLLBACK TO s"));
    // The wait ends when the member finds itself alone.
    let seen = "SELECT count(*) FILTER (WHERE wait_event = 'ReplicationLockRelease'), max(n)
        FROM (SELECT count(*) AS n FROM pgrowlocks('t')) l, pg_stat_activity";
    let look = || {
        let row = reader
            .query_one(seen, &[])
            .ok()
            .filter(|row| row.get::<_, i64>(0) > 0);
        (row.is_some() || rollback.is_finished()).then(|| row.map(|row| row.get::<_, i64>(1)))
    };
    let locked = wait_for(TIMEOUT, look);
    let stopped = group.servers[1].stop(StopMode::Fast);
    signal(Signal::SIGCONT);
    stopped.expect("a shutdown");
    assert_eq!(locked, Some(Some(2)));
    group.start(2);
    group.allow_lost_locks();
}

#[test]
fn a_session_that_is_terminated_in_its_rollback_still_gives_notice() {
    let group = group("endings-notice-terminated");
    let mut rival = session(&group, 2, "BEGIN; SELECT FROM t WHERE id = 2 FOR UPDATE");
    let pid = number(&mut rival, "pg_backend_pid()");
    assert_eq!(outcome_beside(&group, 3, SKIPPED[0].0, || ()), "");
    let (mut watcher, home) = (watcher(&group, 2), &group.servers[0]);
    home.signal_all(Signal::SIGSTOP).expect("stop");
    let rollback = std::thread::spawn(move || rival.batch_execute("ROLLBACK"));
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationLockRelease'";
    let is_due = || (rollback.is_finished() || number(&mut watcher, waits) > 0).then_some(());
    wait_for(TIMEOUT, is_due).expect(waits);
    let terminate = format!("pg_terminate_backend({pid}, 200)::int4");
    let has_ended = number(&mut watcher, &terminate) == 1;
    // On a slow machine, the others may have expelled the home by now.
    let was_expelled = group.servers[1]
        .log_tail(50)
        .contains("member 1 has lost its locks");
    home.signal_all(Signal::SIGCONT).expect("go on");
    assert!(!has_ended || was_expelled);
    group.allow_lost_locks();
}

#[test]
fn what_runs_or_is_silent_stays_busy() {
    let group = group("endings-busy");
    let mut rival = session(&group, 2, HOLD);
    for asker in 1..=3 {
        let found = TOLD.map(|(sql, _)| outcome_beside(&group, asker, sql, || ()));
        assert_eq!(found, ["55P03", "f", "55P03", "55P03"]);
        let found = SKIPPED.map(|(sql, _)| outcome_beside(&group, asker, sql, || ()));
        assert_eq!(found, ["", ""]);
    }
    run(&mut rival, "ROLLBACK");

    // Its member is expelled at last, and its advisory locks are withheld even then.
    run(&mut rival, "SELECT pg_advisory_lock(1)");
    let (mut asker, silent) = (group.client(3), &group.servers[1]);
    silent.signal_all(Signal::SIGSTOP).expect("stop");
    let is_free = number(&mut asker, "pg_try_advisory_lock(1)::int4");
    silent.signal_all(Signal::SIGCONT).expect("go on");
    assert_eq!(is_free, 0);
    group.allow_lost_locks();
}

#[test]
fn a_waiter_of_its_own_member_keeps_no_transaction_from_its_row() {
    let group = group("endings-own-row");
    for member in [1, 2] {
        let mut holder = session(&group, member, "BEGIN; UPDATE t SET v = 1 WHERE id = 1");
        let update = "UPDATE t SET v = 2 WHERE id = 1";
        let waiting = Waiting::begin_locally(&group, member, group.client(member), update);
        let own = "SELECT count(*) FROM (SELECT FROM t WHERE id = 1 FOR UPDATE SKIP LOCKED) s";
        assert_eq!(number(&mut holder, own), 1);
        run(&mut holder, "SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT");
        let mut other = group.client(member);
        fails(
            &mut other,
            "SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT",
            "55P03",
        );
        run(&mut holder, "COMMIT");
        waiting.ends_with("00000");
    }
}

#[test]
fn a_burst_of_releases_fails_nothing() {
    let init =
        "CREATE TABLE t AS SELECT generate_series(1, 60) id; ALTER TABLE t ADD PRIMARY KEY (id);
        CREATE TABLE big (id int4 PRIMARY KEY)";
    let group = with_home("endings-burst", init);
    // With so many locks of another member, the home must hear of every release.
    let _loader = session(
        &group,
        2,
        "BEGIN; INSERT INTO big SELECT generate_series(1, 40000)",
    );
    let update = |id| format!("UPDATE t SET id = id WHERE id = {id};");
    let nested = String::from_iter((1..=60).map(|id| format!("SAVEPOINT s; {}", update(id))));
    let mut client = group.client(1);
    for _ in 0..10 {
        let (lock, unlock) = (
            "SELECT pg_advisory_lock(id) FROM t",
            "SELECT pg_advisory_unlock(id) FROM t",
        );
        run(&mut client, &format!("{lock}; {} {unlock}", update(1)));
        run(
            &mut client,
            &format!(
                "BEGIN; SAVEPOINT a; {nested} ROLLBACK TO a; {} COMMIT",
                update(1)
            ),
        );
    }
}
