//! A witness without data, and a member without a vote.

use crate::join_command::add;
use local_group::server::{StopMode, wait_for};
use support::{TIMEOUT, TestGroup, await_state, group};

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY, v int4)";

/// Inserts a row as soon as the member has a majority.
fn insert(group: &TestGroup, member: usize) {
    let attempt = || match group
        .client(member)
        .batch_execute("INSERT INTO t DEFAULT VALUES")
    {
        Err(error) if error.code().is_some_and(|code| code.code() == "25006") => None,
        done => Some(done),
    };
    wait_for(TIMEOUT, attempt)
        .expect("a majority")
        .expect("insert");
}

fn await_role(group: &TestGroup, role: &str) {
    let sql = format!(
        "SELECT count(*) FROM pg_stat_replication_members WHERE member_id = 3 AND connected AND role = '{role}'"
    );
    group.await_value(&group.servers[0], &sql, 1);
}

#[test]
fn two_servers_and_a_witness_survive_the_loss_of_any_one() {
    let mut group = group("witness", 2, TABLE);
    insert(&group, 1);
    let trusting = format!(
        "hba_file = '{}/pg_hba.conf'",
        group.servers[0].data.display()
    );
    let (succeeded, text) = add(&mut group, "witness", &["-c", &trusting]);
    assert!(succeeded, "{text}");
    await_role(&group, "witness");
    let [first, second, witness] = &group.servers[..] else {
        panic!("three servers")
    };
    let closed = witness.connect("app").err().expect("no data").to_string();
    assert!(closed.contains("It has no data"), "{closed}");
    // These wait for all members that have data.
    group.execute(1, "CREATE UNIQUE INDEX CONCURRENTLY ON t (v)");
    let mut awaiting = group.client_with(2, "replication_consistency", "after");
    awaiting
        .batch_execute("INSERT INTO t DEFAULT VALUES")
        .expect("insert");

    // Only the witness has this row when the second server is back.
    second.kill().expect("kill");
    insert(&group, 1);
    first.kill().expect("kill");
    group.start(2);
    group.await_value(second, "SELECT count(*) FROM t", 3);
    let leader = "SELECT member_id::int8 FROM pg_stat_replication_health WHERE is_leader";
    group.await_value(second, leader, 2);
    group.start(1);
    witness.kill().expect("kill");
    insert(&group, 2);

    std::fs::write(
        witness.data.join("postgresql.auto.conf"),
        "replication_member_role = voter\n",
    )
    .expect("write");
    group.start_quietly(3);
    await_state(witness, "witness");
    witness
        .execute("postgres", "leave", "ALTER DATABASE app STOP REPLICATION")
        .expect("leave");
    witness.stop(StopMode::Fast).expect("stop");
    assert_eq!(group.assert_identical(), 4);
}

#[test]
fn a_member_without_a_vote_serves_clients_and_is_never_waited_for() {
    let mut group = group("non-voter", 2, TABLE);
    let (succeeded, text) = add(&mut group, "join", &["--no-vote"]);
    assert!(succeeded, "{text}");
    await_role(&group, "non_voter");
    let far = &group.servers[2];
    insert(&group, 3);
    group.execute_caught_up(3, "CREATE INDEX ON t (v)");
    far.kill().expect("kill");
    let mut awaiting = group.client_with(1, "replication_consistency", "after");
    awaiting
        .batch_execute("INSERT INTO t DEFAULT VALUES")
        .expect("insert");
    group.start(3);
    // With its vote, these two would be a majority.
    group.servers[1].kill().expect("kill");
    assert_eq!(await_state(&group.servers[0], "no_quorum").voters, 2);
    group.start(2);

    for role in ["voter", "non_voter"] {
        group.await_online(3);
        group.execute(
            3,
            &format!("ALTER SYSTEM SET replication_member_role = {role}"),
        );
        far.stop(StopMode::Fast).expect("stop");
        group.start(3);
        await_role(&group, role);
    }
    assert_eq!(group.assert_identical(), 2);
}

#[test]
fn a_witness_keeps_more_than_its_size_of_what_only_one_server_has() {
    const KEEPS_LITTLE: &str = "replication_log_keep_size = 64MB";
    let mut options = support::options(2);
    options.configuration += "replication_compression = off\n";
    let table = "CREATE TABLE t (v text); ALTER TABLE t ALTER v SET STORAGE EXTERNAL";
    let mut group = support::group_with("witness-keeps", options, table);
    let (succeeded, text) = add(&mut group, "witness", &["-c", KEEPS_LITTLE]);
    assert!(succeeded, "{text}");
    await_role(&group, "witness");
    group.servers[1].kill().expect("kill");
    insert(&group, 1);
    for _ in 0..25 {
        let rows = "INSERT INTO t SELECT repeat('x', 200000) FROM generate_series(1, 40)";
        group.execute(1, rows);
        group.execute(1, "CHECKPOINT");
    }
    group.servers[0].kill().expect("kill");
    group.start(2);
    group.await_value(&group.servers[1], "SELECT count(*) FROM t", 1001);
}

#[test]
fn writes_fail_while_a_witness_has_no_room_for_them_and_a_server_is_away() {
    let mut group = group("witness-full", 2, TABLE);
    let witness = crate::copies::empty_server(&mut group, "replication_member_role = witness\n");
    group.start_quietly(3);
    await_role(&group, "witness");
    let fill = "CREATE FUNCTION pg_temp.attach(text, text) RETURNS void LANGUAGE c
        AS 'injection_points', 'injection_points_attach';
        SELECT pg_temp.attach('replication-log-full', 'notice')";
    let mut admin = witness.connect("postgres").expect("connect");
    admin.batch_execute(fill).expect(fill);
    insert(&group, 1);
    let state = || {
        let outcome = group
            .client(1)
            .batch_execute("INSERT INTO t DEFAULT VALUES");
        outcome
            .err()
            .and_then(|e| Some(e.code()?.code().to_owned()))
    };
    group.servers[1].kill().expect("kill");
    wait_for(TIMEOUT, || state().filter(|code| code == "53100")).expect("a refusal");
    group.start(2);
    wait_for(TIMEOUT, || state().is_none().then_some(())).expect("a write");
    group.assert_identical();
}
