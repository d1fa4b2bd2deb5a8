//! A script: what the generator makes, the runner runs, and a failure prints.

use std::fmt;

/// A transaction, or an event in a member's past.
#[derive(Clone)]
pub struct Step {
    /// From 1.
    pub member: usize,
    /// The reference does not run this step.
    pub is_past: bool,
    /// Filled templates. The statements of a line belong together, so shrinking never parts them.
    pub lines: Vec<String>,
}

impl Step {
    pub fn mentions(&self, words: &[&str]) -> bool {
        (self.lines.iter()).any(|line| words.iter().any(|word| line.contains(word)))
    }
}

/// A line with one of these words may write rows.
pub const WRITES: &[&str] = &["INSERT", "UPDATE", "DELETE", "MERGE", "COPY", "TRUNCATE"];

#[derive(Clone, Default)]
pub struct Script(pub Vec<Step>);

impl Script {
    /// Reads a printed script, with or without the `# ` of TAP before each line.
    pub fn parse(text: &str) -> Script {
        let mut steps: Vec<Step> = Vec::new();
        for line in crate::scripts::lines(text) {
            match line.split_once(' ') {
                Some((kind @ ("on" | "past"), member)) => steps.push(Step {
                    member: member.parse().expect("the number of a member"),
                    is_past: kind == "past",
                    lines: Vec::new(),
                }),
                _ => {
                    let step = steps.last_mut().expect("`on N` or `past N` comes first");
                    step.lines.push(line.to_owned());
                }
            }
        }
        Script(steps)
    }

    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.0.iter().flat_map(|step| &step.lines)
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.0 {
            let kind = if step.is_past { "past" } else { "on" };
            writeln!(f, "{kind} {}", step.member)?;
            step.lines.iter().try_for_each(|l| writeln!(f, "    {l}"))?;
        }
        Ok(())
    }
}
