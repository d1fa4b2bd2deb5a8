//! PostgreSQL's own regression suites, with unchanged expected files, on a member of a group.
//! Speaks TAP. See `README.md`.

mod differences;
#[path = "../random/members/mod.rs"]
#[allow(dead_code)]
mod members;
mod others;
#[path = "../sim/rng.rs"]
#[allow(dead_code)]
mod rng;
mod suites;
#[path = "../group/support.rs"]
#[allow(dead_code)]
mod support;
#[path = "../isolation/wanted.rs"]
mod wanted;

use differences::Differences;
use members::checks;
use others::Others;
use postgres_r::local_group::Server;
use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use suites::Suite;
use support::TestGroup;

/// pg_regress makes its database with these settings.
const SETTINGS: &str = "ALTER DATABASE regression SET lc_messages TO 'C';
    ALTER DATABASE regression SET lc_monetary TO 'C';
    ALTER DATABASE regression SET lc_numeric TO 'C';
    ALTER DATABASE regression SET lc_time TO 'C';
    ALTER DATABASE regression SET bytea_output TO 'hex';
    ALTER DATABASE regression SET timezone_abbreviations TO 'Default';";

fn main() {
    let name = std::env::var("PGR_SUITE").unwrap_or_else(|_| "core".to_owned());
    let member =
        std::env::var("PGR_MEMBER").map_or(1, |m| m.parse().expect("PGR_MEMBER is a number"));
    let accepts = std::env::var_os("PGR_ACCEPT").is_some();
    let mut suite = Suite::find(&name, &tree("PGR_SOURCE", "build/src"));
    let is_wanted = wanted::names();
    let all = suite.groups.clone();
    suite.keep(&is_wanted);
    let is_whole = suite.groups == all;

    let mut options = support::options(3);
    options.database = "regression".to_owned();
    options
        .configuration
        .push_str("max_prepared_transactions = 2\n");
    // As initdb sets it: plans depend on how far COPY extends a table, which depends on the buffers
    // of each backend.
    (options.configuration).push_str("shared_buffers = 128MB\n");
    // The scripts of postgres_fdw connect to their own server by the default folder of sockets.
    if name == "postgres_fdw" {
        (options.configuration).push_str("unix_socket_directories = '/tmp'\n");
    }
    let group = support::group_with("core-regress", options, SETTINGS);
    let seed = std::env::var("SEED").map_or(1, |s| s.parse().expect("SEED is a number"));
    let mut others = Others::new(&group, member, seed);
    let mut run = Run::new(&suite, &group);
    for scripts in &suite.groups {
        run.add(scripts, &suite, group.member(member).expect("member"));
        others
            .add_past()
            .unwrap_or_else(|e| panic!("after {scripts:?}: {e}"));
    }

    let mut listed = Differences::of(&name);
    let mut failed = 0;
    for (number, script) in suite.groups.iter().flatten().enumerate() {
        let number = number + 1;
        let now = run.differences.get(script).map_or("", String::as_str);
        let known = listed.remove(script).unwrap_or_default();
        if !run.ended.contains_key(script) {
            failed += 1;
            println!("not ok {number} - {script}\n# was not run");
        } else if known.is(now) && run.ended[script] == now.is_empty() {
            let reason = known.reason.map(|why| format!(" # differs: {why}"));
            println!("ok {number} - {script}{}", reason.unwrap_or_default());
        } else {
            failed += 1;
            println!("not ok {number} - {script}");
            print_change(&known.lines, now);
            if accepts {
                listed.accept(script, known.reason.as_deref(), now);
            }
        }
    }
    group.execute(member, checks::SETUP);
    group
        .wait_in_step(support::PATIENCE)
        .unwrap_or_else(|e| panic!("{e}"));
    let mut number = suite.groups.iter().flatten().count();
    for (name, check) in checks::ALL {
        number += 1;
        match check(&group) {
            Ok(()) => println!("ok {number} - afterwards: {name}"),
            Err(fault) => {
                failed += 1;
                println!("not ok {number} - afterwards: {name}");
                fault.lines().for_each(|line| println!("# {line}"));
            }
        }
    }
    println!("1..{number}");
    if is_whole {
        assert!(
            listed.left().is_empty(),
            "there are no scripts {:?}",
            listed.left()
        );
    }
    assert_eq!(failed, 0, "of {name}");
}

/// A tree of the build, from the environment or below the checkout.
fn tree(variable: &str, default: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join(default),
        PathBuf::from,
    )
}

/// What pg_regress said.
struct Run {
    /// The folder in which it runs.
    output: PathBuf,
    /// Whether the output of each script was as expected.
    ended: BTreeMap<String, bool>,
    differences: BTreeMap<String, String>,
}

impl Run {
    fn new(suite: &Suite, group: &TestGroup) -> Run {
        let server = &group.servers[0];
        let output = group.dir.join("regress");
        // Scripts have both the client and the server write files.
        for folder in ["", "results", "testtablespace"].map(|f| output.join(f)) {
            std::fs::create_dir(&folder).expect("a new folder");
            server
                .account
                .own(&folder)
                .unwrap_or_else(|e| panic!("{e}"));
        }
        // Scripts of modules name it without a path.
        symlink(suite.folder.join("data"), output.join("data")).expect("a new link");
        Run {
            output,
            ended: BTreeMap::new(),
            differences: BTreeMap::new(),
        }
    }

    /// Runs scripts at the same time.
    fn add(&mut self, scripts: &[String], suite: &Suite, server: &Server) {
        let output = &self.output;
        let schedule = output.join("schedule");
        std::fs::write(&schedule, format!("test: {}\n", scripts.join(" "))).expect("the schedule");
        let library = tree("PGR_OBJECTS", "build/obj-check").join("src/test/regress");
        let pg_regress = "../lib/postgresql/pgxs/src/test/regress/pg_regress";
        let said = (server.account)
            .command(server.bin.join(pg_regress), output)
            .args([
                "--use-existing",
                "--dbname=regression",
                "--max-concurrent-tests=20",
            ])
            .args(["--host=127.0.0.1", "--user=postgres"])
            .arg(format!("--port={}", server.port))
            .arg(folder("bindir", &server.bin))
            .arg(folder("dlpath", &library))
            .arg(folder("inputdir", &suite.folder))
            .arg(folder("expecteddir", &suite.folder))
            .arg(folder("outputdir", output))
            .arg(folder("schedule", &schedule))
            .env("PG_REGRESS_DIFF_OPTS", "-U0")
            .output()
            .expect("pg_regress, which `make test` builds");
        let said = String::from_utf8_lossy(&said.stdout);
        let ended: BTreeMap<_, _> = said.lines().filter_map(outcome).collect();
        assert!(!ended.is_empty(), "{said}");
        let diffs = std::fs::read_to_string(output.join("regression.diffs")).unwrap_or_default();
        self.ended.extend(ended);
        self.differences.extend(differences::parse(&diffs));
    }
}

fn folder(option: &str, path: &Path) -> String {
    format!("--{option}={}", path.display())
}

/// Reads a line like `not ok 71    + create_index      4649 ms`.
fn outcome(line: &str) -> Option<(String, bool)> {
    let mut words = line.trim_start_matches("not ").split_whitespace();
    let (ok, _number, _mark) = (words.next()?, words.next()?, words.next()?);
    (ok == "ok").then_some((words.next()?.to_owned(), !line.starts_with("not")))
}

/// Prints the lines in which a difference has changed.
fn print_change(expected: &str, now: &str) {
    let (before, after): (Vec<_>, Vec<_>) = (expected.lines().collect(), now.lines().collect());
    let same = before
        .iter()
        .zip(&after)
        .take_while(|(a, b)| a == b)
        .count();
    let part = |lines: &[&str], title: &str| {
        if !lines.is_empty() {
            println!("# {title}:");
            lines
                .iter()
                .skip(same.saturating_sub(2))
                .take(30)
                .for_each(|l| println!("#  {l}"));
        }
    };
    part(&before, "listed, from the first change on");
    part(&after, "now");
}
