//! Judges the 40001s of READ COMMITTED, round by round.

use postgres::error::DbError;
use support::{TestGroup, serialization};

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
        let is_documented =
            |f: &Failure| serialization::is_documented(f.error.message(), f.member, &news);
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
