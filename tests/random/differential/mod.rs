//! A differential test: a group whose members have a past must behave as one server without
//! replication.

pub mod coverage;
mod differences;
mod generator;
mod runner;
mod script;
mod servers;
mod shrink;
mod unlogged;
mod watchdog;

use crate::{Tap, comment, number, scripts};
use runner::Counts;
use script::Script;
use servers::Servers;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The defaults of the variables with these names.
const SEEDS: u64 = 3;
const STEPS: u64 = 150;
const SHRINK: u64 = 120;

/// Runs the seeds or the scripts that the environment names.
pub fn test(tap: &mut Tap) {
    let mut test = Test {
        reference: Servers::reference(),
        group: Servers::group(),
        shrunk: BTreeSet::new(),
    };
    if let Some(replayed) = scripts::replayed() {
        for (name, text) in replayed {
            test.run(
                tap,
                &name,
                Script::parse(&text),
                number("SHRINK").unwrap_or(0),
            );
        }
        return;
    }
    let without = std::env::var("WITHOUT").unwrap_or_default();
    let without: Vec<&str> = without.split_terminator(',').collect();
    let steps = number("STEPS").unwrap_or(STEPS) as usize;
    let (mut succeeded, mut others) = (0, 0);
    for seed in crate::seeds(SEEDS) {
        let generate = || generator::generate(&test.reference, seed, steps, &without);
        let Ok(script) = std::panic::catch_unwind(generate) else {
            let why = format!(
                "the server without replication failed:\n{}",
                test.reference.first().log_tail(40)
            );
            tap.fail(&format!("differential, seed {seed}"), &why);
            continue;
        };
        let counts = test.run(
            tap,
            &format!("seed {seed}"),
            script,
            number("SHRINK").unwrap_or(SHRINK),
        );
        succeeded += counts.succeeded;
        others += counts.failed + counts.refused;
    }
    assert!(succeeded >= others, "most statements fail or are refused");
}

struct Test {
    group: Servers,
    reference: Servers,
    /// The kinds of failures that were shrunk. A long run spends no time on them again.
    shrunk: BTreeSet<String>,
}

impl Test {
    /// Runs a script and reports it. A failure is shrunk for at most `seconds`.
    fn run(&mut self, tap: &mut Tap, name: &str, mut script: Script, seconds: u64) -> Counts {
        let run = |script: &Script, only| runner::run(&self.group, &self.reference, script, only);
        let failure = match run(&script, None) {
            Ok(
                counts @ Counts {
                    succeeded,
                    failed,
                    refused,
                },
            ) => {
                tap.pass(&format!(
                    "differential, {name} # statements: {succeeded} succeeded, {failed} failed alike, {refused} refused"
                ));
                return counts;
            }
            Err(failure) => failure,
        };
        let (phase, steps) = (failure.phase, failure.steps);
        tap.fail(
            &format!("differential, {name}"),
            &format!("{phase}, at step {steps}: {}", failure.fault),
        );
        script.0.truncate(steps);
        scripts::save("differential", name, &script);
        if seconds > 0 && self.shrunk.insert(failure.kind()) {
            let deadline = Instant::now() + Duration::from_secs(seconds);
            let (script, failure) =
                shrink::shrink(script, failure, deadline, |s| run(s, Some(phase)).err());
            let fault = failure.fault.lines().next().unwrap_or_default();
            comment(&format!("-- shrunk: {fault}\n{script}"));
            scripts::save("differential", &format!("{name} shrunk"), &script);
        }
        Counts::default()
    }
}
