//! What an older snapshot sees after a statement that is not MVCC-safe.

use super::{crash, on_each, run, session, text, whole};
use postgres::Client;
use support::stock::stock;

const OBJECTS: &str = "CREATE TABLE t (id int4 PRIMARY KEY, pad text); INSERT INTO t SELECT generate_series(1, 10);
    CREATE MATERIALIZED VIEW m AS TABLE t; CREATE UNIQUE INDEX ON m (id);
    CREATE TABLE log (id int4); CREATE TABLE watched (id int4);
    CREATE FUNCTION log() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (NEW.id); RETURN NEW; END';
    CREATE TRIGGER log BEFORE INSERT ON watched FOR EACH ROW EXECUTE FUNCTION log();";

/// Each statement, with the relations that a reader then counts.
const STATEMENTS: [(&str, &[&str]); 13] = [
    ("INSERT INTO t VALUES (11); REFRESH MATERIALIZED VIEW m", &["m", "t"]),
    ("INSERT INTO t VALUES (12); REFRESH MATERIALIZED VIEW CONCURRENTLY m", &["m"]),
    ("CREATE MATERIALIZED VIEW wide AS SELECT i, (SELECT string_agg(md5(j::text), '') FROM generate_series(1, 400) j) FROM generate_series(1, 5) i", &["wide"]),
    ("CREATE TABLE made AS TABLE t", &["made"]),
    ("TRUNCATE made", &["made"]),
    ("TRUNCATE t; COPY t (id) FROM PROGRAM 'seq 300' (FREEZE); INSERT INTO t VALUES (0)", &["t"]),
    ("TRUNCATE watched; COPY watched FROM PROGRAM 'seq 7' (FREEZE)", &["watched", "log"]),
    (
        "BEGIN; SAVEPOINT a; TRUNCATE t; COPY t (id) FROM PROGRAM 'seq 5' (FREEZE); ROLLBACK TO a; INSERT INTO t VALUES (-1);
         SAVEPOINT b; TRUNCATE made; COPY made (id) FROM PROGRAM 'seq 4' (FREEZE); COMMIT",
        &["t", "made"],
    ),
    ("SET LOCAL replication_changeset_memory = '256kB'; TRUNCATE t; COPY t (id) FROM PROGRAM 'seq 60000' (FREEZE)", &["t"]),
    ("DELETE FROM t WHERE id > 20; CLUSTER t USING t_pkey", &["t"]),
    ("VACUUM FULL t", &["t"]),
    ("ALTER TABLE t ADD n float8 DEFAULT random()", &["t"]),
    ("ALTER TABLE made ALTER id TYPE int8", &["made"]),
];

const OLD: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT";

fn counts(reader: &mut Client, relations: &[&str]) -> Vec<String> {
    let count = |relation| text(reader, &format!("SELECT count(*) FROM {relation}"));
    let counts = relations.iter().map(count).collect();
    run(reader, "COMMIT");
    counts
}

#[test]
fn an_older_snapshot_sees_on_every_member_what_it_sees_on_one_server() {
    let checks = "wal_consistency_checking = 'heap, heap2'\n";
    let group = whole("old-snapshots", 3, checks, OBJECTS);
    let stock = stock(&group, "", OBJECTS);
    let mut readers = [1, 2, 3].map(|member| group.client(member));
    let mut reference = stock.connect();
    for (nth, (sql, relations)) in STATEMENTS.into_iter().enumerate() {
        readers.iter_mut().for_each(|reader| run(reader, OLD));
        run(&mut reference, OLD);
        session(&group, nth % 3 + 1, sql);
        run(&mut stock.connect(), sql);
        let wanted = counts(&mut reference, relations);
        for reader in &mut readers {
            assert_eq!(counts(reader, relations), wanted, "{sql}");
        }
    }

    let versions = "SELECT array_agg(DISTINCT xmin::text) FROM
        (SELECT xmin FROM m UNION ALL SELECT xmin FROM wide UNION ALL SELECT xmin FROM watched) x";
    let [wanted, ..] = on_each(&group, versions);
    crash(&group, 3);
    group.start(3);
    assert_eq!(on_each(&group, versions), [wanted.as_str(); 3]);
    group.assert_identical();
}
