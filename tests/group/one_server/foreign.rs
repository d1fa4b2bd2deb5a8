//! Writes to foreign tables.

use super::{code, fails, number, run, session};
use local_group::UpOptions;
use support::stock::{Stock, stock};
use support::{TIMEOUT, TestGroup, group_with, optimists, options};

fn with_remote(name: &str, options: UpOptions) -> (TestGroup, Stock) {
    let group = group_with(
        name,
        options,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0)",
    );
    let stock = stock(
        &group,
        "",
        "CREATE TABLE remote (id int4 UNIQUE DEFERRABLE INITIALLY DEFERRED)",
    );
    let port = stock.0.port;
    group.execute(1, &format!("CREATE EXTENSION postgres_fdw;
        CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'postgres');
        CREATE USER MAPPING FOR postgres SERVER s; CREATE FOREIGN TABLE remote (id int4) SERVER s"));
    group.wait_in_step(TIMEOUT).expect("in step");
    (group, stock)
}

#[test]
fn both_sides_commit_or_neither() {
    let (group, stock) = with_remote("foreign-both", options(3));
    let both = |id| format!("INSERT INTO remote VALUES ({id}); UPDATE t SET v = v + 1");
    let mut client = session(&group, 1, &both(1));
    // The foreign server fails only at its commit.
    fails(&mut client, &both(1), "23505");
    run(&mut client, &format!("BEGIN; {}; ROLLBACK", both(2)));
    run(&mut group.client(2), &both(2));
    run(
        &mut client,
        "INSERT INTO remote VALUES (3); UPDATE remote SET id = id + 10; DELETE FROM remote WHERE id = 13",
    );
    assert_eq!(
        number(&mut stock.connect(), "SELECT sum(id) FROM remote"),
        23
    );
    assert_eq!(number(&mut group.client(3), "SELECT v FROM t"), 2);
    run(&mut client, "TRUNCATE remote, t");
    assert_eq!(
        number(&mut stock.connect(), "SELECT count(*) FROM remote"),
        0
    );
    assert_eq!(group.assert_identical(), 0);
}

#[test]
fn a_group_id_has_the_outcome_of_both_sides() {
    let (group, _stock) = with_remote("foreign-xids", options(3));
    let mut client = group.client(2);
    for (sql, wanted, status) in [
        ("INSERT INTO remote VALUES (1)", "00000", "committed"),
        ("INSERT INTO remote VALUES (1)", "23505", "aborted"),
        (
            "INSERT INTO remote VALUES (2); DELETE FROM t",
            "00000",
            "committed",
        ),
    ] {
        run(&mut client, &format!("BEGIN; {sql}"));
        let id = number(&mut client, "txid_current()");
        fails(&mut client, "COMMIT", wanted);
        let shown = super::text(&mut client, &format!("txid_status({id})"));
        assert_eq!(shown, status, "{sql}");
    }
    group.assert_identical();
}

#[test]
fn a_lost_conflict_leaves_nothing_on_the_foreign_server() {
    let (group, stock) = with_remote("foreign-conflicts", optimists(3));
    let outcomes = super::everywhere(&group, 2, |nth, client| {
        let commit = |_| match code(
            &client.batch_execute("INSERT INTO remote VALUES (NULL); UPDATE t SET v = v + 1"),
        ) {
            "00000" => 1,
            "40001" => 0,
            other => panic!("session {nth}: {other}"),
        };
        (0..100).map(commit).sum::<i64>()
    });
    let committed: i64 = outcomes.into_iter().sum();
    assert!(
        (1..600).contains(&committed),
        "{committed} of 600: some must lose, and some win"
    );
    group.assert_identical();
    assert_eq!(number(&mut group.client(1), "SELECT v FROM t"), committed);
    assert_eq!(
        number(&mut stock.connect(), "SELECT count(*) FROM remote"),
        committed
    );
}
