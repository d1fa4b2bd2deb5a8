//! An empty, an outdated and a damaged server take their copies with only seeds and the secret.

use crate::health::Health;
use crate::join_command::add;
use crate::pgr_command::pgr;
use local_group::Server;
use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use nix::sys::stat::Mode;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::OpenOptionsExt;
use std::process::Stdio;
use support::archive::Restored;
use support::{Incident, TIMEOUT, TestGroup, await_state, group, incidents};

const TABLES: &str = "CREATE EXTENSION injection_points; CREATE TABLE t AS SELECT 1 AS id;
    \\c postgres
    CREATE DATABASE shop TEMPLATE app; CREATE DATABASE crm TEMPLATE app";
const SENDS: &str = "'replication-copy-send'";

/// Adds a server as initdb makes it, with seeds and the secret. It is not started.
pub fn empty_server(group: &mut TestGroup, configuration: &str) -> Server {
    let server = group.server(group.servers.len() + 1);
    server.initdb_once(group.initdb_template()).expect("initdb");
    let server = group.prepared(server).expect("its configuration");
    incidents::declare(&server, &[Incident::Resync]);
    server.configure(configuration).expect("configure");
    server
}

pub fn log(server: &Server) -> String {
    fs::read_to_string(&server.log).expect("a log")
}

/// How many copies have replaced the data of a server.
pub fn taken(server: &Server) -> usize {
    log(server).matches("the data was replaced").count()
}

pub fn await_log(server: &Server, words: &str) {
    wait_for(TIMEOUT, || log(server).contains(words).then_some(())).expect(words);
}

fn admin(server: &Server, sql: &str) {
    server
        .execute("postgres", sql, sql)
        .unwrap_or_else(|e| panic!("{e}"));
}

pub fn add_tablespace(group: &TestGroup) {
    let location = group.dir.join("disk").display().to_string();
    group.execute(
        1,
        &format!("COPY (SELECT WHERE false) TO PROGRAM 'mkdir {location}'"),
    );
    group.execute(1, &format!("CREATE TABLESPACE disk LOCATION '{location}'"));
    group.execute(1, "CREATE TABLE far TABLESPACE disk AS SELECT 1 AS id");
}

/// Lets the copies of member 1 stand still before their end, until so many have come there.
pub fn hold_copies(group: &TestGroup, copies: i64, begin: impl FnOnce(), meanwhile: impl FnOnce()) {
    group.execute(
        1,
        &format!("SELECT injection_points_attach({SENDS}, 'wait')"),
    );
    begin();
    let waiting = format!("SELECT count(*) FROM pg_stat_activity WHERE wait_event = {SENDS}");
    group.await_value(&group.servers[0], &waiting, copies);
    meanwhile();
    group.execute(1, &format!("SELECT injection_points_detach({SENDS})"));
    for left in (0..copies).rev() {
        group.execute(1, &format!("SELECT injection_points_wakeup({SENDS})"));
        group.await_value(&group.servers[0], &waiting, left);
    }
}

#[test]
fn two_empty_servers_join_at_once_and_one_is_killed_meanwhile() {
    let mut group = group("copies-empty", 1, TABLES);
    add_tablespace(&group);
    let mut own = group.local_database(1);
    own.batch_execute("CREATE SUBSCRIPTION s CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = off); ALTER SUBSCRIPTION s ENABLE")
        .expect("a subscription");
    let new = [(); 2].map(|()| empty_server(&mut group, ""));
    hold_copies(
        &group,
        2,
        || {
            new.iter()
                .for_each(|server| group.start_quietly(server.number))
        },
        || {
            await_log(&new[0], "MB of a new copy are here");
            let (status, metrics) = Health::of(&group, 2).get("/metrics");
            let is_joining = metrics.contains("postgres_r_state{state=\"joining\"} 1");
            assert!(status == 200 && is_joining, "{metrics}");
            new[0].kill().expect("kill");
            group.execute(1, "CREATE DATABASE meanwhile TEMPLATE shop");
        },
    );
    group.start(2);
    for server in &new {
        group.await_online(server.number);
        server
            .execute("meanwhile", "writing", "INSERT INTO t VALUES (2)")
            .expect("a write");
        group.await_value(
            server,
            "SELECT count(*) FROM pg_database WHERE datname = 'own'",
            0,
        );
        assert!(!log(server).contains("subscription \"s\" has started"));
    }
    assert_eq!(group.assert_identical(), 7);
}

#[test]
fn a_server_keeps_what_only_it_has_even_if_that_comes_during_the_copy() {
    let mut group = group("copies-kept", 1, TABLES);
    let server = empty_server(&mut group, "");
    hold_copies(
        &group,
        1,
        || group.start_quietly(2),
        || admin(&server, "SELECT lo_from_bytea(4711, 'mine')"),
    );
    await_log(&server, "it has large object 4711 in database \"postgres\"");
    for (change, reason) in [
        (
            ["CREATE VIEW v AS SELECT", "SELECT lo_unlink(4711)"],
            "view public.v",
        ),
        (["CREATE ROLE mine", "DROP VIEW v"], "role \"mine\""),
        (
            ["CREATE DATABASE mine", "DROP ROLE mine"],
            "such as \"mine\"",
        ),
    ] {
        change.iter().for_each(|sql| admin(&server, sql));
        server.stop(StopMode::Fast).expect("stop");
        group.start_quietly(2);
        await_log(&server, reason);
    }
    assert_eq!(taken(&server), 0);
    admin(&server, "ALTER SYSTEM START REPLICATION IN GROUP apart");
    assert_eq!(
        (&*group.state(2).group, group.state(1).members),
        ("apart", 1)
    );
}

#[test]
fn a_server_with_another_secret_gets_nothing() {
    let mut group = group("copies-secret", 1, "");
    let server = empty_server(&mut group, "");
    let (right, wrong) = (group.dir.join("secret"), group.dir.join("wrong"));
    fs::copy(&right, &wrong)
        .and_then(|_| fs::write(&wrong, "0".repeat(64)))
        .expect("write");
    server.account.own(&wrong).expect("chown");
    group.edit_gcs(&server, "/secret", "/wrong");
    group.start_quietly(2);
    await_log(&server, "could not join yet");
    assert!(server.log_tail(5).contains("secret") && !log(&group.servers[0]).contains("sending"));
    fs::copy(right, wrong).expect("copy");
    group.await_online(2);
}

/// It has no seeds, and asks the members that it knows.
#[test]
fn the_member_that_began_the_group_takes_a_copy_with_all_databases_and_tablespaces() {
    let group = group("copies-diverged", 3, TABLES);
    group.allow_lost_locks();
    add_tablespace(&group);
    let first = &group.servers[0];
    let file: String =
        query_one(first, "shop", "SELECT pg_relation_filepath('t')").expect("a path");
    first.stop(StopMode::Fast).expect("stop");
    fs::write(first.data.join(file), "").expect("damage");
    group.start(1);
    group.servers[1]
        .execute("shop", "writing", "UPDATE t SET id = 2")
        .expect("a write");
    wait_for(TIMEOUT, || (taken(first) == 1).then_some(())).expect("a copy");
    group.await_resync(first, 1);

    first.stop(StopMode::Fast).expect("stop");
    fs::write(first.data.join("pg_group/diverged"), "it has other rows").expect("write");
    let (succeeded, text) = pgr(&group, &["start", "-D", ".", "1"], &[]);
    assert!(succeeded, "{text}");
    group.await_resync(first, 4);
    assert_eq!((taken(first), group.assert_identical()), (2, 4));
}

#[test]
fn a_witness_joins_beside_a_prepared_transaction_and_sends_all_clients_on() {
    let mut options = support::options(2);
    options.configuration += "max_prepared_transactions = 2\n";
    let mut group = support::group_with("copies-witness", options, TABLES);
    group.execute(1, "BEGIN; UPDATE t SET id = 2; PREPARE TRANSACTION 'p'");
    let witness = empty_server(&mut group, "replication_member_role = witness\n");
    for _ in 0..2 {
        group.start_quietly(3);
        await_state(&witness, "witness");
        let hosts = format!(
            "host=127.0.0.1,127.0.0.1 port={},{} user=postgres dbname=crm",
            witness.port, group.port
        );
        assert_eq!(
            witness
                .run("reading", "psql", &["-XAtc", "TABLE t", &hosts])
                .expect("member 1"),
            "1\n"
        );
        witness
            .execute("postgres", "writing", "CREATE TABLE lost ()")
            .expect_err("it takes no writes");
        witness.kill().expect("kill");
    }
    group.execute(2, "COMMIT PREPARED 'p'");
    assert_eq!(taken(&witness), 0);
}

#[test]
fn a_join_takes_a_prepared_folder_and_can_be_repeated() {
    let mut group = group("copies-join", 1, TABLES);
    add_tablespace(&group);
    let folder = group.dir.join("m2");
    fs::create_dir(&folder).expect("a folder");
    group.servers[0].account.own(&folder).expect("chown");
    let (succeeded, text) = add(&mut group, "join", &["-c", "shared_buffers = plenty"]);
    assert!(!succeeded && text.contains("plenty"), "{text}");
    group.servers.pop();
    let (succeeded, text) = add(&mut group, "join", &[]);
    assert!(succeeded && text.contains("m2.tablespaces"), "{text}");
    assert_eq!(group.assert_identical(), 4);
}

#[test]
fn two_joins_run_at_once() {
    let mut group = group("copies-joins", 1, "");
    let new = [2, 3].map(|number| group.server(number));
    group.servers.extend(new.clone());
    std::thread::scope(|scope| {
        for server in &new {
            scope.spawn(|| {
                let (from, listen) = (group.servers[0].url("app"), group.group_address(server));
                let (data, port) = (format!("m{}", server.number), server.port.to_string());
                let arguments = [
                    "join", "--from", &from, "--listen", &listen, "-D", &data, "--port", &port,
                ];
                let (succeeded, text) = pgr(&group, &arguments, &[]);
                assert!(succeeded, "{text}");
            });
        }
    });
    assert_eq!(group.state(1).members, 3);
}

const PREPARES: &str = "max_prepared_transactions = 2\n";
const FUTURE_FILE: &str = "removing future two-phase state file";

fn group_that_prepares(name: &str) -> TestGroup {
    let mut options = support::options(1);
    options.configuration += PREPARES;
    support::group_with(name, options, "CREATE TABLE t AS SELECT 1 AS id")
}

/// Prepares a transaction, and has its file written. Its XID lies well beyond those of an earlier
/// checkpoint.
fn prepare_on_disk(group: &TestGroup) {
    for sql in [
        "UPDATE t SET id = 2",
        "BEGIN; UPDATE t SET id = 3; PREPARE TRANSACTION 'p'",
        "CHECKPOINT",
    ] {
        group.execute(1, sql);
    }
}

#[test]
fn a_copy_keeps_a_transaction_that_is_prepared_while_it_is_sent() {
    let mut group = group_that_prepares("copies-prepared");
    // The sender reads this pipe before `pg_twophase`, and until its writer closes it.
    let gate = group.servers[0].data.join("pg_stat/gate");
    nix::unistd::mkfifo(&gate, Mode::S_IRWXU).expect("a pipe");
    group.servers[0].account.own(&gate).expect("chown");
    let server = empty_server(&mut group, PREPARES);
    group.start_quietly(2);
    let mut options = fs::File::options();
    options.write(true).custom_flags(libc::O_NONBLOCK);
    let writer = wait_for(TIMEOUT, || options.open(&gate).ok()).expect("the sender reads");
    prepare_on_disk(&group);
    fs::remove_file(gate).expect("remove");
    drop(writer);

    group.await_online(2);
    assert!(log(&server).contains(FUTURE_FILE));
    group.execute(2, "COMMIT PREPARED 'p'");
    group.await_value(&server, "SELECT id::int8 FROM t", 3);
    assert_eq!((taken(&server), group.assert_identical()), (1, 1));
}

/// Adds a file that no buffers can hold, and that a base backup reads before `pg_twophase`. A
/// folder is listed in the order of hashes, or by age in either direction.
fn add_ballast(server: &Server) {
    let two_phase = server.data.join("pg_twophase");
    for attempt in 0.. {
        let ballast = server.data.join(format!("ballast{attempt}"));
        let file = fs::File::create(&ballast).expect("create");
        file.set_len(64 << 20).expect("a size");
        server.account.own(&ballast).expect("chown");
        if attempt % 2 == 1 {
            fs::remove_dir(&two_phase).expect("remove");
            fs::create_dir(&two_phase).expect("create");
            server.account.own(&two_phase).expect("chown");
        }
        let listed = fs::read_dir(&server.data).expect("list");
        let mut listed = listed.map(|entry| entry.expect("an entry").path());
        if listed.find(|path| [&ballast, &two_phase].contains(&path)) == Some(ballast.clone()) {
            return;
        }
        fs::remove_file(ballast).expect("remove");
    }
}

#[test]
fn a_base_backup_keeps_a_transaction_that_is_prepared_while_it_is_sent() {
    let group = group_that_prepares("copies-prepared-backup");
    let first = &group.servers[0];
    add_ballast(first);
    let mut backup = (first.program("pg_basebackup"))
        .args(["-d", &first.url("postgres")])
        .args(["-Ft", "-D-", "-Xfetch", "-cfast", "--no-manifest"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("pg_basebackup");
    let mut archive = BufReader::new(backup.stdout.take().expect("a pipe"));
    assert!(!archive.fill_buf().expect("read").is_empty());
    prepare_on_disk(&group);
    let mut tar = (first.account.command("sh", &group.dir))
        .args(["-c", "mkdir -m 700 backup && tar -xC backup"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("tar");
    io::copy(&mut archive, &mut tar.stdin.take().expect("a pipe")).expect("unpack");
    assert!(backup.wait().expect("wait").success() && tar.wait().expect("wait").success());

    let restored = Restored::start(first, "backup", "standby.signal", "");
    let promoted = query_one(&restored.0, "postgres", "SELECT pg_promote()");
    assert_eq!(promoted.ok(), Some(true));
    assert!(log(&restored.0).contains(FUTURE_FILE));
    let prepared = "SELECT count(*) FROM pg_prepared_xacts WHERE gid = 'p'";
    assert_eq!(
        query_one(&restored.0, "postgres", prepared).ok(),
        Some(1_i64)
    );
}
