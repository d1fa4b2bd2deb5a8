//! Reads the nodes of a statement. They live at least as long as the statement runs.

use crate::pg::guard::Result;
use crate::pg::{list, names, sys};
use std::ffi::CStr;

/// Casts a node to the type of its tag.
///
/// # Safety
/// The tag must be that of `T`.
pub(super) unsafe fn node<'a, T>(statement: *mut sys::Node) -> &'a T {
    // SAFETY: by the caller.
    unsafe { &*statement.cast::<T>() }
}

/// The cells of a list. The empty list is null.
pub(super) fn cells<'a>(list: *const sys::List) -> &'a [sys::ListCell] {
    // SAFETY: the lists of a statement outlive its checks.
    unsafe { list::cells(list) }
}

/// The elements of a list of nodes.
pub(super) fn nodes(list: *const sys::List) -> impl Iterator<Item = *mut sys::Node> {
    // SAFETY: the cells of such a list hold pointers.
    cells(list)
        .iter()
        .map(|cell| unsafe { cell.ptr_value }.cast())
}

/// Whether a statement has an option that is switched on. As in PostgreSQL, the last one of a name
/// counts.
pub(super) fn has_option(options: *const sys::List, name: &CStr) -> Result<bool> {
    let mut is_on = false;
    for option in nodes(options) {
        // SAFETY: a list of options with names.
        unsafe {
            let option = node::<sys::DefElem>(option);
            if CStr::from_ptr(option.defname) == name {
                is_on = names::boolean(option)?;
            }
        }
    }
    Ok(is_on)
}
