//! A transaction commits however much others have written elsewhere meanwhile.

use pgr_core::limits::CERTIFIER_KEYS_MAX;
use postgres::error::SqlState;
use support::{group_with, options};

/// A lock of a row of `busy` makes one key for each of its unique values. Together, these are more
/// than the summary keeps apart.
const TABLES: &str = "DO $$ BEGIN
        EXECUTE (SELECT format('CREATE TABLE busy (%s); INSERT INTO busy SELECT %s FROM generate_series(0, 9999) g',
            string_agg('c' || i || ' int4 UNIQUE', ','), string_agg('g', ',')) FROM generate_series(1, 30) i);
        FOR i IN 0..13 LOOP
            EXECUTE format('CREATE TABLE t%s (id int4 PRIMARY KEY, v int4); INSERT INTO t%1$s VALUES (1, 1)', i);
        END LOOP;
    END $$;
    CREATE TABLE parent (id int4 PRIMARY KEY); INSERT INTO parent VALUES (1), (2), (3);
    CREATE TABLE child (id int4 PRIMARY KEY REFERENCES parent);
    CREATE ROLE leaver; CREATE TABLE counts (n int4); CREATE MATERIALIZED VIEW m AS TABLE t2;
    ALTER TABLE t3 ADD CONSTRAINT c CHECK (v > 0) NOT VALID";
const PARTS_OF_BUSY: usize = 20;
const KEYS_OF_PART: usize = 30 * 500;

const JOBS: [&str; 12] = [
    "CREATE ROLE newcomer; CREATE INDEX ON t13 (v)",
    "DROP ROLE leaver",
    "CREATE INDEX ON t0 (v); DELETE FROM parent WHERE id = 2",
    "ALTER TABLE t1 ALTER v TYPE int8",
    "REFRESH MATERIALIZED VIEW m",
    "ALTER TABLE t3 VALIDATE CONSTRAINT c",
    "CREATE TABLE copied AS SELECT c1 FROM busy",
    "REINDEX TABLE t4",
    "CLUSTER t5 USING t5_pkey",
    "UPDATE t6 SET v = 2",
    "SET LOCAL replication_row_locks = commit; DELETE FROM parent WHERE id = 3",
    "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; INSERT INTO t7 SELECT 2, v FROM t8 WHERE id = 1",
];

/// Reads one row of a table, and writes that of another.
fn skew(read: u32, written: u32) -> String {
    format!(
        "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE t{written} SET v = v + (SELECT v FROM t{read} WHERE id = 1)"
    )
}

#[test]
fn only_a_conflict_fails_a_transaction_that_is_older_than_all_remembered_keys() {
    let mut options = options(2);
    options.configuration += "max_prepared_transactions = 1\n";
    let group = group_with("size-age", options, TABLES);
    let begun = |sql: &str| {
        let mut client = group.client(2);
        client.batch_execute(sql).expect(sql);
        client
    };
    group.execute(1, &format!("{}; PREPARE TRANSACTION 'p'", skew(11, 12)));
    let jobs = JOBS.map(|job| begun(&format!("BEGIN; {job}")));
    let optimist = "BEGIN; SET LOCAL replication_row_locks = commit; DELETE FROM busy WHERE c1 = 0";
    let losers = [begun(&skew(9, 10)), begun(&skew(12, 11)), begun(optimist)];
    group.execute(1, &format!("{}; COMMIT", skew(10, 9)));
    group.execute(1, "COMMIT PREPARED 'p'");
    group.execute(1, "INSERT INTO child VALUES (1)");
    group.execute(1, "SELECT lo_from_bytea(0, 'refers to its owner')");

    let mut client = group.client(1);
    // The first part is locked only once, so that only the summary knows of it.
    let parts = (0..1).chain((1..PARTS_OF_BUSY).cycle());
    for part in parts.take(CERTIFIER_KEYS_MAX / KEYS_OF_PART + 2 * PARTS_OF_BUSY) {
        let rows = format!("SELECT FROM busy WHERE c1 / 500 = {part} FOR KEY SHARE");
        let lock = format!("INSERT INTO counts SELECT count(*) FROM ({rows}) s");
        client.batch_execute(&lock).expect(&lock);
    }

    for (mut client, job) in jobs.into_iter().zip(JOBS) {
        client.batch_execute("COMMIT").expect(job);
    }
    for mut client in losers {
        let error = client
            .batch_execute("COMMIT")
            .expect_err("it has a conflict");
        assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
    }
    let forgotten = "SELECT sum(below_floor)::int8 FROM pg_stat_replication_conflicts";
    assert!(
        super::value(&group, 2, forgotten) > 0,
        "no key was forgotten"
    );
    group.assert_identical();
}
