//! Servers of a group on one machine, for `pgr`, the group tests and the benchmark.
//!
//! A [`LocalGroup`] is a folder with `cluster.conf` and `secret`. For each member I it has the data
//! directory `mI/`, and the files `mI.log` and `mI.start`. Everything belongs to an unprivileged
//! account, because PostgreSQL doesn't run as root.

pub mod account;
mod catalogs;
pub mod group;
pub mod indexes;
pub mod libpq;
pub mod network;
mod owner;
pub mod report;
mod row_merge;
pub mod scope;
pub mod server;
pub mod status;
mod storage;
pub mod verify;

pub use account::Account;
pub use group::{LocalGroup, UpOptions};
pub use server::Server;

use std::fmt;

/// An error with its member and step, and the end of that member's log.
#[derive(Debug)]
pub struct LocalGroupError {
    /// Number of the member, if the step concerned one.
    pub member: Option<usize>,
    /// What was being done.
    pub step: String,
    /// The error itself.
    pub cause: String,
    /// Last lines of the member's log.
    pub log: String,
}

impl LocalGroupError {
    /// An error that concerns no single member.
    pub fn new(step: impl Into<String>, cause: impl fmt::Display) -> Self {
        Self {
            member: None,
            step: step.into(),
            cause: cause.to_string(),
            log: String::new(),
        }
    }

    /// An error of a step on one server. It includes the end of the server's log.
    pub fn on(server: &Server, step: impl Into<String>, cause: impl fmt::Display) -> Self {
        Self {
            log: server.log_tail(30),
            ..Self::of(server.number, step, cause)
        }
    }

    /// An error of a step on a member whose log is not at hand.
    pub fn of(member: usize, step: impl Into<String>, cause: impl fmt::Display) -> Self {
        Self {
            member: Some(member),
            ..Self::new(step, cause)
        }
    }
}

impl fmt::Display for LocalGroupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(member) = self.member {
            write!(f, "member {member}: ")?;
        }
        write!(f, "{}: {}", self.step, self.cause.trim_end())?;
        if !self.log.is_empty() {
            write!(f, "\n--- end of its log ---\n{}", self.log)?;
        }
        Ok(())
    }
}

impl std::error::Error for LocalGroupError {}

/// Result of functions in this module.
pub type Result<T> = std::result::Result<T, LocalGroupError>;

/// Text of a server's error: SQLSTATE, message, DETAIL and HINT.
pub fn db_error(error: &postgres::Error) -> String {
    match error.as_db_error() {
        None => error.to_string(),
        Some(db) => {
            let mut text = format!("{}: {}", db.code().code(), db.message());
            if let Some(detail) = db.detail() {
                text.push_str(&format!(" DETAIL: {detail}"));
            }
            if let Some(hint) = db.hint() {
                text.push_str(&format!(" HINT: {hint}"));
            }
            text
        }
    }
}

/// What a session of `pgr` begins with, like those of PostgreSQL's client programs. The owner of a
/// database chooses its settings, and could have the session call functions of theirs.
const SECURE: &str = "SET search_path = pg_catalog, pg_temp; SET standard_conforming_strings = on";

/// Options of a connection that asks a member about itself, however far that is behind.
pub const AT_ONCE: &str = "-c replication_consistency=eventual";
