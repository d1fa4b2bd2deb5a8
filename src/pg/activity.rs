//! Rows of `pg_stat_activity` on their way from one member to another.

use super::guard::{self, Result};
use super::sys;
use super::text::c_string;
use pgr_core::limits::ACTIVITY_TEXT_BYTES_MAX;
use std::ffi::{CStr, c_char};
use std::ptr;

const COLUMNS: usize = sys::PGR_ACTIVITY_COLUMNS as usize;

/// The columns that are not null, as their numbers and texts.
pub type Columns = Vec<(u8, Vec<u8>)>;

/// The database and the columns of the client's session in a slot, if it has one. All calls up to
/// [`forget`] see the same moment. Allocates in the current memory context.
pub fn of(slot: u32) -> Result<Option<(u32, Columns)>> {
    let mut texts: [*const c_char; COLUMNS] = [ptr::null(); COLUMNS];
    // SAFETY: a slot's number is below the number of PGPROCs; a place for each column.
    let database = guard::call(0, |out, e| unsafe {
        sys::pgr_shim_activity(slot, texts.as_mut_ptr(), out, e)
    })?;
    let column = |(number, text): (u8, *const c_char)| {
        // SAFETY: a C string, or null.
        let text = unsafe { text.as_ref().map(|_| CStr::from_ptr(text)) }?.to_bytes();
        Some((
            number,
            text[..text.len().min(ACTIVITY_TEXT_BYTES_MAX)].to_vec(),
        ))
    };
    Ok((database != 0).then(|| (database, (0..).zip(texts).filter_map(column).collect())))
}

/// Sets the `backend_xid` of a writer, unless it has one. Without an `xid`, it gets a null.
pub fn name_writer(columns: &mut Columns, xid: Option<u32>) {
    let unnamed = (sys::PGR_ACTIVITY_XID as u8, b"0".to_vec());
    if let Some(at) = columns.iter().position(|column| *column == unnamed) {
        match xid {
            Some(xid) => columns[at].1 = xid.to_string().into_bytes(),
            None => drop(columns.remove(at)),
        }
    }
}

/// Frees what [`of`] has seen.
pub fn forget() {
    // SAFETY: raises nothing.
    unsafe { sys::pgr_shim_forget_activity() }
}

/// Adds a row to the result of `pg_stat_get_activity`. Allocates in the current memory context.
///
/// # Safety
/// `call` must be the call data of that function, which has begun its result.
pub unsafe fn add(
    call: sys::FunctionCallInfo,
    columns: &Columns,
    database: u32,
    pid: i32,
    role: u32,
) -> Result<()> {
    let mut texts: [_; COLUMNS] = std::array::from_fn(|_| None);
    for (number, text) in columns {
        if let Some(place) = texts.get_mut(usize::from(*number)) {
            *place = Some(c_string(text)?);
        }
    }
    let mut pointers =
        (texts.each_ref()).map(|text| text.as_deref().map_or(ptr::null(), CStr::as_ptr));
    // SAFETY: by the caller; a C string or null for each column, alive during the call.
    guard::call0(|e| unsafe {
        sys::pgr_shim_add_activity(call, pointers.as_mut_ptr(), database, pid, role, e)
    })
}
