//! Remembers which index could not take an entry or could not be built, and whether indexes are
//! left to be built in the background.

use crate::pg::guard::Result;
use std::cell::{Cell, RefCell};

thread_local! {
    static FAILED: Cell<Option<Failed>> = const { Cell::new(None) };
    /// New indexes that could not be built in earlier attempts to apply the changeset.
    static UNBUILT: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
    /// Whether the current changeset may leave an index to be built in the background.
    static LEFT: Cell<bool> = const { Cell::new(false) };
}

/// Whether the current changeset creates this index and it could not be built.
pub(super) fn is_unbuilt(index: u32) -> bool {
    UNBUILT.with_borrow(|all| all.contains(&index))
}

/// Notes that an index could not be built. The next attempt leaves it without entries.
pub(super) fn add_unbuilt(index: u32) {
    UNBUILT.with_borrow_mut(|all| all.push(index));
}

/// Notes that the changeset may leave an index to be built in the background.
pub(super) fn leave_work() {
    LEFT.set(true);
}

/// Forgets all of this, and returns whether indexes may be left to be built.
pub(super) fn take_work() -> bool {
    UNBUILT.take();
    LEFT.take()
}

/// An index that made an attempt fail.
#[derive(Clone, Copy)]
pub(super) enum Failed {
    /// It could not take an entry.
    Entry(u32),
    /// The changeset creates it, and it could not be built.
    Build(u32),
}

/// Runs what may fail because of an index. [`take_failed`] then returns `failed`.
pub(super) fn watch<T>(failed: Failed, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let result = work();
    if result.is_err() {
        FAILED.set(Some(failed));
    }
    result
}

/// The index that made the last attempt fail, if one did. Resets this information.
pub(super) fn take_failed() -> Option<Failed> {
    FAILED.take()
}
