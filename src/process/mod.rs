//! Parts that every process of a server in a group needs. See `README.md`.

pub mod announce;
pub mod answers;
pub mod channel;
pub mod commit_order;
pub mod configuration;
pub mod databases;
pub mod disks;
pub mod drain;
pub mod failover;
pub mod founding;
pub mod group_time;
pub mod launchers;
pub mod left;
pub mod log_dir;
pub mod lost_xids;
pub mod membership;
pub mod pids;
pub mod refused;
pub mod rights;
pub mod singleton;
pub mod starting;
pub mod view;
pub mod wait;
pub mod xact_log;
