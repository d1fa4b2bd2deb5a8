//! Hashes of the rows that a transaction has replaced or deleted. Members compare their sums
//! (`shmem/row_hashes.rs`).

use super::state;
use crate::pg::guard::Result;
use crate::pg::tuple::Row;
use crate::pg::{guc, heap, shmem};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::row::hash::{self, MULTIPLIER};
use pgr_core::row::layout::Attrs;
use pgr_core::shmem::row_hashes::{Sums, group_of};

/// Whether changes of this table count.
fn counts(relation: u32) -> bool {
    if guc::check_interval().is_none() {
        shmem::order().row_hashes.miss();
        return false;
    }
    relation >= FIRST_NORMAL_OID
}

/// Hash of a row that a change replaces or deletes; 0 if it does not count. It is the same on all
/// members, however they store the row. `change` has the row's identity and its new values, as they
/// are in the changeset.
pub fn hash<'a>(
    relation: u32,
    attrs: &Attrs,
    change: [&[u8]; 2],
    row: impl FnOnce() -> Result<Row<'a>>,
) -> Result<u64> {
    if counts(relation) && hash::is_chosen(attrs, change) {
        let row = row()?;
        hash::hash(relation.into(), attrs, row.bitmap, row.data, heap::flat)
    } else {
        Ok(0)
    }
}

/// Counts a row that was replaced or deleted, by its hash.
pub fn replaced(relation: u32, hash: u64) {
    state::with(|t| {
        let sum = &mut t.sums[group_of(relation)];
        *sum = sum.wrapping_add(hash);
    });
}

/// Counts new rows. Their content counts when they are replaced or deleted.
pub fn inserted(relation: u32, rows: usize) {
    if counts(relation) {
        replaced(relation, MULTIPLIER.wrapping_mul(rows as u64));
    }
}

/// Changes so far.
pub fn sums() -> Sums {
    state::with(|t| t.sums)
}

/// Goes back to earlier changes after a rollback.
pub fn reset(earlier: Sums) {
    state::with(|t| t.sums = earlier);
}

/// Called in a critical section when it is the transaction's turn to become visible.
pub fn publish() {
    shmem::order().row_hashes.add(&sums());
}
