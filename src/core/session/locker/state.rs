//! What a session has from the group, gathered by how long it lasts.

use crate::ids::Gid;
use crate::locks::ahead::Values;
use crate::locks::key::Lock;
use crate::locks::table::Released;
use crate::session::loan_policy::{LoanPolicy, Trips};
use crate::session::savepoints::Savepoints;
use std::collections::BTreeSet;
use std::time::Duration;

/// Whether the group knows of all locks under which the transaction writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cover {
    /// The transaction has taken no such lock yet.
    Unused,
    /// The transaction took its first lock under this fencing token, when this GID was visible.
    Since(u64, Gid),
    /// The group may not know all of them, as when the transaction has taken some without the
    /// group, or under another fencing token.
    Broken,
}

/// A statement that prefetches locks or sequence values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// A query, or COPY. No two that run at once have the same number.
    Query(usize),
    /// A schema change.
    Schema,
    /// A request for many locks, or for a lock with its remote strong locks.
    Request,
    /// The COMMIT of a transaction that has put off locks or checks.
    Commit,
}

/// What a client notices if a lock is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// A row is skipped.
    Skips,
    /// It gets an error, a warning or false.
    Tells,
}

/// A statement has waited in vain for a lock for which it was not to wait (`patience.rs`).
#[derive(Clone, Copy, Debug)]
pub(super) struct Impatience {
    pub statement: i64,
    /// A statement may run for hours, so it becomes patient again at this time.
    pub until: Duration,
    pub has_warned: bool,
    /// The last visible GID, if the statement has waited in vain for a later one.
    pub stuck_at: Option<Gid>,
}

/// A count that begins anew with each statement.
#[derive(Clone, Copy, Debug)]
pub struct StatementCount {
    statement: i64,
    count: usize,
}

impl StatementCount {
    /// Nothing is counted yet.
    pub const ZERO: StatementCount = StatementCount {
        statement: 0,
        count: 0,
    };

    /// Adds to the count of a statement, and returns its total.
    pub fn add(&mut self, statement: i64, more: usize) -> usize {
        if std::mem::replace(&mut self.statement, statement) != statement {
            self.count = 0;
        }
        self.count += more;
        self.count
    }
}

/// What lasts as long as the session.
#[derive(Debug)]
pub struct State {
    /// The fencing token of its locks. It counts only while there are any.
    pub(super) fencing_token: u64,
    /// Advisory locks and strong locks. Each lasts as long as its counterpart in PostgreSQL's lock
    /// manager.
    pub(super) objects: BTreeSet<Lock>,
    /// The lock that was added to `objects` last. PostgreSQL's lock manager may not have granted
    /// its counterpart.
    pub(super) newest: Option<Lock>,
    /// Whom the session still has to tell of the locks that it has released.
    pub(super) released: Released,
    pub(super) transaction: Transaction,
    /// What it has prefetched ends with a statement.
    pub prefetch: Prefetched,
    pub(super) loan_policy: LoanPolicy,
    /// Those of the client's request.
    pub(super) trips: Trips,
    /// The statements on one row of a table with its home here, since the last round trip for a
    /// lock or a value.
    pub(super) at_home: u32,
    /// The first question that could skip a row, since the count of news has had this value.
    pub(super) first_skip: Option<(u64, u64)>,
    pub(super) impatience: Option<Impatience>,
    /// So many more commits enclose no locks, because the leader has lately left some open.
    pub(super) asks_first: u32,
}

impl State {
    /// That of a new session.
    pub const NEW: State = State {
        fencing_token: 0,
        objects: BTreeSet::new(),
        newest: None,
        released: Released::Quietly,
        transaction: Transaction::NEW,
        prefetch: Prefetched {
            values: Vec::new(),
            last_set: Gid::ZERO,
            version: 0,
            asker: None,
            subtransaction: 0,
            generation: 0,
            asked: StatementCount::ZERO,
        },
        loan_policy: LoanPolicy::NEW,
        trips: Trips::NONE,
        at_home: 0,
        first_skip: None,
        impatience: None,
        asks_first: 0,
    };

    /// The fencing token of the session's locks, if it has any.
    pub(super) fn token_of_locks(&self) -> Option<u64> {
        (self.transaction.rows > 0 || !self.objects.is_empty()).then_some(self.fencing_token)
    }
}

/// The locks and sequence values that the session has prefetched. The locks themselves are in the
/// lock table.
#[derive(Debug)]
pub struct Prefetched {
    pub(super) values: Vec<Values>,
    /// GID of the last setval of any sequence that this member had applied before `values` were
    /// drawn.
    pub(super) last_set: Gid,
    /// The version of the directory at that time.
    pub(super) version: u64,
    /// The outermost statement that has prefetched. Without one, the session has nothing.
    pub asker: Option<Asker>,
    /// The innermost subtransaction in which a statement has prefetched.
    pub(super) subtransaction: u32,
    /// How many times the session has given back all that it had prefetched.
    pub(super) generation: u64,
    /// The number of locks that the statement has asked to prefetch.
    pub(super) asked: StatementCount,
}

/// What ends with a transaction.
#[derive(Debug)]
pub(super) struct Transaction {
    pub cover: Cover,
    /// The number that tells its row locks from those of the session's other transactions, once it
    /// has asked for a row.
    pub round: Option<u32>,
    /// Number of the transaction's row locks. `marks` has that number as of the beginning of each
    /// subtransaction.
    pub rows: u32,
    pub marks: Savepoints<u32>,
    /// The value of `rows` before the locks of the row that the heap is working on. The later locks
    /// are released if the heap does not lock that row after all.
    pub tried: Option<u32>,
    /// Whether the transaction has too many row locks for the lock table, so that those of some
    /// relation are no longer recorded one by one.
    pub has_overflowed: bool,
}

impl Transaction {
    pub const NEW: Transaction = Transaction {
        cover: Cover::Unused,
        round: None,
        rows: 0,
        marks: Savepoints::new(),
        tried: None,
        has_overflowed: false,
    };

    /// Notes that the transaction takes a lock under this fencing token; 0 for a lock that it takes
    /// without the group.
    pub fn locks_in(&mut self, fencing_token: u64, visible: Gid) {
        self.cover = match self.cover {
            Cover::Unused if fencing_token != 0 => Cover::Since(fencing_token, visible),
            Cover::Since(first, gid) if first == fencing_token => Cover::Since(first, gid),
            _ => Cover::Broken,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_begins_anew_with_each_statement() {
        let mut count = StatementCount::ZERO;
        let totals = [(7, 2), (7, 3), (8, 1), (8, 0)].map(|(of, more)| count.add(of, more));
        assert_eq!(totals, [2, 5, 1, 1]);
    }

    #[test]
    fn only_locks_of_one_fencing_token_cover_a_transaction() {
        let cover = |tokens: &[u64]| {
            let mut transaction = Transaction::NEW;
            for (gid, token) in (1..).zip(tokens) {
                transaction.locks_in(*token, Gid(gid));
            }
            transaction.cover
        };
        assert_eq!(cover(&[5, 5]), Cover::Since(5, Gid(1)));
        for tokens in [&[0][..], &[0, 5], &[5, 0, 5], &[5, 6, 6]] {
            assert_eq!(cover(tokens), Cover::Broken, "{tokens:?}");
        }
    }
}
