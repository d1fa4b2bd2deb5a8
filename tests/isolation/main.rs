//! Isolation levels across members: specifications in `specs`, a job queue and a bank, in one group
//! of three: first with the defaults, and then without locks. Speaks TAP. See `README.md`.

mod expectation;
mod members;
mod parser;
mod placement;
mod run;
mod session;
mod spec;
mod tester;

use members::Members;
use spec::Locks;
use std::path::PathBuf;
use std::time::Instant;
use support::storms;
use support::storms::{Length, Storm};
use support::wanted;

/// Of each session of a storm.
const COMMITS: u64 = 30;

/// What a short run takes with the defaults: SERIALIZABLE, which has the group's own rule, and
/// waits for rows and keys. `tests/core_isolation` has more of the latter.
const SHORT_WITH_DEFAULTS: [&str; 8] = [
    "fk-deferred",
    "lost-update",
    "on-conflict",
    "serializable",
    "serializable-ranges",
    "serializable-reads",
    "serializable-unique",
    "write-skew",
];

/// The same without locks: one for each way in which a transaction loses against another member.
const SHORT_WITHOUT_LOCKS: [&str; 6] = [
    "caught",
    "fk-deferred",
    "lost-update",
    "truncate",
    "under-way",
    "unique-insert",
];

/// The specifications, by name.
fn specs() -> Vec<spec::Spec> {
    let folder = support::checkout().join("tests/isolation/specs");
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)
        .expect("the folder of the specifications")
        .map(|entry| entry.expect("a folder's entry").path())
        .filter(|path| path.extension().is_some_and(|e| e == "spec"))
        .collect();
    files.sort();
    let read = |file: &PathBuf| {
        let text = std::fs::read_to_string(file).expect("a specification can be read");
        let name = file.file_stem().and_then(|n| n.to_str()).expect("a name");
        parser::parse(name, &text).unwrap_or_else(|e| panic!("{e}"))
    };
    files.iter().map(read).collect()
}

/// The number of transactions; or what went wrong.
fn rage(group: &support::TestGroup, storm: &dyn Storm) -> Result<usize, String> {
    let tally = storms::rage(group, storm, Length::Commits(COMMITS))?;
    if tally.failures() == 0 {
        return Err("the members did not compete".into());
    }
    Ok((tally.committed + tally.failures()) as usize)
}

fn main() {
    let is_wanted = wanted::names();
    let specs = specs();
    for name in SHORT_WITH_DEFAULTS.iter().chain(&SHORT_WITHOUT_LOCKS) {
        assert!(specs.iter().any(|s| s.name == *name), "{name} is missing");
    }
    // Not even the empty name is wanted if the command line has any.
    let is_short = std::env::var_os("PGR_TEST_SCALE").is_none() && is_wanted("");
    let chosen = |short: &[&str]| {
        let is_chosen = |name| is_wanted(name) && (!is_short || short.contains(&name));
        Vec::from_iter(specs.iter().filter(|spec| is_chosen(&spec.name)))
    };

    let mut options = support::options(3);
    // Plans, and so what a SERIALIZABLE transaction reads, stay those of tables without statistics.
    let settings = "deadlock_timeout = 100ms\nautovacuum = off\n";
    options.configuration.push_str(settings);
    let storms: [Box<dyn Storm>; 2] = [Box::new(storms::Jobs::default()), Box::new(storms::Bank)];
    let mut tables = include_str!("schema.sql").to_owned();
    storms.iter().for_each(|s| tables.push_str(s.tables()));
    let group = support::group_with("isolation", options, &tables);
    let (mut number, mut failed) = (0, 0);
    let mut tell = |name: &str, start: Instant, outcome: Result<usize, String>| {
        number += 1;
        let seconds = start.elapsed().as_secs_f64();
        match outcome {
            Ok(runs) => println!("ok {number} - {name} # {runs} runs, {seconds:.1} s"),
            Err(error) => {
                failed += 1;
                println!("not ok {number} - {name}");
                for line in error.lines() {
                    println!("# {line}");
                }
            }
        }
    };
    let mut members = Members::new(&group, Locks::Group);
    for spec in chosen(&SHORT_WITH_DEFAULTS) {
        if !spec.bypasses_locks {
            tell(&spec.name, Instant::now(), tester::test(spec, &mut members));
        }
    }
    group.bypass_locks();
    members.in_step().unwrap_or_else(|e| panic!("{e}"));
    members = Members::new(&group, Locks::Bypassed);
    for spec in chosen(&SHORT_WITHOUT_LOCKS) {
        let name = format!("{} without locks", spec.name);
        tell(&name, Instant::now(), tester::test(spec, &mut members));
    }
    for storm in &storms {
        if is_wanted(storm.name()) {
            let start = Instant::now();
            tell(storm.name(), start, rage(&group, storm.as_ref()));
        }
    }
    let start = Instant::now();
    tell("indexes", start, members.check_indexes());
    println!("1..{number}");
    // Before the group goes, so that its logs are shown.
    assert_eq!(failed, 0, "of {number}");
}
