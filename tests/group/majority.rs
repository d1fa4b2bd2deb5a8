//! A member without a majority ends its waits, and answers reads also after a restart.

use nix::sys::signal::Signal;
use postgres::error::SqlState;
use support::{await_state, group};

const TABLE: &str = "CREATE TABLE t (id int4 PRIMARY KEY)";

#[test]
fn a_commit_that_is_cut_off_ends_by_itself() {
    let group = group("cut-off", 3, TABLE);
    let mut client = group.client_with(1, "replication_commit_timeout", "'1s'");
    let signal = |signal| {
        group.servers[1..]
            .iter()
            .try_for_each(|s| s.signal_all(signal))
    };
    signal(Signal::SIGSTOP).expect("stop");
    let outcome = client.batch_execute("INSERT INTO t VALUES (1)");
    signal(Signal::SIGCONT).expect("continue");
    let error = outcome.expect_err("no majority");
    assert_eq!(error.code().map(SqlState::code), Some("PR003"), "{error:?}");
    for server in &group.servers {
        await_state(server, "online");
    }
    group.await_value(&group.servers[2], "SELECT count(*) FROM t", 1);
    group.allow_lost_locks();
    group.assert_identical();
}

#[test]
fn a_survivor_that_restarts_shows_its_commits_and_can_go_on_alone() {
    let group = group("survivor", 3, TABLE);
    let first = &group.servers[0];
    group.execute(1, "INSERT INTO t VALUES (1)");
    group.servers[1..]
        .iter()
        .try_for_each(|s| s.kill())
        .expect("kill");
    first.kill().expect("kill");
    group.start_quietly(1);
    await_state(first, "no_quorum");
    let mut client = group.client(1);
    client
        .batch_execute("SET replication_consistency = eventual")
        .expect("set");
    let row = client
        .query_one("SELECT count(*) FROM t", &[])
        .expect("a read");
    assert_eq!(row.get::<_, i64>(0), 1);
    let error = client
        .batch_execute("INSERT INTO t VALUES (2)")
        .expect_err("a write");
    assert_eq!(error.code(), Some(&SqlState::READ_ONLY_SQL_TRANSACTION));
    for words in [
        "ABANDON REPLICATION",
        "ALLOW WRITES",
        "START REPLICATION IN GROUP app2",
    ] {
        group.execute(1, &format!("ALTER DATABASE app {words}"));
    }
    group.execute(1, "INSERT INTO t VALUES (2)");
    group.await_value(first, "SELECT count(*) FROM t", 2);
}

#[test]
fn a_survivor_takes_writes_again_when_a_majority_is_back() {
    let group = group("survivor-back", 3, TABLE);
    group
        .servers
        .iter()
        .try_for_each(|s| s.kill())
        .expect("kill");
    group.start_quietly(3);
    await_state(&group.servers[2], "no_quorum");
    let mut client = group.client(3);
    group.start(2);
    await_state(&group.servers[2], "online");
    client
        .batch_execute("INSERT INTO t VALUES (1)")
        .expect("a write");
    group.assert_identical();
}
