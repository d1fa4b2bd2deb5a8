//! The judge of `incidents.rs`, for tests that are shell scripts. It prints what the logs on its
//! command line have not declared, and fails if there is anything.

use std::path::PathBuf;
use std::process::ExitCode;
use support::incidents;

fn main() -> ExitCode {
    let mut exit = ExitCode::SUCCESS;
    for log in std::env::args_os().skip(1).map(PathBuf::from) {
        for line in incidents::undeclared(&incidents::read(&log), false) {
            println!("undeclared in {}: {line}", log.display());
            exit = ExitCode::FAILURE;
        }
    }
    exit
}
