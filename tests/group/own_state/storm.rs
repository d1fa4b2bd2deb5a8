//! Writers, schema changes and maintenance meet on one table, from all members at once.

use super::{assert_sound, group, values};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use support::{TestGroup, scale};

const STATEMENTS: &[&str] = &[
    "ALTER TABLE t ALTER v TYPE int8 USING v::int8",
    "ALTER TABLE t ALTER v TYPE text",
    "ALTER TABLE t ADD IF NOT EXISTS w int4 DEFAULT 1",
    "ALTER TABLE t DROP IF EXISTS w",
    "ALTER TABLE t SET TABLESPACE other",
    "ALTER TABLE t SET TABLESPACE pg_default",
    "ALTER INDEX t_pkey SET TABLESPACE other",
    "ALTER INDEX ALL IN TABLESPACE other SET TABLESPACE pg_default",
    "CREATE INDEX IF NOT EXISTS t_v ON t (v)",
    "CREATE INDEX CONCURRENTLY IF NOT EXISTS t_v ON t (v)",
    "CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS t_v ON t (v, id)",
    "DROP INDEX IF EXISTS t_v",
    "DROP INDEX CONCURRENTLY IF EXISTS t_v",
    "CREATE STATISTICS IF NOT EXISTS s ON id, v FROM t",
    "DROP STATISTICS IF EXISTS s",
    "GRANT SELECT ON t TO PUBLIC; REVOKE SELECT ON t FROM PUBLIC",
    "REFRESH MATERIALIZED VIEW CONCURRENTLY m",
    "LOCK t; CREATE TEMP TABLE kept ON COMMIT DROP AS TABLE t; TRUNCATE t; INSERT INTO t TABLE kept",
    "CREATE TEMP TABLE child () INHERITS (t); SELECT pg_sleep(0.02)",
    "CREATE TEMP VIEW reader AS TABLE t; SELECT count(*) FROM reader WHERE v > '5'",
    "REINDEX TABLE CONCURRENTLY t",
    "REINDEX INDEX CONCURRENTLY t_pkey",
    "REINDEX TABLE t",
    "CLUSTER t USING t_pkey",
    "VACUUM FULL t",
    "VACUUM (FREEZE, ANALYZE) t",
    "ANALYZE t",
];

/// Runs statements in a fixed random order. Any may fail, as on one server. Returns how many
/// succeeded.
fn change(group: &TestGroup, member: usize) -> usize {
    let succeeds = |round: &u32| {
        let choice = BuildHasherDefault::<DefaultHasher>::new().hash_one((member, round));
        let mut client = group.client_with(member, "lock_timeout", "'300ms'");
        client
            .batch_execute(STATEMENTS[choice as usize % STATEMENTS.len()])
            .is_ok()
    };
    (0..60 * scale()).filter(succeeds).count()
}

/// Returns how many increments were acknowledged.
fn write(group: &TestGroup, member: usize, done: &AtomicBool) -> usize {
    let mut client = group.client(member);
    let succeeds = |round: &usize| {
        let id = round % 100 * 3 + member;
        client
            .batch_execute(&format!(
                "UPDATE t SET n = n + 1, v = '{round}' WHERE id = {id}"
            ))
            .is_ok()
    };
    (0..)
        .take_while(|_| !done.load(Relaxed))
        .filter(succeeds)
        .count()
}

#[test]
fn no_member_and_no_row_is_lost() {
    let group = &group("storm", 3, "CREATE TABLE t (id int4 PRIMARY KEY, n int4, v text); INSERT INTO t SELECT i, 0, i FROM generate_series(1, 300) i;
        CREATE MATERIALIZED VIEW m AS SELECT id, n FROM t; CREATE UNIQUE INDEX ON m (id);");
    values(group, "CREATE TABLESPACE other LOCATION ''");
    let done = &AtomicBool::new(false);
    let written: usize = std::thread::scope(|scope| {
        let writers = [1, 2, 3].map(|member| scope.spawn(move || write(group, member, done)));
        let changers = [1, 2, 3].map(|member| scope.spawn(move || change(group, member)));
        let changed = changers.map(std::thread::ScopedJoinHandle::join);
        done.store(true, Relaxed);
        assert!(
            changed
                .into_iter()
                .all(|count| count.is_ok_and(|count| count > 0))
        );
        writers
            .map(|writer| writer.join().expect("a writer"))
            .iter()
            .sum()
    });
    assert!(written > 0);
    assert_sound(group);
    assert_eq!(
        values(group, "SELECT sum(n) FROM t"),
        [written; 3].map(|sum| sum.to_string())
    );
    values(group, "VACUUM FREEZE t");
}
