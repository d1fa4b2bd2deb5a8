//! Which keys a row or a unique value gets.
//!
//! The previous release knows only PostgreSQL's hashes. A transaction that may meet one of its
//! commits uses those too, for locks, for certification and for reads.

use crate::pg::guard::Result;
use crate::pg::relation::HashProc;
use crate::pg::{heap, shmem, sys};
use pgr_core::ids::Gid;
use pgr_core::writeset::hash::{Hashing, KeyHash, NULL_VALUE};
use smallvec::SmallVec;
use std::cell::Cell;

/// The keys of one row or value. There are none if nothing can conflict with it.
pub type Keys = SmallVec<u64, 2>;

thread_local! {
    /// Whether the current transaction meets only commits with exact keys, once that is decided.
    static IS_EXACT: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Notes that the transaction may meet any commit after this GID.
pub(super) fn begin_at(gid: Gid) {
    let is_exact = shmem::lock_state().is_exact_after(gid);
    IS_EXACT.set(Some(is_exact && IS_EXACT.get() != Some(false)));
}

pub(super) fn transaction_ended() {
    IS_EXACT.set(None);
}

/// The ways in which the current transaction hashes. It keeps each of them until its end.
pub(super) fn current() -> &'static [Hashing] {
    if IS_EXACT.get().is_none() {
        begin_at(shmem::order().shown());
    }
    match IS_EXACT.get() {
        Some(true) => &[Hashing::Exact],
        _ => &[Hashing::Exact, Hashing::Stock],
    }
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
