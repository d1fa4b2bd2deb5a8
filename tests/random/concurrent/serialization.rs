//! When READ COMMITTED may fail with 40001.

use postgres::error::DbError;
use support::TestGroup;

/// What one server says, too, if a row that it has waited for has left its partition.
const MOVED: &str = "was already moved to another partition due to concurrent update";
/// What the transactions of a member without locks get: when they find that out, or from a helper
/// in whose way they are (docs/locks.md).
const WITHOUT_LOCKS: [&str; 2] = [
    "could not serialize access due to lost locks",
    "could not serialize access due to concurrent update on another member",
];

/// A 40001 at READ COMMITTED.
pub struct Failure {
    /// From 1.
    pub member: usize,
    pub error: DbError,
    pub statement: String,
    pub transaction: String,
}

/// Knows from the logs which members have lost their locks, as on an overloaded machine.
#[derive(Default)]
pub struct Judge {
    /// The lengths of each log at the ends of the last two rounds. A member may learn of a loss
    /// only in the round after that in which the others have logged it.
    lengths: [[usize; 2]; 3],
}

impl Judge {
    /// Panics unless all failures of the round that has just ended are documented cases.
    pub fn end_round(&mut self, group: &TestGroup, failures: &[Failure]) {
        let mut news = String::new();
        for (server, lengths) in group.servers.iter().zip(&mut self.lengths) {
            let log = std::fs::read(&server.log).expect("the log of a member");
            news += &String::from_utf8_lossy(&log[lengths[0]..]);
            *lengths = [lengths[1], log.len()];
        }
        let is_documented = |failure: &Failure| {
            let (message, member) = (failure.error.message(), failure.member);
            message.ends_with(MOVED)
                || WITHOUT_LOCKS.contains(&message)
                    && news.contains(&format!("member {member} has lost its locks"))
        };
        let mut faults = String::new();
        for failure in failures.iter().filter(|failure| !is_documented(failure)) {
            faults += &format!(
                "member {}: {}\nat: {:.300}\nin: {:.2000}\n",
                failure.member, failure.error, failure.statement, failure.transaction
            );
        }
        assert!(faults.is_empty(), "40001 at READ COMMITTED:\n{faults}");
    }
}
