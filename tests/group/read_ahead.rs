//! Members whose data doesn't fit into shared buffers read pages ahead.

use local_group::server::StopMode;
use support::{TestGroup, group_with, options};

/// `t` and its indexes are several times as large as shared buffers. A twentieth of its rows is
/// more than the 512 changes that a helper looks at together.
const INIT: &str = "CREATE TABLE t (id int4 PRIMARY KEY, code text UNIQUE, n int4, wide text);
    INSERT INTO t SELECT i, md5(i::text), nullif(i % 7, 0), repeat('x', 200) FROM generate_series(1, 12000) i;
    CREATE INDEX ON t (n DESC, code); CREATE INDEX ON t (lower(code)); CREATE INDEX ON t USING hash (code);
    ALTER TABLE t ADD late int4 DEFAULT 5; CREATE INDEX ON t (late, id);
    CREATE TABLE keyless AS SELECT id, code FROM t WHERE id < 5000; CREATE INDEX ON keyless (code);";

fn small(name: &str, init: &str) -> TestGroup {
    let mut options = options(3);
    options.configuration += "shared_buffers = 1MB\n";
    group_with(name, options, init)
}

#[test]
fn every_kind_of_change_arrives_while_pages_are_read_ahead() {
    let group = small("read-ahead", INIT);
    let statement = |n: i32| {
        let id = n * 7919 % 12000 + 1;
        match n % 8 {
            0 => format!("UPDATE t SET wide = 'y' WHERE id = {id}"),
            1 => format!("UPDATE t SET n = NULL, late = {n} WHERE id = {id}"),
            2 => format!("UPDATE t SET id = -id, code = md5(code) WHERE id = {id}"),
            3 => format!("DELETE FROM t WHERE id = {id}; INSERT INTO t VALUES ({id}, NULL, 1)"),
            4 => format!("UPDATE keyless SET code = md5(code) WHERE id = {n}"),
            5 if n % 200 == 5 => format!("UPDATE t SET n = {n} WHERE id % 20 = {}", n % 19),
            6 if n % 200 == 6 => format!(
                "ALTER TABLE t ADD c{n} int4; DELETE FROM t WHERE id % 100 = {}",
                n % 97
            ),
            7 if n == 407 => {
                "TRUNCATE keyless; INSERT INTO keyless SELECT id, code FROM t LIMIT 3000".into()
            }
            _ => format!("INSERT INTO t VALUES ({}, md5('{n}x'), {n})", 12001 + n),
        }
    };
    // With a backlog, member 3 applies many changesets together.
    group.servers[2].stop(StopMode::Fast).expect("stop");
    let mut client = group.client(1);
    for sql in (0..800).map(statement) {
        client
            .batch_execute(&sql)
            .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    }
    group.start(3);
    group.assert_identical();
    let errors = "SELECT helper_errors FROM pg_stat_replication_group";
    group
        .running()
        .for_each(|server| group.await_value(server, errors, 0));
}

/// Reading ahead searches the index first. The error must still cost only the index.
#[test]
fn an_operator_class_that_fails_on_one_member_sets_only_its_index_aside() {
    let init = "CREATE FUNCTION compare(a int4, b int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
            IF -1 IN (a, b) AND current_setting('cluster_name') = 'fails' THEN RAISE 'no order'; END IF;
            RETURN btint4cmp(a, b); END $$;
        CREATE OPERATOR CLASS odd FOR TYPE int4 USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =,
            OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 compare(int4, int4);
        CREATE TABLE t (id int4 PRIMARY KEY, n int4, wide text);
        INSERT INTO t SELECT i, i, repeat('x', 500) FROM generate_series(1, 10000) i;
        CREATE INDEX odd ON t (n odd);";
    let group = small("read-ahead-error", init);
    group.servers[2].stop(StopMode::Fast).expect("stop");
    group.servers[2]
        .configure("cluster_name = 'fails'\n")
        .expect("a setting");
    group.start(3);
    group.execute(1, "UPDATE t SET wide = 'y' WHERE id % 50 = 0");
    group.execute(
        1,
        "UPDATE t SET n = CASE id WHEN 9999 THEN -1 ELSE n + 1 END WHERE id % 101 = 0",
    );
    group.await_value(
        &group.servers[2],
        "SELECT count(*) FROM t WHERE id = 9999 AND n + 0 = -1",
        1,
    );
    let valid = "SELECT count(*) FROM pg_index WHERE indexrelid = 'odd'::regclass AND indisvalid";
    group.await_value(&group.servers[2], valid, 0);
    group.await_value(&group.servers[1], valid, 1);
}
