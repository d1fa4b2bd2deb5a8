//! Runs the suites of `table.txt`, goes on after a failure, and ends with one line: N passed, N
//! failed, N skipped. `scripts/test` calls it at the top of the checkout. See `README.md`.

mod inputs;
mod record;
mod report;
mod schedule;
mod table;
mod tally;

use inputs::Inputs;
use record::{Entry, Record};
use schedule::Schedule;
use std::error::Error;
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::{Instant, UNIX_EPOCH};
use table::{Suite, Tier};
use tally::Tally;

const USAGE: &str =
    "usage: scripts/test [--resume | --report | --list] [--expected-skips FILE] TIER|SUITE...
The tiers are lint, test, gate, full and long. Each has only the suites that it adds.
  --resume  leaves out the suites that have passed on the same files, and keeps the seeds
  --report  runs nothing, and sums up what has run
  --list    names the suites, with their commands";

#[derive(Clone, Copy, PartialEq, Default)]
enum Action {
    #[default]
    Run,
    Resume,
    Report,
    List,
}

#[derive(Default)]
struct Options {
    action: Action,
    expected_skips: Option<String>,
    /// Tiers, rows and suites.
    names: Vec<String>,
}

impl Options {
    fn parse(mut words: impl Iterator<Item = String>) -> Result<Options, Box<dyn Error>> {
        let mut options = Options::default();
        while let Some(word) = words.next() {
            match &*word {
                "--resume" => options.action = Action::Resume,
                "--report" => options.action = Action::Report,
                "--list" => options.action = Action::List,
                "--expected-skips" => {
                    let file = words.next().ok_or(USAGE)?;
                    let list =
                        std::fs::read_to_string(&file).map_err(|e| format!("{file}: {e}"))?;
                    options.expected_skips = Some(list);
                }
                _ if word.starts_with('-') => return Err(USAGE.into()),
                _ => options.names.push(word),
            }
        }
        match options.names.is_empty() {
            true => Err(USAGE.into()),
            false => Ok(options),
        }
    }
}

fn is_named(suite: &Suite, name: &str) -> bool {
    name == suite.name || name == suite.row || name.parse().is_ok_and(|t| suite.tier == Some(t))
}

/// What all suites of a run have in common.
struct Run {
    commit: String,
    seed: u64,
    inputs: Inputs,
    record: Record,
}

impl Run {
    fn has_passed(&self, suite: &Suite) -> bool {
        let inputs = self.inputs.of(suite, self.seed);
        let last = self.record.runs(&suite.name, &inputs).next();
        last.is_some_and(|entry| entry.has_passed)
    }

    /// The log and the modes of a suite get their names when it ends. So those of the last run that
    /// is in the record outlast one that is stopped.
    fn command(&self, suite: &Suite) -> io::Result<Command> {
        let log = File::create(self.record.path(&suite.name, "log.new"))?;
        let modes = self.record.path(&suite.name, "modes.new");
        File::create(&modes)?;
        let mut command = Command::new("scripts/suite");
        command.arg(suite.command).stdin(Stdio::null());
        command.stdout(log.try_clone()?).stderr(log);
        command.env("PGR_TEST_MODES", modes.canonicalize()?);
        command.env("PGR_SEED", self.seed.to_string());
        command.env_remove("PGR_TENTH");
        command.envs(suite.tenth.map(|tenth| ("PGR_TENTH", tenth.to_string())));
        if suite.tier == Some(Tier::Long) {
            command.env("PGR_TEST_EVERY_CHECK", "1");
            command.env(
                "SUITE_MINUTES",
                std::env::var("SUITE_MINUTES").unwrap_or("240".into()),
            );
        }
        Ok(command)
    }

    /// Records the end of a suite. Returns whether it has passed.
    fn ended(&mut self, suite: &Suite, exit: i32, seconds: u64) -> io::Result<bool> {
        let name = &suite.name;
        for extension in ["log", "modes"] {
            let new = self.record.path(name, &format!("{extension}.new"));
            std::fs::rename(new, self.record.path(name, extension))?;
        }
        let log = self.record.read(name, "log");
        let Tally {
            passed,
            failed,
            skipped,
        } = Tally::of(suite.format, &log, exit == 0);
        let (has_passed, failed, skipped) = (failed.is_empty(), failed.len(), skipped.len());
        println!("== {name}: {passed} passed, {failed} failed, {skipped} skipped ({seconds} s)");
        if !has_passed {
            print!("{}", tally::excerpt(&log));
        }
        self.record.add(Entry {
            suite: name.clone(),
            has_passed,
            seconds,
            commit: self.commit.clone(),
            seed: self.seed,
            inputs: self.inputs.of(suite, self.seed),
            exit,
        })?;
        Ok(has_passed)
    }

    fn all(&mut self, suites: Vec<&Suite>) -> Result<(), Box<dyn Error>> {
        let cores = std::thread::available_parallelism()?.get();
        // More groups than that would fill the memory that holds their data.
        let mut schedule = Schedule::new(suites, (2 * cores + 1).min(7));
        let (sender, ends) = mpsc::channel();
        std::thread::scope(|scope| {
            while !schedule.is_over() {
                while let Some(suite) = schedule.begin_next() {
                    println!("== {} begins", suite.name);
                    let (mut command, sender) = (self.command(suite)?, sender.clone());
                    let begun = Instant::now();
                    scope.spawn(move || {
                        sender
                            .send((suite, command.status(), begun.elapsed()))
                            .is_ok()
                    });
                }
                let (suite, status, time) = ends.recv().expect("a suite runs");
                let exit = status?.code().unwrap_or(-1);
                schedule.end(suite, self.ended(suite, exit, time.as_secs())?);
            }
            Ok(())
        })
    }
}

/// The commit of the checkout. A plus says that files differ from it.
fn commit() -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Some(text).filter(|text| !text.is_empty())
    };
    let commit = git(&["rev-parse", "--short", "HEAD"]).unwrap_or("unknown".into());
    commit + git(&["status", "--porcelain"]).map_or("", |_| "+")
}

/// The first of the fresh seeds. It is far above the fixed ones, and stays until a full run begins
/// anew, so that a seed that has failed is tried again.
fn seed(record: &Record, begins_full_run: bool) -> Result<u64, Box<dyn Error>> {
    if let Ok(given) = std::env::var("PGR_SEED") {
        return Ok(given
            .parse()
            .map_err(|e| format!("PGR_SEED={given}: {e}"))?);
    }
    let kept = record.seed().filter(|_| !begins_full_run);
    Ok(kept.unwrap_or(UNIX_EPOCH.elapsed()?.as_secs()))
}

fn run() -> Result<bool, Box<dyn Error>> {
    let options = Options::parse(std::env::args().skip(1))?;
    let inputs = Inputs::read(Path::new("."))?;
    let (tenth, action, names) = (inputs.tenth(), options.action, &options.names);
    let suites = table::parse(table::TABLE, tenth)?;
    if let Some(name) = names
        .iter()
        .find(|name| !suites.iter().any(|s| is_named(s, name)))
    {
        return Err(format!("there is no tier or suite {name}\n{USAGE}").into());
    }
    let is_wanted = |suite: &Suite| names.iter().any(|name| is_named(suite, name));
    let wanted = table::with_needs(&suites, is_wanted);
    if action == Action::List {
        (wanted.iter()).for_each(|suite| println!("{:<24}{}", suite.name, suite.command));
        return Ok(true);
    }
    let record = Record::open(Path::new("build/test"))?;
    let seed = seed(
        &record,
        action == Action::Run && names.contains(&"full".into()),
    )?;
    let mut run = Run {
        commit: commit(),
        seed,
        inputs,
        record,
    };
    if action != Action::Report {
        println!(
            "== commit {}; the gate has tenth {tenth}; PGR_SEED={seed}",
            run.commit
        );
        let begun = Instant::now();
        let is_due = |suite: &Suite| {
            is_wanted(suite) && !(action == Action::Resume && run.has_passed(suite))
        };
        let due = table::with_needs(&suites, is_due);
        run.all(due)?;
        println!(
            "== this took {:.1} minutes",
            begun.elapsed().as_secs_f64() / 60.0
        );
    }
    Ok(report::print(
        &wanted,
        &run.record,
        |suite| run.inputs.of(suite, seed),
        options.expected_skips.as_deref(),
    ))
}

fn main() -> ExitCode {
    match run() {
        Ok(has_passed) => ExitCode::from(u8::from(!has_passed)),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}
