//! One transaction on one session, and what may be said of its outcome.

use crate::level::Level;
use crate::recorder::Outcome;
use crate::reload;
use crate::sequence::{Sequence, Values};
use crate::session_state::SessionState;
use crate::wire::{Failure, Session, TRIPS_BEFORE_LOAN};
use crate::workload::{LENGTH, SEARCHES, Step};
use std::fmt::Debug;

/// Classes of SQLSTATEs that neither a conflict nor a fault explains: unsupported feature, invalid
/// data, violated constraint, unknown name, internal error.
const UNEXPECTED: [&str; 5] = ["0A", "22", "23", "42", "XX"];

/// One of so many appends borrows the table first.
const BORROWS_EVERY: u64 = 4;

/// A session, and what must hold for it beside the isolation level.
pub struct Client<'a> {
    session: Session,
    level: Level,
    state: SessionState,
    sequence: Sequence<'a>,
    /// The first that was found; others may follow from it.
    violation: Option<String>,
}

impl<'a> Client<'a> {
    /// For a session that has just begun.
    pub fn new(
        mut session: Session,
        level: Level,
        values: &'a Values,
    ) -> Result<Client<'a>, Failure> {
        Ok(Client {
            state: SessionState::new(&mut session)?,
            session,
            level,
            sequence: Sequence::new(values),
            violation: None,
        })
    }

    pub fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    /// Runs a transaction; false if the session is of no more use.
    pub fn transact(&mut self, steps: &[Step]) -> (Outcome, bool) {
        let (outcome, usable) = match self.body(steps) {
            Ok(reads) => self.commit(reads),
            // No COMMIT was sent, so there are no effects.
            Err(Failure::Refused(sqlstate)) => (Outcome::Aborted(sqlstate), self.roll_back()),
            Err(Failure::Ended(why) | Failure::Lost(why)) => (Outcome::Aborted(why), false),
        };
        self.report_unexpected(&outcome, steps);
        self.state.end(&outcome);
        let violation = self.sequence.end(&outcome);
        self.report(violation);
        (outcome, usable)
    }

    /// Reads lists in a transaction that takes one request. After a failure, its block may stay
    /// open.
    pub fn glance(&mut self, keys: &[u64]) -> Outcome {
        let sql = format!(
            "{} READ ONLY; SELECT coalesce((SELECT elements FROM list WHERE key = k), '{{}}') \
             FROM unnest(ARRAY{keys:?}) k; COMMIT",
            self.level.begin()
        );
        let outcome = match self.session.query(&sql) {
            Ok(answer) => {
                assert_eq!(answer.column.len(), keys.len());
                let lists = answer.column.iter().map(|text| Some(elements(text)));
                Outcome::Committed(lists.collect())
            }
            Err(Failure::Refused(why) | Failure::Ended(why) | Failure::Lost(why)) => {
                Outcome::Aborted(why)
            }
        };
        self.report_unexpected(&outcome, keys);
        outcome
    }

    fn report_unexpected(&mut self, outcome: &Outcome, tried: impl Debug) {
        if let Outcome::Aborted(why) | Outcome::Unknown(why) = outcome
            && UNEXPECTED.iter().any(|class| why.starts_with(class))
        {
            self.report(Some(format!("SQLSTATE {why} in {tried:?}")));
        }
    }

    fn body(&mut self, steps: &[Step]) -> Result<Vec<Option<Vec<u64>>>, Failure> {
        let only_reads = |step: &Step| matches!(step, Step::Read { locks: false, .. });
        let mode = match steps.len() {
            2 if steps.iter().all(only_reads) => " READ ONLY",
            4 if steps.iter().all(only_reads) => " READ ONLY DEFERRABLE",
            _ => "",
        };
        self.session
            .query(&format!("{}{mode}", self.level.begin()))?;
        let violation = self.state.check(&mut self.session)?;
        self.report(violation);
        steps.iter().map(|step| self.run(step)).collect()
    }

    fn report(&mut self, violation: Option<String>) {
        self.violation = self.violation.take().or(violation);
    }

    /// The list that was read.
    fn run(&mut self, step: &Step) -> Result<Option<Vec<u64>>, Failure> {
        let session = &mut self.session;
        match *step {
            Step::Read { key, locks, search } => {
                let search = SEARCHES[search].replace("$k", &key.to_string());
                let locks = if locks { " FOR UPDATE" } else { "" };
                let sql = format!("SELECT elements FROM {search}{locks}");
                // A list without row is empty.
                let row = session.query(&sql)?.column.into_iter().next();
                return Ok(Some(row.as_deref().map_or(Vec::new(), elements)));
            }
            Step::Append {
                key,
                element,
                upsert,
            } => append(session, key, element, upsert)?,
            Step::SessionState(action) => self.state.act(session, action)?,
            Step::Reload(action) => {
                let violation = reload::act(session, self.level, action)?;
                self.report(violation);
            }
            Step::Sequence(action) => {
                let violation = self.sequence.act(session, action)?;
                self.report(violation);
            }
        }
        Ok(None)
    }

    fn commit(&mut self, reads: Vec<Option<Vec<u64>>>) -> (Outcome, bool) {
        match self.session.query("COMMIT") {
            Ok(answer) if answer.tag == "COMMIT" => (Outcome::Committed(reads), true),
            Ok(answer) => (Outcome::Aborted(answer.tag), true),
            Err(Failure::Refused(sqlstate)) => {
                let outcome = match sqlstate.as_str() {
                    "PR002" => Outcome::CommittedStateLost(reads),
                    _ if says_unknown(&sqlstate) => Outcome::Unknown(sqlstate),
                    _ => Outcome::Aborted(sqlstate),
                };
                (outcome, self.roll_back())
            }
            // A session may end before the commit or after it.
            Err(Failure::Ended(why) | Failure::Lost(why)) => (Outcome::Unknown(why), false),
        }
    }

    /// After an error the block may still be open.
    fn roll_back(&mut self) -> bool {
        self.session.query("ROLLBACK").is_ok()
    }
}

/// Statements after which the rest of their request runs under a loan of the lists. Nobody reads
/// the rows that they add.
fn borrowing(key: u64, element: u64) -> String {
    let first = (key * LENGTH + element) * TRIPS_BEFORE_LOAN;
    let insert = |n| format!("INSERT INTO list VALUES (-{n}, '{{}}'); ");
    (first..first + TRIPS_BEFORE_LOAN).map(insert).collect()
}

fn append(session: &mut Session, key: u64, element: u64, upsert: bool) -> Result<(), Failure> {
    let update = format!("elements = list.elements || {element}");
    let mut first = match element.is_multiple_of(BORROWS_EVERY) {
        true => borrowing(key, element),
        false => String::new(),
    };
    if !upsert {
        let first = std::mem::take(&mut first);
        let sql = format!("{first}UPDATE list SET {update} WHERE key = {key}");
        if session.query(&sql)?.tag != "UPDATE 0" {
            return Ok(());
        }
    }
    let sql = format!(
        "{first}INSERT INTO list VALUES ({key}, '{{{element}}}') ON CONFLICT (key) DO UPDATE SET {update}"
    );
    session.query(&sql).map(drop)
}

fn elements(text: &str) -> Vec<u64> {
    let inner = text.trim_start_matches('{').trim_end_matches('}');
    inner
        .split(',')
        .filter(|e| !e.is_empty())
        .map(|e| e.parse().expect("an array of integers"))
        .collect()
}

/// Class 08, and what the server says when it can't wait for the outcome.
fn says_unknown(sqlstate: &str) -> bool {
    sqlstate.starts_with("08") || sqlstate == "PR003"
}
