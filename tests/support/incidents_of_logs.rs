//! The judge of `incidents.rs`, for tests that are shell scripts. It prints what the logs on its
//! command line have not declared, and fails if there is anything.

use std::path::PathBuf;
use std::process::ExitCode;
use support::incidents;

fn main() -> ExitCode {
    let mut exit = ExitCode::SUCCESS;
    let logs = Vec::from_iter(std::env::args_os().skip(1).map(PathBuf::from));
    if logs.is_empty() || !logs.iter().all(|log| log.is_file()) {
        println!("there is nothing to judge in some of these: {logs:?}");
        exit = ExitCode::FAILURE;
    }
    for log in logs {
        for line in incidents::undeclared(&incidents::read(&log), false) {
            println!("undeclared in {}: {line}", log.display());
            exit = ExitCode::FAILURE;
        }
    }
    exit
}
