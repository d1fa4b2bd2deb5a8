//! Which keys a row or a unique value gets.
//!
//! The previous release knows only PostgreSQL's hashes. A transaction that may meet one of its
//! commits uses those too, for locks, for certification and for reads.

use super::{state, transaction};
use crate::pg::guard::Result;
use crate::pg::relation::HashProc;
use crate::pg::transaction::is_serializable;
use crate::pg::{heap, shmem, sys};
use pgr_core::writeset::hash::{Hashing, KeyHash, NULL_VALUE};
use smallvec::SmallVec;

/// The keys of one row or value. There are none if nothing can conflict with it.
pub type Keys = SmallVec<u64, 2>;

/// The ways in which the current transaction hashes. They stay the same until its end.
pub(super) fn current() -> &'static [Hashing] {
    state::with(|t| {
        let seen = match is_serializable() {
            true => t.bounds.low,
            false => transaction::now(),
        };
        *t.hashing
            .get_or_insert_with(|| match shmem::lock_state().is_exact_after(seen) {
                true => &[Hashing::Exact],
                false => &[Hashing::Exact, Hashing::Stock],
            })
    })
}

/// The different keys that `key` makes in these ways.
pub(super) fn keys(key: impl Fn(Hashing) -> Result<Option<u64>>) -> Result<Keys> {
    let mut keys = Keys::new();
    for hashing in current() {
        keys.extend(key(*hashing)?);
    }
    keys.dedup();
    Ok(keys)
}

/// The key of an index entry: of its values, each with a hash function and a collation. `None` if
/// one is null and nulls are distinct.
pub(super) fn key(
    mut hash: KeyHash,
    entry: impl Iterator<Item = (Option<sys::Datum>, (HashProc, u32))>,
    nulls_not_distinct: bool,
    hashing: Hashing,
) -> Result<Option<u64>> {
    for (value, (function, collation)) in entry {
        hash = hash.add(match value {
            Some(value) => heap::hash(function, collation, value, hashing)?,
            None if nulls_not_distinct => NULL_VALUE,
            None => return Ok(None),
        });
    }
    Ok(Some(hash.finish()))
}
