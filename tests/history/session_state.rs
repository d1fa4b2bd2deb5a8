//! A setting, a temporary table and advisory locks of a session. They must be what the outcomes of
//! its transactions say.

use crate::recorder::Outcome;
use crate::wire::{Failure, Session};
use std::collections::BTreeSet;
use std::fmt;

const OPENING: &str = "SET history.setting = 0; CREATE TEMP TABLE temporary (n int8)";

/// The state as [`State`] prints it. It has all advisory locks of the session, so one that outlives
/// its transaction is found.
const READ: &str = "SELECT format('setting %s, rows %s, locks %s', current_setting('history.setting'), \
    (SELECT coalesce(array_agg(n ORDER BY n), '{}') FROM temporary), \
    (SELECT coalesce(array_agg(objid ORDER BY objid), '{}') FROM pg_locks \
     WHERE locktype = 'advisory' AND pid = pg_backend_pid()))";

/// Transaction-level locks have numbers from here on.
const TRANSACTION_LOCKS: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Set(u64),
    SetConfig(u64),
    /// Until the transaction ends.
    SetLocal(u64),
    SetConfigLocal(u64),
    Insert(u64),
    Truncate,
    /// Drops the temporary table and makes another one, with one row.
    Recreate(u64),
    /// Takes a session-level lock if it is free, or releases it. A rollback does not undo that.
    ToggleLock(u64),
    /// Until the transaction ends.
    LockLocal(u64),
}

#[derive(Clone, Debug, Default)]
struct State {
    setting: u64,
    rows: BTreeSet<u64>,
    locks: BTreeSet<u64>,
}

impl State {
    fn toggle(&mut self, lock: u64) {
        if !self.locks.remove(&lock) {
            self.locks.insert(lock);
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let array = |numbers: &BTreeSet<u64>| {
            let numbers: Vec<_> = numbers.iter().map(u64::to_string).collect();
            format!("{{{}}}", numbers.join(","))
        };
        let (rows, locks) = (array(&self.rows), array(&self.locks));
        write!(f, "setting {}, rows {rows}, locks {locks}", self.setting)
    }
}

/// What the state should be.
#[derive(Default)]
pub struct SessionState {
    /// When no transaction is open, or when the open one is rolled back.
    current: State,
    /// When the open transaction commits.
    next: State,
    /// A lock that a failed statement may have toggled.
    unsure: Option<u64>,
    /// Nothing has changed it since the last check.
    is_checked: bool,
}

impl SessionState {
    pub fn new(session: &mut Session) -> Result<SessionState, Failure> {
        session.query(OPENING)?;
        Ok(SessionState::default())
    }

    /// Reads the state at the begin of a transaction, unless nothing has changed it. Returns a
    /// violation.
    pub fn check(&mut self, session: &mut Session) -> Result<Option<String>, Failure> {
        let mut violation = None;
        if !self.is_checked {
            let found = session.query(READ)?.column.concat();
            violation = self.compare(&found);
            self.is_checked = true;
        }
        self.next = self.current.clone();
        Ok(violation)
    }

    fn compare(&mut self, found: &str) -> Option<String> {
        if let Some(lock) = self.unsure.take() {
            let mut toggled = self.current.clone();
            toggled.toggle(lock);
            if toggled.to_string() == found {
                self.current = toggled;
            }
        }
        let expected = self.current.to_string();
        (expected != found)
            .then(|| format!("the session has \"{found}\" and should have \"{expected}\""))
    }

    pub fn act(&mut self, session: &mut Session, action: Action) -> Result<(), Failure> {
        self.is_checked = false;
        let sql = match action {
            Action::Set(n) => format!("SET history.setting = {n}"),
            Action::SetLocal(n) => format!("SET LOCAL history.setting = {n}"),
            Action::SetConfig(n) => format!("SELECT set_config('history.setting', '{n}', false)"),
            Action::SetConfigLocal(n) => {
                format!("SELECT set_config('history.setting', '{n}', true)")
            }
            Action::Insert(n) => format!("INSERT INTO temporary VALUES ({n})"),
            Action::Truncate => "TRUNCATE temporary".into(),
            Action::Recreate(n) => {
                format!(
                    "DROP TABLE temporary; CREATE TEMP TABLE temporary AS SELECT {n}::int8 AS n"
                )
            }
            Action::ToggleLock(n) if self.next.locks.contains(&n) => {
                format!("SELECT pg_advisory_unlock({n})")
            }
            Action::ToggleLock(n) => format!("SELECT pg_try_advisory_lock({n})"),
            Action::LockLocal(n) => {
                format!("SELECT pg_advisory_xact_lock({})", TRANSACTION_LOCKS + n)
            }
        };
        if let Action::ToggleLock(n) = action {
            self.unsure = Some(n);
        }
        let answer = session.query(&sql)?;
        self.done(action, answer.column == ["t"]);
        Ok(())
    }

    /// A statement has succeeded. `toggled` is what it returned for a session-level lock.
    fn done(&mut self, action: Action, toggled: bool) {
        match action {
            Action::Set(n) | Action::SetConfig(n) => self.next.setting = n,
            Action::SetLocal(_) | Action::SetConfigLocal(_) | Action::LockLocal(_) => {}
            Action::Insert(n) => drop(self.next.rows.insert(n)),
            Action::Truncate => self.next.rows.clear(),
            Action::Recreate(n) => self.next.rows = [n].into(),
            Action::ToggleLock(n) => {
                self.unsure = None;
                if toggled {
                    self.current.toggle(n);
                    self.next.toggle(n);
                }
            }
        }
    }

    /// The transaction is over. Unless COMMIT succeeds, the state is as before, even if the
    /// replicated changes are committed.
    pub fn end(&mut self, outcome: &Outcome) {
        if let Outcome::Committed(_) = outcome {
            self.current = self.next.clone();
        }
    }
}

#[test]
fn a_session_must_have_what_it_was_told() {
    let after = |outcome: Outcome, found: &str| {
        let mut state = SessionState::default();
        state.done(Action::Set(1), false);
        state.done(Action::SetLocal(2), false);
        state.done(Action::Insert(3), false);
        state.done(Action::ToggleLock(4), true);
        state.done(Action::ToggleLock(5), false);
        state.end(&outcome);
        state.compare(found).is_none()
    };
    let all = "setting 1, rows {3}, locks {4}";
    let lock = "setting 0, rows {}, locks {4}";
    assert!(after(Outcome::Committed(Vec::new()), all));
    assert!(!after(Outcome::Committed(Vec::new()), lock));
    let failures = [
        Outcome::Aborted("40001".into()),
        Outcome::Unknown("PR003".into()),
        Outcome::CommittedStateLost(Vec::new()),
    ];
    for outcome in failures {
        assert!(!after(outcome, all));
    }
    assert!(after(Outcome::Aborted("40001".into()), lock));
}

#[test]
fn a_failed_statement_may_have_taken_a_lock() {
    for (found, is_right) in [("{}", true), ("{1}", true), ("{2}", false)] {
        let mut state = SessionState {
            unsure: Some(1),
            ..SessionState::default()
        };
        let found = format!("setting 0, rows {{}}, locks {found}");
        assert_eq!(state.compare(&found).is_none(), is_right, "{found}");
    }
}
