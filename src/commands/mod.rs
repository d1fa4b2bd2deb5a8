//! The SQL commands and functions of Postgres-R. See `README.md`.

pub mod add_database;
pub mod exports;
pub mod failover_slots;
pub mod group_xids;
pub mod invite;
pub mod local_objects;
pub mod lock_waits;
pub mod remove_member;
pub mod set_gcs;
pub mod set_leader;
pub mod slot_consumers;
pub mod snapshot_readers;
pub mod start_stop;
pub mod stat;
pub mod visit;
