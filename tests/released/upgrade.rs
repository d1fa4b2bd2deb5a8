//! A group of an earlier release is upgraded member by member, while clients write.

use crate::counters::Counters;
use crate::skews::{self, Straddlers};
use crate::{
    RELEASE_0_1_0, RELEASE_0_2_0, RELEASE_0_3_0, RELEASE_0_4_0, RELEASE_0_5_0, RELEASE_0_6_0,
    Release, creates_later_views, finishes_what_was_open, keeps_group_ids, open, stamps,
};
use local_group::Server;
use local_group::group::{query_one, reachable_programs};
use local_group::server::{StopMode, wait_for};
use postgres::Client;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use support::archive::timeline;
use support::{Stop, TIMEOUT, TestGroup, bin_dir};

const WRITERS: i32 = 3;
/// Numbers of writers in the table, above those of clients that wrote to the stored group.
const FIRST_WRITER: i32 = 1000;

/// Writes rows 1, 2, 3… until it is told to stop, each until it is acknowledged, on whichever
/// member answers.
fn write(servers: &[Server], table: &str, writer: i32, last: &AtomicI32, stop: &AtomicBool) {
    let (mut next, mut client) = (writer as usize, None::<Client>);
    while !stop.load(Ordering::Relaxed) {
        let n = last.load(Ordering::Relaxed) + 1;
        // A lost connection doesn't say whether the row was committed.
        let insert = format!(
            "INSERT INTO {table} VALUES ({}, {n}) ON CONFLICT DO NOTHING",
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

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_1_0_is_upgraded_under_load() {
    is_upgraded_under_load(&RELEASE_0_1_0);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_2_0_is_upgraded_under_load() {
    is_upgraded_under_load(&RELEASE_0_2_0);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_3_0_is_upgraded_under_load() {
    is_upgraded_under_load(&RELEASE_0_3_0);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_4_0_is_upgraded_under_load() {
    is_upgraded_under_load(&RELEASE_0_4_0);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_5_0_is_upgraded_under_load() {
    is_upgraded_under_load(&RELEASE_0_5_0);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_6_0_is_upgraded_under_load() {
    is_upgraded_under_load(&RELEASE_0_6_0);
}

/// With members of both releases, the group's settings change only if the earlier one knows them.
fn configures_or_refuses(group: &TestGroup, release: &Release) {
    let sql = "ALTER SYSTEM SET work_mem = '6MB' FOR GROUP";
    if !release.configures_group {
        let why = support::assert_refused(&mut group.client(1), sql);
        return assert!(why.contains("runs a release that can't"), "{why}");
    }
    group.execute(1, sql);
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

fn is_upgraded_under_load(release: &Release) {
    let (table, who) = release.acknowledged;
    let mut group = open(release, &old_programs());
    if release.is_whole_server {
        group.execute(
            1,
            "CREATE TABLE written (writer int4, n int4, PRIMARY KEY (writer, n))",
        );
    }
    if release.meets_searches {
        skews::create(&group);
    }
    let mut straddlers = None;
    let servers = group.servers.clone();
    let new = new_programs(&group);
    let last: Vec<AtomicI32> = (0..WRITERS).map(|_| AtomicI32::new(0)).collect();
    let stop = AtomicBool::new(false);
    let counters = release.never_retries.then(|| Counters::create(&group));
    let timelines = Vec::from_iter(servers.iter().map(timeline));
    let go_on = |group: &TestGroup| {
        all_go_on(&last);
        counters.iter().for_each(|counters| counters.go_on(group));
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let (servers, stop) = (&servers, &stop);
        for (writer, last) in (0..).zip(&last) {
            scope.spawn(move || write(servers, table, writer, last, stop));
        }
        if let Some(counters) = &counters {
            for server in servers {
                scope.spawn(move || counters.write(server, stop));
            }
        }
        go_on(&group);
        for number in 1..=servers.len() {
            let member = &servers[number - 1];
            member
                .stop(StopMode::Fast)
                .unwrap_or_else(|e| panic!("{e}"));
            // There is no outage: nobody waits for the member's return.
            go_on(&group);
            group.servers[number - 1].bin.clone_from(&new);
            group.start(number);
            go_on(&group);
            if number == 1 {
                configures_or_refuses(&group, release);
            }
            if let Some(counters) = counters
                .as_ref()
                .filter(|_| release.rides && number == stamps::NEW)
            {
                stamps::riders_meet_both_releases(&group, counters);
            }
            if release.is_whole_server {
                members_work_together(&group);
            }
            if release.meets_searches && number < servers.len() {
                let old = number + 1;
                skews::second_fails(&group, number, old);
                if old == servers.len() {
                    straddlers = Some(Straddlers::begin(&group, old));
                }
            }
        }
    });
    // Until then, the indexes of 0.1.0 have other OIDs on each member.
    creates_later_views(&group);
    group.assert_identical();
    // A member with other verdicts would have healed itself by a copy, which takes a new timeline.
    assert_eq!(Vec::from_iter(servers.iter().map(timeline)), timelines);
    if let Some(counters) = &counters {
        counters.assert_exact(&group);
    }
    if release.has_group_ids {
        keeps_group_ids(&group);
    }
    for server in &group.servers {
        for (writer, last) in last.iter().enumerate() {
            let sql = format!(
                "SELECT count(*) FROM {table} WHERE {who} = {}",
                FIRST_WRITER + writer as i32
            );
            let rows: i64 = query_one(server, "app", &sql).unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(rows, i64::from(last.load(Ordering::Relaxed)));
        }
    }
    // Schema changes work from now on, which 0.1.0 lacked.
    let created = wait_for(TIMEOUT, || {
        let create = "CREATE TABLE IF NOT EXISTS later (id int4 PRIMARY KEY)";
        group.client(2).batch_execute(create).ok()
    });
    created.expect("schema changes once the group has settled");
    let locks = || query_one::<String>(&group.servers[2], "app", "SHOW replication_locks");
    if release.is_whole_server {
        finishes_what_was_open(&group);
    } else {
        assert_eq!(locks().expect("the setting"), "local");
    }
    group.execute(1, "ALTER SYSTEM UPDATE REPLICATION");
    if let Some(straddlers) = straddlers {
        straddlers.finish(&group);
    }
    group.execute(1, "ALTER SYSTEM SET work_mem = '5MB' FOR GROUP");
    let applied = "SELECT count(*) FROM pg_replication_settings WHERE status = 'applied'";
    group.await_value(&group.servers[2], applied, 1);
    group.execute(2, "CREATE DATABASE updated");
    group.servers[2]
        .connect("updated")
        .expect("all members have it");
    assert_eq!(locks().expect("the setting"), "group");
    let mut holder = group.client(2);
    (holder.batch_execute("SELECT pg_advisory_lock(1)")).expect("a free lock");
    let is_free = query_one::<bool>(&group.servers[2], "app", "SELECT pg_try_advisory_lock(1)");
    assert!(!is_free.expect("an answer"));
    group.assert_identical();
}
