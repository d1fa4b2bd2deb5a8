//! Why a member can't start.

use crate::gcs::egcs;
use crate::gcs::egcs::members::IdentityError;
use crate::gcs::egcs::recover::LogError;
use crate::ids::MemberId;
use std::io;

/// Reason why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its identity can't be used.
    #[error(transparent)]
    Identity(IdentityError),
    /// The server has no identity, or has not joined a group yet.
    #[error("this server is no member of a group")]
    Stranger,
    /// The group reaches this member at another address than the configured one. Either the member
    /// was moved, or this is a copy and the original may still run there.
    #[error("member {0} of the group listens at {1}, but another address is configured")]
    Moved(MemberId, String),
    /// The member has forgotten something, for this reason.
    #[error("{0}")]
    Renounced(String),
    /// Its log can't be used.
    #[error(transparent)]
    Log(LogError),
    /// The engine can't start from the log.
    #[error(transparent)]
    Engine(egcs::StartError),
    /// Another system error. The text is the operation that failed.
    #[error("could not {0}: {1}")]
    Io(String, io::Error),
}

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
