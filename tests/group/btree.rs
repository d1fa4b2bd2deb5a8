//! What is applied puts entries into B-trees many at a time: the trees are those that PostgreSQL
//! itself would accept, and WAL makes the same of them again.

use local_group::group::query_one;
use support::{TIMEOUT, TestGroup, check_trees, group_with, is_serialization_failure, options};

const TABLES: &str = "
CREATE EXTENSION amcheck;
CREATE TABLE shapes (id int8 PRIMARY KEY, a int4, b int4, c text, d text COLLATE \"und-x-icu\", e numeric, f int4);
CREATE INDEX ON shapes (a);
CREATE INDEX ON shapes (a) WITH (deduplicate_items = off);
CREATE INDEX ON shapes (b DESC NULLS LAST);
CREATE INDEX ON shapes (b NULLS FIRST, a DESC) INCLUDE (e);
CREATE INDEX ON shapes (c) WITH (fillfactor = 50);
CREATE INDEX ON shapes (d, b);
CREATE UNIQUE INDEX ON shapes (f);
CREATE UNIQUE INDEX ON shapes (e DESC, id) NULLS NOT DISTINCT;
CREATE INDEX ON shapes (a) WHERE b > 5;
CREATE INDEX ON shapes (abs(a));
CREATE TABLE later (id int4 PRIMARY KEY, n int4 UNIQUE DEFERRABLE);
CREATE TABLE composed (x text, y int4, z int4, PRIMARY KEY (x, y));
";

/// A row numbered `i`: `a` scattered, `b` of few values and null at times, `c` long, `f` mostly
/// null.
const ROW: &str = "i, (i % 100003) * 7919 % 100003, CASE WHEN i % 11 = 0 THEN NULL ELSE i % 10 END, repeat(md5((i % 500)::text), 12) || i,
    chr(65 + i % 50) || i, (i % 700) / 3.0, CASE WHEN i % 5 = 0 THEN i END";

fn work(group: &TestGroup, member: usize) {
    let base = member as i64 * 1_000_000;
    let rows = |from: i64, to: i64, order: &str| {
        format!(
            "INSERT INTO shapes SELECT {ROW} FROM (SELECT {base} + i AS i FROM generate_series({from}, {to}) i ORDER BY {order}) s;"
        )
    };
    let [first, last] = [base, base + 999_999].map(|i| i.to_string());
    let own = format!("id BETWEEN {first} AND {last}");
    let statements = [
        rows(1, 1000, "i"),
        rows(2001, 3000, "i DESC"),
        // Between the others.
        rows(1001, 2000, "md5(i::text)"),
        // New versions with the same keys, and with others.
        format!("UPDATE shapes SET a = a + 1 WHERE {own} AND id % 3 = 0"),
        format!("UPDATE shapes SET a = a - 1, c = c || 'x' WHERE {own} AND id % 4 = 0"),
        format!(
            "UPDATE shapes SET b = NULL, e = NULL WHERE {own} AND id % 7 = 0;
             UPDATE shapes SET e = id WHERE {own} AND id % 7 = 0 AND id % 2 = 0"
        ),
        // Unique keys that move among the rows; more than once.
        format!(
            "UPDATE shapes SET f = -f WHERE {own} AND f > 0;
             UPDATE shapes SET f = -f WHERE {own} AND f < 0;
             UPDATE shapes SET f = f + 1 WHERE {own} AND f % 3 = 0"
        ),
        // The same rows come, change, go and come again.
        format!(
            "DELETE FROM shapes WHERE {own} AND id % 5 = 1;
             INSERT INTO shapes SELECT {ROW} FROM (SELECT {base} + i AS i FROM generate_series(1, 3000) i WHERE ({base} + i) % 5 = 1) s;
             UPDATE shapes SET a = 7, d = 'same' WHERE {own} AND id % 5 = 1;
             UPDATE shapes SET a = 8 WHERE {own} AND id % 10 = 1;
             DELETE FROM shapes WHERE {own} AND id % 20 = 1"
        ),
        // Long runs of keys come again, and new ones behind them.
        format!(
            "DELETE FROM shapes WHERE id BETWEEN {base} + 2500 AND {base} + 3000;
             {}",
            rows(2500, 3200, "i")
        ),
        // Many equal keys.
        format!("UPDATE shapes SET a = 5 WHERE {own} AND id % 2 = 0"),
        format!("UPDATE shapes SET a = 5, b = 5 WHERE {own} AND id % 9 = 0"),
        // Identities change, down so that none meets another.
        format!("UPDATE shapes SET id = id + 500000 WHERE {own} AND id % 6 = 0"),
        format!(
            "INSERT INTO later SELECT {base} + i, {base} + i FROM generate_series(1, 1000) i;
             UPDATE later SET n = n + 1 WHERE id BETWEEN {first} AND {last};
             UPDATE later SET n = {base} + 1001 - (n - {base}) WHERE id BETWEEN {first} AND {last}"
        ),
        format!(
            "INSERT INTO composed SELECT 'key ' || i % 10, {base} + i, i FROM generate_series(1, 2000) i;
             UPDATE composed SET z = z + 1 WHERE y BETWEEN {first} AND {last};
             UPDATE composed SET x = x || '!' WHERE y BETWEEN {first} AND {last} AND z % 3 = 0;
             DELETE FROM composed WHERE y BETWEEN {first} AND {last} AND z % 4 = 0"
        ),
    ];
    let mut client = group.client(member);
    for statement in &statements {
        client
            .batch_execute(statement)
            .unwrap_or_else(|e| panic!("member {member}: {statement}: {e:?}"));
    }
    // Transactions of a few rows.
    for i in 0..100 {
        let id = base + 20_000 + i * 3;
        let statement = format!(
            "INSERT INTO shapes SELECT {ROW} FROM (SELECT {id} + i AS i FROM generate_series(0, 2) i) s;
             UPDATE shapes SET a = a + 1 WHERE id IN ({id}, {base} + 1 + {i} * 11)"
        );
        client
            .batch_execute(&statement)
            .unwrap_or_else(|e| panic!("member {member}: {statement}: {e:?}"));
    }
}

/// Only redo reads the pages that `wal_consistency_checking` writes, so members that never crash
/// need not write them.
pub fn check_redo_only_on(group: &TestGroup, member: usize) {
    for server in group.running().filter(|server| server.number != member) {
        server
            .configure("wal_consistency_checking = ''\n")
            .expect("configure");
        group.execute(server.number, "SELECT pg_reload_conf()");
    }
}

#[test]
fn trees_are_sound_on_all_members_and_after_a_crash() {
    let mut options = options(3);
    // Redo compares each page that it makes with the one that was.
    options
        .configuration
        .push_str("wal_consistency_checking = 'all'\n");
    let group = group_with("btree", options, TABLES);
    check_redo_only_on(&group, 2);
    std::thread::scope(|scope| {
        for member in 1..=3 {
            let group = &group;
            scope.spawn(move || work(group, member));
        }
    });
    assert!(group.assert_identical() > 8_000);
    for member in [1, 3] {
        assert_eq!(check_trees(group.member(member).expect("member")), 14);
    }
    check_around_a_crash(&group, 14);
}

#[test]
fn trees_are_sound_when_the_index_access_method_fills_them() {
    let mut options = options(3);
    (options.configuration).push_str("replication_enable_btree_paths = off\n");
    let group = group_with("btree-off", options, TABLES);
    work(&group, 1);
    assert!(check_around_a_crash(&group, 14) > 2_000);
}

/// Checks so many trees of member 2, before and after it is killed. Returns the number of rows.
fn check_around_a_crash(group: &TestGroup, trees: i64) -> u64 {
    let second = group.member(2).expect("member");
    assert_eq!(check_trees(second), trees);
    second.kill().unwrap_or_else(|e| panic!("{e}"));
    group.start(2);
    group.await_online(2);
    let rows = group.assert_identical();
    assert_eq!(check_trees(second), trees);
    rows
}

/// First columns that are compared without their operator class. Bytes and the collation disagree
/// about the names.
#[test]
fn keys_of_each_type_find_their_place_while_pages_split_and_go() {
    support::share_group();
    let tables = "CREATE EXTENSION amcheck;
        CREATE TABLE kinds (name text COLLATE \"und-x-icu\" PRIMARY KEY, member int4, n int4, big int8 UNIQUE, day date, at timestamptz,
            id uuid UNIQUE, long varchar COLLATE \"C\");
        CREATE INDEX ON kinds (n, day); CREATE INDEX ON kinds (day); CREATE INDEX ON kinds (at); CREATE INDEX ON kinds (long)";
    let group = group_with("btree-kinds", options(3), tables);
    let work = |member: usize| {
        for round in 0..3 {
            let insert = format!(
                "INSERT INTO kinds SELECT translate(h, '01234567', 'ABCDäÄ_-'), {member}, n, hashtextextended(h, 0),
                    date '2000-01-01' + nullif(n % 20, 0), to_timestamp(n), h::uuid, repeat(left(h, 2), (ARRAY[0, 1, 2, 100, 900])[i % 5 + 1])
                 FROM generate_series(1, 1500) i, md5('{member} {round} ' || i) h, hashtext(h) n"
            );
            let change = format!(
                "UPDATE kinds SET big = -big WHERE member = {member} AND n % 3 = 0;
                 DELETE FROM kinds WHERE member = {member} AND name > 'b'"
            );
            for sql in [&insert, &change, "VACUUM kinds"] {
                group.execute(member, sql);
            }
        }
    };
    std::thread::scope(|scope| {
        for member in 1..=3 {
            scope.spawn(move || work(member));
        }
    });
    assert!(group.assert_identical() > 3_000);
    for server in &group.servers {
        assert_eq!(check_trees(server), 7);
    }
}

/// Entries wait to be sorted. Whatever else the transaction does must find them in their indexes.
#[test]
fn triggers_and_schema_changes_find_the_entries_of_rows_before_them() {
    support::share_group();
    let tables = "CREATE EXTENSION amcheck;
        CREATE TABLE t (id int4 PRIMARY KEY, a int4, b int4); CREATE INDEX ON t (a); CREATE INDEX goes ON t (b);
        CREATE TABLE keyless (a int4, b int4); CREATE INDEX ON keyless (a); CREATE INDEX ON keyless (b);
        CREATE TABLE fires (id int4 PRIMARY KEY); SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE found (n int8);
        CREATE FUNCTION search() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS
            'BEGIN INSERT INTO public.found SELECT count(*) FROM public.t WHERE a = 7; RETURN NULL; END';
        CREATE TRIGGER search AFTER INSERT ON fires FOR EACH ROW EXECUTE FUNCTION search();
        ALTER TABLE fires ENABLE REPLICA TRIGGER search";
    let group = group_with("btree-sorted", options(2), tables);
    let rows = |from: i32| {
        format!("INSERT INTO t SELECT i, i % 10, -i FROM generate_series({from}, {from} + 99) i")
    };
    for sql in [
        format!("{}; INSERT INTO fires VALUES (1)", rows(1)),
        format!("{}; DROP INDEX goes; {}", rows(101), rows(201)),
        "INSERT INTO keyless SELECT i, -i FROM generate_series(1, 100) i;
         UPDATE keyless SET b = 0 WHERE a < 50; DELETE FROM keyless WHERE a < 10"
            .to_owned(),
    ] {
        group.execute(1, &sql);
    }
    group.assert_identical();
    let second = group.member(2).expect("member");
    group.await_value(second, "SELECT sum(n)::int8 FROM found", 10);
    assert_eq!(check_trees(second), 5);
}

#[test]
fn keys_of_deleted_rows_come_again() {
    let tables = "CREATE EXTENSION amcheck; CREATE EXTENSION pg_walinspect;
        CREATE TABLE t (id int4 PRIMARY KEY, n int4); CREATE INDEX ON t (n)";
    let mut options = options(3);
    (options.configuration)
        .push_str("wal_consistency_checking = 'all'\nautovacuum = off\nwal_keep_size = 1GB\n");
    let group = group_with("btree-again", options, tables);
    check_redo_only_on(&group, 2);
    let second = group.member(2).expect("member");
    let write = |sql: &str| {
        group.execute(1, sql);
        group.wait_in_step(TIMEOUT).expect("in step");
    };
    let refill = "INSERT INTO t SELECT i, 0 FROM generate_series(1, 3000) i ON CONFLICT DO NOTHING";
    write(refill);
    // Each key gets several entries, some of them in posting lists.
    write("UPDATE t SET n = 1");
    write("UPDATE t SET n = 2");
    write("DELETE FROM t WHERE id % 500 <> 0");

    let mut reader = group.client(2);
    let row = reader.query_one("SELECT pg_current_wal_insert_lsn()::text", &[]);
    let from: String = row.expect("the position").get(0);
    write(refill);
    group.execute(2, "CHECKPOINT");
    let sql = format!(
        "SELECT count(*) FROM pg_get_wal_block_info('{from}', 'FFFFFFFF/FFFFFFFF', false)
         WHERE record_type = 'INSERT_LEAF' AND relfilenode = pg_relation_filenode('t_pkey')"
    );
    let singly: i64 = query_one(second, "app", &sql).unwrap_or_else(|e| panic!("{e}"));
    assert!(
        singly < 1000,
        "{singly} entries were inserted by themselves"
    );

    // Rows that a snapshot still shows keep their entries, also behind dead ones.
    write("DELETE FROM t WHERE id % 100 = 1");
    let begin = "SET enable_seqscan = off; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    reader.batch_execute(begin).expect("a snapshot");
    write("DELETE FROM t");
    write(refill);
    let row = reader.query_one("SELECT count(n) FROM t WHERE id > 0", &[]);
    assert_eq!(row.expect("count").get::<_, i64>(0), 2970);
    drop(reader);

    assert_eq!(check_around_a_crash(&group, 2), 3000);
}

/// Keys of a leaf have their rows all over the table, so nbtree alone finds few dead entries.
#[test]
fn old_versions_make_room_in_unique_indexes_unless_a_snapshot_shows_them() {
    let tables = "CREATE EXTENSION amcheck; CREATE TABLE t (id int4 PRIMARY KEY, n int4, pad char(500)); CREATE INDEX ON t (n)";
    let mut options = options(2);
    (options.configuration).push_str("wal_consistency_checking = 'btree'\nautovacuum = off\n");
    let group = group_with("btree-versions", options, tables);
    check_redo_only_on(&group, 2);
    let second = group.member(2).expect("member");
    let mut writer = group.client(1);
    let mut follower = group.client_with(2, "replication_consistency", "before");
    let mut write = |sql: &str| {
        writer.batch_execute(sql).expect(sql);
        follower.batch_execute("SELECT").expect("in step");
        // A row counts as dead only when the commit that deleted it is on disk.
        let flush = "SELECT pg_logical_emit_message(false, '', '', true)";
        follower.batch_execute(flush).expect(flush);
    };
    write("INSERT INTO t SELECT i, 0, '' FROM generate_series(1, 2000) i ORDER BY md5(i::text)");
    group.execute(2, "REINDEX INDEX t_pkey");
    let pages = || -> i64 {
        let sql = "SELECT pg_relation_size('t_pkey') / 8192";
        query_one(second, "app", sql).unwrap_or_else(|e| panic!("{e}"))
    };
    let at_first = pages();
    let mut change = |rounds: std::ops::Range<i32>| {
        for round in rounds {
            let some = format!("id % 80 = {round} % 80");
            write(&match round % 2 {
                0 => format!("UPDATE t SET n = n + 1 WHERE {some}"),
                _ => format!(
                    "WITH gone AS (DELETE FROM t WHERE {some} RETURNING *) INSERT INTO t SELECT id, n + 1, pad FROM gone"
                ),
            });
        }
    };
    change(0..40);
    // New versions may now lie before the old ones.
    group.execute(2, "VACUUM t");
    change(40..120);
    assert_eq!(pages(), at_first);

    let mut reader = group.client(2);
    let mut sum = |sql: &str| {
        reader.batch_execute(sql).expect(sql);
        let row = reader.query_one("SELECT count(*), sum(n) FROM t WHERE id > 0", &[]);
        let row = row.expect("sum");
        (row.get::<_, i64>(0), row.get::<_, i64>(1))
    };
    let begin = "SET enable_seqscan = off; BEGIN ISOLATION LEVEL REPEATABLE READ";
    assert_eq!(sum(begin), (2000, 120 * 25));
    change(120..160);
    assert_eq!(sum(""), (2000, 120 * 25));
    assert_eq!(sum("COMMIT"), (2000, 160 * 25));
    // nbtree has made posting lists meanwhile.
    change(160..200);

    assert_eq!(check_around_a_crash(&group, 2), 2000);
}

#[test]
fn an_open_transaction_that_holds_a_deleted_key_gives_way() {
    let tables = "CREATE EXTENSION amcheck; CREATE TABLE t (id int4 PRIMARY KEY, member int4)";
    let group = group_with("btree-held", options(2), tables);
    let second = group.member(2).expect("member");
    // More old versions than a helper looks at, too.
    for (id, versions) in [(1, 1), (2, 3), (3, 9)] {
        let again = format!("INSERT INTO t VALUES ({id}, 0); DELETE FROM t WHERE id = {id};");
        let mut reader = group.client(2);
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
        reader.batch_execute(begin).expect("a snapshot");
        group.execute(1, &again.repeat(versions));
        group.wait_in_step(TIMEOUT).expect("in step");

        let mut local = group.optimist(2);
        let insert = format!("BEGIN; INSERT INTO t VALUES ({id}, 2)");
        local.batch_execute(&insert).expect("the key is free");
        group.execute(1, &format!("INSERT INTO t VALUES ({id}, 1)"));
        group.wait_in_step(TIMEOUT).expect("in step");
        let error = local.batch_execute("SELECT 1").expect_err("it has lost");
        assert!(is_serialization_failure(&error), "{error:?}");
    }
    assert_eq!(group.assert_identical(), 3);
    assert_eq!(check_trees(second), 1);
}
