//! What the default seeds of a part must come to: a file with one line for each seed.

use crate::away;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// With one of these variables, a seed makes another script or runs on another group.
const VARIATIONS: [&str; 2] = ["WITHOUT", "STEPS"];

pub struct Stored {
    path: PathBuf,
    /// The comment with which the file begins.
    heading: String,
    lines: BTreeMap<u64, String>,
    /// The seeds up to this one must have a line.
    last_seed: u64,
}

impl Stored {
    /// Reads a file of this folder, which has the seeds from 1 to `seeds`.
    pub fn read(file: &str, seeds: u64) -> Stored {
        let path = support::checkout().join("tests/random");
        let path = path.join(file);
        let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        let (heading, lines): (Vec<_>, Vec<_>) =
            (text.split_inclusive('\n')).partition(|line| line.starts_with('#'));
        let parse = |line: &str| {
            let (seed, text) = line.split_once(": ")?;
            Some((seed.parse().ok()?, text.trim_end().to_owned()))
        };
        let entry = |line| parse(line).unwrap_or_else(|| panic!("{path:?}: no seed in {line}"));
        let varies = VARIATIONS.iter().any(|v| std::env::var_os(v).is_some());
        Stored {
            heading: heading.concat(),
            lines: lines.into_iter().map(entry).collect(),
            last_seed: if away::is_on() && !varies { seeds } else { 0 },
            path,
        }
    }

    /// The line that binds a seed in this run, if any does.
    pub fn get(&self, seed: u64) -> Option<String> {
        let line = || self.lines.get(&seed).cloned();
        (self.covers(seed) && !is_update())
            .then(|| line().unwrap_or_else(|| panic!("{:?} lacks seed {seed}", self.path)))
    }

    /// With `UPDATE`, writes the line of a seed anew.
    pub fn update(&mut self, seed: u64, line: String) {
        if self.covers(seed) && is_update() {
            self.lines.insert(seed, line);
            let mut text = self.heading.clone();
            for (seed, line) in &self.lines {
                text += &format!("{seed}: {line}\n");
            }
            std::fs::write(&self.path, text).unwrap_or_else(|e| panic!("{:?}: {e}", self.path));
        }
    }

    fn covers(&self, seed: u64) -> bool {
        (1..=self.last_seed).contains(&seed)
    }
}

fn is_update() -> bool {
    std::env::var_os("UPDATE").is_some()
}
