//! Parts that every process of a server in a group needs. See `README.md`.

#[cfg(feature = "server")]
pub mod databases;
pub mod phase;
#[cfg(feature = "server")]
pub mod singleton;
pub mod wait_rule;

#[cfg(feature = "server")]
pub mod announce;
#[cfg(feature = "server")]
pub mod channel;
#[cfg(feature = "server")]
pub mod commit_order;
#[cfg(feature = "server")]
pub mod disks;
#[cfg(feature = "server")]
pub mod failover;
#[cfg(feature = "server")]
pub mod lag_bound;
#[cfg(feature = "server")]
pub mod left;
#[cfg(feature = "server")]
pub mod log_dir;
#[cfg(feature = "server")]
pub mod lost_xids;
#[cfg(feature = "server")]
pub mod membership;
#[cfg(feature = "server")]
pub mod refused;
#[cfg(feature = "server")]
pub mod starting;
#[cfg(feature = "server")]
pub mod view;
#[cfg(feature = "server")]
pub mod wait;
