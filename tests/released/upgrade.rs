//! A group of the last release is upgraded member by member.

use crate::counters::Counters;
use crate::{
    RELEASE_0_6_0, await_step, behaves_as_one_server, creates_later_views, finishes_what_was_open,
    has_the_defaults, keeps_group_ids, open, started, unpack,
};
use local_group::Server;
use local_group::group::{query_one, reachable_programs};
use local_group::server::{StopMode, wait_for};
use postgres::Client;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use support::archive::timeline;
use support::{Incident, Stop, TIMEOUT, TestGroup, bin_dir, incidents};

const WRITERS: i32 = 3;
/// Numbers of writers in the table, above those of clients that wrote to the stored group.
const FIRST_WRITER: i32 = 1000;

/// Writes rows 1, 2, 3… until it is told to stop, each until it is acknowledged, on whichever
/// member answers.
fn write(servers: &[Server], writer: i32, last: &AtomicI32, stop: &AtomicBool) {
    let (mut next, mut client) = (writer as usize, None::<Client>);
    while !stop.load(Ordering::Relaxed) {
        let n = last.load(Ordering::Relaxed) + 1;
        // A lost connection doesn't say whether the row was committed.
        let insert = format!(
            "INSERT INTO written VALUES ({}, {n}) ON CONFLICT DO NOTHING",
            FIRST_WRITER + writer
        );
        let written = wait_for(TIMEOUT, || {
            let mut open = match client.take() {
                Some(open) => open,
                None => {
                    next += 1;
                    servers[next % servers.len()].connect("app").ok()?
                }
            };
            open.batch_execute(&insert).ok()?;
            client = Some(open);
            Some(())
        });
        written.unwrap_or_else(|| panic!("no member takes row {n} of writer {writer}"));
        last.store(n, Ordering::Relaxed);
    }
}

fn all_go_on(last: &[AtomicI32]) {
    for one in last {
        let wanted = one.load(Ordering::Relaxed) + 20;
        let went_on = || (one.load(Ordering::Relaxed) >= wanted).then_some(());
        wait_for(TIMEOUT, went_on).expect("the writers go on");
    }
}

fn configures(group: &TestGroup) {
    group.execute(1, "ALTER SYSTEM SET work_mem = '6MB' FOR GROUP");
    let has_it = "SELECT count(*) FROM pg_settings WHERE name = 'work_mem' AND setting = '6144'";
    (group.servers.iter()).for_each(|server| group.await_value(server, has_it, 1));
}

/// Each member does what the releases certify, lock or tell each other in different ways.
fn members_work_together(group: &TestGroup) {
    for number in 1..=3 {
        let mut client = group.client_with(number, "application_name", &format!("m{number}"));
        let mut other = group.client(number % 3 + 1);
        let prepare =
            "BEGIN; SELECT FROM ack FOR SHARE; UPDATE cache SET v = v; PREPARE TRANSACTION 'p'";
        client.batch_execute(prepare).expect(prepare);
        for sql in [
            "COMMIT PREPARED 'p'",
            "CREATE ROLE a; CREATE DOMAIN d AS int4; ALTER DOMAIN d ADD CHECK (VALUE > 0); ALTER DOMAIN d OWNER TO a",
            "ALTER ROLE a RENAME TO b",
            "DROP OWNED BY b; DROP ROLE b",
        ] {
            other.batch_execute(sql).expect(sql);
        }
        // A member of the last release can't read a changeset that encloses its locks.
        (group
            .optimist(number)
            .batch_execute("UPDATE cache SET v = v"))
        .expect("no rival");
        let role = format!(
            "SELECT max(usename::text) FROM pg_stat_activity WHERE application_name = 'm{number}'"
        );
        assert_eq!(
            other
                .query_one(&role, &[])
                .expect("a row")
                .get::<_, &str>(0),
            "postgres"
        );
    }
}

/// The folder with the programs of the release.
pub fn old_programs() -> PathBuf {
    let old = std::env::var_os("PGR_RELEASE_BINDIR");
    old.expect("the programs of the release").into()
}

/// The present programs. Those of both releases may have to be copied for the account.
pub fn new_programs(group: &TestGroup) -> PathBuf {
    let next = group.dir.join("next");
    std::fs::create_dir(&next).expect("a new folder");
    let new = reachable_programs(&bin_dir(), &next, &group.servers[0].account);
    new.unwrap_or_else(|e| panic!("{e}"))
}

const LOCAL_LOCKS: &str = "0.6.0-local-locks";
const UPDATE: &str = "ALTER SYSTEM UPDATE REPLICATION";

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_6_0_is_upgraded_under_load() {
    let mut group = open(&RELEASE_0_6_0, &old_programs());
    group.execute(
        1,
        "CREATE TABLE written (writer int4, n int4, PRIMARY KEY (writer, n))",
    );
    let servers = group.servers.clone();
    let new = new_programs(&group);
    let last: Vec<AtomicI32> = (0..WRITERS).map(|_| AtomicI32::new(0)).collect();
    let stop = AtomicBool::new(false);
    let counters = Counters::create(&group);
    let timelines = Vec::from_iter(servers.iter().map(timeline));
    let go_on = |group: &TestGroup| {
        all_go_on(&last);
        counters.go_on(group);
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let (servers, stop, counters) = (&servers, &stop, &counters);
        for (writer, last) in (0..).zip(&last) {
            scope.spawn(move || write(servers, writer, last, stop));
        }
        for server in servers {
            scope.spawn(move || counters.write(server, stop));
        }
        go_on(&group);
        for (at, member) in servers.iter().enumerate() {
            member.stop(StopMode::Fast).expect("stop");
            // There is no outage: nobody waits for the member's return.
            go_on(&group);
            group.servers[at].bin.clone_from(&new);
            group.start(member.number);
            go_on(&group);
            if at == 0 {
                configures(&group);
            }
            members_work_together(&group);
        }
    });
    creates_later_views(&group);
    group.assert_identical();
    // A member with other verdicts would have healed itself by a copy, which takes a new timeline.
    assert_eq!(Vec::from_iter(servers.iter().map(timeline)), timelines);
    counters.assert_exact(&group);
    keeps_group_ids(&group);
    for server in &group.servers {
        for (writer, last) in (FIRST_WRITER..).zip(&last) {
            let sql = format!("SELECT count(*) FROM written WHERE writer = {writer}");
            let rows: i64 = query_one(server, "app", &sql).unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(rows, i64::from(last.load(Ordering::Relaxed)));
        }
    }
    finishes_what_was_open(&group);
    has_the_defaults(&group);
    group.assert_identical();
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_6_0_with_local_locks_opens_on_new_members_once_it_is_updated() {
    let mut group = started(unpack(LOCAL_LOCKS, 0, &old_programs()), &[1, 2, 3]);
    group.servers[0].stop(StopMode::Fast).expect("stop");
    group.servers[0].bin = new_programs(&group);
    group.start_quietly(1);
    await_step(&group.servers[0], UPDATE);
    // The closed member still votes.
    group.servers[2].stop(StopMode::Fast).expect("stop");
    group.execute(2, "INSERT INTO ack VALUES (9, 1)");
    group.start(3);
    group.execute(2, UPDATE);
    group.await_online(1);
    behaves_as_one_server(&group, 1, 2);

    group.declare(1, &[Incident::Failure]);
    group.execute(3, "ALTER DATABASE app SET replication_locks = local");
    await_step(&group.servers[0], UPDATE);
    group.execute(3, UPDATE);
    support::await_state(&group.servers[0], "online");
    behaves_as_one_server(&group, 3, 1);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_6_0_that_a_majority_has_upgraded_keeps_an_old_member_out() {
    let mut group = unpack(LOCAL_LOCKS, 0, &old_programs());
    let new = new_programs(&group);
    (group.servers[..2].iter_mut()).for_each(|server| server.bin.clone_from(&new));
    let mut group = started(group, &[1, 2]);
    behaves_as_one_server(&group, 1, 2);
    group.execute(1, "INSERT INTO ack VALUES (9, 1)");

    group.start_quietly(3);
    let is_named = |server: &Server| incidents::read(&server.log).contains("can't be in one group");
    let named = || group.servers[..2].iter().any(is_named).then_some(());
    wait_for(TIMEOUT, named).expect("the cause in a log");
    let connected = "SELECT count(*) FROM pg_stat_replication_members WHERE connected";
    group.await_value(&group.servers[0], connected, 2);

    group.servers[2].stop(StopMode::Fast).expect("stop");
    group.servers[2].bin = new;
    group.start(3);
    has_the_defaults(&group);
    group.assert_identical();
}
