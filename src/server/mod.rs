//! Processes and commands of a server in a group. See `README.md`.

pub mod accepting;
pub mod backup;
pub mod bgworker;
pub mod checker;
pub mod collations;
pub mod coordinator;
mod copying;
pub mod ddl;
pub mod errors;
pub mod healing;
mod health;
pub mod helpers;
pub mod host;
pub mod index_builder;
mod moving;
mod no_data;
pub mod outbox;
pub mod positions;
pub mod prepared;
pub mod provider;
mod rejoin;
mod renumber;
pub mod stat;
pub mod subscription;
mod trust;
