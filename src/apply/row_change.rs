//! Changes of existing rows, as they wait to be applied.

use pgr_core::changeset::entry::Update;
use pgr_core::row::tuple::TupleBytes;
use std::collections::HashSet;

/// A change of an existing row.
#[derive(Clone, Copy)]
pub enum Change<'c> {
    /// The marked columns get the values of `new`.
    Update(Update<'c>),
    /// The row is deleted.
    Delete {
        /// Its new version is inserted into another partition.
        leaves: bool,
    },
}

/// Consecutive changes of rows without an identity, in one table (`keyless.rs`).
#[derive(Default)]
pub struct Run<'c> {
    pub(super) relation: u32,
    /// Each old row, its change, and its `xmin` if the origin has sent that.
    pub(super) changes: Vec<(TupleBytes<'c>, Change<'c>, Option<u32>)>,
    /// The `xmin` of the old row of the next change.
    pub(super) next_xmin: Option<u32>,
    /// Digests of the rows that these changes produce.
    pub(super) results: HashSet<u64>,
}
