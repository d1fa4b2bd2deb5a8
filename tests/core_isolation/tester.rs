//! Runs a specification with PostgreSQL's `isolationtester`, and compares what that prints.

use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A specification that takes so many seconds hangs.
const TIMEOUT: &str = "300";

/// The tester prints this before each permutation.
const PERMUTATION: &str = "starting permutation: ";

/// The last permutation of these ends with a step that one server fails. A group judges at COMMIT,
/// so they get that step too. Without it, their teardown would wait for the open transaction.
const WITHOUT_COMMIT: [(&str, &str); 2] = [
    ("read-only-anomaly-2", "s2c"),
    ("serializable-parallel", "s2c"),
];

pub struct Tester {
    /// `src/test/isolation` of PostgreSQL's source.
    source: PathBuf,
    /// A folder for files that last one specification.
    scratch: PathBuf,
}

impl Tester {
    pub fn new(scratch: &Path) -> Tester {
        let source = std::env::var_os("PGR_SOURCE")
            .map_or_else(|| support::checkout().join("build/src"), PathBuf::from);
        Tester {
            source: source.join("src/test/isolation"),
            scratch: scratch.to_owned(),
        }
    }

    /// Names of the specifications that PostgreSQL runs.
    pub fn schedule(&self) -> Vec<String> {
        let text = read(&self.source.join("isolation_schedule"));
        let tests = text.lines().filter_map(|line| line.strip_prefix("test: "));
        let names = tests.flat_map(str::split_whitespace);
        names.map(str::to_owned).collect()
    }

    /// Returns all that the tester prints, and how it has ended if it failed.
    pub fn run(&self, name: &str, port: u16, database: &str) -> String {
        let tester = "../lib/postgresql/pgxs/src/test/isolation/isolationtester";
        let mut text = read(&self.source.join(format!("specs/{name}.spec")));
        if let Some((_, step)) = WITHOUT_COMMIT.iter().find(|(spec, _)| *spec == name) {
            text += step;
        }
        let spec = self.scratch.join("tester.spec");
        std::fs::write(&spec, text).expect("written");
        let path = self.scratch.join("tester.out");
        let file = File::create(&path).expect("a file for the output");
        let status = Command::new("timeout")
            .arg(TIMEOUT)
            .arg(support::bin_dir().join(tester))
            .arg(format!(
                "host=127.0.0.1 port={port} user=postgres dbname={database}"
            ))
            .stdin(File::open(spec).expect("a specification"))
            .stderr(file.try_clone().expect("a descriptor"))
            .stdout(file)
            .env("PGAPPNAME", format!("isolation/{name}"))
            .env("PGTZ", "America/Los_Angeles")
            .env("PGDATESTYLE", "Postgres, MDY")
            .env("PGOPTIONS", "-c intervalstyle=postgres_verbose")
            .status()
            .expect("timeout");
        let mut output = read(&path);
        if !status.success() {
            let _ = writeln!(output, "isolationtester: {status}");
        }
        output
    }

    /// How an output differs from the closest of those that PostgreSQL accepts.
    pub fn difference(&self, name: &str, output: &str) -> String {
        let variants = (0..10).map(|number| format!("{name}_{number}"));
        std::iter::once(name.to_owned())
            .chain(variants)
            .map(|name| self.source.join(format!("expected/{name}.out")))
            .filter(|file| file.exists())
            .map(|file| self.compare(&read(&file), output))
            .min_by_key(|difference| difference.lines().count())
            .unwrap_or_else(|| panic!("{name} has no expected file"))
    }

    /// Permutations look much alike, so each is compared by itself, and has its name and numbers of
    /// lines in the result. An error that moves to another step then changes the result.
    fn compare(&self, expected: &str, output: &str) -> String {
        let [expected, output] = [expected, output].map(permutations);
        let mut difference = String::new();
        for number in 0..expected.len().max(output.len()) {
            let [old, new] = [&expected, &output].map(|all| all.get(number).map_or("", |p| p));
            if old != new {
                let heading = old.lines().chain(new.lines()).next().unwrap_or_default();
                let heading = heading.trim_start_matches(PERMUTATION);
                let _ = write!(
                    difference,
                    "permutation {number}: {heading}\n{}",
                    self.diff(old, new)
                );
            }
        }
        difference
    }

    /// Each hunk names the step that it follows.
    fn diff(&self, old: &str, new: &str) -> String {
        let files = [("old", old), ("new", new)].map(|(name, text)| {
            let file = self.scratch.join(name);
            std::fs::write(&file, text).expect("written");
            file
        });
        let mut diff = Command::new("diff");
        let said = diff
            .args(["-U0", "-F", "^step "])
            .args(files)
            .output()
            .expect("diff");
        assert_eq!(said.status.code(), Some(1), "{said:?}");
        let text = String::from_utf8_lossy(&said.stdout);
        text.split_inclusive('\n').skip(2).collect()
    }
}

/// Cuts an output before each permutation. Number 0 is what precedes the first one.
fn permutations(output: &str) -> Vec<String> {
    let mut parts = output.split(PERMUTATION);
    let first = parts.next().map(str::to_owned);
    let rest = parts.map(|part| format!("{PERMUTATION}{part}"));
    first.into_iter().chain(rest).collect()
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()))
}
