//! A member that has lost its log, or its address, comes back by itself. It never votes again under
//! its old number.

use local_group::Server;
use local_group::server::StopMode;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use support::archive::Restored;
use support::{Incident, TIMEOUT, TestGroup, await_state, group, incidents};

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY)";

fn write(group: &TestGroup, member: usize) {
    let mut client = group.client(member);
    for _ in 0..100 {
        client
            .batch_execute("INSERT INTO t DEFAULT VALUES")
            .expect("insert");
    }
}

/// The segments with records, oldest first.
fn segments(server: &Server) -> Vec<PathBuf> {
    let files = fs::read_dir(server.data.join("pg_group/log")).expect("the log");
    let mut files: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    files.retain(|file| {
        fs::read(file)
            .expect("read")
            .get(6000..7000)
            .is_some_and(|bytes| bytes.iter().any(|b| *b != 0))
    });
    files.sort();
    files
}

fn overwrite(file: &Path, offset: u64) {
    let file = fs::File::options().write(true).open(file).expect("open");
    file.write_all_at(b"damage", offset).expect("write");
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp").success());
}

/// Starts a server, and checks that it takes the place of its former self under this number.
fn assert_comes_back(group: &TestGroup, server: usize, number: i32, rows: u64) {
    group.start_quietly(server);
    group.await_resync(&group.servers[server - 1], number);
    let state = group.state(server);
    assert_eq!(
        (state.members, state.voters),
        (group.servers.len() as i32, state.members)
    );
    write(group, server);
    assert_eq!(group.assert_identical(), rows + 100);
}

#[test]
fn a_member_with_damaged_files_joins_again() {
    let group = group("damaged", 3, TABLE);
    // Without seeds, it asks the members that it has known.
    let first = &group.servers[0];
    let secret = group.dir.join("secret");
    let gcs = format!(
        "egcs:listen={};secret={}",
        group.group_address(first),
        secret.display()
    );
    first
        .configure(&format!("replication_gcs = '{gcs}'\n"))
        .expect("configure");
    let damages: [&dyn Fn(); 3] = [
        &|| overwrite(&segments(first)[0], 6000),
        &|| fs::remove_dir_all(first.data.join("pg_group/log")).expect("remove"),
        &|| overwrite(&first.data.join("pg_group/identity"), 10),
    ];
    write(&group, 1);
    for (round, damage) in (1..).zip(damages) {
        first.stop(StopMode::Fast).expect("stop");
        damage();
        assert_comes_back(&group, 1, 3 + round, round as u64 * 100);
    }
}

#[test]
fn an_old_snapshot_of_a_member_joins_again() {
    let group = group("snapshot", 3, TABLE);
    let (third, snapshot) = (&group.servers[2], group.dir.join("snapshot"));
    // The snapshot begins the same incarnation a second time, or one that is over.
    for (round, restarts) in [(0, 1), (1, 3)] {
        third.stop(StopMode::Fast).expect("stop");
        copy(&third.data, &snapshot);
        for _ in 0..restarts {
            group.start(3);
            write(&group, 3);
            third.stop(StopMode::Fast).expect("stop");
        }
        fs::remove_dir_all(&third.data).expect("remove");
        fs::rename(&snapshot, &third.data).expect("rename");
        assert_comes_back(&group, 3, 4 + round, [100, 500][round as usize]);
    }
}

#[test]
fn a_snapshot_that_is_restored_twice_joins_both_times() {
    let group = group("snapshot-twice", 3, TABLE);
    let (third, snapshot) = (&group.servers[2], group.dir.join("snapshot"));
    third.stop(StopMode::Fast).expect("stop");
    copy(&third.data, &snapshot);
    group.start(3);
    write(&group, 3);
    for (number, rows) in [(4, 100), (5, 200)] {
        third.stop(StopMode::Fast).expect("stop");
        fs::remove_dir_all(&third.data).expect("remove");
        copy(&snapshot, &third.data);
        assert_comes_back(&group, 3, number, rows);
    }
}

#[test]
fn a_member_that_starts_at_another_address_joins_again() {
    let group = group("new-address", 3, TABLE);
    group.servers[2].stop(StopMode::Fast).expect("stop");
    write(&group, 1);
    group.edit_gcs(&group.servers[2], "127.0.0.3:", "127.0.0.13:");
    assert_comes_back(&group, 3, 4, 100);
}

#[test]
fn a_snapshot_takes_the_place_of_its_member_elsewhere_only_if_it_is_asked_to() {
    let group = group("snapshot-elsewhere", 3, TABLE);
    let (third, original) = (&group.servers[2], group.dir.join("original"));
    write(&group, 3);
    third.stop(StopMode::Fast).expect("stop");
    fs::rename(&third.data, &original).expect("rename");
    copy(&original, &third.data);
    group.edit_gcs(third, "127.0.0.3:", "127.0.0.13:");
    third.start(TIMEOUT).expect("start");
    let failure = await_state(third, "failed").failure.expect("a reason");
    assert!(failure.contains("join.signal"), "{failure}");
    third.stop(StopMode::Fast).expect("stop");
    fs::write(third.data.join("join.signal"), "").expect("write");
    assert_comes_back(&group, 3, 4, 100);
}

#[test]
fn a_snapshot_beside_its_member_does_not_take_its_address() {
    let group = group("snapshot-beside", 3, TABLE);
    let third = &group.servers[2];
    third.stop(StopMode::Fast).expect("stop");
    copy(&third.data, &group.dir.join("snapshot"));
    let Restored(trial) = &Restored::prepare(third, "snapshot", "no.signal", "");
    let gcs = fs::read_to_string(third.data.join("postgresql.conf")).expect("settings");
    let gcs = gcs
        .lines()
        .rfind(|line| line.starts_with("replication_gcs"));
    (trial.configure(&format!("{}\n", gcs.expect("its address")))).expect("configure");
    incidents::declare(trial, &[Incident::Failure]);
    trial.start(TIMEOUT).expect("start");
    let failure = await_state(trial, "failed").failure.expect("a reason");
    assert!(failure.contains("join.signal"), "{failure}");
    group.start(3);
    write(&group, 3);
    assert_eq!(group.assert_identical(), 100);
}

#[test]
fn one_of_two_members_keeps_its_number_at_another_address() {
    let group = group("new-address-of-two", 2, TABLE);
    write(&group, 2);
    group.servers[1].stop(StopMode::Fast).expect("stop");
    group.edit_gcs(&group.servers[1], "127.0.0.2:", "127.0.0.12:");
    assert_comes_back(&group, 2, 2, 100);
}

#[test]
fn a_member_that_nobody_takes_in_names_the_cure_and_keeps_its_vote() {
    let group = group("nobody-there", 3, TABLE);
    let third = &group.servers[2];
    write(&group, 3);
    group.stop_all(StopMode::Fast).expect("stop");
    third
        .configure("replication_join_timeout = 1s\n")
        .expect("configure");
    group.edit_gcs(third, "127.0.0.3:", "127.0.0.13:");
    third.start(TIMEOUT).expect("start");
    let failure = await_state(third, "failed").failure.expect("a reason");
    assert!(
        failure.contains("another address") && failure.contains("STOP REPLICATION"),
        "{failure}"
    );
    third.stop(StopMode::Fast).expect("stop");
    group.edit_gcs(third, "127.0.0.13:", "127.0.0.3:");
    group.start_quietly(1);
    assert_comes_back(&group, 3, 3, 100);
}
