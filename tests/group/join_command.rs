//! `pgr join --from` and `pgr witness` make a member, or say what is wrong, and early.

use crate::pgr_command::{contains, pgr};
use local_group::Server;
use local_group::server::{StopMode, wait_for};
use std::fs;
use support::{Incident, TIMEOUT, TestGroup, group};

/// Runs a command that makes the group's next server from member 1. The group stops that server at
/// its end.
pub fn add(group: &mut TestGroup, command: &str, more: &[&str]) -> (bool, String) {
    let (source, number) = (group.servers[0].clone(), group.servers.len() + 1);
    let name = format!("m{number}");
    let server = Server {
        number,
        data: group.dir.join(&name),
        log: group.dir.join(format!("{name}.log")),
        port: source.port + number as u16 - 1,
        ..source.clone()
    };
    let (from, listen, port) = (
        source.url("app"),
        group.group_address(&server),
        server.port.to_string(),
    );
    let sockets = group.own_sockets();
    let mut arguments = vec![command, "--from", &from];
    if command == "witness" {
        arguments.extend(["-c", &sockets]);
    }
    for usual in [["-D", &name], ["--listen", &listen], ["--port", &port]] {
        if !more.contains(&usual[0]) {
            arguments.extend(usual);
        }
    }
    let outcome = pgr(group, &[&arguments, more].concat(), &[]);
    if server.data.exists() {
        group.servers.push(server);
    }
    outcome
}

#[test]
fn a_join_ends_with_the_cause() {
    let mut group = group("join-command", 1, "");
    let port = group.port;
    for (arguments, cause) in [
        (["--listen", "127.0.0.2"], "has no port"),
        (["--listen", &format!("127.0.0.1:{port}")], "in use"),
        (
            ["--listen", &format!("0.0.0.0:{}", port + 5)],
            "--advertise",
        ),
        (["--advertise", "db-b"], "has no port"),
        (["--port", &port.to_string()], "--port"),
        (["-D", "m1"], "not empty"),
    ] {
        let (succeeded, text) = add(&mut group, "join", &arguments);
        assert!(
            !succeeded && text.contains(cause) && !text.contains("copying"),
            "{arguments:?}: {text}"
        );
    }
    let (succeeded, text) = add(&mut group, "join", &["-c", "shared_buffers = plenty"]);
    assert!(!succeeded && text.contains("plenty"), "{text}");
    group.declare(3, &[Incident::Failure]);
    fs::write(group.dir.join("secret"), "short").expect("write");
    let (succeeded, text) = add(&mut group, "join", &[]);
    assert!(!succeeded && text.contains("secret"), "{text}");

    // The new server lets this user into no database.
    group.declare(4, &[Incident::Failure]);
    let rules = group.dir.join("closed.conf");
    fs::write(&rules, "host all all all reject\n").expect("write");
    let closed = format!("hba_file = '{}'", rules.display());
    let (succeeded, text) = add(&mut group, "join", &["-c", &closed]);
    assert!(!succeeded && text.contains("It has failed"), "{text}");
}

#[test]
fn a_source_may_keep_its_configuration_elsewhere() {
    let mut group = group(
        "join-layout",
        1,
        "SET replication_local_databases = other; CREATE DATABASE other",
    );
    let (source, dir) = (group.servers[0].clone(), group.dir.display().to_string());
    group.execute(1, &format!("ALTER SYSTEM SET port = {}", source.port));
    source.stop(StopMode::Fast).expect("stop");
    let lines = format!(
        "data_directory = '{dir}/m1'\nhba_file = '{dir}/pg_hba.conf'\ninclude 'more.conf'\n"
    );
    source.configure(&lines).expect("configure");
    fs::write(group.dir.join("more.conf"), "work_mem = 5MB\n").expect("write");
    for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
        fs::rename(source.data.join(name), group.dir.join(name)).expect("rename");
    }
    let (data, option) = (
        format!("{dir}/m1"),
        format!("-c config_file={dir}/postgresql.conf"),
    );
    let start = ["start", "-D", &data, "-l", "m1.log", "-o", &option];
    source.run("starting", "pg_ctl", &start).expect("start");
    group.await_online(1);

    let (succeeded, text) = add(&mut group, "join", &[]);
    assert!(
        succeeded && text.contains("drift apart: other") && text.contains("(100%)"),
        "{text}"
    );
    let copy = &group.servers[1];
    let own_address = copy.url("app").replace("127.0.0.1", "127.0.0.2");
    let mut client =
        postgres::Client::connect(&own_address, postgres::NoTls).expect("its own address");
    assert_eq!(
        client
            .query_one("SHOW work_mem", &[])
            .expect("show")
            .get::<_, &str>(0),
        "5MB"
    );
    let log = fs::read_to_string(&copy.log).expect("a log");
    assert!(!log.contains("FATAL"), "{log}");
    group.assert_identical();
}

#[test]
fn a_witness_votes_and_a_far_member_does_not() {
    let mut group = group("join-roles", 2, "CREATE TABLE t (id int4 PRIMARY KEY)");
    let (succeeded, text) = add(&mut group, "witness", &[]);
    assert!(succeeded, "{text}");
    group.execute(1, "ALTER SYSTEM SET replication_leader_priority = 7");
    let [listen, advertise] =
        ["0.0.0.0", "127.0.0.4"].map(|host| format!("{host}:{}", group.port + 5));
    let (succeeded, text) = add(
        &mut group,
        "join",
        &["--no-vote", "--listen", &listen, "--advertise", &advertise],
    );
    assert!(succeeded, "{text}");
    let is_default = "SELECT (setting = boot_val)::int4::int8 FROM pg_settings WHERE name = 'replication_leader_priority'";
    group.await_value(&group.servers[3], is_default, 1);

    let url = group.servers[0].url("app");
    let (succeeded, text) = pgr(&group, &["leader", &url, "2"], &[]);
    assert!(succeeded, "{text}");
    let wanted = format!(
        r#"{{"leader": 2, "members": [{{"member_id": 3, "role": "witness", "state": "witness"}}, {{"role": "non_voter", "address": "{advertise}"}}]}}"#
    );
    let everywhere = crate::pgr_command::all_servers(&group, "app");
    let status = || pgr(&group, &["status", "--json", &everywhere], &[]);
    let is_shown =
        |(succeeded, json): (bool, String)| succeeded && contains(&group, &json, &wanted);
    wait_for(TIMEOUT, || is_shown(status()).then_some(()))
        .unwrap_or_else(|| panic!("{}", status().1));
    let all = format!(
        "host=127.0.0.1,127.0.0.1,127.0.0.1 port={},{},{} user=postgres",
        group.port,
        group.port + 1,
        group.port + 3
    );
    let (succeeded, text) = pgr(&group, &["verify", &all], &[]);
    assert!(succeeded && text.contains("3 members"), "{text}");

    group.servers[1].kill().expect("kill");
    let write = || {
        group.servers[0]
            .execute(
                "app",
                "writing",
                "INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING",
            )
            .ok()
    };
    wait_for(TIMEOUT, write).expect("the witness makes a majority");
}
