//! A test fails if one of its servers has had an incident that the test has not declared. A group
//! heals itself, so a crash or a resync would otherwise pass unseen.
//!
//! The judge reads only a server's log. Declarations are lines of that log, too. A test that stops,
//! kills or starts a server has declared that by doing it.

use local_group::server::KILLED;
use local_group::{LocalGroup, Server};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// What a server does by itself when something has gone wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Incident {
    /// A process dies, and takes the others with it.
    Crash,
    /// The coordinator ends while its server goes on, a helper dies of an error of its own, or
    /// another process of Postgres-R dies of a FATAL one.
    Restart,
    /// The member takes a new copy, or joins again as a new member.
    Resync,
    /// The member goes into the state `failed`.
    Failure,
}

pub const DECLARES: &str = "the test declares: ";
const STARTING: &str = "LOG:  starting PostgreSQL";

/// What no test can declare: a failed assertion of C or Rust, and the signals of a program's own
/// faults. These are SIGILL, SIGBUS, SIGFPE and SIGSEGV.
const BUGS: [&str; 6] = [
    "TRAP: ",
    "postgres_r: panic at ",
    "terminated by signal 4:",
    "terminated by signal 7:",
    "terminated by signal 8:",
    "terminated by signal 11:",
];
/// Unless a PANIC comes before it, this is the end of a damaged heap or of an overflown stack.
const ABORTED: &str = "terminated by signal 6:";

/// The one panic that a test can cause on purpose: by an error at the commit turn. It is a crash.
const AFTER_TURN: &str =
    "PANIC:  postgres_r: a certified transaction failed between its commit turn";

/// The routine ends of a process: it is told to stop, or its database is dropped as it starts.
const ROUTINE_ENDS: [&str; 3] = [
    "due to administrator command",
    "FATAL:  database ",
    "FATAL:  cannot connect to invalid database ",
];
/// It follows one of those, but nobody has dropped this database.
const LOST_FOLDER: &str = "DETAIL:  The database subdirectory ";

const SIGNS: [(&str, Incident); 7] = [
    ("PANIC: ", Incident::Crash),
    ("data directory lock file is invalid", Incident::Crash),
    ("taking a new copy from member", Incident::Resync),
    ("joins its replication group again", Incident::Resync),
    (
        "takes no part in its replication group: ",
        Incident::Failure,
    ),
    (
        "takes no further part in its replication group: ",
        Incident::Failure,
    ),
    ("closes its database, and goes on voting", Incident::Failure),
];

/// Allows a server these incidents, before and after the call.
pub fn declare(server: &Server, incidents: &[Incident]) {
    for incident in incidents {
        let noted = server.note(&format!("{DECLARES}{incident:?}"));
        noted.unwrap_or_else(|e| panic!("{e}"));
    }
}

/// Whether a test has declared any incident of this server.
pub(crate) fn has_declarations(server: &Server) -> bool {
    read(&server.log).contains(DECLARES)
}

/// What a log has said of its postmaster so far.
#[derive(Default)]
struct Postmaster {
    is_up: bool,
    is_stopping: bool,
    /// The crash restart that comes next is the one by which a resync ends.
    swaps_data: bool,
    /// The last error of each process, unless that was a routine end.
    errors: HashMap<u32, Severity>,
}

#[derive(PartialEq, Eq)]
enum Severity {
    Error,
    Fatal,
}

/// The process that has written a line, by the `[%p]` of `log_line_prefix`.
fn writer(line: &str) -> Option<u32> {
    number_after(line, "[")
}

fn number_after(line: &str, words: &str) -> Option<u32> {
    let mut numbers = line
        .split_once(words)?
        .1
        .split(|c: char| !c.is_ascii_digit());
    numbers.next()?.parse().ok()
}

/// The postmaster that has started last.
pub fn last_postmaster(log: &str) -> Option<u32> {
    writer(log.lines().rfind(|line| line.contains(STARTING))?)
}

impl Postmaster {
    fn read(&mut self, line: &str) -> Option<Incident> {
        let says = |words| line.contains(words);
        if says(STARTING) {
            let before = std::mem::take(self);
            self.is_up = true;
            return before.is_up.then_some(Incident::Crash);
        } else if says("database system is shut down") || says(KILLED) {
            self.is_up = false;
        } else if says("LOG:  received ") && says(" shutdown request") {
            self.is_stopping = true;
        } else if says("the server restarts with a new copy of its data") {
            self.swaps_data = true;
            return Some(Incident::Resync);
        } else if says("terminating any other active server processes") {
            return (!std::mem::take(&mut self.swaps_data)).then_some(Incident::Crash);
        } else if says("worker \"replication coordinator\"") && says("exited with exit code 1") {
            return (!self.is_stopping).then_some(Incident::Restart);
        } else if says("worker \"replication ") && says("exited with exit code 1") {
            let error = number_after(line, "(PID ").and_then(|pid| self.errors.remove(&pid));
            // The others do one job, which may fail as a statement does.
            let has_died =
                error.is_some_and(|e| e == Severity::Fatal || says("replication helper"));
            return (has_died && !self.is_stopping).then_some(Incident::Restart);
        } else if let Some(pid) = writer(line) {
            if says("FATAL:  ") && ROUTINE_ENDS.into_iter().any(says) {
                self.errors.remove(&pid);
            } else if says("FATAL:  ") || says(LOST_FOLDER) {
                self.errors.insert(pid, Severity::Fatal);
            } else if says("ERROR:  ") {
                self.errors.insert(pid, Severity::Error);
            }
        }
        let sign = SIGNS.iter().find(|(words, _)| line.contains(words));
        sign.map(|(_, incident)| *incident)
    }
}

/// The first line for each kind of incident that a log has not declared, and for each bug.
/// `is_gone` says that the server is known not to run.
pub fn undeclared(log: &str, is_gone: bool) -> Vec<String> {
    let (mut postmaster, mut seen, mut found) = (Postmaster::default(), Vec::new(), Vec::new());
    let mut is_new = |incident: Incident| {
        let is_first = !seen.contains(&incident);
        seen.extend(is_first.then_some(incident));
        is_first && !log.contains(&format!("{DECLARES}{incident:?}"))
    };
    let (mut lines, mut has_panicked) = (log.lines(), false);
    while let Some(line) = lines.next() {
        // The message of a panic follows its place. Other processes may log in between.
        let is_caused = || {
            line.contains("channel.rs") && lines.clone().take(20).any(|l| l.contains(AFTER_TURN))
        };
        has_panicked |= line.contains("PANIC: ");
        let is_aborted = line.contains(ABORTED) && !has_panicked;
        has_panicked &= !line.contains("database system is ready");
        if is_aborted || BUGS.iter().any(|words| line.contains(words)) && !is_caused() {
            found.push(format!("a bug: {line}"));
        } else if let Some(incident) = postmaster.read(line).filter(|one| is_new(*one)) {
            found.push(format!("{incident:?}: {line}"));
        }
    }
    if is_gone && postmaster.is_up && is_new(Incident::Crash) {
        found.push("Crash: the server is gone, and nobody has stopped it".into());
    }
    found
}

/// A log, or nothing if there is none. It may have statements in any encoding.
pub fn read(log: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned()
}

/// The logs in the folder of a group: those of its members, and of other servers of the test.
pub(crate) fn logs(dir: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut logs = Vec::from_iter(files.map(|file| file.path()));
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.sort();
    logs
}

/// Fails if a server in the folder of a group has had an incident that was not declared.
pub fn judge(group: &LocalGroup) -> Result<(), String> {
    let mut faults = String::new();
    for log in logs(&group.dir) {
        // A server that shuts down removes its PID file just before it says that it has.
        let is_gone = |server: &Server| {
            server.log == log
                && server.data.join("postmaster.pid").exists()
                && server.pid().is_none()
        };
        let is_gone = group.servers.iter().any(is_gone);
        let name = log.file_name().unwrap_or_default().display();
        for line in undeclared(&read(&log), is_gone) {
            faults += &format!("\nundeclared in {name}: {line}");
        }
    }
    match faults.is_empty() {
        true => Ok(()),
        false => Err(format!("servers have had incidents:{faults}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: &str = "LOG:  starting PostgreSQL 18.6";
    const DOWN: &str = "LOG:  database system is shut down";
    const STOP: &str = "LOG:  received fast shutdown request";
    const OTHERS: &str = "LOG:  terminating any other active server processes";
    const SWAP: &str = "LOG:  replication group: the server restarts with a new copy of its data";
    const COORDINATOR: &str =
        "LOG:  background worker \"replication coordinator\" (PID 7) exited with exit code 1";

    fn kinds(lines: &[&str], is_gone: bool) -> Vec<String> {
        let found = undeclared(&lines.join("\n"), is_gone).into_iter();
        Vec::from_iter(found.map(|line| line.split(':').next().expect("a kind").to_owned()))
    }

    #[test]
    fn what_a_test_does_to_a_server_is_no_incident() {
        let log = [START, STOP, COORDINATOR, DOWN, START, KILLED, START, KILLED];
        assert_eq!(kinds(&log, true), [""; 0]);
    }

    #[test]
    fn a_postmaster_that_vanishes_has_crashed() {
        assert_eq!(kinds(&[START, START], false), ["Crash"]);
        assert_eq!(kinds(&[START], true), ["Crash"]);
    }

    #[test]
    fn a_shutdown_excuses_no_later_end_of_the_coordinator() {
        let log = [START, STOP, DOWN, START, COORDINATOR];
        assert_eq!(kinds(&log, false), ["Restart"]);
    }

    #[test]
    fn a_helper_may_be_ended_but_must_not_die() {
        let exit =
            "[1] LOG:  background worker \"replication helper\" (PID 7) exited with exit code 1";
        let ended = "[7] FATAL:  terminating background worker due to administrator command";
        let of_a_client = "[8] FATAL:  out of memory";
        assert_eq!(kinds(&[START, ended, of_a_client, exit], false), [""; 0]);
        let died = "[7] FATAL:  out of memory";
        assert_eq!(kinds(&[START, died, exit], false), ["Restart"]);
        let failed = "[7] ERROR:  could not read the crashes of helpers";
        assert_eq!(kinds(&[START, failed, exit], false), ["Restart"]);
        assert_eq!(kinds(&[START, failed, ended, exit], false), [""; 0]);
    }

    #[test]
    fn a_job_may_fail_and_its_database_may_be_dropped_but_not_lost() {
        let exit =
            "[1] LOG:  background worker \"replication deputy\" (PID 7) exited with exit code 1";
        let failed = "[7] ERROR:  could not create unique index";
        let gone = "[7] FATAL:  database \"app\" does not exist";
        assert_eq!(kinds(&[START, failed, exit, gone, exit], false), [""; 0]);
        let lost = "[7] DETAIL:  The database subdirectory \"base/16384\" is missing.";
        assert_eq!(kinds(&[START, gone, lost, exit], false), ["Restart"]);
    }

    #[test]
    fn a_server_that_stops_by_itself_has_crashed() {
        let stops =
            "LOG:  performing immediate shutdown because data directory lock file is invalid";
        assert_eq!(kinds(&[START, stops, DOWN], true), ["Crash"]);
    }

    #[test]
    fn a_resync_excuses_one_crash_restart() {
        assert_eq!(kinds(&[START, SWAP, OTHERS], false), ["Resync"]);
        let log = [START, SWAP, OTHERS, OTHERS];
        assert_eq!(kinds(&log, false), ["Resync", "Crash"]);
    }

    #[test]
    fn only_the_panic_after_the_commit_turn_is_no_bug() {
        let place = "postgres_r: panic at src/process/channel.rs:151:9";
        assert_eq!(kinds(&[START, place, AFTER_TURN], false), ["Crash"]);
        let other = "PANIC:  postgres_r: locks outlast their transaction";
        assert_eq!(kinds(&[START, place, other], false), ["a bug", "Crash"]);
    }

    #[test]
    fn an_abort_is_a_bug_unless_a_panic_explains_it() {
        let aborted = "LOG:  client backend (PID 7) was terminated by signal 6: Aborted";
        let (panic, ready) = ("PANIC:  no space left", "LOG:  database system is ready");
        assert_eq!(kinds(&[START, panic, aborted], false), ["Crash"]);
        let log = [START, panic, aborted, ready, aborted];
        assert_eq!(kinds(&log, false), ["Crash", "a bug"]);
    }

    #[test]
    fn a_declaration_excuses_only_its_kind_and_no_bug() {
        let declared = format!("{DECLARES}Crash");
        let log = [START, "TRAP: failed Assert", OTHERS, COORDINATOR, &declared];
        assert_eq!(kinds(&log, false), ["a bug", "Restart"]);
    }
}
