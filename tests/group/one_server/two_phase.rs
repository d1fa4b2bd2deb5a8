//! Two-phase commit.

use super::{code, connect, crash, fails, number, run, session, stop_at, whole};
use local_group::server::wait_for;
use postgres::Client;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use support::{TIMEOUT, TestGroup};

const ROOM: &str = "max_prepared_transactions = 10\n";
const INIT: &str = "CREATE EXTENSION injection_points; CREATE ROLE other;
    CREATE TABLE t (id serial PRIMARY KEY, v int4); INSERT INTO t (v) SELECT 0 FROM generate_series(1, 10);
    CREATE TABLE child (id int4 REFERENCES t); CREATE TABLE locked (a int4)";
const PREPARED: &str = "SELECT count(*) FROM pg_prepared_xacts";

fn prepare(group: &TestGroup, member: usize, name: &str, sql: &str) {
    super::prepare(&mut group.client(member), name, sql);
}

#[test]
fn every_member_shows_it_and_the_first_decision_wins() {
    let group = whole("2pc-shown", 3, ROOM, INIT);
    prepare(&group, 1, "a", "INSERT INTO t (v) VALUES (7)");
    let row = "SELECT hashtext(concat(gid, prepared, owner, database)) FROM pg_prepared_xacts";
    let rows = [1, 2, 3].map(|member| number(&mut group.client(member), row));
    assert_eq!(rows, [rows[0]; 3]);
    fails(
        &mut group.client(2),
        "BEGIN; PREPARE TRANSACTION 'a'",
        "42710",
    );
    fails(
        &mut session(&group, 2, "SET ROLE other"),
        "COMMIT PREPARED 'a'",
        "42501",
    );
    fails(
        &mut connect(&group, 2, "postgres"),
        "COMMIT PREPARED 'a'",
        "0A000",
    );
    fails(
        &mut session(&group, 2, "BEGIN"),
        "COMMIT PREPARED 'a'",
        "25001",
    );
    run(&mut group.client(3), "ROLLBACK PREPARED 'a'");

    let mut committed = 0;
    for _ in 0..30 {
        prepare(&group, 1, "a", "UPDATE t SET v = v + 1 WHERE id = 1");
        let [commit, rollback] = std::thread::scope(|scope| {
            let decide = |(member, sql)| {
                let mut client = group.client(member);
                scope.spawn(move || code(&client.batch_execute(sql)).to_owned())
            };
            [(2, "COMMIT PREPARED 'a'"), (3, "ROLLBACK PREPARED 'a'")]
                .map(decide)
                .map(|t| t.join().expect("a session"))
        });
        assert!(
            [&commit, &rollback] == ["00000", "42704"]
                || [&commit, &rollback] == ["42704", "00000"],
            "{commit} {rollback}"
        );
        committed += i64::from(commit == "00000");
        assert_eq!(
            number(&mut group.client(1), "SELECT sum(v) FROM t"),
            committed
        );
    }
    assert_eq!(group.assert_identical(), 10);
}

#[test]
fn its_locks_hold_on_all_members_also_after_a_restart() {
    let group = whole("2pc-locks", 3, ROOM, INIT);
    let sql = "UPDATE t SET v = 1 WHERE id = 1; SELECT FROM t WHERE id = 2 FOR UPDATE; INSERT INTO child VALUES (3);
        INSERT INTO t VALUES (20, 0); LOCK locked IN SHARE MODE; SELECT pg_advisory_xact_lock(5)";
    prepare(&group, 1, "a", sql);
    let rivals = [
        "UPDATE t SET v = 2 WHERE id = 1",
        "UPDATE t SET v = 2 WHERE id = 2",
        "SELECT FROM t WHERE id = 2 FOR SHARE NOWAIT",
        "DELETE FROM t WHERE id = 3",
        "INSERT INTO t VALUES (20, 1)",
        "INSERT INTO locked VALUES (1)",
        "SELECT pg_advisory_lock(5)",
        "ALTER TABLE t ADD more int4",
        "TRUNCATE child",
    ];
    crash(&group, 2);
    group.start(2);
    for member in 1..=3 {
        let mut client = session(&group, member, "SET lock_timeout = '100ms'");
        rivals
            .iter()
            .for_each(|sql| fails(&mut client, sql, "55P03"));
        run(
            &mut client,
            "RESET lock_timeout; UPDATE t SET v = v + 1 WHERE id = 3; INSERT INTO t (v) VALUES (0)",
        );
        assert_eq!(
            number(
                &mut client,
                "SELECT min(id) FROM (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) s"
            ),
            4
        );
    }
    let wait = |(member, sql): (usize, &'static str)| {
        let mut client = group.client(member);
        let waiter = std::thread::spawn(move || code(&client.batch_execute(sql)).to_owned());
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND pid >> 22 = pg_backend_pid() >> 22";
        group.await_value(group.member(member).expect("member"), waits, 1);
        waiter
    };
    let waiters = [
        (1, "INSERT INTO t VALUES (20, 1)"),
        (2, "UPDATE t SET v = v + 10 WHERE id = 1"),
        (3, "DELETE FROM t WHERE id = 3"),
    ]
    .map(wait);
    run(&mut group.client(3), "COMMIT PREPARED 'a'");
    assert_eq!(
        waiters.map(|waiter| waiter.join().expect("a session")),
        ["23505", "00000", "23503"]
    );
    assert_eq!(
        number(&mut group.client(1), "SELECT v FROM t WHERE id = 1"),
        11
    );
    group.assert_identical();
}

#[test]
fn it_is_finished_after_its_origin_is_lost_and_survives_crashes_at_each_step() {
    let group = whole("2pc-crash", 3, ROOM, INIT);
    stop_at(&group, 3, "replication-prepared", || {
        prepare(&group, 1, "a", "INSERT INTO t (v) VALUES (1)")
    });
    crash(&group, 3);
    group.start(3);
    prepare(
        &group,
        1,
        "large",
        "SET LOCAL replication_changeset_memory = '64kB'; INSERT INTO locked SELECT generate_series(1, 50000)",
    );
    prepare(&group, 1, "b", "DELETE FROM t WHERE id = 1");
    crash(&group, 1);
    run(&mut group.client(2), "COMMIT PREPARED 'a'");
    run(&mut group.client(3), "COMMIT PREPARED 'large'");
    // The rollback is in WAL then, and its GID is not.
    let mut client = group.client(2);
    stop_at(&group, 3, "replication-rolled-back", || {
        run(&mut client, "ROLLBACK PREPARED 'b'")
    });
    crash(&group, 3);
    [3, 1].into_iter().for_each(|member| group.start(member));
    assert_eq!(group.assert_identical(), 11 + 50000);
    (1..=3).for_each(|member| assert_eq!(number(&mut group.client(member), PREPARED), 0));
}

#[test]
fn the_member_with_the_least_room_sets_the_limit() {
    let group = whole("2pc-limit", 3, ROOM, INIT);
    group.restart_with(3, "max_prepared_transactions = 1\n");
    prepare(&group, 3, "a", "SELECT");
    fails(
        &mut group.client(1),
        "BEGIN; PREPARE TRANSACTION 'b'",
        "53200",
    );
    run(&mut group.client(2), "COMMIT PREPARED 'a'");
    prepare(&group, 1, "b", "SELECT");
    group.assert_identical();
}

/// Moves 1 from the group to the stock server, as a transaction manager does. Returns the decision.
fn transfer(member: &mut Client, stock: &mut Client, name: &str, account: u32) -> bool {
    let half = |sign| {
        format!(
            "BEGIN; SET LOCAL lock_timeout = '2s'; UPDATE t SET v = v {sign} 1 WHERE id = {account}; PREPARE TRANSACTION '{name}'"
        )
    };
    let commits =
        member.batch_execute(&half('-')).is_ok() && stock.batch_execute(&half('+')).is_ok();
    let _ = [member, stock].map(|client| client.batch_execute("ROLLBACK"));
    commits
}

#[test]
fn transfers_to_a_stock_server_keep_their_sum_while_members_are_killed() {
    let group = whole("2pc-transfers", 3, ROOM, INIT);
    let bank = support::stock::stock(
        &group,
        ROOM,
        "CREATE TABLE t AS SELECT id, 0 v FROM generate_series(1, 10) id",
    );
    let (stops, done) = (AtomicBool::new(false), AtomicU32::new(0));
    let some_member = |from: u32| {
        let any = || {
            (from..from + 3)
                .find_map(|n| group.servers[n as usize % 3].connect(&group.database).ok())
        };
        wait_for(TIMEOUT, any).expect("a member is open")
    };
    let manager = |id: u32| {
        let mut stock = bank.connect();
        for nth in (id * 1000..).take_while(|_| !stops.load(SeqCst)) {
            let name = format!("{id}-{nth}");
            let commits = transfer(&mut some_member(nth), &mut stock, &name, nth % 10 + 1);
            let decision = format!(
                "{} PREPARED '{name}'",
                if commits { "COMMIT" } else { "ROLLBACK" }
            );
            assert_eq!(stock.batch_execute(&decision).is_ok(), commits);
            let is_over = || {
                matches!(
                    code(&some_member(nth + 1).batch_execute(&decision)),
                    "00000" | "42704"
                )
                .then_some(())
            };
            wait_for(TIMEOUT, is_over).expect("some member decides");
            done.fetch_add(u32::from(commits), SeqCst);
        }
    };
    std::thread::scope(|scope| {
        (0..3).for_each(|id| drop(scope.spawn(move || manager(id))));
        for member in [1, 2, 3, 1] {
            let go_on = || {
                let wanted = done.load(SeqCst) + 15;
                wait_for(TIMEOUT, || (done.load(SeqCst) >= wanted).then_some(()))
            };
            let before = go_on();
            crash(&group, member);
            stops.store(before.and(go_on()).is_none(), SeqCst);
            group.start(member);
        }
        assert!(!stops.swap(true, SeqCst), "transfers stood still");
    });
    // A PREPARE whose client has lost its connection may be ordered after the rollback.
    let mut client = group.client(1);
    for row in client
        .query("SELECT gid FROM pg_prepared_xacts", &[])
        .expect("list")
    {
        run(
            &mut client,
            &format!("ROLLBACK PREPARED '{}'", row.get::<_, &str>(0)),
        );
    }
    let sum = "SELECT sum(v) FROM t";
    let done = i64::from(done.load(SeqCst));
    assert_eq!(
        (number(&mut client, sum), number(&mut bank.connect(), sum)),
        (-done, done)
    );
    group.assert_identical();
}

#[test]
fn every_member_shows_it_as_the_blocker_of_sessions_and_of_their_work_elsewhere() {
    let group = whole("2pc-blocker", 3, ROOM, INIT);
    for statement in ["DELETE FROM t WHERE id = 1", "REINDEX TABLE CONCURRENTLY t"] {
        prepare(&group, 2, "a", "SELECT FROM t FOR KEY SHARE");
        let mut client = group.client(1);
        let pid = number(&mut client, "SELECT pg_backend_pid()");
        let waiter = std::thread::spawn(move || run(&mut client, statement));
        let is_shown = format!("SELECT count(*) FROM pg_stat_replication_lock_waits WHERE pid = {pid}
            AND 0 = ANY (pg_blocking_pids(pid)) AND EXISTS (SELECT FROM pg_locks WHERE NOT granted)");
        (1..=3).for_each(|member| super::await_any(&mut group.client(member), &is_shown));
        run(&mut group.client(3), "COMMIT PREPARED 'a'");
        waiter.join().expect("a session");
    }
}

#[test]
fn it_takes_no_advisory_lock_that_only_its_session_has() {
    support::share_group();
    let group = whole("2pc-advisory", 3, ROOM, INIT);
    let mut other = session(&group, 3, "SELECT pg_advisory_lock(1)");
    let mut client = session(&group, 2, "BEGIN; SELECT pg_try_advisory_xact_lock(1)");
    run(&mut other, "SELECT pg_advisory_unlock(1)");
    run(
        &mut client,
        "SELECT pg_advisory_lock(1), pg_advisory_lock(2), pg_advisory_xact_lock(3);
        SAVEPOINT s; SELECT pg_advisory_xact_lock(2), pg_advisory_xact_lock(3); ROLLBACK TO s;
        PREPARE TRANSACTION 'a'",
    );
    run(&mut client, "SELECT pg_advisory_unlock_all()");
    let free = "SELECT array_agg(pg_try_advisory_lock(n)) FROM generate_series(1, 3) n";
    assert_eq!(super::text(&mut other, free), "{t,t,f}");
    run(&mut other, "COMMIT PREPARED 'a'");
}

#[test]
fn a_wait_for_the_lockers_of_a_table_outlasts_their_prepare() {
    let group = whole("2pc-lockers", 3, ROOM, "CREATE TABLE apart (id int4)");
    prepare(&group, 1, "unrelated", "SELECT");
    for (member, tables) in [(3, &["a"][..]), (2, &["b"]), (3, &["c", "d"])] {
        let [mut reader, mut other] =
            [member, 1].map(|at| session(&group, at, "BEGIN; TABLE apart; COMMIT; BEGIN"));
        let detaches = Vec::from_iter(tables.iter().map(|t| {
            let create = format!(
                "CREATE TABLE {t} (id int4) PARTITION BY LIST (id);
                CREATE TABLE {t}1 PARTITION OF {t} FOR VALUES IN (1)"
            );
            let mut detacher = session(&group, 2, &create);
            run(&mut reader, &format!("TABLE {t}"));
            run(&mut other, &format!("TABLE {t}"));
            let pid = number(&mut detacher, "pg_backend_pid()");
            let detach = format!("ALTER TABLE {t} DETACH PARTITION {t}1 CONCURRENTLY");
            (pid, super::Waiting::begin(&group, detacher, &detach))
        }));
        run(&mut reader, "PREPARE TRANSACTION 'reader'");
        run(&mut other, "COMMIT");
        for (pid, _) in &detaches {
            let waits = format!("SELECT count(*) WHERE 0 = ANY (pg_blocking_pids({pid}))");
            super::await_any(&mut reader, &waits);
        }
        run(&mut other, "CREATE INDEX i ON apart (id)");
        run(&mut other, "DROP INDEX CONCURRENTLY i");
        run(&mut reader, "COMMIT PREPARED 'reader'");
        for (_, detach) in detaches {
            detach.ends_with("00000");
        }
    }
}
