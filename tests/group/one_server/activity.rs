//! `pg_stat_activity` shows the sessions of all members.

use super::failover_slots::text;
use super::{TABLE, Waiting, connect, fails, number, run, session, whole};
use local_group::server::wait_for;
use support::{TIMEOUT, group_with, one_database};

const MINE: &str = "SET application_name = 'mine'";
const COUNT: &str = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'mine'";

#[test]
fn another_member_shows_a_session_as_its_own_one_does() {
    let configuration = "compute_query_id = on\nreplication_local_databases = own\n";
    let init = [TABLE, "CREATE ROLE plain"].concat();
    let group = whole("activity", 3, configuration, &init);
    let holder = session(&group, 1, &format!("{MINE}; BEGIN; LOCK t; SELECT 'grüße'"));
    let row = "SELECT row(datid, datname, usesysid, usename, client_addr, client_hostname, client_port, backend_start, xact_start,
            query_start, state_change, wait_event_type, wait_event, state, query_id, query, backend_type, ssl, gss_authenticated)
        FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) JOIN pg_stat_gssapi USING (pid)
        WHERE application_name = 'mine'";
    let idle = format!("{COUNT} AND wait_event = 'ClientRead'");
    group.await_value(&group.servers[0], &idle, 1);
    let (mut one, mut three) = (group.client(1), group.client(3));
    let own = text(&mut one, row);
    assert!(
        own.contains("idle in transaction") && own.contains("grüße"),
        "{own}"
    );
    assert_eq!(text(&mut three, row), own);

    let waiting = Waiting::begin(&group, group.client(2), "UPDATE t SET v = 1");
    let blocker = "SELECT string_agg(b.application_name, ' ') FROM pg_stat_activity w, pg_stat_get_activity((pg_blocking_pids(w.pid))[1]) b
        WHERE w.query = 'UPDATE t SET v = 1' AND w.wait_event_type = 'Lock'";
    assert_eq!(text(&mut three, blocker), "mine");
    drop(holder);
    waiting.ends_with("00000");
    group.await_value(&group.servers[2], COUNT, 0);

    let _other = session(&group, 2, MINE);
    let hidden = "SELECT concat(usename, query, state, client_addr) FROM pg_stat_activity WHERE application_name = 'mine'";
    run(&mut three, "SET ROLE plain");
    assert_eq!(text(&mut three, hidden), "postgres<insufficient privilege>");
    run(&mut three, "RESET ROLE; SET replication_activity = member");
    assert_eq!(number(&mut three, COUNT), 0);
    group.execute(2, "CREATE DATABASE own");
    let mut apart = connect(&group, 2, "own");
    run(&mut apart, MINE);
    assert_eq!(number(&mut one, COUNT), 1);
}

/// What test runners and older tools do in place of FORCE.
#[test]
fn the_sessions_that_it_lists_can_be_ended_before_a_database_is_dropped() {
    support::share_group();
    let group = whole("activity-end", 3, "", "");
    let mut admin = session(&group, 1, "CREATE DATABASE test_app");
    let mut users = [1, 2, 3].map(|member| connect(&group, member, "test_app"));
    let end = "SELECT count(*) FILTER (WHERE pg_terminate_backend(pid)) FROM pg_stat_activity
        WHERE datname = 'test_app' AND backend_type = 'client backend'";
    assert_eq!(number(&mut admin, end), 3);
    run(&mut admin, "DROP DATABASE test_app");
    for user in &mut users {
        assert!(user.batch_execute("SELECT").is_err());
    }
}

#[test]
fn a_session_can_ask_for_the_sessions_of_its_member_alone() {
    let group = group_with("activity-one", one_database(3), "");
    let (_other, mut one) = (session(&group, 2, MINE), group.client(1));
    assert_eq!(number(&mut one, COUNT), 1);
    fails(&mut one, "SET replication_activity = everything", "22023");
    run(&mut one, "SET replication_activity = member");
    assert_eq!(number(&mut one, COUNT), 0);
}

#[test]
fn a_join_of_pg_locks_finds_the_blocker_on_every_member() {
    support::share_group();
    let group = whole("lock-joins", 3, "", TABLE);
    let pairs = "SELECT string_agg(DISTINCT wa.application_name || '>' || ha.application_name, ' ')
        FROM pg_locks w JOIN pg_locks h
            ON (w.locktype, w.database, w.relation, w.page, w.tuple, w.transactionid, w.classid, w.objid) IS NOT DISTINCT FROM
               (h.locktype, h.database, h.relation, h.page, h.tuple, h.transactionid, h.classid, h.objid)
        JOIN pg_stat_activity wa ON wa.pid = w.pid JOIN pg_stat_activity ha ON ha.pid = h.pid
        WHERE h.granted AND NOT w.granted AND h.pid <> w.pid";
    let named = |member, name: &str, sql: &str| {
        let sql = format!("SET application_name = {name}; BEGIN; {sql}");
        session(&group, member, &sql)
    };
    let row = |id| format!("UPDATE t SET v = 1 WHERE id = {id}");
    let users = [named(1, "reader", "TABLE t"), named(2, "writer", &row(9))];
    let holders = "SELECT string_agg(application_name || ' ' || mode, ', ' ORDER BY mode)
        FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE relation = 't'::regclass AND granted";
    assert_eq!(
        super::on_each(&group, holders),
        ["reader AccessShareLock, writer RowExclusiveLock"; 3]
    );
    for mut user in users {
        run(&mut user, "ROLLBACK");
    }
    let (rows, table) = (
        [row(1), row(2)],
        ["TABLE t".to_owned(), "LOCK t".to_owned()],
    );
    for member in [1, 2] {
        // For each pair of sessions, what one has done and what the other waits with.
        for (cases, wanted) in [
            (rows.iter().zip(&rows).collect(), "w0>h0 w1>h1"),
            (vec![(&table[0], &table[1])], "w0>h0"),
            (vec![(&table[1], &table[0])], "w0>h0"),
        ] {
            let begin = |(n, (held, awaited)): (usize, (&String, &String))| {
                let holder = named(1, &format!("h{n}"), held);
                let waiter = named(member, &format!("w{n}"), "");
                (holder, Waiting::begin(&group, waiter, awaited))
            };
            let sessions: Vec<_> = cases.into_iter().enumerate().map(begin).collect();
            for asked in 1..=3 {
                let (mut client, mut last) = (group.client(asked), String::new());
                let found = wait_for(TIMEOUT, || {
                    last = text(&mut client, pairs);
                    (last == wanted).then_some(())
                });
                assert!(found.is_some(), "{member}, {asked}: {last}, not {wanted}");
            }
            for (mut holder, waiter) in sessions {
                run(&mut holder, "COMMIT");
                run(&mut waiter.ends_with("00000"), "COMMIT");
            }
        }
    }
}
