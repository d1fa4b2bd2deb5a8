//! The embedded engine: Raft, whose replicated log is the group log. See `README.md`.

pub mod auth;
mod barrier;
pub mod codec;
mod compaction;
pub mod disk;
mod inbound;
pub mod inspect;
pub mod invitation;
mod joining;
pub mod kind;
pub mod log;
pub mod mem_disk;
pub mod members;
pub mod node;
pub mod order;
pub mod outbox;
mod quorum;
pub mod reader;
mod ready;
pub mod recover;
pub mod rotation;
pub mod secret;
pub mod segment;
pub mod store;
pub mod summary;
mod ticks;
pub mod tls;
pub mod wire;
pub mod writer;

#[cfg(test)]
mod tests;

pub use node::{Node, StartError};

use crate::ids::{Gid, GroupId, Incarnation, MemberId};

/// Configuration of a member's engine.
#[derive(Clone, Debug)]
pub struct Config {
    /// The group's id.
    pub group: GroupId,
    /// This member's number, from its identity file.
    pub me: MemberId,
    /// This member's incarnation, from its identity file.
    pub incarnation: Incarnation,
    /// Last GID in the data of this server. Delivery starts at the newest checkpoint at or below
    /// it.
    pub recovered: Gid,
    /// Versions and architecture of this server. A server that joins must have the same.
    pub fingerprint: String,
    /// Bytes of the log that are kept for others, until [`crate::gcs::Gcs::retain`] says more.
    pub keep_bytes: u64,
    /// Seed for the randomness in election timeouts.
    pub seed: u64,
}
