//! Tells faults from chance by replaying, and shrinks their scripts.

use super::oracle::Record;
use super::runner::{Failure, Verdict};
use super::script::Script;
use super::servers::Servers;
use super::stage::Pace;
use crate::members::Checked;
use crate::scripts::bisect;
use std::time::Instant;

/// How often the reference must repeat itself before a difference counts.
const REPEATS: usize = 4;

pub struct Trial {
    pub record: Record,
    pub verdict: Verdict,
    /// A crash, say. No chance excuses that.
    pub has_broken_group: bool,
}

#[derive(Default)]
pub struct Judge(Option<Servers>);

impl Judge {
    pub fn servers(&mut self) -> &mut Servers {
        self.0.get_or_insert_with(Servers::start)
    }

    /// Fails if the reference can't run the script.
    pub fn run(&mut self, script: &Script, pace: Pace) -> Checked<Trial> {
        let record = self.servers().record(script, pace)?;
        let verdict = self.servers().follow(script, &record, pace);
        let has_broken_group = verdict.is_err();
        if has_broken_group {
            self.0 = None;
        }
        let verdict =
            verdict.unwrap_or_else(|fault| Verdict::Differs(Failure { fault, turns: None }));
        Ok(Trial {
            record,
            verdict,
            has_broken_group,
        })
    }

    /// Whether the reference always does the same, up to the failure.
    pub fn is_steady(&mut self, script: &Script, record: &Record, failure: &Failure) -> bool {
        let is_same = |again: Record| match failure.turns {
            Some(count) => again.turns.get(..count) == record.turns.get(..count),
            None => again.turns == record.turns && again.state == record.state,
        };
        let repeats = |_| {
            self.servers()
                .record(script, Pace::BRISK)
                .is_ok_and(is_same)
        };
        (0..REPEATS).all(repeats)
    }

    /// The shortest script found by the deadline that fails in the same way.
    pub fn shrink(
        &mut self,
        mut script: Script,
        mut failure: Failure,
        deadline: Instant,
    ) -> (Script, Failure) {
        let mut tried = vec![script.clone()];
        let mut attempt = |script: &mut Script, change: &dyn Fn(&mut Script)| {
            let mut new = script.clone();
            change(&mut new);
            new.sessions
                .retain(|name, _| new.steps.iter().any(|step| step.session == *name));
            if Instant::now() < deadline && !new.steps.is_empty() && !tried.contains(&new) {
                tried.push(new.clone());
                if let Ok(trial) = self.run(&new, Pace::BRISK)
                    && let Verdict::Differs(found) = trial.verdict
                    && found.kind() == failure.kind()
                {
                    (*script, failure) = (new, found);
                }
            }
        };
        for name in script.sessions.clone().into_keys() {
            attempt(&mut script, &|s| {
                s.steps.retain(|step| step.session != name)
            });
        }
        loop {
            let before = script.steps.len();
            bisect(before, |range| {
                attempt(&mut script, &|s| drop(s.steps.drain(range.clone())));
                script.steps.len()
            });
            if script.steps.len() == before {
                break;
            }
        }
        for line in (0..script.setup.len()).rev() {
            attempt(&mut script, &|s| drop(s.setup.remove(line)));
        }
        (script, failure)
    }
}
