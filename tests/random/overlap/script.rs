//! A script: sessions, their objects, and the order of their statements.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The name of a session.
pub type Name = char;

#[derive(Clone, PartialEq)]
pub struct Place {
    /// From 1.
    pub member: usize,
    pub database: String,
}

#[derive(Clone, PartialEq)]
pub enum Action {
    Run(String),
    /// Runs under a `lock_timeout`.
    Impatient(String),
    /// Cancels the session's statement, if it waits.
    Cancel,
    /// Commits the first prepared transaction, by another connection to the session's member.
    Decide,
}

#[derive(Clone, PartialEq)]
pub struct Step {
    pub session: Name,
    pub action: Action,
}

impl Step {
    pub fn sql(&self) -> Option<&str> {
        match &self.action {
            Action::Run(sql) | Action::Impatient(sql) => Some(sql),
            Action::Cancel | Action::Decide => None,
        }
    }
}

#[derive(Clone, Default, PartialEq)]
pub struct Script {
    pub sessions: BTreeMap<Name, Place>,
    /// Runs in each database that has a session.
    pub setup: Vec<String>,
    pub steps: Vec<Step>,
}

impl Script {
    pub fn parse(text: &str) -> Script {
        let mut script = Script::default();
        for line in crate::scripts::lines(text) {
            script
                .add(line)
                .unwrap_or_else(|| panic!("not a line of a script: {line}"));
        }
        script
    }

    fn add(&mut self, line: &str) -> Option<()> {
        if let ["session", name, "on", member, "in", database] = Vec::from_iter(line.split(' '))[..]
        {
            let (member, database) = (member.parse().ok()?, database.to_owned());
            self.sessions
                .insert(name.parse().ok()?, Place { member, database });
        } else if let Some(sql) = line.strip_prefix("setup: ") {
            self.setup.push(sql.to_owned());
        } else {
            let (name, text) = line.split_once(": ")?;
            let session = name
                .parse()
                .ok()
                .filter(|n| self.sessions.contains_key(n))?;
            let action = match text.split_once(' ').unwrap_or((text, "")) {
                ("\\impatient", sql) => Action::Impatient(sql.to_owned()),
                ("\\cancel", _) => Action::Cancel,
                ("\\decide", _) => Action::Decide,
                _ => Action::Run(text.to_owned()),
            };
            self.steps.push(Step { session, action });
        }
        Some(())
    }

    pub fn databases(&self) -> BTreeSet<&str> {
        self.sessions.values().map(|p| &*p.database).collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.session)?;
        match &self.action {
            Action::Run(sql) => write!(f, "{sql}"),
            Action::Impatient(sql) => write!(f, "\\impatient {sql}"),
            Action::Cancel => write!(f, "\\cancel"),
            Action::Decide => write!(f, "\\decide"),
        }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, Place { member, database }) in &self.sessions {
            writeln!(f, "session {name} on {member} in {database}")?;
        }
        self.setup
            .iter()
            .try_for_each(|sql| writeln!(f, "setup: {sql}"))?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

/// A line of setup. The group then runs the script's writes and row locks under a loan of `t`.
pub const BORROWS: &str = "COMMENT ON TABLE t IS 'borrowed'";

/// A request in which `sql` follows three inserts that leave nothing behind but a loan.
pub fn under_loan(sql: &str, step: usize) -> String {
    format!(
        "DO $$BEGIN FOR i IN 1..3 LOOP INSERT INTO t (id, v) VALUES (1000 * {step} + i, 0); END LOOP;
        RAISE no_data_found; EXCEPTION WHEN OTHERS THEN END$$; {sql}"
    )
}
