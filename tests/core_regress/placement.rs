//! Where the sessions of a suite run, and the proof that they did. `tests/core_isolation` shares
//! this.

use std::fmt;
use support::{TestGroup, away, watch};

/// The member that leads, and is the home of all locks and sequences.
pub const HOME: usize = 1;

/// Away from the home, there is a round trip for row locks in at least one of so many commits.
/// Inserts into a table without a key need none.
const COMMITS_PER_TRIP_MAX: i64 = 10;

/// The member on which the sessions run.
pub fn member() -> usize {
    if away::is_on() { HOME + 1 } else { HOME }
}

/// What the sessions of a member have done.
#[derive(Clone, Copy, Default)]
pub struct Work {
    /// Transactions that committed through the group.
    pub commits: i64,
    /// Round trips for the locks of rows, keys and names. The home takes none of these, but it does
    /// take some for strong locks.
    pub trips: i64,
}

impl Work {
    /// The counts since the member started.
    pub fn of(group: &TestGroup, member: usize) -> Work {
        let sql = "SELECT commits::int8 FROM pg_stat_get_replication_group()";
        let row = watch(group.member(member).expect("member"), "postgres")
            .and_then(|mut client| client.query_one(sql, &[]))
            .unwrap_or_else(|e| panic!("member {member}: {sql}: {e:?}"));
        Work {
            commits: row.get(0),
            trips: group.row_trips(member),
        }
    }

    pub fn since(self, before: Work) -> Work {
        Work {
            commits: self.commits - before.commits,
            trips: self.trips - before.trips,
        }
    }

    /// Checks that this is work of the home if `member` is that, and else that it is not.
    pub fn check_place(self, member: usize) -> Result<(), String> {
        let was_away = self.trips * COMMITS_PER_TRIP_MAX >= self.commits;
        match (self.commits, was_away, member == HOME) {
            (0, ..) => Err(format!("member {member} has committed nothing")),
            (_, true, true) => Err(format!("member {member} was not the home: {self}")),
            (_, false, false) => Err(format!("member {member} had the locks: {self}")),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commits, {} round trips", self.commits, self.trips)
    }
}
