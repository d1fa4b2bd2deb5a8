//! `pgr`: a command-line tool for groups of patched PostgreSQL servers.

mod arguments;
mod commands;
mod connect;
mod console;
mod demo;
mod drain;
mod environment;
mod health;
mod http;
mod json;
mod log;
mod members;
mod metrics;
mod moving;
mod new_member;
mod page;
mod peers;
mod report;
mod run;
mod shrink;
mod status;
mod target;
mod wait;

use arguments::Arguments;
use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match commands::run(arguments.command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("pgr: {error}");
            ExitCode::FAILURE
        }
    }
}
