//! How far a script is compared, and what `endings.txt` demands of that.

use super::oracle::Record;
use std::fmt;

const OPEN: &str = "open from step ";

#[derive(Clone, Copy, PartialEq)]
pub enum Ending {
    Complete,
    /// The rule excuses a difference after this step. The steps that ran count, from 1.
    Early {
        step: usize,
        rule: &'static str,
    },
}

impl Ending {
    /// Whether the comparison came as far as this step.
    fn reaches(self, wanted: usize) -> bool {
        match self {
            Ending::Complete => true,
            Ending::Early { step, .. } => step >= wanted,
        }
    }

    /// The line for a seed that has ended so. If it has met a race, the next run may end otherwise.
    pub fn line(self, record: &Record) -> String {
        let mut steps = (1..).zip(&record.turns);
        match steps.find_map(|(step, turn)| Some((step, turn.race()?))) {
            Some((step, race)) if self.reaches(step) => format!("{OPEN}{step}: {race}"),
            _ => self.to_string(),
        }
    }

    /// Whether a seed with this line may end so.
    pub fn fits(self, line: &str) -> bool {
        let open_from = || line.strip_prefix(OPEN)?.split_once(':')?.0.parse().ok();
        open_from().map_or_else(|| self.to_string() == line, |step| self.reaches(step))
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ending::Complete => write!(f, "compared to its end"),
            Ending::Early { step, rule } => write!(f, "ends at step {step}: {rule}"),
        }
    }
}
