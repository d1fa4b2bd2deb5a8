//! Sessions of different members that overlap must wait, fail and end as on one server.

mod differences;
mod ending;
mod generator;
mod judge;
mod oracle;
mod runner;
mod script;
mod servers;
mod site;
mod stage;
mod transactions;
pub mod waits;

use crate::stored::Stored;
use crate::{Tap, away, comment, number, scripts};
use ending::Ending;
use judge::{Judge, Trial};
use oracle::Turn;
use runner::{Failure, Terms, Verdict};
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
                None,
                number("SHRINK").unwrap_or(0),
            );
            test.findings.clear();
        }
        return;
    }
    let without = std::env::var("WITHOUT").unwrap_or_default();
    let without: Vec<&str> = without.split_terminator(',').collect();
    let mut stored = Stored::read("overlap/endings.txt", SEEDS);
    for seed in crate::seeds(SEEDS) {
        let script = generator::generate(&test.judge.servers().stock.0, seed, &without);
        let line = test.run(
            tap,
            &format!("seed {seed}"),
            script,
            stored.get(seed).as_deref(),
            number("SHRINK").unwrap_or(SHRINK),
        );
        if let Some(line) = line {
            stored.update(seed, line);
        }
        if !test.findings.is_empty() && std::env::var_os("KEEP_GOING").is_none() {
            return;
        }
    }
    if away::is_on() {
        tap.away_with_loans("overlap", test.judge.writes);
    }
    for (kind, names) in &test.findings {
        comment(&format!("{kind} ({})", names.join(", ")));
    }
    comment(&format!(
        "{} of {} scripts were compared to their end",
        test.compared, test.passed
    ));
    assert!(
        test.passed < SEEDS / 2 || test.compared * 2 > test.passed,
        "most scripts end early"
    );
}

#[derive(Default)]
struct Test {
    judge: Judge,
    /// The scripts of each kind of failure. Only the first one is shrunk.
    findings: BTreeMap<String, Vec<String>>,
    passed: u64,
    compared: u64,
}

impl Test {
    /// Runs a script and reports it. A failure is shrunk for at most `seconds`. If the script
    /// passes, this returns its line for `endings.txt`.
    fn run(
        &mut self,
        tap: &mut Tap,
        name: &str,
        mut script: Script,
        stored: Option<&str>,
        seconds: u64,
    ) -> Option<String> {
        let title = format!("overlap, {name}");
        let pace = Pace::CAREFUL;
        let Trial {
            record,
            verdict,
            has_broken_group,
        } = match self.judge.run(&script, Terms { stored, pace }) {
            Ok(trial) => trial,
            Err(fault) => {
                tap.fail(&title, &format!("the reference: {fault}\n{script}"));
                return None;
            }
        };
        let turns = &record.turns;
        let ending = match verdict {
            Verdict::Agrees(ending) => ending,
            Verdict::Differs(failure)
                if has_broken_group || self.judge.is_steady(&script, &record, &failure) =>
            {
                if let Some(count) = failure.turns {
                    script.steps = turns[..count].iter().map(|t| t.step.clone()).collect();
                }
                self.fail(tap, name, script, failure, seconds);
                return None;
            }
            Verdict::Differs(failure) => {
                comment(&failure.fault);
                Ending::Early {
                    step: failure.turns.unwrap_or(turns.len()),
                    rule: "one server varies",
                }
            }
        };
        if let Some(line) = stored.filter(|line| !ending.fits(line)) {
            tap.fail(&title, &format!("{ending}\nendings.txt has: {line}"));
            scripts::save("overlap", name, &script);
            return None;
        }
        self.passed += 1;
        self.compared += u64::from(ending == Ending::Complete);
        let waits = |t: &&Turn| t.statuses.get(&t.step.session) == Some(&Status::Waits);
        let (steps, waits) = (turns.len(), turns.iter().filter(waits).count());
        tap.pass(&format!("{title} # {steps} steps, {waits} wait; {ending}"));
        Some(ending.line(&record))
    }

    fn fail(&mut self, tap: &mut Tap, name: &str, script: Script, failure: Failure, seconds: u64) {
        let title = format!("overlap, {name}");
        let names = self.findings.entry(failure.kind().to_owned()).or_default();
        names.push(name.to_owned());
        if names.len() > 1 {
            return tap.fail(&title, &format!("like {}: {}", names[0], failure.fault));
        }
        tap.fail(&title, &failure.fault);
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
