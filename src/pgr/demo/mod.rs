//! `pgr demo`: shows a group at work.

mod failover;
mod pgbench;

use crate::console::{print_report, programs, progress};
use local_group::{LocalGroup, Result, UpOptions, verify};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Creates three members, runs pgbench on all of them, kills the leader under load, and compares
/// them at the end.
pub fn run(seconds: u32, port: u16, dir: Option<PathBuf>) -> Result<ExitCode> {
    let keep = dir.is_some();
    let dir = dir
        .unwrap_or_else(|| std::env::temp_dir().join(format!("pgr-demo-{}", std::process::id())));
    let mut say = progress();
    let bin = programs()?;
    let mut options = UpOptions::new(bin.clone());
    options.port = port;
    options.pgbench_scale = Some(2);
    let made = LocalGroup::up(&dir, &options, &mut say);
    let outcome = made.and_then(|group| {
        pgbench::run(&group, seconds, &mut say)?;
        failover::run(&group, &mut say)?;
        say("comparing all members row by row");
        let report = verify::verify(&group, Duration::from_secs(60))?;
        Ok(print_report(&report))
    });
    if keep {
        outln!(
            "The members go on; `pgr status -D {0}`, `pgr down -D {0} --purge`.",
            dir.display()
        );
    } else if let Ok(group) = LocalGroup::open(&dir) {
        group.purge()?;
        let path = bin.display().to_string();
        let path = shlex::try_quote(&path).unwrap_or(path.as_str().into());
        outln!("\nThese commands start a group to play with, and say how to connect to it:\n");
        outln!("    export PATH={path}:$PATH\n    pgr up -D play --port 5501");
        outln!("\n`pgr down -D play --purge` removes that group again.");
    }
    outcome
}
