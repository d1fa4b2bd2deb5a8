//! A replicated database moves out by pg_dump and pg_upgrade.

use local_group::Server;
use local_group::server::StopMode;
use support::{TestGroup, group, group_with, one_database};

const INIT: &str = "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES;";

fn run(server: &Server, program: &str, arguments: &[&str]) -> String {
    server
        .run(program, program, arguments)
        .unwrap_or_else(|e| panic!("{e}"))
}

/// Restores a member's dump into a new database, which fails at any error.
fn assert_restores(group: &TestGroup, member: usize, database: &str) {
    let server = group.member(member).expect("member");
    group.execute(member, &format!("CREATE DATABASE {database}"));
    let target = server.url(database);
    run(
        server,
        "pg_dump",
        &["-Fc", "-f", "dump", &server.url("app")],
    );
    run(server, "pg_restore", &["-1", "-d", &target, "dump"]);
    assert_eq!(run(server, "psql", &["-XAtc", "TABLE t", &target]), "1\n");
}

#[test]
fn a_dump_restores_also_if_an_earlier_release_made_the_views() {
    let group = group_with("dump", one_database(2), INIT);
    assert_restores(&group, 2, "first");
    let of_views = "FROM pg_init_privs WHERE objoid >= 16384";
    group.execute(1, &format!("DELETE {of_views}"));
    group.assert_identical();
    for server in &group.servers {
        server.stop(StopMode::Fast).expect("stop");
        group.start(server.number);
    }
    for server in &group.servers {
        group.await_value(server, &format!("SELECT count(*) {of_views}"), 15);
    }
    assert_restores(&group, 2, "second");
    group.assert_identical();
}

#[test]
fn pg_upgrade_takes_a_database_that_has_left_its_group() {
    let group = group("pg-upgrade", 1, INIT);
    let old = group.member(1).expect("member");
    old.stop(StopMode::Fast).expect("stop");
    let new = Server {
        data: group.dir.join("new"),
        ..old.clone()
    };
    new.initdb_once(group.initdb_template()).expect("initdb");
    let bin = old.bin.display().to_string();
    let upgrade = ["-N", "-U", "postgres", "-b", &bin, "-d", "m1", "-D", "new"];
    let check = [&upgrade[..], &["--check"]].concat();
    let refusal = old.run("checking", "pg_upgrade", &check);
    let refusal = refusal.expect_err("it is a member").to_string();
    assert!(refusal.contains("STOP REPLICATION"), "{refusal}");
    group.start(1);
    group.execute(1, "ALTER DATABASE app STOP REPLICATION");
    old.stop(StopMode::Fast).expect("stop");
    run(old, "pg_upgrade", &upgrade);
    // The new data takes the member's place, so that the group cleans up after it.
    std::fs::copy(
        old.data.join("postgresql.conf"),
        new.data.join("postgresql.conf"),
    )
    .expect("copy");
    std::fs::remove_dir_all(&old.data).expect("remove");
    std::fs::rename(&new.data, &old.data).expect("rename");
    old.start(support::TIMEOUT).expect("start");
    group.execute(1, "ALTER DATABASE app START REPLICATION IN GROUP again");
    group.await_online(1);
    assert_restores(&group, 1, "restored");
}
