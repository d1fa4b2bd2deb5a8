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

use crate::away::{self, Writes};
use crate::stored::Stored;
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
                None,
                number("SHRINK").unwrap_or(0),
            );
        }
        return;
    }
    let without = std::env::var("WITHOUT").unwrap_or_default();
    let without: Vec<&str> = without.split_terminator(',').collect();
    let steps = number("STEPS").unwrap_or(STEPS) as usize;
    let (mut succeeded, mut others) = (0, 0);
    let (mut stored, mut writes) = (
        Stored::read("differential/refusals.txt", SEEDS),
        Writes::default(),
    );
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
            stored.get(seed),
            number("SHRINK").unwrap_or(SHRINK),
        );
        let Some(counts) = counts else { continue };
        stored.update(seed, counts.refusals());
        writes.add(counts.writes);
        succeeded += counts.succeeded;
        others += counts.failed + counts.refused.values().sum::<usize>();
    }
    if away::is_on() {
        tap.away_with_loans("differential", writes);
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
    /// Runs a script and reports it. It must meet the `stored` refusals, if there are any. A
    /// failure is shrunk for at most `seconds`.
    fn run(
        &mut self,
        tap: &mut Tap,
        name: &str,
        mut script: Script,
        stored: Option<String>,
        seconds: u64,
    ) -> Option<Counts> {
        let run = |script: &Script, only| runner::run(&self.group, &self.reference, script, only);
        let title = format!("differential, {name}");
        let failure = match run(&script, None) {
            Ok(counts) => {
                let (succeeded, failed) = (counts.succeeded, counts.failed);
                let refusals = counts.refusals();
                if let Some(stored) = stored.filter(|stored| *stored != refusals) {
                    tap.fail(
                        &title,
                        &format!("refused: {refusals}\nrefusals.txt has: {stored}"),
                    );
                    scripts::save("differential", name, &script);
                } else {
                    tap.pass(&format!(
                        "{title} # statements: {succeeded} succeeded, {failed} failed alike; refused: {refusals}"
                    ));
                }
                return Some(counts);
            }
            Err(failure) => failure,
        };
        let (phase, steps) = (failure.phase, failure.steps);
        tap.fail(
            &title,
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
        None
    }
}
