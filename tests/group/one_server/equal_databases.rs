//! No database is special, not even the one in which the group began. One that is not replicated is
//! named.

use super::{connect, crash, fails, number, run, stop_at, text, whole};
use crate::pgr_command::pgr;
use local_group::server::StopMode;
use support::{TestGroup, await_state, group_with, one_database};

const TABLE: &str = "CREATE EXTENSION injection_points; CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES;";
const REPLICATED: &str =
    "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_stat_replication_databases";

fn assert_replicated(group: &TestGroup, names: &str) {
    for server in group.running() {
        assert_eq!(text(&mut group.client(server.number), REPLICATED), names);
    }
}

#[test]
fn a_dump_of_all_databases_replaces_them_while_a_member_is_away() {
    let mut group = whole("equal-dumpall", 3, "wal_level = logical\n", TABLE);
    run(
        &mut connect(&group, 1, "postgres"),
        "CREATE TABLE kept AS SELECT 1",
    );
    let (server, url) = (&group.servers[1], group.servers[1].url("postgres"));
    group.servers[2].stop(StopMode::Fast).expect("stop");
    let dump = server
        .run("dumping", "pg_dumpall", &["--clean", "-d", &url])
        .expect("a dump");
    // These two fail on any server.
    let dump = dump
        .replace("DROP ROLE postgres;", "")
        .replace("CREATE ROLE postgres;", "");
    std::fs::write(group.dir.join("all.sql"), dump).expect("write");
    let restore = ["-Xq", "-v", "ON_ERROR_STOP=1", "-f", "all.sql", &url];
    server
        .run("restoring", "psql", &restore)
        .unwrap_or_else(|e| panic!("{e}"));
    group.start(3);
    crash(&group, 1);
    group.start(1);
    group.join(&mut |_| {}).expect("a new member");

    // These concern the whole server.
    group.execute(1, "CREATE DATABASE later");
    group.execute(
        3,
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding', failover => true)",
    );
    run(&mut group.local_database(2), "CREATE ROLE clerk");
    group.execute(
        4,
        "CREATE TABLE rights AS SELECT 'clerk'::regrole; INSERT INTO t DEFAULT VALUES",
    );
    assert_replicated(&group, "app later postgres template1");
    assert_eq!(group.assert_identical(), 4);
}

#[test]
fn the_founding_database_is_renamed_and_dropped_beside_a_writer_and_a_crash() {
    let group = whole("equal-drop", 3, "", TABLE);
    group.execute(1, "ALTER DATABASE postgres RENAME TO old");
    assert_replicated(&group, "app old template1");
    let mut writer = connect(&group, 2, "old");
    run(&mut writer, "CREATE TABLE t (id serial)");
    let writes =
        std::thread::spawn(
            move || while writer.batch_execute("INSERT INTO t DEFAULT VALUES").is_ok() {},
        );
    let (mut client, mut drops) = (group.client(1), None);
    stop_at(&group, 3, "replication-database-files", || {
        drops = Some(std::thread::spawn(move || {
            run(&mut client, "DROP DATABASE old (FORCE)")
        }));
    });
    crash(&group, 3);
    drops.expect("it has begun").join().expect("dropped");
    writes.join().expect("it was ended");
    // The list is only a hint.
    std::fs::remove_file(group.servers[2].data.join("pg_group.database")).expect("remove");
    fails(&mut group.client(2), "CREATE DATABASE again OID 5", "22023");
    group.execute(2, "CREATE DATABASE postgres");
    group.start(3);
    assert_replicated(&group, "app postgres template1");
    group.assert_identical();
}

#[test]
fn a_closed_member_sends_the_clients_of_each_database_on_and_lets_administrators_in() {
    let group = whole("equal-closed", 3, "", TABLE);
    for sql in [
        "DROP DATABASE postgres",
        "CREATE DATABASE postgres",
        "CREATE DATABASE new",
        "ALTER DATABASE new RENAME TO shop",
    ] {
        group.execute(1, sql);
    }
    run(&mut connect(&group, 3, "template1"), TABLE);
    let third = &group.servers[2];
    third.stop(StopMode::Fast).expect("stop");
    group.edit_gcs(third, "/secret", "/missing");
    group.start_quietly(3);
    await_state(third, "failed");
    for (database, port) in [
        ("shop", group.port),
        ("app", group.port),
        ("postgres", third.port),
    ] {
        let hosts = format!(
            "host=127.0.0.1,127.0.0.1 port={},{} user=postgres dbname={database}",
            third.port, group.port
        );
        let said = third.run("connecting", "psql", &["-XAtc", "SHOW port", &hosts]);
        assert_eq!(said.expect(database).trim(), port.to_string());
    }
    for (database, has_tables) in [("postgres", false), ("template1", true)] {
        let notices = third
            .notices_of(database, "connecting", "SELECT")
            .expect(database);
        assert_eq!(
            notices.concat().contains("out of date"),
            has_tables,
            "{notices:?}"
        );
    }
}

#[test]
fn what_stays_local_is_named() {
    let group = whole(
        "equal-named",
        2,
        "",
        "SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE web_sessions ()",
    );
    drop(group.local_database(1));
    let (first, start) = (
        &group.servers[0],
        "ALTER SYSTEM START REPLICATION IN GROUP app",
    );
    let warnings = first
        .notices_of("postgres", start, start)
        .expect(start)
        .join("\n");
    let url = crate::pgr_command::all_servers(&group, "postgres");
    let commands: [&[&str]; 4] = [
        &["status", &url],
        &["status", "--json", &url],
        &["status", "-D", "."],
        &["verify", "-D", "."],
    ];
    for (succeeded, said) in commands
        .map(|command| pgr(&group, command, &[]))
        .into_iter()
        .chain([(true, warnings)])
    {
        let said = said.replace('\\', "");
        assert!(
            succeeded && said.contains("\"own\"") && said.contains("web_sessions"),
            "{said}"
        );
        assert!(!said.contains("database \"template"), "{said}");
    }
}

#[test]
fn a_group_that_began_with_one_database_replicates_new_ones() {
    let group = group_with("equal-update", one_database(3), crate::engines::TABLE);
    let update = "ALTER SYSTEM UPDATE REPLICATION";
    fails(
        &mut group.client_with(1, "ROLE", "pg_monitor"),
        update,
        "42501",
    );
    fails(&mut group.client(1), &format!("BEGIN; {update}"), "25001");
    group.execute(1, "CREATE DATABASE shop");
    let mut clients = [1, 3].map(|member| connect(&group, member, "shop"));
    run(
        &mut clients[0],
        "CREATE UNLOGGED TABLE u AS SELECT 7; SELECT pg_advisory_lock(1)",
    );
    assert_eq!(number(&mut clients[1], "TABLE u"), 7);
    assert_eq!(text(&mut clients[1], "pg_try_advisory_lock(1)"), "false");
    assert_eq!(text(&mut clients[1], REPLICATED), "app shop");
    let warnings = group.servers[1].notices_of("postgres", update, update);
    let warnings = warnings.expect(update).concat();
    assert!(
        warnings.contains("\"template1\" is not replicated"),
        "{warnings}"
    );
}
