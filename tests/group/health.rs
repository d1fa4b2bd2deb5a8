//! What clients and load balancers learn of a member before they use it.

use local_group::server::{StopMode, wait_for};
use nix::sys::signal::Signal;
use postgres::error::SqlState;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use support::{TIMEOUT, TestGroup, bin_dir, group};

/// `pgr health` for a member.
pub struct Health {
    process: Child,
    pub address: String,
}

impl Health {
    pub fn of(group: &TestGroup, number: usize) -> Health {
        let url = group.member(number).expect("member").url("postgres");
        let mut process = Command::new(bin_dir().join("pgr"))
            .args(["health", "--listen", "127.0.0.1:0", &url])
            .stdout(Stdio::piped())
            .spawn()
            .expect("pgr");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("its output"))
            .read_line(&mut line)
            .expect("a line");
        let address = line.trim().trim_start_matches("listening on ").into();
        Health { process, address }
    }

    /// Returns the status and the text.
    pub fn get(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.address).expect("connect");
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("send");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        let (head, text) = answer.split_once("\r\n\r\n").expect("a head");
        let status = head.split(' ').nth(1).and_then(|s| s.parse().ok());
        (status.expect("a status"), text.into())
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// What `pg_isready` says of the replicated database: 0 if it is open, 1 if it is not.
fn is_ready(group: &TestGroup, number: usize) -> Option<i32> {
    let server = group.member(number).expect("member");
    let mut command = server.program("pg_isready");
    command.args([
        "-h",
        "127.0.0.1",
        "-p",
        &server.port.to_string(),
        "-d",
        &group.database,
    ]);
    command.output().expect("pg_isready").status.code()
}

/// Port of the member that libpq takes among the first and the second one.
fn chosen(group: &TestGroup, attributes: &str) -> String {
    let port = |number| group.member(number).expect("member").port;
    let target = format!(
        "host=127.0.0.1,127.0.0.1 port={},{} user=postgres dbname={} target_session_attrs={attributes}",
        port(1),
        port(2),
        group.database
    );
    let mut command = group.member(1).expect("member").program("psql");
    command.args(["-XAtc", "SHOW port", &target]);
    let output = command.output().expect("psql");
    String::from_utf8_lossy(&output.stdout).trim().into()
}

#[test]
fn clients_find_a_member_that_they_can_use() {
    let group = group("health", 3, "CREATE TABLE t (id int4 PRIMARY KEY);");
    let port = |number| group.member(number).expect("member").port.to_string();
    let health = Health::of(&group, 1);
    for path in ["/", "/writable", "/readable", "/in-step"] {
        assert_eq!(health.get(path), (200, "online\n".into()), "{path}");
    }
    assert_eq!(health.get("/other").0, 404);
    let (status, metrics) = health.get("/metrics");
    assert_eq!(status, 200, "{metrics}");
    for line in [
        "# TYPE postgres_r_commits_total counter",
        "postgres_r_state{member_id=\"1\",state=\"online\"} 1",
        "postgres_r_state{member_id=\"1\",state=\"no_quorum\"} 0",
        "postgres_r_failure{member_id=\"1\"} 0",
        "postgres_r_voters{member_id=\"1\"} 3",
        "postgres_r_member_connected{member_id=\"2\",address=",
    ] {
        assert!(metrics.contains(line), "{line} is not in\n{metrics}");
    }
    assert_eq!(chosen(&group, "read-write"), port(1));

    let mut monitor = group.client_with(1, "ROLE", "pg_monitor");
    for view in [
        "group",
        "members",
        "conflicts",
        "open_transactions",
        "indexes_aside",
        "health",
    ] {
        let sql = format!("TABLE pg_stat_replication_{view}");
        monitor.batch_execute(&sql).expect(&sql);
    }

    // Without a majority, the first member only answers reads.
    for number in [2, 3] {
        group.member(number).expect("member").kill().expect("kill");
    }
    let is_alone = || (health.get("/writable") == (503, "no_quorum\n".into())).then_some(());
    wait_for(TIMEOUT, is_alone).expect("it notices");
    assert!(health.get("/metrics").1.contains("state=\"no_quorum\"} 1"));
    assert_eq!(health.get("/readable").0, 200);
    let mut client = group.client(1);
    let insert = "INSERT INTO t VALUES (1)";
    let error = client.batch_execute(insert).expect_err("no majority");
    assert_eq!(
        error.code(),
        Some(&SqlState::READ_ONLY_SQL_TRANSACTION),
        "{error:?}"
    );
    assert_eq!(chosen(&group, "read-write"), "");
    assert_eq!(chosen(&group, "read-only"), port(1));

    // A server that has started alone is closed. libpq goes on to the next one, or says that it is
    // not ready.
    group.start_quietly(2);
    group.await_online(2);
    group.await_online(1);
    client.batch_execute(insert).expect("a majority");
    let first = group.member(1).expect("member");
    first.kill().expect("kill");
    group.member(2).expect("member").kill().expect("kill");
    assert_eq!(health.get("/readable").0, 503);
    group.start_quietly(1);
    let is_closed = || (is_ready(&group, 1) == Some(1)).then_some(());
    wait_for(TIMEOUT, is_closed).expect("the database is closed");
    group.start_quietly(2);
    group.start(3);
    group.await_online(1);
    group.await_online(2);
    assert_eq!(is_ready(&group, 1), Some(0));
    group.assert_identical();
}

#[test]
fn no_client_and_no_server_holds_up_an_answer() {
    let group = group("health-stalls", 1, "");
    let (server, health) = (group.member(1).expect("member"), Health::of(&group, 1));
    let _stalled = [
        "",
        "GET /wri",
        "POST / HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n",
    ]
    .map(|part| {
        let mut stream = TcpStream::connect(&health.address).expect("connect");
        stream.write_all(part.as_bytes()).expect("send");
        stream
    });
    assert_eq!(health.get("/writable?from=balancer").0, 200);
    assert_eq!(health.get("/a b").0, 400);
    assert_eq!(health.get(&"/".repeat(100_000)).0, 414);

    server.signal_all(Signal::SIGSTOP).expect("pause");
    let answer = health.get("/writable");
    server.signal_all(Signal::SIGCONT).expect("resume");
    assert_eq!(answer, (503, "the server does not answer\n".into()));
    wait_for(TIMEOUT, || (health.get("/writable").0 == 200).then_some(()))
        .expect("it answers again");

    server.stop(StopMode::Fast).expect("stop");
    group.start(1);
    assert_eq!(
        health.get("/writable").0,
        200,
        "the kept connection has ended"
    );
}

#[test]
fn a_member_that_is_read_only_by_default_is_not_writable() {
    let group = group("health-read-only", 1, "");
    let mut admin = group.client_with(1, "default_transaction_read_only", "off");
    for (target, status) in [
        ("SYSTEM", 503),
        ("DATABASE app", 503),
        ("DATABASE postgres", 200),
    ] {
        for (value, status) in [("on", status), ("DEFAULT", 200)] {
            let sql = format!("ALTER {target} SET default_transaction_read_only = {value}");
            admin.batch_execute(&sql).expect(&sql);
            admin
                .batch_execute("SELECT pg_reload_conf()")
                .expect("reload");
            let health = Health::of(&group, 1);
            wait_for(TIMEOUT, || {
                (health.get("/writable").0 == status).then_some(())
            })
            .expect(&sql);
            assert_eq!(health.get("/readable").0, 200, "{sql}");
        }
    }
}

#[test]
fn a_standby_is_readable() {
    let mut group = group("health-standby", 1, "");
    let standby = group.prepare_join(&mut |_| {}).expect("a copy");
    std::fs::write(standby.data.join("standby.signal"), "").expect("write");
    standby.start(TIMEOUT).expect("start");
    let health = Health::of(&group, 2);
    assert_eq!(health.get("/readable"), (200, "standby\n".into()));
    assert_eq!(health.get("/writable").0, 503);
}
