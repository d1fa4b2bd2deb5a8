//! Applies changesets of other members to this server's tables. See `README.md` in this folder.

pub mod applier;
mod batch;
pub mod blocked;
pub mod changeset;
mod current;
pub mod helper;
mod index_entries;
pub mod keyless;
mod libraries;
mod mailbox;
pub mod new_version;
mod read_ahead;
pub mod rebuild;
pub mod row_change;
mod row_check;
pub mod rows;
mod schema;
mod sequences;
mod set_aside;
mod sorted_entries;
mod stream_needs;
pub mod streaming;
pub mod tables;
pub mod triggers;
mod truncate;
pub mod updates;
mod visible;
