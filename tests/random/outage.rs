//! On an overloaded machine, a member may fail for a while. The manual allows errors then.

/// How many runs of a script may be void, because a member had an outage.
pub const MAX_VOID_RUNS: usize = 2;

/// The line of a log that shows an outage.
pub fn find(log: &str) -> Option<&str> {
    let signs = ["has lost its locks", ": no_quorum"];
    log.lines()
        .find(|line| signs.iter().any(|sign| line.contains(sign)))
}
