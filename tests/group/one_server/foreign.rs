//! Writes to foreign tables.

use super::{await_any, code, fails, number, outcome_beside, run, session, three};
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

/// A group whose foreign table `remote` is its own table `journal`, on member 3. A commit with a
/// row for `remote_gate` waits there for an advisory lock.
fn with_loop(name: &str) -> TestGroup {
    let group = three(
        name,
        "CREATE TABLE journal (id int4 PRIMARY KEY); CREATE TABLE report (id int4 PRIMARY KEY);
        CREATE TABLE gate (id int4);
        CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER pass AFTER INSERT ON gate INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION public.pass();
        CREATE EXTENSION postgres_fdw",
    );
    let port = group.servers[2].port;
    group.execute(1, &format!(
        "CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'app');
        CREATE USER MAPPING FOR postgres SERVER s;
        CREATE FOREIGN TABLE remote (id int4) SERVER s OPTIONS (table_name 'journal');
        CREATE FOREIGN TABLE remote_gate (id int4) SERVER s OPTIONS (table_name 'gate')"));
    group
}

const SERIALIZABLE: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";

#[test]
fn a_lone_serializable_session_commits_through_a_foreign_table_of_its_own_group() {
    let group = with_loop("foreign-loop");
    for member in 1..=3 {
        let sql = format!(
            "{SERIALIZABLE}; INSERT INTO report SELECT count(*) FROM journal;
            INSERT INTO remote VALUES ({member}); COMMIT"
        );
        run(&mut group.client(member), &sql);
    }
    let both = "SELECT (SELECT sum(id) FROM report) * 10 + sum(id) FROM journal";
    let mut client = group.client(2);
    assert_eq!(number(&mut client, both), 36);

    run(
        &mut client,
        "CREATE MATERIALIZED VIEW total AS SELECT sum(id) FROM journal",
    );
    for (id, reads) in [
        (4, "REFRESH MATERIALIZED VIEW total"),
        (5, "CREATE TABLE copy AS TABLE journal"),
    ] {
        run(
            &mut client,
            &format!("{SERIALIZABLE}; {reads}; INSERT INTO remote VALUES ({id}); COMMIT"),
        );
    }
    run(
        &mut client,
        "CREATE FUNCTION forward() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO public.remote_gate VALUES (NEW.id); RETURN NULL; END';
        CREATE TRIGGER forward AFTER INSERT ON journal FOR EACH ROW EXECUTE FUNCTION forward()",
    );
    let twice = "INSERT INTO report SELECT count(*) FROM journal; INSERT INTO remote VALUES (6)";
    run(&mut client, &format!("{SERIALIZABLE}; {twice}; COMMIT"));
    assert_eq!(number(&mut client, "SELECT sum(id) FROM gate"), 6);
    group.assert_identical();
}

#[test]
fn nobody_comes_between_a_foreign_commit_and_a_writer_of_what_it_has_read() {
    let group = with_loop("foreign-late");
    let mut keeper = session(&group, 1, "SELECT pg_advisory_lock(1)");
    let reads_report = format!("{SERIALIZABLE}; SELECT count(*) FROM report");
    let mut older = session(&group, 1, &reads_report);
    let mut skewed = session(&group, 3, &reads_report);
    let sql = "INSERT INTO report SELECT count(*) FROM journal; INSERT INTO remote_gate VALUES (1)";
    let mut late = session(&group, 2, &format!("{SERIALIZABLE}; {sql}"));
    std::thread::scope(|scope| {
        scope.spawn(|| run(&mut late, "COMMIT"));
        let at_gate = "SELECT count(*) FROM pg_stat_activity WHERE query ^@ 'COMMIT TRANSACTION'";
        await_any(&mut group.client(3), at_gate);
        fails(
            &mut skewed,
            "INSERT INTO journal VALUES (1); COMMIT",
            "40001",
        );
        group.execute(
            3,
            &format!("{SERIALIZABLE}; INSERT INTO journal VALUES (2); COMMIT"),
        );
        fails(
            &mut older,
            "INSERT INTO journal VALUES (3); COMMIT",
            "40001",
        );
        let release = || run(&mut keeper, "SELECT pg_advisory_unlock(1)");
        assert_eq!(outcome_beside(&group, 1, &reads_report, release), "40001");
    });
    assert_eq!(
        number(&mut group.client(1), "SELECT count(*) FROM report"),
        1
    );
    group.assert_identical();
}
