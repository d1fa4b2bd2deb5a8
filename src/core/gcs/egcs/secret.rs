//! The group's secret, and the reasons to refuse a connection.

use crate::limits::SECRET_BYTES;
use std::fmt;

/// The content of a group's secret.
pub type Secret = [u8; SECRET_BYTES];

/// Reason why a connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuthError {
    /// The other end uses another protocol.
    Protocol,
    /// The other end belongs to another group.
    Group,
    /// The other end is not the expected member, or expects another one.
    Member,
    /// The other end is an old incarnation of a member.
    Incarnation,
    /// The other end is a member whose build or environment may lead to other results.
    Kind,
    /// The other end does not know the group's secret.
    Secret,
    /// The other end says that this one does not know the group's secret.
    Refused,
    /// The certificate of one end is not valid at the time that the other's clock shows.
    Dates,
    /// The other end's invitation has ended.
    Ended,
    /// The other end does not encrypt, but all members can do so.
    Plain,
    /// A frame exceeds the size limit.
    TooLong,
    /// A frame was repeated, left out or reordered.
    Sequence,
    /// A frame was modified.
    Mac,
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Protocol => "the other end does not speak this protocol",
            Self::Group => "the other end belongs to another group",
            Self::Member => "the other end is not the expected member",
            Self::Incarnation => "the other end is a former life of its member",
            Self::Kind => {
                "the other member is not of this server's kind: all members need the same build of \
                 the server and the same versions of the collation libraries that the database uses"
            }
            Self::Secret => "the other end does not know the group's secret",
            Self::Refused => "the other end has another secret",
            Self::Dates => {
                "a certificate has expired or is not yet valid, or the clock of one end is wrong"
            }
            Self::Ended => "its invitation has ended",
            Self::Plain => "the other end does not encrypt: it is of an earlier release",
            Self::TooLong => "a frame is too long",
            Self::Sequence => "a frame was repeated, left out or moved",
            Self::Mac => "a frame was changed on its way",
        })
    }
}

impl std::error::Error for AuthError {}
