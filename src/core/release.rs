//! The releases that can be in one group: this one, and the one before.
//!
//! A release has a *level*. The total order has the level of the group, and a server with a lower
//! one is kept out.
//!
//! All that is needed only for talking to the release before this one goes by [`PREVIOUS`] or by
//! [`may_have_previous`]. The next release deletes the code behind these names, or gives it new
//! work.

/// The level of this build, release 0.7.0.
pub const CURRENT: u8 = 27;
/// The level of release 0.6.0.
pub const PREVIOUS: u8 = 26;

/// The name of the protocol between members in TLS. The previous release names none.
pub const PROTOCOL: &[u8] = b"postgres-r/27";

/// Whether a group of this level may have members of the previous release. Nobody may send what
/// those can't read.
#[must_use]
pub const fn may_have_previous(level: u8) -> bool {
    level == PREVIOUS
}
