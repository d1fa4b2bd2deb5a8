//! The processes that make a server a member of its group. See `README.md`.

pub mod admission;
pub mod backup;
pub mod cancels;
pub mod collations;
pub mod coordinator;
pub mod databases;
pub mod failover;
pub mod healing;
mod health;
pub mod helpers;
pub mod host;
pub mod index_builder;
pub mod interrupts;
mod locks;
mod moving;
pub mod no_data;
pub mod outbox;
pub mod positions;
pub mod prepared;
mod rejoin;
pub mod remote_catalogs;
mod renumber;
pub mod row_check;
pub mod site;
pub mod snapshot_keeper;
pub mod subscription;
mod trust;
