//! Members move to other addresses while clients write.

use crate::engines::{TABLE, while_writing};
use local_group::server::wait_for;
use support::{TIMEOUT, TestGroup, group};

/// Has a running member listen on another address of this machine.
fn relocate(group: &TestGroup, member: usize, host: &str) {
    let mut client = group.client(member);
    let gcs: String = client
        .query_one("SHOW replication_gcs", &[])
        .expect("show")
        .get(0);
    let (before, after) = gcs.split_once("listen=").expect("it listens");
    let (_, port) = after.split_once(':').expect("a port");
    client
        .batch_execute(&format!(
            "ALTER SYSTEM SET replication_gcs = '{before}listen={host}:{port}'"
        ))
        .expect("alter system");
    client
        .batch_execute("SELECT pg_reload_conf()")
        .expect("reload");
}

#[test]
fn members_move_to_other_addresses_while_clients_write() {
    let group = group("moving", 3, TABLE);
    while_writing(&group, || {
        for member in 1..=3 {
            let host = format!("127.0.0.{}", member + 1);
            relocate(&group, member, &host);
            for server in group.running() {
                let sql = format!(
                    "SELECT count(*) FROM pg_stat_replication_members WHERE connected AND (member_id <> {member} OR address LIKE '{host}:%')"
                );
                group.await_value(server, &sql, 3);
            }
        }
    });
    group.assert_identical();
    for member in 1..=3 {
        group.member(member).expect("member").kill().expect("kill");
    }
    for server in &group.servers {
        server.start(TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
    }
    (1..=3).for_each(|member| group.await_online(member));
    group.execute(3, "INSERT INTO t VALUES (3, 0)");
    group.assert_identical();
}

#[test]
fn a_member_stays_if_it_can_not_listen_elsewhere() {
    let group = group("staying", 2, "CREATE TABLE t (id int4 PRIMARY KEY)");
    // An address for documentation, which this machine does not have.
    relocate(&group, 2, "192.0.2.1");
    let server = group.member(2).expect("member");
    let said = wait_for(TIMEOUT, || {
        let log = std::fs::read_to_string(&server.log).ok()?;
        log.contains("this member stays at its address")
            .then_some(())
    });
    said.expect("it says so");
    group.execute(2, "INSERT INTO t VALUES (1)");
    relocate(&group, 2, "127.0.0.2");
    server.kill().expect("kill");
    group.start(2);
    group.assert_identical();
}
