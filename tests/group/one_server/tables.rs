//! Table locks and schema changes.

use super::{TABLE, Waiting, code, everywhere, number, run, session, three};

#[test]
fn schema_changes_wait_and_are_waited_for() {
    support::share_group();
    let group = three("ddl-waits", &[TABLE, "CREATE INDEX by_v ON t (v)"].concat());
    let (read, write) = ("SELECT count(*) FROM t", "UPDATE t SET v = id WHERE id = 1");
    let cases = [
        (read, "ALTER TABLE t ADD a int4"),
        ("ALTER TABLE t ADD b int4", "SELECT b FROM t"),
        ("ALTER TABLE t ADD c int4", "ALTER TABLE t DROP c"),
        (write, "CREATE INDEX ON t (a)"),
        ("CREATE UNIQUE INDEX ON t (b)", write),
        (write, "CREATE INDEX CONCURRENTLY ON t (a, b)"),
        (read, "DROP INDEX CONCURRENTLY by_v"),
        ("LOCK t IN SHARE MODE", write),
        (write, "LOCK t IN EXCLUSIVE MODE; SELECT"),
        ("ALTER TABLE t ADD d int4", "VACUUM t"),
        (read, "VACUUM FULL t"),
        (write, "REINDEX TABLE t"),
        (read, "REINDEX TABLE CONCURRENTLY t"),
        ("CLUSTER t USING t_pkey", read),
        ("REINDEX INDEX t_pkey", write),
        (
            "UPDATE t SET v = 0; ANALYZE t",
            "COMMENT ON TABLE t IS 'loaded'",
        ),
        (read, "TRUNCATE t"),
    ];
    for (n, (first, second)) in cases.into_iter().enumerate() {
        let mut holder = session(&group, n % 3 + 1, &format!("BEGIN; {first}"));
        let waiting = Waiting::begin(&group, group.client((n + 1) % 3 + 1), second);
        run(&mut holder, "COMMIT");
        assert_eq!(waiting.end().1, "00000", "{second} after {first}");
    }
    let mut reader = session(&group, 2, &format!("BEGIN; {read}"));
    let nowait = group.client(3).batch_execute("LOCK t NOWAIT; SELECT");
    assert_eq!(code(&nowait), "55P03");
    let timed = group
        .client(1)
        .batch_execute("SET lock_timeout = 50; DROP TABLE t");
    assert_eq!(code(&timed), "55P03");
    // Neither has left anything in the way.
    group.execute(1, "INSERT INTO t VALUES (1)");
    group.execute(3, "VACUUM t");
    run(&mut reader, "COMMIT");
    group.assert_identical();
}

#[test]
fn writers_do_not_fail_beside_migrations() {
    let rows = "INSERT INTO t SELECT i, i FROM generate_series(11, 20000) i; UPDATE t SET v = id";
    let group = three("ddl-load", &[TABLE, rows].concat());
    let done = std::sync::atomic::AtomicBool::new(false);
    let counts = everywhere(&group, 2, |session, client| {
        if session == 0 {
            let _stop = support::Stop(&done);
            for sql in [
                "CREATE UNIQUE INDEX CONCURRENTLY one ON t (v)",
                "DROP INDEX CONCURRENTLY one",
                "CREATE UNIQUE INDEX one ON t (v)",
                "ALTER TABLE t ADD a int4 DEFAULT 1",
                "ALTER TABLE t ALTER a TYPE int8",
                "ALTER TABLE t ADD CHECK (a > 0)",
            ] {
                run(client, sql);
            }
        }
        let mut count = 0;
        while !done.load(std::sync::atomic::Ordering::Relaxed) {
            let id = session * 1_000_000 + count;
            run(
                client,
                &format!(
                    "INSERT INTO t VALUES ({id}, {id}); UPDATE t SET v = -v WHERE id = {session}"
                ),
            );
            count += 1;
        }
        count as i64
    });
    let rows = number(&mut group.client(1), "SELECT count(*) FROM t");
    assert_eq!(rows, 20000 + counts.iter().sum::<i64>());
    group.assert_identical();
}

#[test]
fn a_session_that_ends_in_its_transaction_leaves_no_lock_behind() {
    support::share_group();
    let group = three("tables-gone", TABLE);
    let uses = "SET lock_timeout = '60s'; UPDATE t SET v = v + 1; SELECT pg_advisory_xact_lock(1);
        ALTER TABLE t SET (fillfactor = 90)";
    let end = |member, pid| group.execute(member, &format!("SELECT pg_terminate_backend({pid})"));
    for takes in [
        "LOCK t",
        "LOCK t IN SHARE MODE",
        "ALTER TABLE t ADD COLUMN w int4",
        "SAVEPOINT s; TRUNCATE t",
        "SELECT FROM t FOR UPDATE",
        "SELECT pg_advisory_lock(1)",
    ] {
        for (member, is_ended) in [(1, false), (2, true)] {
            let mut holder = session(&group, member, &format!("BEGIN; {takes}"));
            if is_ended {
                end(member, number(&mut holder, "SELECT pg_backend_pid()"));
            }
            drop(holder);
            (1..=3).for_each(|member| group.execute(member, uses));
        }
    }

    // It has raised its remote strong lock on one member, and waits on another.
    let mut reader = session(&group, 1, "BEGIN; SELECT FROM t");
    let mut locker = group.client(2);
    let pid = number(&mut locker, "SELECT pg_backend_pid()");
    let waiting = Waiting::begin(&group, locker, "BEGIN; LOCK t");
    end(2, pid);
    assert_ne!(waiting.end().1, "00000");
    run(&mut reader, "COMMIT");
    (1..=3).for_each(|member| group.execute(member, uses));
    group.assert_identical();
}

#[test]
fn a_member_that_joins_meets_the_locks_that_are_held() {
    let increment = "UPDATE t SET v = v + 1 WHERE id = 1";
    let mut group = super::three(
        "join-locks",
        &[super::TABLE, "CREATE TABLE other ()"].concat(),
    );
    let mut holder = session(
        &group,
        2,
        &format!("SELECT pg_advisory_lock(1); BEGIN; LOCK other IN SHARE MODE; {increment}"),
    );
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    let waiting = [
        increment,
        "INSERT INTO other DEFAULT VALUES",
        "SELECT pg_advisory_xact_lock(1)",
    ]
    .map(|sql| Waiting::begin(&group, group.client(4), sql));
    run(&mut holder, "COMMIT; SELECT pg_advisory_unlock(1)");
    assert_eq!(waiting.map(|w| w.end().1), ["00000"; 3]);
    assert_eq!(number(&mut holder, "SELECT sum(v) FROM t"), 2);
}
