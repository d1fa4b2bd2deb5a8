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
