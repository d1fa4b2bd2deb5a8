//! What a seed makes: objects, and the steps of two sessions.

use std::fmt;

/// The member that leads, and grants all locks and sequence values.
pub const HOME: usize = 1;
/// The member of the subject.
pub const AWAY: usize = 2;
pub const MEMBERS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The session whose statements watch their evaluation.
    Subject,
    Rival,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Subject => "subject",
            Role::Rival => "rival",
        }
    }
}

#[derive(Clone, PartialEq)]
pub enum Step {
    /// SQL, or a backslash command of `README.md`.
    Send(Role, String),
    OpenGate,
}

impl Step {
    /// What the step sends, if it is one of this role.
    pub fn text_of(&self, role: Role) -> Option<&str> {
        match self {
            Step::Send(sender, text) if *sender == role => Some(text),
            _ => None,
        }
    }
}

/// Where the subject may stop until the gate is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Nowhere,
    /// Between two statements of a routine.
    Between,
    /// In an expression or a trigger, while a statement has rows to come.
    Within,
}

#[derive(Clone)]
pub struct Script {
    pub setup: Vec<String>,
    /// The subject's settings. Shrinking keeps them, because they fix the order of scans.
    pub prelude: String,
    pub steps: Vec<Step>,
    pub rival_member: Option<usize>,
    pub stop: Stop,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Send(role, text) => write!(f, "{}: {text}", role.name()),
            Step::OpenGate => write!(f, "the gate opens"),
        }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(member) = self.rival_member {
            writeln!(f, "the rival is on member {member}")?;
        }
        for line in &self.setup {
            writeln!(f, "setup: {line}")?;
        }
        writeln!(f, "subject: {}", self.prelude)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}
