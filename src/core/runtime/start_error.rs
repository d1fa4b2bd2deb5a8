//! Why a member can't start.

use crate::gcs::egcs;
use crate::gcs::egcs::members::IdentityError;
use crate::gcs::egcs::recover::LogError;
use crate::ids::MemberId;
use std::{fmt, io};

/// Reason why a member can't start.
#[derive(Debug)]
pub enum StartError {
    /// Its identity can't be used.
    Identity(IdentityError),
    /// The server has no identity, or has not joined a group yet.
    Stranger,
    /// The group reaches this member at another address than the configured one. Either the member
    /// was moved, or this is a copy and the original may still run there.
    Moved(MemberId, String),
    /// The member has forgotten something, for this reason.
    Renounced(String),
    /// Its log can't be used.
    Log(LogError),
    /// The engine can't start from the log.
    Engine(egcs::StartError),
    /// Another system error. The text is the operation that failed.
    Io(String, io::Error),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::Identity(e) => e.fmt(f),
            StartError::Stranger => f.write_str("this server is no member of a group"),
            StartError::Moved(member, known) => write!(
                f,
                "member {member} of the group listens at {known}, but another address is configured"
            ),
            StartError::Renounced(why) => f.write_str(why),
            StartError::Log(e) => e.fmt(f),
            StartError::Engine(e) => e.fmt(f),
            StartError::Io(what, e) => write!(f, "could not {what}: {e}"),
        }
    }
}

impl std::error::Error for StartError {}

impl StartError {
    /// Whether the member's own files are lost or damaged, so that the server can only join under a
    /// new number.
    #[must_use]
    pub fn is_loss(&self) -> bool {
        match self {
            StartError::Identity(IdentityError::Damaged)
            | StartError::Renounced(_)
            | StartError::Log(LogError::Damaged { .. }) => true,
            StartError::Log(LogError::Io { error, .. }) => error.kind() == io::ErrorKind::NotFound,
            _ => false,
        }
    }
}

impl From<IdentityError> for StartError {
    fn from(e: IdentityError) -> StartError {
        StartError::Identity(e)
    }
}

impl From<LogError> for StartError {
    fn from(e: LogError) -> StartError {
        StartError::Log(e)
    }
}
