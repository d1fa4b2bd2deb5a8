//! Large tables are compared in pieces, and a view tells when.

use super::value;
use local_group::server::{StopMode, wait_for};
use pgr_core::datadir::comparisons::Progress;
use std::time::Duration;
use support::{COUNTS_GIDS, TIMEOUT, TestGroup, group_with, incidents, options};

/// Its key has text that needs quotes, and its rows take more pages than are read at once. Its
/// virtual column can't be computed.
const TABLE: &str = r#"CREATE TABLE t ("a b" text, id int8, v int4, PRIMARY KEY ("a b", id)) WITH (fillfactor = 10);
    INSERT INTO t SELECT '"{'', \' || i % 7, i, 0 FROM generate_series(1, 45000) i; ANALYZE t;
    ALTER TABLE t ADD w int4 GENERATED ALWAYS AS (1 / v) VIRTUAL;
    CREATE TABLE small (id int4 PRIMARY KEY)"#;
const RESULTS: &str =
    "SELECT count(*) FROM pg_stat_replication_comparisons WHERE relname IN ('t', 'small')";

/// It has no key, and room for new rows in all its pages.
const KEYLESS: &str = "CREATE EXTENSION injection_points;
    CREATE TABLE t (id int4, note text) WITH (autovacuum_enabled = off);
    INSERT INTO t SELECT i, repeat('x', 900) FROM generate_series(1, 20000) i; DELETE FROM t WHERE id % 2 = 0";
const ONE_SNAPSHOT: &str = "reading it with one snapshot";

/// A pass rests 33 times as long as it reads, and a busy machine reads slowly.
const PASS_TIMEOUT: Duration = TIMEOUT.saturating_mul(5);

/// Waits until a member shows so many results that meet a condition.
fn await_results(group: &TestGroup, member: usize, condition: &str, wanted: i64) {
    let (mut watcher, sql) = (group.watcher(member), format!("{RESULTS} AND {condition}"));
    let is_there = || (watcher.query_one(&sql, &[]).ok()?.get::<_, i64>(0) == wanted).then_some(());
    wait_for(PASS_TIMEOUT, is_there).expect(&sql);
}

fn group(name: &str, members: usize) -> TestGroup {
    group_of(name, members, TABLE)
}

fn group_of(name: &str, members: usize, init: &str) -> TestGroup {
    let mut options = options(members);
    options.configuration += COUNTS_GIDS;
    let group = group_with(name, options, init);
    group.wait_in_step(TIMEOUT).expect("in step");
    group
}

fn set_interval(group: &TestGroup, interval: &str) {
    for member in group.running() {
        let setting = format!("replication_check_interval = {interval}\n");
        member.configure(&setting).expect("configure");
        let reload = "SELECT pg_reload_conf()";
        member.execute("postgres", "reload", reload).expect(reload);
    }
}

#[test]
fn a_new_leader_goes_on_in_the_middle_of_a_table() {
    let group = group("size-pieces", 2);
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
    assert_eq!(
        value(&group, 2, &format!("{RESULTS} AND last_compared IS NULL")),
        2
    );
    set_interval(&group, "1s");
    let second = group.member(2).expect("member");
    let is_in_middle = || {
        Progress::read(&second.data)?
            .asked
            .filter(|(_, p)| !p.after.is_empty())
    };
    wait_for(PASS_TIMEOUT, is_in_middle).expect("a second piece");
    // No other pass begins in the time of this test.
    set_interval(&group, "1h");
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 2");
    let recent = "was_equal AND last_compared BETWEEN now() - interval '10 min' AND now()";
    for member in group.running() {
        await_results(&group, member.number, recent, 2);
    }
    let has_ended = || incidents::read(&second.log).find("have compared their tables");
    wait_for(PASS_TIMEOUT, has_ended).expect("the new leader ends the pass");
}

#[test]
fn a_difference_in_the_last_piece_is_found() {
    let group = group("size-last-piece", 2);
    let last = r#"UPDATE t SET v = 1 WHERE ("a b", id) = (SELECT "a b", id FROM t ORDER BY 1 DESC, 2 DESC LIMIT 1)"#;
    group.outside_of_group(2, || group.execute(2, last));
    set_interval(&group, "1s");
    await_results(&group, 1, "was_equal = (relname = 'small')", 2);
}

#[test]
fn rows_that_the_primary_key_lacks_are_found() {
    let group = group("size-lost-write", 2);
    let second = group.member(2).expect("member");
    let path = group
        .client(2)
        .query_one("SELECT pg_relation_filepath('t')", &[]);
    let path = second.data.join(path.expect("a path").get::<_, &str>(0));
    second.stop(StopMode::Fast).expect("stop");
    let before = std::fs::read(&path).expect("read");
    group.start(2);
    group.execute(1, "DELETE FROM t WHERE id = 30000");
    group.wait_in_step(TIMEOUT).expect("in step");
    group.execute(2, "VACUUM (INDEX_CLEANUP ON) t");
    // The disk loses the writes to the table, but not those to its index.
    second.stop(StopMode::Fast).expect("stop");
    std::fs::write(&path, before).expect("write");
    group.start(2);
    set_interval(&group, "1s");
    await_results(&group, 1, "was_equal = (relname = 'small')", 2);
    assert!(incidents::read(&second.log).contains("lacks the row at"));
}

/// A group in which one row of `t` differs on member 2, and is compared from now on.
fn damaged(name: &str, init: &str, row: &str) -> TestGroup {
    let group = group_of(name, 2, init);
    let damage = format!("UPDATE t SET v = 1 WHERE {row}");
    group.outside_of_group(2, || group.execute(2, &damage));
    set_interval(&group, "1s");
    group
}

/// The first result for `t`.
fn was_equal(group: &TestGroup) -> bool {
    let mut client = group.client(1);
    let sql = "SELECT was_equal FROM pg_stat_replication_comparisons WHERE relname = 't'";
    wait_for(PASS_TIMEOUT, || {
        client.query_one(sql, &[]).expect(sql).get(0)
    })
    .expect("a result")
}

#[test]
fn pieces_follow_the_collation_of_their_key() {
    // By their bytes, the rows of the second piece would come before those of the first.
    let init = r#"CREATE TABLE t (name text COLLATE "en-x-icu" PRIMARY KEY, v int4) WITH (fillfactor = 10);
        INSERT INTO t SELECT CASE WHEN i <= 15000 THEN 'adam' ELSE 'Bob' END || i, 0 FROM generate_series(1, 45000) i; ANALYZE t"#;
    assert!(!was_equal(&damaged(
        "size-collation",
        init,
        "name = 'Bob40000'"
    )));
}

#[test]
fn a_table_that_gets_another_key_between_two_pieces_begins_anew() {
    let init = "CREATE TABLE t (id int4 NOT NULL, code int4 NOT NULL UNIQUE, v int4) WITH (fillfactor = 10);
        INSERT INTO t SELECT i, 1000000 + i, 0 FROM generate_series(1, 45000) i; ANALYZE t";
    let group = damaged("size-new-key", init, "id = 45000");
    let first = group.member(1).expect("member");
    let is_asked = || {
        Progress::read(&first.data)?
            .asked
            .filter(|(_, piece)| piece.rows > 0)
    };
    wait_for(PASS_TIMEOUT, is_asked).expect("a piece");
    group.execute(1, "ALTER TABLE t ADD PRIMARY KEY (id)");
    assert!(!was_equal(&group));
}

#[test]
fn a_key_that_gets_another_order_under_its_old_name_begins_anew() {
    let init = "CREATE TYPE half AS ENUM ('a', 'b');
        CREATE TABLE t (h half, id int4, other int4 NOT NULL, v int4, PRIMARY KEY (h, id), UNIQUE (h, other)) WITH (fillfactor = 10);
        INSERT INTO t SELECT (CASE WHEN i <= 45000 THEN 'a' ELSE 'b' END)::half, i, -i, 0 FROM generate_series(1, 45010) i; ANALYZE t";
    for change in [
        "ALTER TABLE t DROP CONSTRAINT t_pkey; ALTER TABLE t RENAME id TO former; ALTER TABLE t RENAME other TO id",
        "ALTER TYPE half RENAME VALUE 'a' TO 'c'; ALTER TYPE half RENAME VALUE 'b' TO 'a'",
    ] {
        let group = damaged("size-new-order", init, "id = 45000");
        let first = group.member(1).expect("member");
        let is_under_way = || {
            let asked = Progress::read(&first.data)?.asked;
            asked.filter(|(_, piece)| !piece.after.is_empty())
        };
        wait_for(PASS_TIMEOUT, is_under_way).expect("a second piece");
        group.execute(1, change);
        assert!(!was_equal(&group), "{change}");
    }
}

#[test]
fn a_key_that_may_have_duplicates_ends_no_piece() {
    let init = "CREATE TABLE t (id int4 PRIMARY KEY DEFERRABLE, v int4) WITH (fillfactor = 10);
        INSERT INTO t SELECT i, 0 FROM generate_series(1, 45000) i WHERE i <> 10000; ANALYZE t";
    let group = group_of("size-deferrable", 2, init);
    // The members have the same rows, in another order.
    for (number, values) in [(1, "(10000, 1), (10000, 2)"), (2, "(10000, 2), (10000, 1)")] {
        let sql = format!("SET session_replication_role = replica; INSERT INTO t VALUES {values}");
        group.outside_of_group(number, || group.execute(number, &sql));
    }
    set_interval(&group, "1s");
    assert!(was_equal(&group));
}

#[test]
fn a_unique_constraint_without_nulls_serves_as_a_key() {
    // The first two constraints can't: one has nulls, and the other may have.
    let init = "CREATE TYPE side AS ENUM ('right', 'left'); CREATE DOMAIN code AS char(7);
        CREATE TABLE t (a int4 UNIQUE, b int4 UNIQUE, s side NOT NULL, c code NOT NULL, UNIQUE (s, c)) WITH (fillfactor = 10);
        INSERT INTO t SELECT nullif(i, 7), nullif(i, 8), (enum_range(NULL::side))[1 + i % 2], i FROM generate_series(1, 45000) i;
        ALTER TABLE t ADD NOT NULL b NOT VALID; ANALYZE t";
    let group = group_of("size-unique-pieces", 2, init);
    set_interval(&group, "1s");
    let second = group.member(2).expect("member");
    let after = || Some(Progress::read(&second.data)?.asked?.1.after).filter(|key| !key.is_empty());
    // After the mark of the key come the hexadecimal digits of `{right`.
    assert!(
        wait_for(PASS_TIMEOUT, after).is_some_and(|key| key[16..].starts_with(b"7b7269676874"))
    );
    await_results(&group, 2, "was_equal", 1);
}

/// Runs `sql` while member 3 has read only the first pages of the table, and the others all.
/// Returns the logs of all members, once they have found the table equal.
fn compare_by_pages_beside(name: &str, sql: &str) -> String {
    let stop = ("'replication-check-between-pages'", false);
    compare_beside(name, KEYLESS, stop, sql)
}

/// Runs `sql` while member 3 stands at a stop point, with or without a snapshot, and the others
/// have read the table.
fn compare_beside(
    name: &str,
    init: &str,
    (point, has_snapshot): (&str, bool),
    sql: &str,
) -> String {
    let group = group_of(name, 3, init);
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
    group.execute(1, "VACUUM ANALYZE t");
    group.execute(
        3,
        &format!("SELECT injection_points_attach({point}, 'wait')"),
    );
    set_interval(&group, "1s");
    let checkers =
        "SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE (backend_xmin IS NOT NULL)";
    let waits = format!("{checkers} = {has_snapshot} AND wait_event = {point}");
    group.await_own(group.member(3).expect("member"), &waits, 1);
    set_interval(&group, "1h");
    group.wait_in_step(TIMEOUT).expect("in step");
    let rests = format!(
        "{checkers} = false AND backend_type = 'replication comparison' AND wait_event = 'ReplicationHelperMain'"
    );
    for number in [1, 2] {
        group.await_own(group.member(number).expect("member"), &rests, 1);
    }
    group.execute(1, sql);
    group.wait_in_step(TIMEOUT).expect("in step");
    let go_on =
        format!("SELECT injection_points_detach({point}), injection_points_wakeup({point})");
    group.execute(3, &go_on);
    for member in group.running() {
        await_results(&group, member.number, "was_equal", 1);
    }
    String::from_iter(group.running().map(|member| incidents::read(&member.log)))
}

#[test]
fn a_table_without_a_key_that_only_grows_needs_no_long_snapshot() {
    let insert = "INSERT INTO t SELECT -i, repeat('y', 900) FROM generate_series(1, 12000) i";
    let logs = compare_by_pages_beside("size-pages-grow", insert);
    assert!(!logs.contains(ONE_SNAPSHOT), "{logs}");
}

#[test]
fn a_row_that_goes_between_two_snapshots_is_no_difference() {
    let logs = compare_by_pages_beside("size-pages-shrink", "DELETE FROM t WHERE id = 19999");
    assert!(logs.contains(ONE_SNAPSHOT), "{logs}");
    assert!(!logs.contains("rows of table public.t differ"), "{logs}");
}

/// The enum lies in a composite type, an array, a domain and another composite type.
const NESTED: &str = "CREATE EXTENSION injection_points; CREATE TYPE side AS ENUM ('left');
    CREATE TYPE part AS (s side); CREATE DOMAIN parts AS part[]; CREATE TYPE whole AS (p parts);
    CREATE TABLE t (id int4 PRIMARY KEY, w whole);
    INSERT INTO t VALUES (1, ROW(ARRAY[ROW('left')::part]))";

fn assert_no_difference_beside(name: &str, sql: &str) {
    let stop = ("'replication-check-after-types'", true);
    let logs = compare_beside(name, NESTED, stop, sql);
    assert!(!logs.contains("rows of table public.t differ"), "{logs}");
}

#[test]
fn an_attribute_that_is_added_during_a_comparison_is_no_difference() {
    assert_no_difference_beside("size-attribute", "ALTER TYPE part ADD ATTRIBUTE n int4");
}

#[test]
fn the_first_attribute_of_a_type_is_no_difference_either() {
    let init = "CREATE EXTENSION injection_points; CREATE TYPE empty AS ();
        CREATE TABLE t (id int4 PRIMARY KEY, e empty); INSERT INTO t VALUES (1, '()')";
    let stop = ("'replication-check-after-types'", true);
    let sql = "ALTER TYPE empty ADD ATTRIBUTE a int4, ADD ATTRIBUTE b int4";
    let logs = compare_beside("size-first-attribute", init, stop, sql);
    assert!(!logs.contains("rows of table public.t differ"), "{logs}");
}

#[test]
fn a_label_that_is_renamed_during_a_comparison_is_no_difference() {
    assert_no_difference_beside("size-label", "ALTER TYPE side RENAME VALUE 'left' TO 'l'");
}

#[test]
fn a_difference_in_the_last_page_is_found() {
    let group = group_of("size-last-page", 2, KEYLESS);
    group.execute(1, "ANALYZE t");
    let last = "UPDATE t SET id = 0 WHERE id = 19999";
    group.outside_of_group(2, || group.execute(2, last));
    set_interval(&group, "1s");
    await_results(&group, 1, "NOT was_equal", 1);
    let logs = String::from_iter(group.running().map(|member| incidents::read(&member.log)));
    assert!(logs.contains(ONE_SNAPSHOT), "{logs}");
}

#[test]
fn every_database_of_an_upgraded_group_gets_the_view() {
    let group = group_of("size-views", 2, "");
    group.execute(1, "CREATE DATABASE further");
    let on = |number, database: &str, sql: &str| {
        let member = group.member(number).expect("member");
        member.execute(database, sql, sql)
    };
    let databases = ["further", "template1", "postgres", "app"];
    let drop = "SET allow_system_table_mods = on; DROP VIEW pg_stat_replication_comparisons";
    for database in databases {
        on(1, database, drop).unwrap_or_else(|e| panic!("{e}"));
    }
    for server in &group.servers {
        server.stop(StopMode::Fast).expect("stop");
        group.start(server.number);
    }
    for (number, database) in [1, 2].into_iter().cycle().zip(databases) {
        wait_for(TIMEOUT, || on(number, database, RESULTS).ok()).expect(database);
    }
    group.assert_identical();
}
