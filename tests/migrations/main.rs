//! Deployments on a running group: tools that migrate a schema, on three members at once, and loads
//! and restores. What they make is what they make on one server. See README.md.

mod loads;
mod roles;
mod tools;

use local_group::Server;
use std::fmt::Display;
use std::process::ExitCode;
use std::time::Instant;
use support::installed::Installed;
use support::{TIMEOUT, TestGroup, group_with, options};
use tools::TOOLS;

/// A database of the first member that is not replicated: there the server is an ordinary one.
const SINGLE: &str = "own";

fn main() -> ExitCode {
    let mut options = options(3);
    options.configuration += "log_line_prefix = '%m [%p] %e '\n";
    let group = group_with("migrations", options, "");
    group.local_database(1);

    let mut report = Report::default();
    let installed = Installed::find();
    for tool in &TOOLS {
        match tool.command(&installed) {
            Some(_) => report.add(tool.name, || tool.deploy(&group, &installed)),
            None => report.skip(tool.name, "it is not installed"),
        }
    }
    report.add("pg_restore", || loads::restore(&group));
    report.add("pgbench", || loads::pgbench(&group));
    report.add("roles", || roles::of_one_member(&group));
    report.run("members", || {
        internal_errors(&group)?;
        Ok::<_, String>(format!("{} rows are identical", group.assert_identical()))
    });
    ExitCode::from(u8::from(report.failed > 0))
}

/// Speaks TAP.
#[derive(Default)]
struct Report {
    tests: usize,
    failed: usize,
}

impl Report {
    /// Runs a test if the command line names it, or none.
    fn add<T: Display>(&mut self, name: &str, test: impl FnOnce() -> Result<T, String>) {
        let mut only = std::env::args().skip(1).peekable();
        if only.peek().is_none() || only.any(|o| o == name) {
            self.run(name, test);
        }
    }

    fn skip(&mut self, name: &str, reason: &str) {
        self.tests += 1;
        println!("ok {} - {name} # SKIP {reason}", self.tests);
    }

    fn run<T: Display>(&mut self, name: &str, test: impl FnOnce() -> Result<T, String>) {
        let start = Instant::now();
        self.tests += 1;
        match test() {
            Ok(comment) => {
                let seconds = start.elapsed().as_secs_f32();
                println!("ok {} - {name} # {seconds:.1} s, {comment}", self.tests);
            }
            Err(wrong) => {
                self.failed += 1;
                let wrong = wrong.replace('\n', "\n# ");
                println!("not ok {} - {name}\n# {wrong}", self.tests);
            }
        }
    }
}

fn execute(server: &Server, database: &str, sql: &str) -> Result<(), String> {
    let done = server.execute(database, "preparing", sql);
    done.map_err(|e| e.to_string())
}

fn in_step(group: &TestGroup) -> Result<(), String> {
    let gid = group.wait_in_step(TIMEOUT);
    gid.map(drop).map_err(|e| e.to_string())
}

/// Whether a schema is the same on the group as on the one server. The group's is read on its last
/// member.
fn same_schema(group: &TestGroup, schema: &str, what: &[&str]) -> Result<(), String> {
    in_step(group)?;
    let dump = |number: usize, database: &str| {
        let server = group.member(number).expect("member");
        let url = server.url(database);
        let mut arguments = vec!["--restrict-key=same", "--schema", schema, "--dbname", &url];
        arguments.extend(what);
        let dump = server.run("reading a schema", "pg_dump", &arguments);
        dump.map_err(|e| e.to_string())
    };
    let (ours, single) = (dump(3, &group.database)?, dump(1, SINGLE)?);
    let differs = |(a, b): &(&str, &str)| a != b;
    match ours.lines().zip(single.lines()).find(differs) {
        Some((ours, single)) => Err(format!("the group has\n{ours}\none server has\n{single}")),
        None if ours.len() != single.len() => Err(format!("a part of {schema} is missing")),
        None => Ok(()),
    }
}

/// SQLSTATEs of class XX in the logs, which no client should see, however it is told to start
/// again.
fn internal_errors(group: &TestGroup) -> Result<(), String> {
    let logs = group.running().map(|server| {
        let log = std::fs::read(&server.log).expect("the server's log");
        String::from_utf8_lossy(&log).into_owned()
    });
    let found: Vec<String> = logs
        .flat_map(|log| log.lines().map(str::to_owned).collect::<Vec<_>>())
        .filter(|line| line.contains("] XX"))
        .collect();
    match found.is_empty() {
        true => Ok(()),
        false => Err(found.join("\n")),
    }
}
