//! Shrinks a failing script by delta debugging. Each attempt costs a run, so names guide the first
//! ones.

use super::runner::Failure;
use super::script::Script;
use crate::members::template::FIRST_NUMBER;
use std::collections::BTreeSet;
use std::time::Instant;

struct Shrinker<F> {
    script: Script,
    failure: Failure,
    run: F,
    deadline: Instant,
    tried: BTreeSet<String>,
}

/// Returns the shortest script found by the deadline that fails in the same way, and its failure.
pub fn shrink(
    mut script: Script,
    failure: Failure,
    deadline: Instant,
    run: impl FnMut(&Script) -> Option<Failure>,
) -> (Script, Failure) {
    script.0.truncate(failure.steps);
    let mut shrinker = Shrinker {
        script,
        failure,
        run,
        deadline,
        tried: BTreeSet::new(),
    };
    shrinker.slice();
    loop {
        let before = shrinker.script.lines().count();
        shrinker.bisect(|script| script.0.len(), |at| at.step);
        shrinker.bisect(|script| script.lines().count(), |at| at.line);
        if shrinker.script.lines().count() == before {
            break;
        }
    }
    for step in (0..shrinker.script.0.len()).rev() {
        let mut script = shrinker.script.clone();
        if let Some(step) = script.0.get_mut(step).filter(|s| s.lines.len() == 3) {
            step.lines.retain(|line| !is_boundary(line));
            shrinker.attempt(script);
        }
    }
    (shrinker.script, shrinker.failure)
}

/// Where a line is. Both numbers count from the beginning of the script.
struct Position {
    step: usize,
    line: usize,
}

impl<F: FnMut(&Script) -> Option<Failure>> Shrinker<F> {
    /// Tries the last step alone, and then with the lines about the objects that it or the fault
    /// names.
    fn slice(&mut self) {
        let script = self.script.clone();
        let Some(last) = script.0.last() else { return };
        let suspects = format!("{} {:.300}", last.lines.join(" "), self.failure.fault);
        let mut wanted = BTreeSet::new();
        for _ in 0..3 {
            let is_related = |line: &str| names(line).any(|name| wanted.contains(name));
            if self.attempt(filter(&script, |at, line| {
                at.step + 1 == script.0.len() || is_related(line)
            })) {
                return;
            }
            let more: Vec<&str> = script
                .lines()
                .filter(|l| is_related(l))
                .flat_map(|l| names(l))
                .collect();
            wanted.extend(more.into_iter().chain(names(&suspects)));
        }
    }

    /// Removes ever smaller ranges of steps or lines, from the end to the beginning.
    fn bisect(&mut self, length: fn(&Script) -> usize, index: fn(&Position) -> usize) {
        crate::scripts::bisect(length(&self.script), |range| {
            self.attempt(filter(&self.script, |at, _| !range.contains(&index(at))));
            length(&self.script)
        });
    }

    fn attempt(&mut self, mut script: Script) -> bool {
        let is_shorter = (1..self.script.lines().count()).contains(&script.lines().count());
        if !is_shorter || Instant::now() >= self.deadline || !self.tried.insert(script.to_string())
        {
            return false;
        }
        let Some(failure) = (self.run)(&script).filter(|f| f.kind() == self.failure.kind()) else {
            return false;
        };
        script.0.truncate(failure.steps);
        (self.script, self.failure) = (script, failure);
        true
    }
}

/// Keeps the chosen lines in their blocks, except those that name an object whose creation is gone.
fn filter(script: &Script, keeps: impl Fn(&Position, &str) -> bool) -> Script {
    let (mut seen, mut gone) = (BTreeSet::new(), BTreeSet::new());
    let mut at = Position { step: 0, line: 0 };
    let mut result = script.clone();
    for step in &mut result.0 {
        step.lines.retain(|line| {
            let stays =
                is_boundary(line) || keeps(&at, line) && !names(line).any(|n| gone.contains(n));
            for name in names(line).filter(|name| number(name) >= Some(FIRST_NUMBER)) {
                if seen.insert(name.to_owned()) && !stays {
                    gone.insert(name.to_owned());
                }
            }
            at.line += 1;
            stays
        });
        at.step += 1;
    }
    result
        .0
        .retain(|step| !step.lines.iter().all(|line| is_boundary(line)));
    result
}

fn is_boundary(line: &str) -> bool {
    super::generator::BEGINS.contains(&line) || ["COMMIT", "ROLLBACK"].contains(&line)
}

/// The names of objects in a text: one or two letters, and a number.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| number(word).is_some())
}

fn number(name: &str) -> Option<u64> {
    let digits = name.trim_start_matches(|c: char| c.is_ascii_lowercase());
    digits
        .parse()
        .ok()
        .filter(|_| (1..=2).contains(&(name.len() - digits.len())))
}
