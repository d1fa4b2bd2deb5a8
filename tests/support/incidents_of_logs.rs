//! The judge of `incidents.rs`, for tests that are shell scripts. It prints what the logs on its
//! command line have not declared, and fails if there is anything.
//!
//! The servers of such tests may write over a line that is appended to their log. So the
//! declarations for `NAME` are the words of `NAME.declared`.

use local_group::server::alive;
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use support::incidents::{self, DECLARES};

fn undeclared(log: &Path) -> Vec<String> {
    // The process is looked for first: one that ends in order has said so by then.
    let postmaster = incidents::last_postmaster(&incidents::read(log));
    let is_dead = postmaster.is_some_and(|pid| !alive(Pid::from_raw(pid.cast_signed())));
    let mut text = incidents::read(log);
    let is_gone = is_dead && incidents::last_postmaster(&text) == postmaster;
    for word in incidents::read(&log.with_added_extension("declared")).split_whitespace() {
        text += &format!("\n{DECLARES}{word}");
    }
    incidents::undeclared(&text, is_gone)
}

fn main() -> ExitCode {
    let mut exit = ExitCode::SUCCESS;
    let logs = Vec::from_iter(std::env::args_os().skip(1).map(PathBuf::from));
    let has_server = |log: &PathBuf| incidents::last_postmaster(&incidents::read(log)).is_some();
    if !logs.iter().any(has_server) || !logs.iter().all(|log| log.is_file()) {
        println!("there is nothing to judge in some of these: {logs:?}");
        exit = ExitCode::FAILURE;
    }
    for log in logs {
        for line in undeclared(&log) {
            println!("undeclared in {}: {line}", log.display());
            exit = ExitCode::FAILURE;
        }
    }
    exit
}
