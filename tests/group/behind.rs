//! A member that is behind applies what waits together, and ends as the others.

use local_group::group::query_one;
use nix::sys::signal::Signal;
use std::time::Duration;
use support::{TIMEOUT, TestGroup, group, is_serialization_failure};

const TABLES: &str = "
CREATE EXTENSION pg_walinspect;
CREATE TABLE t (id int4 PRIMARY KEY, n int4, k int4 UNIQUE);
CREATE TABLE keyless (v int4); ALTER TABLE keyless REPLICA IDENTITY FULL;
CREATE TABLE watched (id int4 PRIMARY KEY, n int4);
SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE seen (id int4, n int4, others int8);
CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO public.seen VALUES (NEW.id, NEW.n, (SELECT count(*) FROM public.watched)); RETURN NULL; END $$;
CREATE TRIGGER see AFTER INSERT OR UPDATE ON watched FOR EACH ROW EXECUTE FUNCTION see();
ALTER TABLE watched ENABLE ALWAYS TRIGGER see;
INSERT INTO t SELECT i, 0, i FROM generate_series(1, 20) i;
";

/// Stops member 2 while `work` runs, then lets it catch up; how many transactions its processes
/// committed for those that the order brought.
fn behind(group: &TestGroup, work: impl FnOnce()) -> (i64, i64) {
    group.allow_lost_locks();
    let server = group.member(2).expect("member");
    group.wait_in_step(TIMEOUT).expect("in step");
    let applied = || -> i64 {
        query_one(
            server,
            "postgres",
            "SELECT last_committed_gid::int8 FROM pg_stat_get_replication_group()",
        )
        .unwrap_or_else(|e| panic!("{e}"))
    };
    let ask = |sql: &str| -> String {
        query_one(server, &group.database, sql).unwrap_or_else(|e| panic!("{e}"))
    };
    let before = (applied(), ask("SELECT pg_current_wal_lsn()::text"));
    let signal = |signal| server.signal_all(signal).unwrap_or_else(|e| panic!("{e}"));
    signal(Signal::SIGSTOP);
    work();
    signal(Signal::SIGCONT);
    group.wait_in_step(TIMEOUT).expect("in step");
    let ends = ask(&format!(
        "SELECT count(*)::text FROM pg_get_wal_records_info('{}', pg_current_wal_lsn()) WHERE record_type IN ('COMMIT', 'ABORT')",
        before.1
    ));
    (applied() - before.0, ends.parse().expect("a number"))
}

#[test]
fn what_waits_is_applied_together_and_ends_the_same() {
    let group = group("behind", 3, TABLES);
    let mut client = group.client(1);
    let (transactions, local) = behind(&group, || {
        for i in 0..100 {
            let statements = [
                // The same rows again and again, and rows that come and go.
                format!("UPDATE t SET n = n + 1 WHERE id = {} OR id = 3", i % 5 + 1),
                format!("INSERT INTO t VALUES ({0}, 0, {0})", 1000 + i),
                format!("UPDATE t SET n = 7, k = -k WHERE id = {}", 1000 + i),
                format!("DELETE FROM t WHERE id = {} AND id % 3 = 0", 1000 + i),
                // A key that goes from one row to another.
                format!(
                    "BEGIN; UPDATE t SET k = NULL WHERE k = 11; UPDATE t SET k = 11 WHERE id = {}; COMMIT",
                    11 + i % 2
                ),
                "INSERT INTO keyless VALUES (1), (1), (2)".into(),
                "UPDATE keyless SET v = 3 WHERE ctid = (SELECT min(ctid) FROM keyless WHERE v = 1)"
                    .into(),
                "DELETE FROM keyless WHERE ctid = (SELECT min(ctid) FROM keyless WHERE v = 2)"
                    .into(),
            ];
            for statement in statements {
                client
                    .batch_execute(&statement)
                    .unwrap_or_else(|e| panic!("{statement}: {e:?}"));
            }
        }
    });
    assert!(group.assert_identical() > 200);
    let versions = "SELECT string_agg(v || ':' || xmin, ' ' ORDER BY v, xmin::text) FROM keyless";
    let [origin, late] = [1, 2].map(|member| {
        let row = group.client(member).query_one(versions, &[]);
        row.expect(versions).get::<_, String>(0)
    });
    assert_eq!(origin, late);
    assert!(transactions > 700, "{transactions}");
    // Not one by one; how many together depends on who was faster. Those that were given up count
    // twice.
    assert!(local < transactions / 2, "{local} of {transactions}");
}

#[test]
fn changesets_go_together_only_with_those_of_their_replication_origin() {
    const TURNS: i64 = 60;
    const EACH: i64 = 10;
    let group = group("behind-origins", 3, TABLES);
    let mut clients = [Some("a"), Some("b"), None].map(|replorigin| {
        let mut client = group.client(1);
        if let Some(name) = replorigin {
            for function in ["create", "session_setup"] {
                let sql = format!("SELECT pg_replication_origin_{function}('{name}')");
                client.batch_execute(&sql).expect(function);
            }
        }
        (client, replorigin.is_some())
    });
    let (transactions, local) = behind(&group, || {
        for n in 0..TURNS * EACH {
            let (client, has_replorigin) = &mut clients[(n / EACH % 3) as usize];
            let mut sql = format!("INSERT INTO keyless VALUES ({n});");
            if *has_replorigin {
                sql += &format!("SELECT pg_replication_origin_xact_setup('1/{n}', now())");
            }
            client.batch_execute(&sql).expect("a row");
        }
    });
    group.assert_identical();
    assert!(
        (TURNS..transactions / 2).contains(&local),
        "{local} of {transactions}"
    );
    let sql = "SELECT string_agg(external_id || ' ' || remote_lsn, ', ' ORDER BY external_id) FROM pg_replication_origin_status";
    let positions: String = query_one(group.member(2).expect("member"), &group.database, sql)
        .unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(positions, "a 1/579, b 1/589");
}

#[test]
fn a_busy_row_gets_few_versions_in_one_transaction() {
    let group = group("behind-busy", 3, TABLES);
    let mut client = group.client(1);
    let (transactions, local) = behind(&group, || {
        for i in 1000..1600 {
            let sql = format!("UPDATE t SET n = n + 1 WHERE id = 1; INSERT INTO t VALUES ({i})");
            client.batch_execute(&sql).expect("an update");
        }
    });
    assert!(
        (transactions / 33..transactions / 2).contains(&local),
        "{local} of {transactions}"
    );
    group.assert_identical();
}

#[test]
fn a_run_may_have_more_results_than_a_queue_has_places() {
    let group = group("behind-results", 3, TABLES);
    let mut client = group.client(1);
    let (transactions, local) = behind(&group, || {
        for i in 100..700 {
            let sql = format!("INSERT INTO t VALUES ({i}, 0, {i}); NOTIFY news");
            client
                .batch_execute(&sql)
                .expect("a transaction that is applied by itself");
        }
    });
    assert!(
        transactions >= 600 && local >= 600,
        "{local} of {transactions}"
    );
    group.assert_identical();
    let server = group.member(2).expect("member");
    let log = std::fs::read_to_string(&server.log).expect("its log");
    assert!(!log.contains("does not take messages"), "{log}");
    local_group::status::wait_pool_free(server, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
}

#[test]
fn what_counts_by_itself_is_applied_by_itself() {
    let group = group("behind-alone", 3, TABLES);
    let mut listener = group.client(2);
    listener.batch_execute("LISTEN news").expect("LISTEN");
    let mut client = group.client(1);
    behind(&group, || {
        for i in 0..40 {
            for statement in [
                format!("INSERT INTO t VALUES ({0}, 0, {0})", 2000 + i),
                format!("INSERT INTO watched VALUES ({i}, 0)"),
                "NOTIFY news, 'the same'".into(),
                format!("UPDATE watched SET n = n + 1 WHERE id = {}", i / 2),
                format!("UPDATE t SET n = n + 1 WHERE id = {}", 2000 + i),
            ] {
                client
                    .batch_execute(&statement)
                    .unwrap_or_else(|e| panic!("{statement}: {e:?}"));
            }
        }
    });
    group.assert_identical();
    // Each trigger saw what was committed before its transaction, and no more.
    let seen = |number: usize| -> String {
        let sql = "SELECT string_agg(concat_ws(' ', id, n, others), ',' ORDER BY others, n, id) FROM seen";
        query_one(group.member(number).expect("member"), &group.database, sql)
            .unwrap_or_else(|e| panic!("{e}"))
    };
    assert_eq!(seen(2), seen(1));
    assert_eq!(seen(2).split(',').count(), 80);
    // As many notifications as transactions that sent one.
    let mut heard = 0;
    let mut notifications = listener.notifications();
    let mut incoming = notifications.timeout_iter(Duration::from_secs(5));
    while heard < 40
        && postgres::fallible_iterator::FallibleIterator::next(&mut incoming)
            .expect("notification")
            .is_some()
    {
        heard += 1;
    }
    assert_eq!(heard, 40);
}

#[test]
fn who_holds_a_lock_that_what_waits_needs_gives_way() {
    let group = group("behind-locked", 3, TABLES);
    let mut holder = group.client(2);
    holder
        .batch_execute("BEGIN; LOCK TABLE t IN SHARE MODE")
        .expect("lock");
    let mut client = group.client(1);
    behind(&group, || {
        for i in 0..60 {
            let statement = format!("INSERT INTO t VALUES ({0}, 0, {0})", 3000 + i);
            client.batch_execute(&statement).expect("insert");
        }
    });
    let error = holder.batch_execute("SELECT 1").err();
    assert!(error.is_some_and(|e| is_serialization_failure(&e)));
    group.assert_identical();
}
