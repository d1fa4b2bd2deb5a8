//! Copies of a member that are to stay by themselves: restored backups, promoted standbys, and
//! servers without `replication_gcs`.

use crate::held::await_waiting;
use crate::leaving::takes_no_writes;
use local_group::Server;
use local_group::group::GROUP_PORT_OFFSET;
use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use support::archive::{self, Restored};
use support::{Incident, TIMEOUT, TestGroup, group, incidents};

const ROWS: &str = "SELECT count(*) FROM t";
const FEED: &str =
    "CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false);
    ALTER SUBSCRIPTION feed ENABLE";
const IS_FED: &str = "SELECT subenabled FROM pg_subscription";

/// A copy of a member that has row 1. The group deletes it afterwards.
fn copy(group: &mut TestGroup) -> Server {
    group.execute(1, "INSERT INTO t VALUES (1, 'x') ON CONFLICT DO NOTHING");
    let copy = group.prepare_join(&mut |_| {}).expect("a base backup");
    group.execute(1, "DELETE FROM t");
    copy
}

fn signal(server: &Server, name: &str) {
    let file = server.data.join(name);
    std::fs::write(&file, "").expect("write");
    server.account.own(&file).expect("chown");
}

/// The server has its own rows, and writes only when it is told to. The group has its members.
fn is_apart(group: &TestGroup, server: &Server) {
    for _ in 0..2 {
        // It answers before its recovery has ended.
        group.await_value(server, "SELECT pg_is_in_recovery()::int4::int8", 0);
        group.await_own(server, ROWS, 1);
        takes_no_writes(group, server.number);
        server.stop(StopMode::Immediate).expect("stop");
        server.start(TIMEOUT).expect("start");
    }
    let member = "SELECT count(*) FROM pg_stat_replication_group";
    group.await_value(server, member, 0);
    group.execute(
        server.number,
        "ALTER DATABASE app ALLOW WRITES; INSERT INTO t VALUES (2, 'own')",
    );
    let members = "SELECT count(*) FROM pg_stat_replication_members";
    let first = group.member(1).expect("member");
    assert_eq!(query_one::<i64>(first, "app", members).expect("members"), 2);
    assert_eq!(query_one::<i64>(first, "app", ROWS).expect("rows"), 0);
}

#[test]
fn what_was_restored_or_a_standby_does_not_join() {
    let mut group = group("restored", 2, crate::leaving::TABLES);
    let restored = copy(&mut group);
    restored
        .configure("recovery_target = immediate\nrecovery_target_action = promote\nrestore_command = 'false'\n")
        .expect("configure");
    signal(&restored, "recovery.signal");
    restored.start(TIMEOUT).expect("start");
    is_apart(&group, &restored);

    let standby = copy(&mut group);
    standby
        .configure("restore_command = 'false'\n")
        .expect("configure");
    signal(&standby, "standby.signal");
    standby.start(TIMEOUT).expect("start");
    group.await_value(&standby, ROWS, 1);
    let promoted: bool =
        query_one(&standby, "postgres", "SELECT pg_promote()").expect("it is a standby");
    assert!(promoted);
    is_apart(&group, &standby);
}

/// A restore of the folder `backup`, as far as the archive leads. It is not started yet.
fn restore(of: &Server, settings: &str) -> Restored {
    let settings = format!("restore_command = 'cp ../archive/%f %p'\n{settings}");
    Restored::prepare(of, "backup", "recovery.signal", &settings)
}

fn archiving(name: &str) -> TestGroup {
    let mut options = support::options(1);
    options.configuration.push_str(archive::SETTINGS);
    support::group_with(name, options, "")
}

#[test]
fn a_restore_by_hand_runs_no_subscription_until_it_is_told_to() {
    let group = archiving("restored-feed");
    let first = &group.servers[0];
    group.execute(1, FEED);
    archive::base_backup(first, "backup", &[]).expect("a backup");
    let gcs = format!(
        "replication_gcs = 'egcs:listen=127.0.0.9:{}'",
        first.port + 4
    );
    for settings in ["", &gcs] {
        let restored = restore(first, &format!("hot_standby = off\n{settings}"));
        let (server, attempt) = (&restored.0, "could not connect to the publisher");
        let _ = std::fs::remove_file(&server.log);
        server.start(TIMEOUT).expect("start");
        let is_enabled = || query_one::<bool>(server, "postgres", IS_FED).ok();
        assert_eq!(wait_for(TIMEOUT, is_enabled), Some(false));
        let log = server.log_tail(200);
        assert!(
            log.contains("feed ENABLE in database app") && !log.contains(attempt),
            "{log}"
        );
        if !settings.is_empty() {
            let allow = "ALTER DATABASE app ALLOW WRITES";
            server.execute("app", "opening", allow).expect(allow);
        }
        let enable = "ALTER SUBSCRIPTION feed ENABLE";
        server.execute("app", "enabling", enable).expect(enable);
        let has_tried = || server.log_tail(200).contains(attempt).then_some(());
        wait_for(TIMEOUT, has_tried).expect("its worker starts");
        assert_eq!(is_enabled(), Some(true));
    }

    let standby = Restored::start(first, "backup", "standby.signal", "");
    let mut early = standby.0.connect("app").expect("a standby");
    early.batch_execute("SELECT pg_promote()").expect("promote");
    let refusal = early.batch_execute("ALTER SUBSCRIPTION feed ENABLE");
    let refusal = refusal.expect_err("the next login would undo it");
    assert_eq!(refusal.code().map(|code| code.code()), Some("55000"));
}

#[test]
fn a_restore_writes_into_no_tablespace_of_its_member() {
    let group = archiving("restored-space");
    let first = &group.servers[0];
    archive::base_backup(first, "backup", &[]).expect("a backup");
    let place = group.dir.join("space");
    std::fs::create_dir(&place).expect("a folder");
    first.account.own(&place).expect("chown");
    group.execute(
        1,
        &format!("CREATE TABLESPACE space LOCATION '{}'", place.display()),
    );
    group.execute(1, "CREATE TABLE t TABLESPACE space AS SELECT 1");
    archive::await_archived(first);
    let restored = restore(first, "hot_standby = off");
    incidents::declare(&restored.0, &[Incident::Crash]);
    // The server may end before or after it has begun to listen.
    let _ = restored.0.start(TIMEOUT);
    let refusal = "is in use as a tablespace of another server";
    let is_refused = || restored.0.log_tail(50).contains(refusal).then_some(());
    wait_for(TIMEOUT, is_refused).unwrap_or_else(|| panic!("{}", restored.0.log_tail(30)));
}

#[test]
fn a_copy_without_a_group_is_given_back_by_one_statement() {
    let mut group = group("given-back", 2, crate::leaving::TABLES);
    group.execute(1, FEED);
    let copy = copy(&mut group);
    copy.configure("replication_gcs = ''\n").expect("configure");
    copy.start(TIMEOUT).expect("start");
    let closed = copy.connect("app").err().expect("it is a member's");
    assert!(closed.to_string().contains("not open"), "{closed}");
    let stop = "ALTER DATABASE app STOP REPLICATION";
    copy.execute("postgres", "stopping", stop).expect(stop);
    group.execute(copy.number, "INSERT INTO t VALUES (2, 'own')");
    assert_eq!(query_one::<i64>(&copy, "app", ROWS).expect("rows"), 2);
    assert!(!query_one::<bool>(&copy, "app", IS_FED).expect(IS_FED));
}

#[test]
fn a_restore_builds_the_index_that_its_member_had_yet_to_build() {
    let group = group("restored-index", 3, crate::leaving::TABLES);
    let behind = &group.servers[2];
    behind.stop(StopMode::Fast).expect("stop");
    let function = format!(
        "CREATE FUNCTION f(i int8) RETURNS int8 IMMUTABLE LANGUAGE plpgsql AS
        $$BEGIN PERFORM pg_sleep(1000) WHERE current_setting('port') = '{}'; RETURN i; END$$",
        behind.port
    );
    group.execute(1, &function);
    group.execute(1, "CREATE INDEX CONCURRENTLY late ON t (f(id))");
    group.start(3);
    await_waiting(&group, 3, "PgSleep");
    archive::base_backup(behind, "backup", &[]).expect("a backup");

    let settings = "restore_command = 'false'\nrecovery_target = immediate";
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'late'::regclass";
    let gcs = format!(
        "replication_gcs = 'egcs:listen=127.0.0.9:{}'\n",
        behind.port + 4 + GROUP_PORT_OFFSET
    );
    // The first login is to another database, or comes after a restart, or finds the data closed.
    for (first, restarts, more) in [
        ("postgres", false, ""),
        ("app", true, ""),
        ("app", false, &gcs),
    ] {
        let settings = format!("{settings}\n{more}");
        let Restored(restored) = &Restored::start(behind, "backup", "recovery.signal", &settings);
        let is_paused = "SELECT pg_is_wal_replay_paused()::int4::int8";
        group.await_value(restored, is_paused, 1);
        (restored.execute("app", "promoting", "SELECT pg_promote()")).expect("the end");
        let log = std::fs::read_to_string(&restored.log).expect("a log");
        assert!(log.contains("index \"late\" is not valid until"), "{log}");
        if restarts {
            restored.stop(StopMode::Fast).expect("stop");
            restored.start(TIMEOUT).expect("start");
        }
        drop(restored.connect(first).expect("a login"));
        let is_valid = query_one::<bool>(restored, "app", is_valid).expect(is_valid);
        assert!(is_valid, "{}", restored.log_tail(30));
    }
}

#[test]
fn a_restored_database_that_lacks_an_index_admits_only_superusers() {
    let mut options = support::options(1);
    options.configuration += "max_prepared_transactions = 1\n";
    let init = "CREATE TABLE t (id int4 PRIMARY KEY, v int4); CREATE INDEX late ON t (v); CREATE ROLE clerk LOGIN";
    let group = support::group_with("restored-unbuilt", options, init);
    let server = &group.servers[0];
    group.execute(
        1,
        "BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'p'",
    );
    archive::base_backup(server, "backup", &[]).expect("a backup");
    let settings = "restore_command = 'false'\nmax_worker_processes = 0\nhot_standby = off";
    let Restored(restored) = &Restored::start(server, "backup", "recovery.signal", settings);
    let admin = |database, sql| restored.execute(database, sql, sql);
    wait_for(TIMEOUT, || admin("postgres", "SELECT").ok()).expect("a login without workers");

    // As on a member that was behind, before the first login.
    let aside = "UPDATE pg_index SET indisvalid = false, indisready = false WHERE indexrelid = 'late'::regclass";
    let oid: u32 = query_one(
        restored,
        "postgres",
        "SELECT oid FROM pg_database WHERE datname = 'app'",
    )
    .expect("OID");
    let task = format!("pg_group.unbuilt.{oid}");
    assert!(restored.data.join(&task).exists());
    admin("app", aside).expect(aside);
    signal(restored, &task);
    let clerk =
        || postgres::Client::connect(&(restored.url("app") + " user=clerk"), postgres::NoTls);
    let refusal = || format!("{:?}", clerk().err());
    assert!(refusal().contains("no background worker"), "{}", refusal());
    restored.stop(StopMode::Fast).expect("stop");
    restored
        .configure("max_worker_processes = 2\n")
        .expect("configure");
    restored.start(TIMEOUT).expect("start");
    assert!(refusal().contains("log says why"), "{}", refusal());
    admin("app", "COMMIT PREPARED 'p'").expect("a superuser's login");
    clerk().expect("the index is built");
    assert!(!restored.data.join(&task).exists());
}

#[test]
fn a_copy_for_a_trial_runs_no_subscription_of_a_local_database() {
    let group = group("restored-local", 1, "");
    let (server, mut admin) = (&group.servers[0], group.client(1));
    for sql in [
        "SET replication_local_databases = own",
        "CREATE DATABASE own",
    ] {
        admin.batch_execute(sql).expect(sql);
    }
    server.execute("own", FEED, FEED).expect(FEED);
    let has_run = |server: &Server| {
        server
            .log_tail(1000)
            .contains("for subscription \"feed\" has started")
    };
    wait_for(TIMEOUT, || has_run(server).then_some(())).expect("the original runs it");
    archive::base_backup(server, "backup", &[]).expect("a backup");
    let Restored(copy) = &Restored::start(server, "backup", "no.signal", "");
    let has_looked =
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'LogicalLauncherMain'";
    let has_looked = || {
        query_one::<i64>(copy, "own", has_looked)
            .ok()
            .filter(|count| *count == 1)
    };
    wait_for(TIMEOUT, has_looked).expect("the launcher rests");
    assert!(query_one::<bool>(copy, "own", IS_FED).expect(IS_FED));
    let stop = "ALTER DATABASE app STOP REPLICATION";
    copy.execute("own", stop, stop).expect(stop);
    assert!(!query_one::<bool>(copy, "own", IS_FED).expect(IS_FED));
    assert!(!has_run(copy), "{}", copy.log_tail(30));
}
