//! The snapshots that a function takes are fresh, too.

use super::trips::with_home;
use super::{TABLE, await_any, code, number, outcome_beside, run, session, watcher};
use crate::held::Held;
use local_group::server::wait_for;
use support::{TIMEOUT, TestGroup};

const OBJECTS: &str = "CREATE EXTENSION injection_points; CREATE TABLE gate (id int4 PRIMARY KEY);
    INSERT INTO gate VALUES (1);
    CREATE FUNCTION sum_after(wait text) RETURNS int8 LANGUAGE plpgsql AS
        'BEGIN EXECUTE wait; RETURN (SELECT sum(v) FROM t); END';";
/// What keeps a function waiting, and how it waits.
const GATES: [(&str, &str); 3] = [
    (
        "SELECT pg_advisory_xact_lock(1)",
        "SELECT pg_advisory_xact_lock(1)",
    ),
    ("SELECT FROM gate FOR UPDATE", "SELECT FROM gate FOR UPDATE"),
    ("LOCK gate", "SELECT FROM gate"),
];

/// A commit is acknowledged, and not applied on member 3, while a function waits there. The query
/// that calls it takes the place of `{}` in `around`.
fn assert_seen_after_waits(group: &TestGroup, around: &str) {
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    for holder in [1, 3] {
        for (hold, wait) in GATES {
            let gate = session(group, holder, &format!("BEGIN; {hold}"));
            let wanted = number(&mut group.client(3), "SELECT sum(v) + 1 FROM t");
            let sql = around.replace("{}", &format!("SELECT sum_after('{wait}')"));
            let mut held = None;
            let found = std::thread::scope(|scope| {
                // A failure must open the gate, or the scope would wait for the caller for ever.
                let mut gate = gate;
                let (go, gone) = std::sync::mpsc::channel();
                let caller = scope.spawn(move || {
                    outcome_beside(group, 3, &sql, || gone.recv().expect("the test goes on"))
                });
                await_any(&mut watcher(group, 3), waits);
                held = Some(Held::helpers(group, 3));
                group.execute(2, "UPDATE t SET v = v + 1 WHERE id = 1");
                run(&mut gate, "ROLLBACK");
                let is_past = "SELECT (count(*) = 0)::int4 FROM pg_stat_activity WHERE query ~ 'SELECT sum_[a]fter'
                    AND state = 'active' AND coalesce(wait_event, '') !~ 'Replication(Consistency|Apply)'";
                await_any(&mut watcher(group, 3), is_past);
                held.take();
                go.send(()).expect("the caller waits");
                caller.join().expect("a session")
            });
            assert_eq!(found, wanted.to_string(), "{wait}, held on {holder}");
        }
    }
}

#[test]
fn a_function_that_has_waited_sees_what_was_acknowledged_meanwhile() {
    let group = with_home("functions-lease", &format!("{TABLE} {OBJECTS}"));
    assert_seen_after_waits(&group, "{}");
    assert_seen_after_waits(&group, "SET replication_consistency = before; {}");
    assert_seen_after_waits(
        &group,
        "BEGIN; CREATE TABLE made AS {}; TABLE made; ROLLBACK",
    );
}

#[test]
fn without_a_lease_a_function_asks_after_a_wait_and_not_for_each_row() {
    let children = "CREATE TABLE child (parent int4 REFERENCES t)";
    let group = with_home(
        "functions-no-lease",
        &format!("{TABLE} {OBJECTS} {children}"),
    );
    group.restart_with(3, "replication_member_role = non_voter\n");
    let role = "SELECT count(*) FROM pg_stat_replication_members WHERE role = 'non_voter'";
    await_any(&mut group.client(3), role);
    assert_seen_after_waits(&group, "{}");

    let mut client = group.client(3);
    let pid = number(&mut client, "pg_backend_pid() % 4194304");
    let sleeps = || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
        let count = status
            .lines()
            .find_map(|l| l.strip_prefix("voluntary_ctxt_switches:"));
        count
            .and_then(|count| count.trim().parse::<u64>().ok())
            .expect("a count")
    };
    let before = sleeps();
    let job = "DO 'BEGIN FOR i IN 1..3000 LOOP PERFORM FROM t WHERE id = 1; INSERT INTO child VALUES (1); END LOOP; END'";
    run(&mut client, job);
    assert!(sleeps() - before < 1000, "{} sleeps", sleeps() - before);
    let before = sleeps();
    run(
        &mut client,
        &format!("SET replication_consistency = before; {job}"),
    );
    assert!(sleeps() - before < 1000, "{} sleeps", sleeps() - before);
}

#[test]
fn a_setting_finds_the_object_that_another_member_has_just_created() {
    let group = with_home("functions-settings", "");
    let mut client = group.client(2);
    for n in 0..20 {
        group.execute(
            1,
            &format!("CREATE TEXT SEARCH CONFIGURATION c{n} (COPY = simple)"),
        );
        run(
            &mut client,
            &format!("SET \"Default_Text_Search_Config\" = 'public.c{n}'"),
        );
    }
}

#[test]
fn a_transaction_that_keeps_its_snapshot_reads_fresh_catalogs() {
    let init = format!(
        "{TABLE} CREATE EXTENSION injection_points; CREATE ROLE reader; GRANT SELECT ON t TO reader"
    );
    let group = with_home("functions-catalogs", &init);
    let begin = "SET statement_timeout = '60s'; BEGIN ISOLATION LEVEL REPEATABLE READ; SET ROLE reader; SELECT 1";
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationConsistency'";
    let function = "CREATE FUNCTION f() RETURNS int4 LANGUAGE sql AS 'SELECT 1'";

    // Rows that its snapshot can't show don't hold it up.
    let mut client = session(&group, 3, begin);
    let held = Held::helpers(&group, 3);
    group.execute(1, "UPDATE t SET v = 1");
    assert_eq!(number(&mut client, "SELECT sum(v) FROM t"), 0);
    drop((held, client));

    for (change, sql, wanted) in [
        (function, "SELECT f()", "00000"),
        ("CREATE ROLE other", "SET ROLE other", "00000"),
        ("REVOKE SELECT ON t FROM reader", "TABLE t", "42501"),
    ] {
        let mut client = session(&group, 3, begin);
        let held = Held::helpers(&group, 3);
        group.execute(1, change);
        let query = std::thread::spawn(move || client.batch_execute(sql));
        let mut watcher = watcher(&group, 3);
        let is_due = || (query.is_finished() || number(&mut watcher, waits) > 0).then_some(());
        wait_for(TIMEOUT, is_due).expect(sql);
        drop(held);
        assert_eq!(code(&query.join().expect("a session")), wanted, "{sql}");
    }
}
