//! Advisory locks.

use super::{TABLE, Waiting, code, number, run, session, three};
use local_group::network;
use local_group::server::wait_for;
use postgres::Client;
use support::TIMEOUT;

fn tries(client: &mut Client, function: &str) -> bool {
    number(client, &format!("SELECT pg_try_advisory_{function}::int4")) == 1
}

#[test]
fn they_exclude_all_members_as_long_as_on_one_server() {
    support::share_group();
    let group = three("advisory", "");
    let mut first = session(
        &group,
        2,
        "SELECT pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock_shared(1, 2)",
    );
    let mut second = group.client(3);
    assert!(!tries(&mut second, "xact_lock(1)"));
    assert!(!tries(&mut second, "xact_lock(1, 2)"));
    assert!(tries(&mut second, "xact_lock_shared(1, 2)"));
    assert!(tries(&mut second, "xact_lock(0, 1)"));
    let shown = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND granted";
    assert_eq!(number(&mut second, shown), 2);
    run(&mut first, "SELECT pg_advisory_unlock(1)");
    assert!(!tries(&mut second, "lock(1)"));
    run(&mut first, "SELECT pg_advisory_unlock(1)");
    assert!(tries(&mut second, "lock(1)"));

    run(
        &mut first,
        "BEGIN; SAVEPOINT s; SELECT pg_advisory_xact_lock(3), pg_advisory_lock(4); ROLLBACK TO s; SELECT pg_advisory_xact_lock(5)",
    );
    let free = ["xact_lock(3)", "xact_lock(4)", "xact_lock(5)"].map(|f| tries(&mut second, f));
    assert_eq!(free, [true, false, false]);
    run(&mut first, "COMMIT");
    assert!(tries(&mut second, "xact_lock(5)"));

    let waiting = Waiting::begin(&group, second, "SELECT pg_advisory_lock(4)");
    drop(first);
    waiting.ends_with("00000");
}

#[test]
fn they_outlast_the_leader() {
    let group = three("advisory-leader", TABLE);
    let leader = "SELECT member_id FROM pg_stat_replication_health WHERE is_leader";
    let leader = number(&mut group.client(1), leader) as usize;
    let (holder, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let mut first = session(&group, holder, "SELECT pg_advisory_lock(1)");
    let mut second = group.client(other);
    group.member(leader).expect("member").kill().expect("kill");
    // This returns when the new home grants locks.
    run(&mut second, "SELECT pg_advisory_lock(2)");
    assert!(!tries(&mut second, "lock(1)"));
    run(
        &mut first,
        "UPDATE t SET v = 1; SELECT pg_advisory_unlock(1)",
    );
    assert!(tries(&mut second, "lock(1)"));
}

#[test]
fn a_holder_that_is_cut_off_has_ended_when_another_gets_the_lock() {
    if !network::enter_own().unwrap_or_else(|e| panic!("{e}")) {
        eprintln!("skipped: only root can make a network namespace");
        return;
    }
    let group = three("advisory-cut", TABLE);
    // The first member is the home.
    for (holder, other) in [(3, 2), (1, 2)] {
        let server = group.member(holder).expect("member");
        let mut first = session(
            &group,
            holder,
            "SELECT pg_advisory_lock(1); BEGIN; UPDATE t SET v = -1",
        );
        let pid = number(&mut first, "SELECT pg_backend_pid()");
        let waiting = Waiting::begin(&group, group.client(other), "SELECT pg_advisory_lock(1)");
        group.allow_lost_locks();
        network::cut(&group, server).unwrap_or_else(|e| panic!("{e}"));
        let mut second = waiting.ends_with("00000");
        let lives = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}");
        let mut beside = server.connect("postgres").expect("another database");
        assert_eq!(number(&mut beside, &lives), 0);
        assert!(["57P02", "lost"].contains(&code(&first.batch_execute("COMMIT"))));
        run(
            &mut second,
            "UPDATE t SET v = v + 1; SELECT pg_advisory_unlock(1)",
        );
        network::heal(server).unwrap_or_else(|e| panic!("{e}"));
        let writes = || {
            group
                .client(holder)
                .batch_execute("UPDATE t SET v = v")
                .ok()
        };
        wait_for(TIMEOUT, writes).expect("it is back");
    }
    assert_eq!(number(&mut group.client(3), "SELECT sum(v) FROM t"), 20);
    group.assert_identical();
}

#[test]
fn a_holder_gets_another_mode_past_a_session_of_its_member_that_waits() {
    support::share_group();
    let group = three("advisory-upgrade", "");
    let mut holder = session(&group, 2, "BEGIN; SELECT pg_advisory_xact_lock(1)");
    let waiting = Waiting::begin(&group, group.client(2), "SELECT pg_advisory_xact_lock(1)");
    let tried = "pg_try_advisory_xact_lock_shared(1)::int4";
    assert_eq!(number(&mut holder, tried), 1);
    run(&mut holder, "COMMIT");
    waiting.ends_with("00000");
}
