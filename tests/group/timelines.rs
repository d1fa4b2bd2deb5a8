//! Every member writes its WAL on a timeline of its own.

use local_group::Server;
use local_group::server::{StopMode, wait_for};
use std::collections::BTreeSet;
use support::archive::{self, Restored, await_archived, base_backup, restored_value, timeline};
use support::{Incident, TIMEOUT, TestGroup, group_with, incidents, options};

fn archiving_group(name: &str, members: usize) -> TestGroup {
    let mut options = options(members);
    options.configuration += archive::SETTINGS;
    options.configuration += "summarize_wal = on\nwal_keep_size = 64MB\n";
    let init = "CREATE EXTENSION injection_points; CREATE TABLE t (id int PRIMARY KEY)";
    group_with(name, options, init)
}

fn assert_apart(group: &TestGroup) {
    let timelines: BTreeSet<i32> = group.servers.iter().map(timeline).collect();
    assert_eq!(timelines.len(), group.servers.len(), "{timelines:?}");
    group.servers.iter().for_each(await_archived);
}

fn await_line(server: &Server, words: &str) {
    let says = || std::fs::read_to_string(&server.log).ok()?.find(words);
    wait_for(TIMEOUT, says).unwrap_or_else(|| panic!("{words}:\n{}", server.log_tail(30)));
}

#[test]
fn members_share_an_archive_and_their_backups_and_standbys_do_not_mix() {
    let group = archiving_group("timelines", 3);
    assert_apart(&group);
    for server in &group.servers {
        base_backup(server, &format!("full{}", server.number), &[]).expect("a backup");
        let own = format!("CREATE TABLE own AS SELECT {}::int8", server.number);
        group
            .local_database(server.number)
            .batch_execute(&own)
            .expect(&own);
    }
    assert_apart(&group);
    for (number, server) in (1..).zip(&group.servers) {
        let backup = format!("full{number}");
        let own = restored_value(server, &backup, "", "own", "TABLE own");
        assert_eq!(own, number);
    }

    for (full, other) in [(1, 2), (2, 1), (2, 3)] {
        let (own, other) = (&group.servers[full - 1], &group.servers[other - 1]);
        let (backup, more) = (format!("full{full}"), format!("more{full}{}", other.number));
        let incremental = ["-i", &format!("{backup}/backup_manifest")];
        let refusal = base_backup(other, &more, &incremental).expect_err("another member's");
        assert!(refusal.to_string().contains("timeline"), "{refusal}");
        base_backup(own, &more, &incremental).expect("its own");

        let follows = |server: &Server| {
            let primary = format!("primary_conninfo = '{}'", server.url("postgres"));
            Restored::start(own, &backup, "standby.signal", &primary)
        };
        let standby = follows(other);
        let refusal = match timeline(other) < timeline(own) {
            true => "is behind recovery timeline",
            false => "could not receive timeline history file",
        };
        await_line(&standby.0, refusal);
        std::fs::remove_file(&standby.0.log).expect("remove");
        drop(standby);
        let standby = follows(own);
        let id = 10 * full + other.number;
        group.execute(other.number, &format!("INSERT INTO t VALUES ({id})"));
        let row = format!("SELECT count(*) FROM t WHERE id = {id}");
        group.await_value(&standby.0, &row, 1);
    }
}

#[test]
fn a_copy_takes_a_timeline_whatever_interrupts_its_first_start() {
    let mut group = archiving_group("timeline-crash", 2);
    group.allow_lost_locks();
    let copy = group.prepare_join(&mut |_| {}).expect("a base backup");
    incidents::declare(&copy, &[Incident::Crash]);
    group.execute(1, "INSERT INTO t VALUES (1)");
    // The first start fails once the label is gone, the second one in the checkpoint on the new
    // timeline.
    for (obstacle, histories) in [
        ("base/5/99999_init", 0),
        ("pgsql_tmp.new.pg_group.state", 1),
    ] {
        let obstacle = copy.data.join(obstacle);
        std::fs::create_dir(&obstacle).expect("a folder");
        copy.start(TIMEOUT).expect_err("an obstacle");
        wait_for(TIMEOUT, || copy.pid().is_none().then_some(())).expect("it ends");
        std::fs::remove_dir(&obstacle).expect("remove");
        let wal = std::fs::read_dir(copy.data.join("pg_wal")).expect("pg_wal");
        let is_history =
            |file: &std::fs::DirEntry| file.path().extension() == Some("history".as_ref());
        assert_eq!(wal.flatten().filter(is_history).count(), histories);
        assert!(!copy.data.join("backup_label").exists());
    }
    group.start(copy.number);
    let own = timeline(&copy);
    copy.stop(StopMode::Immediate).expect("stop");
    group.start(copy.number);
    assert_eq!(timeline(&copy), own);
    group.execute(copy.number, "CHECKPOINT");
    assert_apart(&group);
    group.assert_identical();
}

#[test]
fn each_new_copy_has_a_later_timeline() {
    let group = archiving_group("timeline-copies", 3);
    group.allow_lost_locks();
    let server = &group.servers[2];
    let first = timeline(server);
    group.execute(
        3,
        "SELECT injection_points_attach('replication-apply', 'error')",
    );
    group.execute(1, "INSERT INTO t VALUES (1)");
    await_line(server, "the data was replaced");
    group.await_resync(server, 3);
    let second = timeline(server);
    assert_apart(&group);

    server.stop(StopMode::Fast).expect("stop");
    pgr_core::datadir::diverged::write(&server.data, "a test says so").expect("write");
    group.start_quietly(3);
    group.await_resync(server, 4);
    assert!(first < second && second < timeline(server));
    assert_apart(&group);
    group.assert_identical();
}

#[test]
fn pg_rewind_refuses_another_member_and_takes_the_same_one() {
    let group = archiving_group("timeline-rewind", 3);
    let rewind = |target: &Server, source: &Server| {
        let (data, source) = (target.data.to_string_lossy(), source.url("postgres"));
        let arguments = ["-D", &data, "--source-server", &source];
        target.run("rewinding", "pg_rewind", &arguments)
    };
    for (target, source) in [(1, 2), (2, 1), (2, 3)] {
        let server = &group.servers[target - 1];
        group.execute(source, "CHECKPOINT");
        server.stop(StopMode::Fast).expect("stop");
        let refusal = rewind(server, &group.servers[source - 1]).expect_err("another member");
        let refusal = refusal.to_string();
        assert!(refusal.contains("from different members"), "{refusal}");
        group.start(target);
    }
    group.assert_identical();

    let member = &group.servers[1];
    base_backup(member, "standby", &[]).expect("a backup");
    let primary = format!("primary_conninfo = '{}'", member.url("postgres"));
    let standby = Restored::start(member, "standby", "standby.signal", &primary);
    group.await_value(&standby.0, "SELECT count(*) FROM t", 0);
    (standby
        .0
        .execute("postgres", "promoting", "SELECT pg_promote()"))
    .expect("a promotion");
    standby.0.stop(StopMode::Fast).expect("stop");
    assert!(!standby.0.data.join("backup_label").exists());
    rewind(&standby.0, member).expect("its own primary");
    assert!(
        standby.0.data.join("backup_label").exists(),
        "it is rewound"
    );
}
