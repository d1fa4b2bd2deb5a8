//! Runs scripts, tells faults from the chance of the reference, and shrinks their scripts.

use super::oracle::Record;
use super::runner::{Failure, Terms, Verdict};
use super::script::Script;
use super::servers::Servers;
use super::stage::Pace;
use crate::away::Writes;
use crate::comment;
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
pub struct Judge {
    servers: Option<Servers>,
    /// Those of sessions that are not on the home, in all runs.
    pub writes: Writes,
}

impl Judge {
    pub fn servers(&mut self) -> &mut Servers {
        self.servers.get_or_insert_with(Servers::start)
    }

    /// Fails if the reference can't run the script.
    pub fn run(&mut self, script: &Script, terms: Terms) -> Checked<Trial> {
        let servers = self.servers.get_or_insert_with(Servers::start);
        let record = servers.record(script)?;
        let mut verdict = servers.follow(script, &record, terms, &mut self.writes);
        for _ in 0..crate::outage::MAX_VOID_RUNS {
            if verdict.as_ref().is_ok_and(|v| !terms.accepts(v))
                && let Some(line) = servers.outage.take()
            {
                comment(&format!("a run is void after an outage: {line}"));
                verdict = servers.follow(script, &record, terms, &mut self.writes);
            }
        }
        let has_broken_group = verdict.is_err();
        if has_broken_group {
            self.servers = None;
        }
        let verdict =
            verdict.unwrap_or_else(|fault| Verdict::Differs(Failure { fault, turns: None }));
        Ok(Trial {
            record,
            verdict,
            has_broken_group,
        })
    }

    /// Whether the reference always does the same, up to the failure. A run of it that fails shows
    /// no variation.
    pub fn is_steady(&mut self, script: &Script, record: &Record, failure: &Failure) -> bool {
        let is_same = |again: Record| match failure.turns {
            Some(count) => again.turns.get(..count) == record.turns.get(..count),
            None => again.turns == record.turns && again.state == record.state,
        };
        let repeats = |_| self.servers().record(script).ok().is_none_or(is_same);
        (0..REPEATS).all(repeats)
    }

    /// The shortest script found by the deadline that fails in the same way.
    pub fn shrink(
        &mut self,
        mut script: Script,
        mut failure: Failure,
        deadline: Instant,
    ) -> (Script, Failure) {
        let terms = Terms {
            stored: None,
            pace: Pace::BRISK,
        };
        let mut tried = vec![script.clone()];
        let mut attempt = |script: &mut Script, change: &dyn Fn(&mut Script)| {
            let mut new = script.clone();
            change(&mut new);
            new.sessions
                .retain(|name, _| new.steps.iter().any(|step| step.session == *name));
            if Instant::now() < deadline && !new.steps.is_empty() && !tried.contains(&new) {
                tried.push(new.clone());
                if let Ok(trial) = self.run(&new, terms)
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
