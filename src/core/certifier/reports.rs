//! What members say of themselves in the total order.

use crate::ids::Gid;

/// Positions of a member, as reported by itself. No value ever falls, even if the member restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Lowest GID that the member's transactions can still be compared with.
    pub horizon: Gid,
    /// Last GID that is visible there.
    pub committed: Gid,
    /// Last GID in its flushed WAL.
    pub flushed: Gid,
}

/// Whether a member applies changesets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// It does, and its database may be open.
    #[default]
    Applies = 0,
    /// Its database is closed, because it has failed to apply one or has no data. Nobody waits for
    /// it.
    Passive = 1,
    /// It is a failed member that claims the turn to take a new copy or to restart.
    Resyncing = 2,
}

impl From<u8> for Role {
    fn from(byte: u8) -> Role {
        match byte {
            1 => Role::Passive,
            2 => Role::Resyncing,
            _ => Role::Applies,
        }
    }
}

/// The running digest of all verdicts after the one that assigned `gid`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DigestPoint {
    /// A multiple of [`super::parameters::GroupParameters::digest_gids`]; 0 if there is no digest.
    pub gid: Gid,
    /// The digest.
    pub digest: u64,
}
