//! Statements that watch their own evaluation must do the same away from their locks as on one
//! server. See `README.md`.

mod accepted;
mod client;
mod difference;
mod gate;
mod generator;
mod grammar;
mod judge;
mod script;
mod site;
mod stage;

use crate::members::Checked;
use crate::{COMMAND, Tap, comment, number, show};
use client::Reply;
use judge::Judge;
use script::Script;
use stage::{Record, Status};
use std::time::{Duration, Instant};
use support::rng::Rng;

/// The defaults of the variables with these names.
const SEEDS: u64 = 240;
const SHRINK: u64 = 60;
/// From so many scripts on, a run must have met each situation that [`Tally`] counts.
const SAMPLE: u64 = 100;

/// After this time, a statement that neither ends nor waits hangs.
fn timeout() -> Duration {
    number("TIMEOUT").map_or(support::TIMEOUT, Duration::from_secs)
}

/// Runs the seeds that the environment names.
pub fn test(tap: &mut Tap) {
    let (mut judge, mut tally) = (Judge::default(), Tally::default());
    let failed_before = tap.failed;
    for seed in crate::seeds(SEEDS) {
        let title = format!("evaluation, seed {seed}");
        match run(&mut judge, seed) {
            Ok(record) => {
                tally.add(&record);
                tap.pass(&format!("{title} # {} round trips", record.trips));
            }
            Err(fault) => {
                tap.fail(&title, &fault);
                comment(&format!("-- SEED={seed} {COMMAND} evaluation"));
                if std::env::var_os("KEEP_GOING").is_none() {
                    return;
                }
            }
        }
    }
    tally.check();
    if tap.failed == failed_before {
        judge.assert_healthy();
        if tally.scripts >= SAMPLE {
            assert!(judge.loan_uses() > 0, "no loan was used");
        }
    }
}

fn run(judge: &mut Judge, seed: u64) -> Checked<Record> {
    let (mut script, expected) = draw(judge, seed)?;
    for line in &script.setup {
        show(&format!("setup: {line}"));
    }
    for turn in &expected.turns {
        show(&difference::describe(turn));
    }
    judge.compare(&script, &expected).map_err(|mut fault| {
        let seconds = Duration::from_secs(number("SHRINK").unwrap_or(SHRINK));
        judge.shrink(&mut script, &mut fault, Instant::now() + seconds);
        format!("{fault}\n\n{script}")
    })
}

/// The first script of a seed that has only one right outcome, and that outcome.
fn draw(judge: &mut Judge, seed: u64) -> Checked<(Script, Record)> {
    let mut rng = Rng::new(seed);
    loop {
        let script = generator::generate(&mut rng);
        match judge.expect(&script) {
            Ok(Some(record)) => return Ok((script, record)),
            Ok(None) => {}
            Err(fault) => {
                *judge = Judge::default();
                return Err(format!("the reference: {fault}\n\n{script}"));
            }
        }
    }
}

/// Counts the scripts that have passed, so that a run can't pass without testing anything.
#[derive(Default)]
struct Tally {
    scripts: u64,
    with_trips: u64,
    with_wait: u64,
    with_stop: u64,
    with_error: u64,
}

impl Tally {
    fn add(&mut self, record: &Record) {
        // The last two turns are the epilogue, where `currval` may fail.
        let turns = &record.turns[..record.turns.len() - stage::EPILOGUE.len()];
        let has = |is_wanted: fn(&Status) -> bool| {
            let mut statuses = turns.iter().flat_map(|turn| turn.statuses.values());
            u64::from(statuses.any(is_wanted))
        };
        self.scripts += 1;
        self.with_trips += u64::from(record.trips > 0);
        self.with_wait += has(|status| *status == Status::Waits);
        self.with_stop += has(|status| *status == Status::AtGate);
        self.with_error += has(|status| match status {
            Status::Answered(replies) => matches!(replies.last(), Some(Reply::Error(..))),
            _ => false,
        });
    }

    fn check(&self) {
        comment(&format!(
            "{} scripts: {} with round trips, {} with a wait, {} at the gate, {} with an error",
            self.scripts, self.with_trips, self.with_wait, self.with_stop, self.with_error
        ));
        if self.scripts >= SAMPLE {
            let half = self.scripts / 2;
            assert!(self.with_trips > half, "the subject is at its locks");
            assert!(self.with_error < half, "most scripts fail on one server");
            assert!(self.with_wait > 0, "no session has waited");
            assert!(self.with_stop > 0, "no statement has come to the gate");
        }
    }
}
