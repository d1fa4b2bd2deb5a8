//! PostgreSQL's utility statements in a replicated database. See `README.md`.

mod absence;
pub mod classify;
pub mod configuration;
pub mod databases;
pub mod everywhere;
pub mod failover;
pub mod index_builds;
mod libraries;
pub mod maintenance;
pub mod reindex;
pub mod start;
mod start_checks;
mod template_copy;
pub mod unlogged;

use crate::capture::transaction;
use crate::member::collations;
use crate::pg::guard::Result;

/// Checks what a transaction's changes of the schema need from other members, before it is
/// multicast.
pub fn before_commit() -> Result<()> {
    libraries::check()?;
    if transaction::has_changed_schema() {
        collations::before_commit()?;
    }
    unlogged::before_commit()
}
