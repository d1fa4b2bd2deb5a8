//! Sessions of different members that overlap must wait, fail and end as on one server.

mod differences;
mod generator;
mod judge;
mod oracle;
mod runner;
mod script;
mod servers;
mod site;
mod stage;
mod waits;

use crate::{Tap, comment, number, scripts};
use judge::Judge;
use runner::{Failure, Verdict};
use script::Script;
use stage::{Pace, Status};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The defaults of the variables with these names.
const SEEDS: u64 = 60;
const SHRINK: u64 = 120;

/// Runs the seeds or the scripts that the environment names.
pub fn test(tap: &mut Tap) {
    let mut test = Test::default();
    if let Some(replayed) = scripts::replayed() {
        for (name, text) in replayed {
            test.run(
                tap,
                &name,
                Script::parse(&text),
                number("SHRINK").unwrap_or(0),
            );
            test.findings.clear();
        }
        return;
    }
    let without = std::env::var("WITHOUT").unwrap_or_default();
    let without: Vec<&str> = without.split_terminator(',').collect();
    for seed in crate::seeds(SEEDS) {
        let script = generator::generate(&test.judge.servers().stock.0, seed, &without);
        test.run(
            tap,
            &format!("seed {seed}"),
            script,
            number("SHRINK").unwrap_or(SHRINK),
        );
        if !test.findings.is_empty() && std::env::var_os("KEEP_GOING").is_none() {
            return;
        }
    }
    for (kind, names) in &test.findings {
        comment(&format!("{kind} ({})", names.join(", ")));
    }
    comment(&format!(
        "{} of {} scripts were compared to their end",
        test.compared, test.passed
    ));
    assert!(
        test.passed < SEEDS || test.compared * 2 > test.passed,
        "most scripts end early"
    );
}

#[derive(Default)]
struct Test {
    judge: Judge,
    /// The scripts of each kind of failure. Only the first one is confirmed and shrunk.
    findings: BTreeMap<String, Vec<String>>,
    passed: u64,
    compared: u64,
}

impl Test {
    /// Runs a script and reports it. A failure is shrunk for at most `seconds`.
    fn run(&mut self, tap: &mut Tap, name: &str, mut script: Script, seconds: u64) {
        let title = format!("overlap, {name}");
        let trial = self.judge.run(&script, Pace::BRISK);
        let mut trial = trial.or_else(|_| self.judge.run(&script, Pace::CAREFUL));
        let mut suspect = None;
        let note = loop {
            let this = match trial {
                Ok(this) => this,
                Err(fault) => {
                    return tap.fail(&title, &format!("the reference: {fault}\n{script}"));
                }
            };
            let turns = &this.record.turns;
            let failure = match this.verdict {
                Verdict::Same => {
                    self.compared += 1;
                    let waits = turns
                        .iter()
                        .filter(|t| t.statuses.get(&t.step.session) == Some(&Status::Waits));
                    break format!("{} steps, {} wait", turns.len(), waits.count());
                }
                Verdict::Excused(reason) => break format!("ends early: {reason}"),
                Verdict::Differs(failure) => failure,
            };
            let kind = failure.kind().to_owned();
            if let Some(names) = self.findings.get_mut(&kind) {
                names.push(name.to_owned());
                return tap.fail(&title, &format!("like {}: {}", names[0], failure.fault));
            }
            if !this.has_broken_group && suspect.is_none() {
                suspect = Some(failure);
                trial = self.judge.run(&script, Pace::CAREFUL);
                continue;
            }
            if !this.has_broken_group && !self.judge.is_steady(&script, &this.record, &failure) {
                break "ends early: one server varies".to_owned();
            }
            tap.fail(&title, &failure.fault);
            self.findings.insert(kind, vec![name.to_owned()]);
            if let Some(count) = failure.turns {
                script.steps = turns[..count].iter().map(|t| t.step.clone()).collect();
            }
            return self.report(name, script, failure, seconds);
        };
        self.passed += 1;
        tap.pass(&format!("{title} # {note}"));
        if let Some(suspect) = suspect {
            comment(&format!("not confirmed: {}", suspect.fault));
        }
    }

    fn report(&mut self, name: &str, script: Script, failure: Failure, seconds: u64) {
        scripts::save("overlap", name, &explained(&script, &failure));
        if seconds > 0 {
            let deadline = Instant::now() + Duration::from_secs(seconds);
            let (script, failure) = self.judge.shrink(script, failure, deadline);
            let text = explained(&script, &failure);
            comment(&text);
            scripts::save("overlap", &format!("{name} shrunk"), &text);
        }
    }
}

fn explained(script: &Script, failure: &Failure) -> String {
    format!("-- {}\n{script}", failure.fault.replace('\n', "\n-- "))
}
