//! PostgreSQL's lists.

use super::sys;
use std::ffi::{CStr, CString};

/// The cells of a list. The empty list is null.
///
/// # Safety
/// `list` must be null, or a list that stays as it is while the result is used.
pub unsafe fn cells<'a>(list: *const sys::List) -> &'a [sys::ListCell] {
    // SAFETY: a list has `length` cells.
    unsafe {
        list.as_ref().map_or(&[], |l| {
            std::slice::from_raw_parts(l.elements, l.length as usize)
        })
    }
}

/// Copies of the structs in a list, which is freed.
///
/// # Safety
/// `list` must be null, or a list of palloc'd `T` that nobody else has.
pub unsafe fn into_vec<T: Copy>(list: *mut sys::List) -> Vec<T> {
    // SAFETY: by the caller.
    unsafe {
        let all = cells(list).iter().map(|cell| *cell.ptr_value.cast::<T>());
        let all = all.collect();
        sys::list_free_deep(list);
        all
    }
}

/// Copies of the texts in a list.
///
/// # Safety
/// `list` must be null, or a list of C strings.
pub unsafe fn texts(list: *const sys::List) -> Vec<CString> {
    // SAFETY: by the caller.
    unsafe {
        cells(list)
            .iter()
            .map(|cell| CStr::from_ptr(cell.ptr_value.cast()).to_owned())
            .collect()
    }
}
