//! Reports the first write to an unlogged table after this member has answered another member's
//! question about the table's rows.
//!
//! The member that has asked is committing a schema change which relies on the answer. If the
//! report is ordered first, the change fails certification. Otherwise the change is applied before
//! the writer goes on.

use super::detached::{self, Sent};
use super::{barrier, errors};
use crate::capture::unlogged;
use crate::pg::guard::Result;
use crate::pg::sequence::with_ranges;
use crate::pg::{backend, shmem, sys};
use crate::process::channel;
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::ids::Oid;
use pgr_core::shmem::ranges::Ranges;
use pgr_core::writeset::key::KEY_BLIND;

/// Tells the group that this member is about to write to the table.
pub fn report(table: u32) -> Result<Sent> {
    detached::send(
        FLAG_SCHEMA,
        with_ranges(Ranges::ticket),
        |builder, header| {
            builder.key(unlogged::key(table, header.snapshot_gid, KEY_BLIND))?;
            builder.schema(SchemaStep::Invalidate {
                relation: Oid(table),
            })
        },
    )
}

/// Called when the transaction has locked a table in order to change its rows.
pub fn before_write(table: u32) -> Result<()> {
    if !shmem::applied().unlogged.is_watched(table) || shmem::group().has_ended() {
        return Ok(());
    }
    // A trigger in a helper can't wait for what is ordered after its own transaction.
    if backend::is_helper() {
        report(table)?;
    } else {
        channel::attach(false);
        let gid = report(table)?
            .await_order(sys::WAIT_EVENT_REPLICATION_VERDICT)?
            .ok_or_else(errors::closed)?;
        barrier::await_visible(gid)?;
    }
    shmem::applied().unlogged.unwatch(table);
    Ok(())
}
