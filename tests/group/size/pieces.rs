//! Large tables are compared in pieces, and a view tells when.

use super::value;
use local_group::server::{StopMode, wait_for};
use pgr_core::datadir::comparisons::Progress;
use support::{COUNTS_GIDS, TIMEOUT, TestGroup, group_with, incidents, options};

/// Its key has text that needs quotes, and its rows take more pages than are read at once. Its
/// virtual column can't be computed.
const TABLE: &str = r#"CREATE TABLE t ("a b" text, id int8, v int4, PRIMARY KEY ("a b", id)) WITH (fillfactor = 10);
    INSERT INTO t SELECT '"{'', \' || i % 7, i, 0 FROM generate_series(1, 45000) i; ANALYZE t;
    ALTER TABLE t ADD w int4 GENERATED ALWAYS AS (1 / v) VIRTUAL;
    CREATE TABLE small (id int4 PRIMARY KEY)"#;
const RESULTS: &str =
    "SELECT count(*) FROM pg_stat_replication_comparisons WHERE relname IN ('t', 'small')";

fn group(name: &str, members: usize) -> TestGroup {
    let mut options = options(members);
    options.configuration += COUNTS_GIDS;
    let group = group_with(name, options, TABLE);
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
    wait_for(TIMEOUT, is_in_middle).expect("a second piece");
    // No other pass begins in the time of this test.
    set_interval(&group, "1h");
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 2");
    let recent = "AND was_equal AND last_compared BETWEEN now() - interval '10 min' AND now()";
    for member in group.running() {
        group.await_own(member, &format!("{RESULTS} {recent}"), 2);
    }
    let has_ended = || incidents::read(&second.log).find("have compared their tables");
    wait_for(TIMEOUT, has_ended).expect("the new leader ends the pass");
}

#[test]
fn a_difference_in_the_last_piece_is_found() {
    let group = group("size-last-piece", 2);
    let last = r#"UPDATE t SET v = 1 WHERE ("a b", id) = (SELECT "a b", id FROM t ORDER BY 1 DESC, 2 DESC LIMIT 1)"#;
    group.outside_of_group(2, || group.execute(2, last));
    set_interval(&group, "1s");
    let differs = format!("{RESULTS} AND was_equal = (relname = 'small')");
    group.await_own(group.member(1).expect("member"), &differs, 2);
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
    let differs = format!("{RESULTS} AND was_equal = (relname = 'small')");
    group.await_own(group.member(1).expect("member"), &differs, 2);
    assert!(incidents::read(&second.log).contains("lacks the row at"));
}
