//! Finds the roles that new values name by their OIDs. `worker/roles.rs` checks that all members
//! agree on them.

use super::relation::Relation;
use crate::pg::guard::Result;
use crate::pg::{roles, tuple};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::row::layout::Span;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::mem::ManuallyDrop;

thread_local! {
    static NAMED: ManuallyDrop<Cell<Option<BTreeSet<u32>>>> = const { ManuallyDrop::new(Cell::new(None)) };
}

/// Notes the roles in the new values of a row. Those that initdb made have the same OIDs
/// everywhere.
#[inline]
pub(super) fn note(
    relation: &Relation,
    spans: &[Span],
    data: &[u8],
    is_new: impl Fn(usize) -> bool,
) -> Result<()> {
    for &(i, typid) in &relation.role_columns {
        if let Some(bytes) = spans[i].of(data).filter(|_| is_new(i)) {
            let found = roles::in_value(typid, tuple::datum(relation.attrs[i], bytes))?;
            let mut all = take().unwrap_or_default();
            all.extend(found.into_iter().filter(|role| *role >= FIRST_NORMAL_OID));
            NAMED.with(|named| named.set(Some(all)));
        }
    }
    Ok(())
}

/// The roles that were noted since the last call.
#[inline]
pub fn take() -> Option<BTreeSet<u32>> {
    NAMED.with(|named| named.take())
}
