//! A group of 0.6.0 is upgraded as the manual advises: each member is drained before its stop. No
//! request fails, although the members also change from PostgreSQL 18.6 to 18.7.

use crate::composites::{Load, keys_conflict};
use crate::upgrade::{new_programs, old_programs};
use crate::{RELEASE_0_6_0, column_versions, finishes_what_was_open, open, relabelled};
use local_group::server::{StopMode, wait_for};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use support::archive::timeline;
use support::{COMPARES_CHANGES, Stop, TIMEOUT, TestGroup, await_state, bin_dir, incidents};

const LAST: usize = 3;

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_6_0_is_upgraded_without_a_failed_request() {
    let mut group = open(&RELEASE_0_6_0, &old_programs());
    let (old, new) = (group.servers[0].bin.clone(), new_programs(&group));
    point_pgr_to(&group, &new);
    for server in &group.servers {
        let lines = format!("replication_pool_timeout = 60s\n{COMPARES_CHANGES}");
        server.configure(&lines).expect("configure");
        group.execute(server.number, "SELECT pg_reload_conf()");
    }
    relabelled::create(&group);
    let load = Load::create(&group);
    let timelines = Vec::from_iter(group.servers.iter().map(timeline));
    let stop = AtomicBool::new(false);
    let has_versions = std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        load.spawn(scope, &stop);
        load.go_on(&group);
        for number in 1..=LAST {
            drain_and_stop(&group, number);
            load.go_on(&group);
            // A member that is down counts with the release that it has had.
            load.paused(&group, || column_versions::assert_none(&group));
            returns_with(&mut group, number, &new);
            load.go_on(&group);
            if number < LAST {
                load.paused(&group, || both_releases_meet(&group, number, LAST));
            }
        }
        relabelled::assert_readable(&group);
        let has_versions = column_versions::are_known_to(&group.servers[0]);
        if has_versions {
            relabelled::assert_damaged(&group);
            column_versions::assert_rising(&group);
        }
        relabelled::widen_types(&group);
        relabelled::assert_readable(&group);
        load.go_on(&group);
        if has_versions {
            drain_and_stop(&group, LAST);
            is_refused(&mut group, LAST, &old);
            load.go_on(&group);
            returns_with(&mut group, LAST, &new);
            column_versions::assert_rising(&group);
            load.go_on(&group);
        }
        has_versions
    });
    load.assert_exact(&group);
    relabelled::assert_readable(&group);
    finishes_what_was_open(&group);
    group.assert_identical();
    verify(&group);
    // A new copy would have taken a new timeline.
    let now = Vec::from_iter(group.servers.iter().map(timeline));
    assert_eq!(now, timelines);
    if !has_versions {
        eprintln!("skipped: the versions of columns need PostgreSQL 18.7");
    }
}

fn both_releases_meet(group: &TestGroup, new: usize, old: usize) {
    keys_conflict(group, new, old);
    keys_conflict(group, old, new);
    relabelled::copy(group, new, old);
    relabelled::copy(group, old, new);
    relabelled::assert_readable(group);
    column_versions::assert_none(group);
    verify(group);
}

/// With the programs of 0.6.0, a stopped member lets no client in, and its log says why. It meets a
/// message or a checkpoint of a version that it does not know.
fn is_refused(group: &mut TestGroup, number: usize, programs: &Path) {
    // The wait for `failed` declares a failure, which would also excuse an earlier one.
    incidents::judge(group).unwrap_or_else(|faults| panic!("{faults}"));
    group.servers[number - 1].bin = programs.into();
    group.start_quietly(number);
    let server = &group.servers[number - 1];
    let is_closed = || assert!(server.connect("app").is_err(), "it has opened");
    let tells_why = |line: &str| {
        line.contains("takes no further part in its replication group")
            && line.contains("this server knows")
    };
    let told = wait_for(TIMEOUT, || {
        is_closed();
        (incidents::read(&server.log).lines().any(tells_why)).then_some(())
    });
    told.expect("the reason in its log");
    await_state(server, "failed");
    is_closed();
    (server.stop(StopMode::Fast)).unwrap_or_else(|e| panic!("{e}"));
}

fn drain_and_stop(group: &TestGroup, number: usize) {
    let url = group.servers[number - 1].url("postgres");
    pgr(group, &["drain", "--grace=0", &url]);
    pgr(group, &["stop", "-D", ".", &number.to_string()]);
}

/// Only `pgr run` ends a drain by itself.
fn returns_with(group: &mut TestGroup, number: usize, programs: &Path) {
    group.servers[number - 1].bin = programs.into();
    group.start_quietly(number);
    let server = &group.servers[number - 1];
    await_state(server, "drained");
    pgr(group, &["drain", "--undo", &server.url("postgres")]);
    group.await_online(number);
}

fn verify(group: &TestGroup) {
    pgr(group, &["verify", "-D", "."]);
}

/// `pgr` takes libpq from the programs that the group's folder names, and a release has none.
fn point_pgr_to(group: &TestGroup, programs: &Path) {
    let file = group.dir.join("cluster.conf");
    let line = |bin: &Path| format!("bin = {}", bin.display());
    let text = std::fs::read_to_string(&file).expect("a stored file");
    let text = text.replace(&line(&group.servers[0].bin), &line(programs));
    std::fs::write(&file, text).expect("write");
}

/// Runs the new `pgr` in the folder of the group. It must succeed.
fn pgr(group: &TestGroup, arguments: &[&str]) {
    let mut command = Command::new(bin_dir().join("pgr"));
    let output = command.args(arguments).current_dir(&group.dir).output();
    let output = output.expect("pgr");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "pgr {arguments:?}: {said}");
}
