//! Rows that are inserted frozen, as by COPY FREEZE and REFRESH MATERIALIZED VIEW. Every snapshot
//! sees them, so other members must insert them in the same way.
//!
//! A message says how the rows after it are inserted: with the `xmin` that they have, or as usual.

use super::message::FROZEN;
use super::state::{self, Said};
use super::transaction;
use crate::pg::guard::Result;
use crate::pg::relation::Tuple;
use crate::pg::tuple;
use pgr_core::codec::Codec;

/// Called before the entry of an inserted row is appended.
pub(super) fn before_row(stored: Tuple) -> Result<()> {
    let xmin = tuple::frozen_xmin(stored);
    if state::with(|t| t.frozen).unwrap_or(Said::Known(None)) == Said::Known(xmin) {
        return Ok(());
    }
    transaction::add_message(FROZEN, &xmin.encoded())?;
    state::with(|t| t.frozen = Some(Said::Known(xmin)));
    Ok(())
}

/// Called when a subtransaction was rolled back.
pub fn subtransaction_aborted() {
    state::with(|t| t.frozen = t.frozen.map(|_| Said::Unknown));
}
