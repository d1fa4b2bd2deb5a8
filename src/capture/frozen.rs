//! Rows that are inserted frozen, as by COPY FREEZE and REFRESH MATERIALIZED VIEW. Every snapshot
//! sees them, so other members must insert them in the same way.
//!
//! A message says how the rows after it are inserted: with the `xmin` that they have, or as usual.

use super::message::FROZEN;
use super::transaction;
use crate::pg::guard::Result;
use crate::pg::relation::Tuple;
use crate::pg::{shmem, tuple};
use pgr_core::codec::Codec;
use pgr_core::mode::Release;
use std::cell::Cell;

/// What the last message of the changeset says.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Said {
    /// The content of that message; also if there is none.
    Known(Option<u32>),
    /// A rollback may have removed it.
    Unknown,
}

thread_local! {
    /// `None` until the transaction has had a frozen row.
    static SAID: Cell<Option<Said>> = const { Cell::new(None) };
}

/// Called before the entry of an inserted row is appended.
pub(super) fn before_row(stored: Tuple) -> Result<()> {
    let xmin = tuple::frozen_xmin(stored);
    if SAID.get().unwrap_or(Said::Known(None)) == Said::Known(xmin)
        || !shmem::group().all_run(Release::V0_5)
    {
        return Ok(());
    }
    transaction::add_message(FROZEN, &xmin.encoded())?;
    SAID.set(Some(Said::Known(xmin)));
    Ok(())
}

/// Called when a subtransaction was rolled back.
pub fn subtransaction_aborted() {
    SAID.set(SAID.get().map(|_| Said::Unknown));
}

/// Called at the end of the transaction.
pub fn transaction_ended() {
    SAID.set(None);
}
