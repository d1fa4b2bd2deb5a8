//! The custom parameters that other members don't get for their work on an index.
//!
//! Invariant: this session's own work does not commit if it has read one. So all members compute
//! the same, also if the search for names misses one. Parallel workers would not notice such a
//! read, so the build has none.

use super::guard::{self, Result};
use super::text::c_string;
use super::{backend, list, sys};
use pgr_core::session::mentions::{Kind, Mentions};
use std::cell::Cell;
use std::ffi::{CString, c_int};

thread_local! {
    /// For what the current statement has last withheld any, also in an earlier transaction.
    static WITHHELD_FOR: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Calls a function of the shim that gives a list of C strings.
fn texts(
    call: impl FnOnce(*mut *mut sys::List, *mut *mut sys::ErrorData) -> c_int,
) -> Result<Vec<CString>> {
    // SAFETY: by the shim's contract.
    guard::call(std::ptr::null_mut(), call).map(|all| unsafe { list::texts(all) })
}

fn bytes(texts: Vec<CString>) -> Vec<Vec<u8>> {
    texts.into_iter().map(CString::into_bytes).collect()
}

/// The session's custom parameters that an index's code does not name. A table stands for all its
/// indexes.
pub(super) fn needless(relation: u32) -> Result<Vec<CString>> {
    // SAFETY: reads the settings.
    let all = || texts(|out, e| unsafe { sys::pgr_shim_users_settings(out, e) });
    if all()?.is_empty() {
        return Ok(Vec::new());
    }
    // SAFETY: in a transaction.
    let own = texts(|out, e| unsafe { sys::pgr_shim_computed_definitions(relation, out, e) })?;
    let mentions = Mentions::of(bytes(own), |kind, name| {
        let name = c_string(name)?;
        let look_up = match kind {
            Kind::Function => sys::pgr_shim_function_definitions,
            Kind::Relation => sys::pgr_shim_relation_definitions,
            Kind::Type => sys::pgr_shim_type_definitions,
        };
        // SAFETY: a C string.
        texts(|out, e| unsafe { look_up(name.as_ptr(), out, e) }).map(bytes)
    })?;
    // The search has loaded libraries, which have taken their own.
    let mut names = all()?;
    names.retain(|name| !mentions.has(name.to_bytes()));
    Ok(names)
}

/// Withholds them until [`end`] or [`forget`].
pub(super) fn begin(relation: u32, names: &[CString]) -> Result<()> {
    for name in names {
        WITHHELD_FOR.set(Some(relation));
        // SAFETY: a C string.
        guard::call0(|e| unsafe { sys::pgr_shim_withhold(name.as_ptr(), e) })?;
    }
    if has_some() {
        // SAFETY: in a transaction.
        guard::call0(|e| unsafe { sys::pgr_shim_fold_constants(relation, e) })?;
    }
    Ok(())
}

/// Called when a concurrent build computes again, in a later transaction.
pub fn resume(index: u32) -> Result<()> {
    if WITHHELD_FOR.get().is_some() {
        settle()?;
        begin(index, &needless(index)?)?;
    }
    Ok(())
}

fn has_some() -> bool {
    // SAFETY: a variable of this process.
    !unsafe { sys::pgr_withheld_settings }.is_null()
}

/// Called before the next work begins. Fails if the last one has needed such a parameter.
pub(super) fn settle() -> Result<()> {
    // SAFETY: reads the settings.
    guard::call0(|e| unsafe { sys::pgr_shim_check_withheld(e) })?;
    // SAFETY: frees a list, and raises nothing.
    unsafe { sys::pgr_shim_forget_withheld() };
    Ok(())
}

/// Called when an index is built. A library that the statement loads later has no part in it.
pub fn end_of(index: u32) -> Result<()> {
    match WITHHELD_FOR.get() == Some(index) {
        true => settle(),
        false => Ok(()),
    }
}

/// Called before each commit. What a function of an index runs ends nothing.
pub fn end() -> Result<()> {
    match has_some() && !backend::is_restricted() {
        true => settle(),
        false => Ok(()),
    }
}

/// Called after each utility statement.
pub fn end_statement() -> Result<()> {
    end().map(|()| forget())
}

/// Called when a transaction or a subtransaction is rolled back.
pub fn forget() {
    if WITHHELD_FOR.get().is_some() && !backend::is_restricted() {
        WITHHELD_FOR.set(None);
        // SAFETY: frees a list, and raises nothing.
        unsafe { sys::pgr_shim_forget_withheld() };
    }
}
