//! What transactions ask for, and what is promised of them.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}
use Isolation::{ReadCommitted, RepeatableRead, Serializable};

pub const ISOLATIONS: [Isolation; 3] = [Serializable, RepeatableRead, ReadCommitted];

/// `replication_consistency`. (`after` alone is not here: two readers may see one commit, whose
/// acknowledgement is still to come, and then not.)
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    Eventual,
    /// The default of a new group.
    Fresh,
    /// Snapshots have all that was acknowledged anywhere before.
    Before,
    /// The same, and a commit is acknowledged when all members show it.
    BeforeAndAfter,
}
use Consistency::{Before, BeforeAndAfter, Eventual, Fresh};

/// When sessions lock rows on other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locks {
    /// The default.
    Wait,
    /// `replication_row_locks = commit`.
    Commit,
    /// The servers are stock ones, and know no setting of Postgres-R.
    Never,
}

/// What transactions of a history ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level {
    pub isolation: Isolation,
    pub consistency: Consistency,
    pub locks: Locks,
}

impl Level {
    /// A level whose sessions wait for their locks.
    pub const fn new(isolation: Isolation, consistency: Consistency) -> Level {
        Level {
            isolation,
            consistency,
            locks: Locks::Wait,
        }
    }

    /// A level whose sessions wait neither for locks nor for the commits of other servers.
    pub const fn without_waits(isolation: Isolation, locks: Locks) -> Level {
        Level {
            locks,
            ..Level::new(isolation, Eventual)
        }
    }

    /// The consistency models, by adya's names, of which a history of this level may break none. A
    /// process of the history is a session, which stays on one member.
    pub fn promised(self) -> &'static str {
        match (self.isolation, self.consistency == Eventual) {
            (ReadCommitted, true) => "read-committed,strong-session-read-committed",
            (ReadCommitted, false) => "strong-session-read-committed,strong-read-committed",
            (RepeatableRead, true) => "snapshot-isolation,strong-session-snapshot-isolation",
            (RepeatableRead, false) => {
                "strong-session-snapshot-isolation,strong-snapshot-isolation"
            }
            (Serializable, true) => "serializable,strong-session-serializable",
            (Serializable, false) => "strong-session-serializable,strict-serializable",
        }
    }

    /// Whether a read sees all that any client has learnt before.
    pub fn is_linearizable(self) -> bool {
        self.consistency != Eventual
    }

    /// Whether a member without a majority serves reads.
    pub fn reads_alone(self) -> bool {
        self.consistency == Eventual
    }

    /// Whether writers go on while a member is down.
    pub fn writes_without_all(self) -> bool {
        self.consistency != BeforeAndAfter
    }

    /// What a session is opened with, as `psql` takes it from PGOPTIONS.
    pub fn options(self) -> &'static str {
        match self.consistency {
            Eventual => match self.locks {
                Locks::Wait => "-c replication_consistency=eventual",
                Locks::Commit => {
                    "-c replication_consistency=eventual -c replication_row_locks=commit"
                }
                Locks::Never => "",
            },
            Fresh => "",
            Before => "-c replication_consistency=before",
            BeforeAndAfter => "-c replication_consistency=before_and_after",
        }
    }

    pub fn begin(self) -> &'static str {
        match self.isolation {
            ReadCommitted => "BEGIN ISOLATION LEVEL READ COMMITTED",
            RepeatableRead => "BEGIN ISOLATION LEVEL REPEATABLE READ",
            Serializable => "BEGIN ISOLATION LEVEL SERIALIZABLE",
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.isolation {
            ReadCommitted => "read-committed",
            RepeatableRead => "repeatable-read",
            Serializable => "serializable",
        })?;
        f.write_str(match self.consistency {
            Eventual if self.locks == Locks::Commit => "-optimistic",
            Eventual => "-eventual",
            Fresh => "-fresh",
            Before => "-before",
            BeforeAndAfter => "-before-and-after",
        })
    }
}

impl FromStr for Level {
    type Err = String;
    fn from_str(text: &str) -> Result<Level, String> {
        let levels = ISOLATIONS.map(|isolation| {
            [Eventual, Fresh, Before, BeforeAndAfter].map(|c| Level::new(isolation, c))
        });
        let optimistic = ISOLATIONS.map(|isolation| Level::without_waits(isolation, Locks::Commit));
        let mut all = levels.into_iter().flatten().chain(optimistic);
        let named = all.find(|level| level.to_string() == text);
        named.ok_or_else(|| format!("{text} is not a level, as repeatable-read-before is"))
    }
}

/// `HISTORY_LEVELS`, or what the short run has time for.
pub fn chosen() -> Vec<Level> {
    let text = std::env::var("HISTORY_LEVELS").unwrap_or_else(|_| {
        "serializable-fresh,repeatable-read-fresh,read-committed-fresh,repeatable-read-optimistic"
            .into()
    });
    let parse = |name: &str| {
        name.trim()
            .parse()
            .unwrap_or_else(|e| panic!("HISTORY_LEVELS: {e}"))
    };
    text.split(',').map(parse).collect()
}
