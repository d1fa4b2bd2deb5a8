//! Histories of transactions under faults, judged by adya. README.md says what is promised.
//!
//! `PGR_BINDIR` and `PGR_STOCK_BINDIR` name the programs, `ADYA` the judge. `HISTORY_LEVELS`
//! chooses isolation levels, `HISTORY_SEED` repeats the choices of a run, `PGR_TEST_SCALE`
//! multiplies faults.

mod client;
mod control;
mod faults;
mod judge;
mod level;
mod load;
mod members;
mod plants;
mod real_time;
mod recorder;
mod reload;
mod sequence;
mod session_state;
mod wire;
mod workload;

use faults::Faults;
use judge::{Verdict, judge};
use level::{ISOLATIONS, Level};
use load::Load;
use local_group::network;
use members::Group;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use support::daemons::corosync;
use support::disk::MemberOnDisk;
use support::links::Links;

/// Long enough for a loaded machine; what needs it all has failed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// One in so many transactions must commit, or the history says too little.
const LEAST_SHARE: usize = 5;

fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
    let value = std::env::var(name).ok()?;
    let parsed = value.parse();
    Some(parsed.unwrap_or_else(|_| panic!("{name}={value} is no such value")))
}

/// What all random choices of a run follow from.
fn seed() -> u64 {
    let seed = setting("HISTORY_SEED").unwrap_or_else(|| {
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
        now.as_nanos() as u64
    });
    println!("HISTORY_SEED={seed}");
    seed
}

/// Where histories are kept.
fn file(name: &str, level: Level) -> PathBuf {
    let folder = support::checkout().join("build/history");
    std::fs::create_dir_all(&folder).expect("folder of the histories");
    folder.join(format!("{name}-{level}.jsonl"))
}

/// Enters a network of the test's own, if it can.
fn may_cut() -> bool {
    let cuts = network::enter_own().unwrap_or_else(|e| panic!("{e}"));
    if !cuts {
        eprintln!("skipped: cuts, as only root can make a network namespace");
    }
    cuts
}

#[test]
fn a_group_keeps_the_promises_of_each_isolation_level_under_faults() {
    let cuts = may_cut();
    keeps_promises("group", &Group::of(3), &level::chosen(), |faults| {
        faults.rounds(rounds(), cuts)
    });
}

#[test]
fn so_does_a_group_of_five() {
    let cuts = may_cut();
    keeps_promises("five", &Group::of(5), &level::chosen()[..1], |faults| {
        faults.rounds(rounds(), cuts)
    });
}

#[test]
fn so_does_a_group_with_a_member_without_a_lease() {
    let cuts = may_cut();
    let group = Group::of(3);
    keeps_promises("no-lease", &group, &level::chosen()[..1], |faults| {
        faults.take_a_lease();
        faults.rounds(rounds(), cuts)
    });
}

#[test]
fn so_does_a_group_that_uses_corosync() {
    if corosync::Corosync::is_available() {
        network::enter_own().unwrap_or_else(|e| panic!("{e}"));
        keeps_promises(
            "corosync",
            &Group::of(3).on_corosync(),
            &level::chosen()[..1],
            |faults| faults.rounds(rounds(), true),
        );
    }
}

#[test]
fn so_does_a_group_with_one_bad_link_after_the_other() {
    if let Some(links) = Links::lay() {
        let troubles = |faults: &mut Faults<'_>| faults.troubles(rounds(), &links);
        keeps_promises("uneven", &Group::of(3), &level::chosen()[..1], troubles);
    }
}

#[test]
fn so_does_a_group_with_a_slow_disk() {
    network::enter_own().unwrap_or_else(|e| panic!("{e}"));
    let group = Group::of(3);
    if let Some(members) = MemberOnDisk::restart_all(&group.servers) {
        keeps_promises("slow-disk", &group, &level::chosen()[..1], |faults| {
            faults.slow_disk(rounds(), &members[2])
        });
    }
}

fn rounds() -> u32 {
    setting("PGR_TEST_SCALE").unwrap_or(1)
}

fn keeps_promises(name: &str, group: &Group, levels: &[Level], strike: impl Fn(&mut Faults<'_>)) {
    let seed = seed();
    for &level in levels {
        let start = Instant::now();
        group.reset();
        let path = file(name, level);
        let load = Load::new(&group.servers, &group.database, level, seed, &path);
        let mut faults = Faults::new(group, &load);
        load.while_running(|| strike(&mut faults));
        group.assert_identical();
        for server in &group.servers {
            load.assert_acknowledged_is_there(server);
        }
        load.assert_no_violation();
        let tally = load.finish();
        println!(
            "{level}: {tally}; {faults}; recorded in {} s",
            start.elapsed().as_secs()
        );
        assert!(
            tally.committed * LEAST_SHARE >= tally.all(),
            "too few committed: {tally}"
        );
        assert!(
            tally.pursuits > 0 || !level.is_linearizable(),
            "the poller has read nothing"
        );
        if let Verdict::Wrong(report) = judge(&path, level) {
            panic!("{level} is not {}:\n{report}", level.promised());
        }
        println!("{level}: {}", level.promised());
    }
}

#[test]
#[ignore = "needs stock PostgreSQL: make pg-stock"]
fn two_servers_with_logical_replication_keep_none_of_them() {
    let seed = seed();
    for level in ISOLATIONS.map(|isolation| Level::without_waits(isolation, level::Locks::Never)) {
        let pair = control::Pair::new();
        let path = file("control", level);
        let load = Load::new(&pair.servers, control::DATABASE, level, seed, &path);
        load.while_running(|| load.await_progress(1000));
        for server in &pair.servers {
            load.read_all(server);
        }
        let tally = load.finish();
        println!("control, {level}: {tally}");
        assert!(
            tally.committed * LEAST_SHARE >= tally.all(),
            "too few committed: {tally}"
        );
        match judge(&path, level) {
            Verdict::Right => {
                panic!("the judge sees nothing wrong with two-way logical replication")
            }
            Verdict::Wrong(report) => {
                let found = report.lines().find(|line| line.starts_with("Found"));
                println!("control, {level}: {}", found.unwrap_or(&report));
            }
        }
    }
}
