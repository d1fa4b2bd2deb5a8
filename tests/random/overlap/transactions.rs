//! The transactions of a script, as far as it has run on the reference.

use super::oracle::Turn;
use super::script::Name;
use super::stage::Status;

pub struct Transaction<'a> {
    pub session: Name,
    pub statements: Vec<&'a str>,
    /// The index of the turn in which it began.
    pub first: usize,
    /// The index of the turn in which its session left it.
    pub last: Option<usize>,
}

impl Transaction<'_> {
    pub fn is_prepared(&self) -> bool {
        let is_prepare = |sql: &&str| sql.starts_with("PREPARE TRANSACTION");
        self.statements.last().is_some_and(is_prepare)
    }

    /// Whether it may have had locks when this turn began, or later.
    pub fn lasts_until(&self, turn: usize) -> bool {
        self.is_prepared() || self.last.is_none_or(|last| last >= turn)
    }

    /// Whether it ends when its latest statement does.
    fn is_complete(&self) -> bool {
        let is_end = |sql: &&str| ["COMMIT", "ROLLBACK"].contains(sql);
        !self.statements[0].starts_with("BEGIN")
            || self.statements.last().is_some_and(is_end)
            || self.is_prepared()
    }
}

/// In the order of their beginnings.
pub fn of(turns: &[Turn]) -> Vec<Transaction<'_>> {
    let mut all: Vec<Transaction> = Vec::new();
    for (index, turn) in turns.iter().enumerate() {
        let session = turn.step.session;
        if let Some(sql) = turn.step.sql() {
            match (all.iter_mut()).find(|t| t.session == session && t.last.is_none()) {
                Some(open) => open.statements.push(sql),
                None => all.push(Transaction {
                    session,
                    statements: vec![sql],
                    first: index,
                    last: None,
                }),
            }
        }
        for open in all.iter_mut().filter(|t| t.last.is_none()) {
            let has_answer = matches!(turn.statuses.get(&open.session), Some(Status::Answered(_)));
            open.last = (has_answer && open.is_complete()).then_some(index);
        }
    }
    all
}
