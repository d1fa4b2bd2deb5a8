//! Sequences: their tuples, their rules, and the lock on the values that this server has in stock.

use super::guard::{self, Result};
use super::relation::{self, Handle};
use super::{shmem, sys};
use pgr_core::sequence::{Rule, State};
use pgr_core::shmem::ranges::Ranges;

/// The tuple of a sequence.
pub type Tuple = sys::PgrSequence;

impl Tuple {
    /// A tuple for a sequence in this state. `tag` identifies the group's change that led to this
    /// state; 0 means that it need not be known.
    #[must_use]
    pub fn new(state: State, tag: u32) -> Tuple {
        Tuple {
            last_value: state.last,
            tag,
            is_called: state.called,
            logged_ahead: false,
        }
    }

    /// State of the sequence.
    #[must_use]
    pub fn state(self) -> State {
        State {
            last: self.last_value,
            called: self.is_called,
        }
    }

    /// The tag; see [`Tuple::new`].
    #[must_use]
    pub fn tag(self) -> u32 {
        self.tag
    }

    /// Whether WAL has exactly this tuple, and no tag of an earlier group is left in it.
    #[must_use]
    pub fn is_settled(self) -> bool {
        !self.logged_ahead && self.tag == 0
    }
}

/// Runs `body` with the values that this server has in stock, under their lock. `body` must not
/// call PostgreSQL.
pub fn with_ranges<T>(body: impl FnOnce(&Ranges) -> T) -> T {
    let ranges = &shmem::sessions().ranges;
    // SAFETY: the process has a PGPROC, and takes no other lock while it holds this one.
    unsafe { sys::pgr_shim_ranges_lock() };
    // SAFETY: this process has just taken the lock. It is released even if `body` panics.
    let _release = std::mem::DropGuard::new((), |()| unsafe { sys::pgr_shim_ranges_unlock() });
    body(ranges)
}

/// The tuple of an open sequence.
pub fn read(rel: Handle) -> Result<Tuple> {
    // SAFETY: an open relation. The shim checks that it is a sequence.
    guard::call(Tuple::default(), |out, e| unsafe {
        sys::pgr_shim_sequence_read(rel.raw(), out, e)
    })
}

/// Replaces the tuple of a sequence. The change is visible to everybody at once. Returns false if
/// the tuple differs from `expected`.
pub fn write(rel: Handle, expected: Option<Tuple>, new: Tuple) -> Result<bool> {
    let expected = expected
        .as_ref()
        .map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: as in `read`; the tuples are live locals.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_sequence_write(rel.raw(), expected, &raw const new, out, e)
    })
}

/// The rule by which a sequence advances, and its CACHE setting.
pub fn rule(oid: u32) -> Result<(Rule, i64)> {
    // SAFETY: looks into a system cache.
    let found = guard::call(sys::PgrSequenceRule::default(), |out, e| unsafe {
        sys::pgr_shim_sequence_rule(oid, out, e)
    })?;
    let sys::PgrSequenceRule {
        increment,
        min,
        max,
        cache,
        cycle,
    } = found;
    let rule = Rule {
        increment,
        min,
        max,
        cycle,
    };
    Ok((rule, cache))
}

/// Whether the sequence got its storage in the current transaction, so that only this transaction
/// sees it.
#[must_use]
pub fn is_new(rel: Handle) -> bool {
    // SAFETY: an open relation.
    unsafe { sys::pgr_shim_sequence_is_new(rel.raw()) }
}

/// OIDs of the permanent sequences of this database.
pub fn permanent() -> Result<Vec<u32>> {
    // SAFETY: reads a catalog.
    let list = guard::call(std::ptr::null_mut(), |out, e| unsafe {
        sys::pgr_shim_permanent_sequences(out, e)
    })?;
    // SAFETY: the shim returns a list of OIDs.
    Ok(unsafe { relation::oids(list) })
}
