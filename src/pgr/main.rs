//! `pgr`: a command-line tool for groups of patched PostgreSQL servers.

#![deny(clippy::print_stdout)]

#[macro_use]
mod console;

mod arguments;
mod commands;
mod config;
mod connect;
mod demo;
mod diagnostics;
mod drain;
mod environment;
mod health;
mod http;
mod inspection;
mod interrupt;
mod log;
mod members;
mod metrics;
mod moving;
mod new_member;
mod page;
mod patience;
mod peers;
mod report;
mod restart;
mod run;
mod sessions;
mod shrink;
mod status;
mod survey;
mod target;
mod wait;

use arguments::{Arguments, Command};
use clap::Parser;
use std::io::Write as _;
use std::process::ExitCode;

fn main() {
    let command = Arguments::try_parse().map(|arguments| arguments.command);
    let has_log = matches!(command, Ok(Command::Run(_)));
    let run = || match command {
        Ok(command) => commands::run(command),
        Err(mistake) if mistake.use_stderr() => mistake.exit(),
        Err(help) => {
            console::check(help.print());
            Ok(ExitCode::SUCCESS)
        }
    };
    let code = console::with_output(run).unwrap_or_else(|error| {
        match has_log {
            true => run::tell(&error.to_string()),
            // There is nobody to tell if this fails, too.
            false => _ = writeln!(std::io::stderr(), "pgr: {error}"),
        }
        ExitCode::FAILURE
    });
    console::exit(code)
}
