//! Indexes that this member builds in the background, and the process that does so.

use super::guard::{self, Result};
use super::relation::Handle;
use super::sys;
use std::ffi::{CStr, c_int};
use std::ptr;
use std::time::Duration;

/// Sets an index aside when the current transaction commits, and returns its name. `None` if there
/// is no such index, or if it holds the identity of rows.
pub fn set_aside(index: u32) -> Result<Option<String>> {
    let (mut done, mut name) = (false, ptr::null_mut());
    // SAFETY: writes to live locals.
    guard::call0(|e| unsafe { sys::pgr_shim_set_aside(index, &raw mut done, &raw mut name, e) })?;
    if !done {
        return Ok(None);
    }
    // SAFETY: a NUL terminated string in the current memory context.
    let name = unsafe { CStr::from_ptr(name) };
    Ok(Some(name.to_string_lossy().into_owned()))
}

/// Why this member has to build an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unfinished {
    /// It is set aside.
    Aside,
    /// It is new, and all members build it. It becomes valid on all together.
    New,
    /// The index is new and is built here already. It becomes valid on all members together.
    Built,
}

/// Returns the next index after `after` that is not finished here.
pub fn next_unfinished(after: u32) -> Result<Option<(u32, Unfinished)>> {
    let (mut index, mut state) = (0, 0);
    // SAFETY: writes to live locals.
    guard::call0(|e| unsafe {
        sys::pgr_shim_next_unfinished(after, &raw mut index, &raw mut state, e)
    })?;
    Ok(match state {
        sys::INDEX_ASIDE => Some((index, Unfinished::Aside)),
        sys::INDEX_NEW => Some((index, Unfinished::New)),
        sys::INDEX_BUILT => Some((index, Unfinished::Built)),
        _ => None,
    })
}

/// The indexes of this database that are set aside.
pub fn all_aside() -> Result<Vec<u32>> {
    let (mut last, mut all) = (0, Vec::new());
    while let Some((index, state)) = next_unfinished(last)? {
        last = index;
        all.extend((state == Unfinished::Aside).then_some(index));
    }
    Ok(all)
}

/// Makes this server build all new indexes again. For a copy of a server that may have been at work
/// on them.
pub fn build_again() -> Result<()> {
    // SAFETY: called outside of a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_build_again(e) })
}

/// Whether somebody maintains the table of an index, or builds an index of it.
pub fn is_table_busy(index: u32) -> Result<bool> {
    // SAFETY: called outside of a transaction.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_table_busy(index, out, e)
    })
}

/// Shows how many members have the index that this session creates. Gives up the snapshot of the
/// catalogs, so that the session can wait.
pub fn report_members(total: usize, done: usize) -> Result<()> {
    // SAFETY: called in a transaction without a snapshot of its own.
    guard::call0(|e| unsafe { sys::pgr_shim_report_members(total as c_int, done as c_int, e) })
}

/// Size of an open table, in pages.
pub fn pages(table: Handle) -> Result<u32> {
    // SAFETY: an open relation.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_table_pages(table.raw(), out, e)
    })
}

/// Locks a table in SHARE mode, if that is possible within this time.
pub fn try_share_lock(table: u32, timeout: Duration) -> Result<bool> {
    // SAFETY: called in a transaction.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_try_share_lock(table, timeout.as_millis() as c_int, out, e)
    })
}

/// Waits for the present writers of a table on all members, and keeps out no new ones.
pub fn await_writers(table: u32) -> Result<()> {
    // SAFETY: called in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_await_writers(table, e) })
}

/// Removes the mark of a new index that this session is about to make valid.
pub fn finish_new(index: u32) -> Result<()> {
    // SAFETY: called in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_finish_new(index, e) })
}

/// Makes an index valid that all members have built. Transactions with an older snapshot don't use
/// it if it `settles`. Returns false if this member has lost the index meanwhile.
pub fn make_valid(index: u32, settles: bool) -> Result<bool> {
    // SAFETY: called in a transaction.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_make_valid(index, settles, out, e)
    })
}

/// Builds an index in the current transaction: `always`, or if it takes no entries so far.
pub fn build_now(index: u32, always: bool) -> Result<()> {
    // SAFETY: called in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_build_now(index, always, e) })
}

/// Rebuilds an index as REINDEX CONCURRENTLY does.
pub fn rebuild(index: u32) -> Result<()> {
    // SAFETY: called outside of a transaction; the shim begins several.
    guard::call0(|e| unsafe { sys::pgr_shim_rebuild(index, e) })
}

/// Drops the invalid indexes that a failed rebuild has left behind.
pub fn drop_leftovers(index: u32) -> Result<()> {
    // SAFETY: called outside of a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_drop_leftovers(index, e) })
}

/// Drops one of them, if the table has it on this member.
pub fn drop_leftover(table: u32, leftover: u32) -> Result<()> {
    // SAFETY: called outside of a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_drop_leftover(table, leftover, e) })
}

/// Whether `other` is among those that [`drop_leftovers`] drops for `index`.
pub fn is_leftover_of(other: u32, index: u32) -> Result<bool> {
    // SAFETY: plain integers.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_leftover_of(other, index, out, e)
    })
}

/// Whether REINDEX CONCURRENTLY gives such a name to the copy of an index.
#[must_use]
pub fn is_leftover_name(name: &CStr) -> bool {
    // SAFETY: only reads the string.
    unsafe { sys::pgr_shim_is_leftover_name(name.as_ptr()) }
}

/// Connects this background worker to a database.
pub fn connect(database: u32) -> Result<()> {
    // SAFETY: called once, in a background worker without a connection.
    guard::call0(|e| unsafe { sys::pgr_shim_rebuilder_connect(database, e) })
}
