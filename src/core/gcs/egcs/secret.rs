//! The group's secret, and the reasons to refuse a connection.

use crate::limits::SECRET_BYTES;

/// The content of a group's secret.
pub type Secret = [u8; SECRET_BYTES];

/// Reason why a connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// The other end uses another protocol.
    #[error("the other end does not speak this protocol")]
    Protocol,
    /// The other end belongs to another group.
    #[error("the other end belongs to another group")]
    Group,
    /// The other end is not the expected member, or expects another one.
    #[error("the other end is not the expected member")]
    Member,
    /// The other end is an old incarnation of a member.
    #[error("the other end is a former life of its member")]
    Incarnation,
    /// The other end is a member whose build or environment may lead to other results.
    #[error(
        "the other member is not of this server's kind: all members need the same build of \
         the server and the same versions of the collation libraries that the database uses"
    )]
    Kind,
    /// The other end does not know the group's secret.
    #[error("the other end does not know the group's secret")]
    Secret,
    /// The other end says that this one does not know the group's secret.
    #[error("the other end has another secret")]
    Refused,
    /// The certificate of one end is not valid at the time that the other's clock shows.
    #[error("a certificate has expired or is not yet valid, or the clock of one end is wrong")]
    Dates,
    /// The other end's invitation has ended.
    #[error("its invitation has ended")]
    Ended,
    /// The other end runs a release that is kept out of the group, or keeps this one out.
    #[error("the other end runs a release that can't be in one group with this server")]
    Release,
    /// A frame exceeds the size limit.
    #[error("a frame is too long")]
    TooLong,
    /// A frame was modified.
    #[error("a frame was changed on its way")]
    Mac,
}
