//! Runs statements away from their locks, and checks that they were. `tests/matrix` shares this.

pub use support::away::{is_on, row_trips};

/// With fewer writes, their share says nothing.
const MIN_WRITES: u64 = 20;

/// Whether this is a statement that changes rows.
pub fn is_write(sql: &str) -> bool {
    let commands = ["INSERT ", "UPDATE ", "DELETE ", "MERGE "];
    commands.iter().any(|command| sql.starts_with(command))
}

/// The writes of a run, and how many of them took a round trip for their locks.
#[derive(Clone, Copy, Default)]
pub struct Writes {
    pub all: u64,
    with_trips: u64,
    /// Whether any session has used a loan.
    pub has_borrowed: bool,
}

impl Writes {
    /// Counts a write by the results of [`row_trips`] before and after it.
    pub fn count(&mut self, before: i64, after: i64) {
        self.all += 1;
        self.with_trips += u64::from(after > before);
    }

    pub fn add(&mut self, other: Writes) {
        self.all += other.all;
        self.with_trips += other.with_trips;
        self.has_borrowed |= other.has_borrowed;
    }

    /// The directive of a TAP line, or an error unless two writes of three took a round trip.
    ///
    /// On the home none does. Elsewhere a write takes none if it has its locks already or needs
    /// none. And on an overloaded machine, the home may move for some seconds.
    pub fn check(self) -> Result<String, String> {
        let Writes {
            all, with_trips, ..
        } = self;
        let summary = format!("{with_trips} of {all} writes took a round trip for their locks");
        if all < MIN_WRITES {
            Ok(format!("SKIP too few writes: {summary}"))
        } else if with_trips * 3 >= all * 2 {
            Ok(summary)
        } else {
            Err(format!("only {summary}"))
        }
    }
}
