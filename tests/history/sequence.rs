//! A sequence that is restarted while others take values of it. No value may come twice. Starts are
//! far apart, so a value tells which restart it follows.

use crate::recorder::Outcome;
use crate::wire::{Failure, Session, TRIPS_BEFORE_LOAN};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

pub const SCHEMA: &str = "CREATE SEQUENCE numbers;";
/// Where a history begins.
pub const RESET: &str = "ALTER SEQUENCE numbers RESTART;";

/// What a step does before it takes a value. Restarts are numbered from 1.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Next,
    NextUnderLoan,
    /// By ALTER SEQUENCE, which a rollback undoes.
    Restart(u64),
    /// By setval, which takes effect at once and for good.
    SetValue(u64),
}

/// The values that all clients were given.
#[derive(Default)]
pub struct Values(Mutex<Given>);

#[derive(Default)]
struct Given {
    values: BTreeSet<u64>,
    /// Restarts that were rolled back.
    undone: BTreeSet<u64>,
}

/// One session's use of the sequence.
pub struct Sequence<'a> {
    all: &'a Values,
    /// Restarts by the open transaction.
    restarts: Vec<u64>,
    /// Values that follow them, which nobody else may see before COMMIT.
    private: Vec<u64>,
}

impl Values {
    fn lock(&self) -> MutexGuard<'_, Given> {
        self.0.lock().expect("no client panics with it")
    }
}

impl Given {
    /// Returns a violation, as the other methods here do.
    fn add(&mut self, value: u64) -> Option<String> {
        if self.undone.contains(&restart_of(value)) {
            return Some(format!(
                "nextval gave {value}, after a RESTART that was rolled back"
            ));
        }
        let is_new = self.values.insert(value);
        (!is_new).then(|| format!("nextval gave {value} a second time"))
    }

    fn undo(&mut self, restart: u64) -> Option<String> {
        self.undone.insert(restart);
        let mut seen = self.values.range(start(restart)..start(restart + 1));
        seen.next()
            .map(|value| format!("nextval gave {value}, before its RESTART was rolled back"))
    }
}

impl<'a> Sequence<'a> {
    pub fn new(all: &'a Values) -> Sequence<'a> {
        Sequence {
            all,
            restarts: Vec::new(),
            private: Vec::new(),
        }
    }

    pub fn act(
        &mut self,
        session: &mut Session,
        action: Action,
    ) -> Result<Option<String>, Failure> {
        match action {
            Action::Next => {}
            Action::NextUnderLoan => {
                let sql = "SELECT nextval('numbers');".repeat(2 * TRIPS_BEFORE_LOAN as usize);
                let mut values = session.query(&sql)?.column.into_iter();
                return Ok(
                    values.find_map(|value| self.take(action, value.parse().expect("a number")))
                );
            }
            Action::Restart(n) => {
                let first = start(n);
                session.query(&format!("ALTER SEQUENCE numbers RESTART WITH {first}"))?;
                self.restarts.push(n);
            }
            Action::SetValue(n) => {
                session.query(&format!("SELECT setval('numbers', {})", start(n)))?;
            }
        }
        let next = session.query("SELECT nextval('numbers')")?;
        let value = next.column[0].parse().expect("a number");
        Ok(self.take(action, value))
    }

    fn take(&mut self, action: Action, value: u64) -> Option<String> {
        if let Action::Restart(n) = action
            && value != start(n)
        {
            return Some(format!("nextval gave {value} after RESTART {}", start(n)));
        }
        if self.restarts.contains(&restart_of(value)) {
            self.private.push(value);
            None
        } else {
            self.all.lock().add(value)
        }
    }

    /// The transaction is over.
    pub fn end(&mut self, outcome: &Outcome) -> Option<String> {
        let mut given = self.all.lock();
        let restarts = std::mem::take(&mut self.restarts);
        let private = std::mem::take(&mut self.private);
        if let Outcome::Aborted(_) = outcome {
            restarts.into_iter().find_map(|n| given.undo(n))
        } else {
            private.into_iter().find_map(|value| given.add(value))
        }
    }
}

const fn start(restart: u64) -> u64 {
    restart << 32
}

const fn restart_of(value: u64) -> u64 {
    value >> 32
}

#[test]
fn no_value_comes_twice() {
    let values = Values::default();
    let (mut one, mut other) = (Sequence::new(&values), Sequence::new(&values));
    assert_eq!(one.take(Action::Next, 7), None);
    assert_eq!(other.take(Action::Next, 8), None);
    assert!(other.take(Action::Next, 7).is_some());

    one.restarts.push(1);
    assert_eq!(one.take(Action::Restart(1), start(1)), None);
    assert_eq!(one.end(&Outcome::Committed(Vec::new())), None);
    assert!(other.take(Action::Next, start(1)).is_some());
}

#[test]
fn a_restart_is_part_of_its_transaction() {
    let aborted = Outcome::Aborted("40001".into());
    let values = Values::default();
    let (mut one, mut other) = (Sequence::new(&values), Sequence::new(&values));
    assert!(one.take(Action::Restart(1), 9).is_some(), "no effect");

    one.restarts.push(2);
    assert_eq!(one.take(Action::Restart(2), start(2)), None);
    assert_eq!(one.end(&aborted), None);
    assert!(other.take(Action::Next, start(2) + 1).is_some(), "kept");

    one.restarts.push(3);
    assert_eq!(other.take(Action::Next, start(3) + 1), None);
    assert!(one.end(&aborted).is_some(), "seen too early");
}
