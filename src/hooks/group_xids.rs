//! Transaction ids of the whole group; `postgres_r_xids.h` has the contracts.

use crate::commands::{group_xids, snapshot_readers};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::sys;
use crate::process::{answers, xact_log};
use crate::worker::group_xid;
use pgr_core::xact_log::id;
use std::cell::RefCell;
use std::ffi::{CStr, c_char};

#[unsafe(no_mangle)]
extern "C" fn pgr_do_has_group_xids() -> bool {
    boundary_nofail(group_xid::is_on)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_current_xid() -> u64 {
    boundary(|| group_xid::number().map(id::xid8))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_opened_xid() -> u32 {
    boundary_nofail(|| group_xid::opened().map_or(0, pgr_core::xact_log::id::xid))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_group_xmin(xid: u32, is_own: bool) -> u32 {
    boundary(|| group_xids::xmin(xid, is_own))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_current_snapshot(running: *mut u32) -> *const u64 {
    thread_local!(static IDS: RefCell<Vec<u64>> = RefCell::default());
    let (first, count) = boundary(|| {
        answers::meet_shown();
        IDS.set(group_xids::snapshot()?);
        Ok(IDS.with_borrow(|ids| (ids.as_ptr(), ids.len())))
    });
    // SAFETY: PostgreSQL passes a place for the count.
    unsafe { *running = count as u32 - 2 };
    first
}

#[unsafe(no_mangle)]
extern "C" fn pgr_committing_xid(shown: u32) -> u32 {
    boundary_nofail(answers::meet_shown);
    boundary(|| group_xids::committing_xid(shown))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_xid_age(shown: u32, own_age: i32) -> i32 {
    boundary(|| group_xids::age(shown, own_age))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_group_xid_status(xid: u64, status: *mut *const c_char) -> bool {
    boundary_nofail(answers::meet_shown);
    let Some(number) = group_xids::number_in(xid) else {
        return false;
    };
    let found = boundary(|| group_xids::status(number));
    // SAFETY: PostgreSQL passes a place for the text.
    unsafe { *status = found.map_or(std::ptr::null(), CStr::as_ptr) };
    true
}

#[unsafe(no_mangle)]
extern "C" fn pgr_is_group_xid(xid: u64) -> bool {
    id::of_xid8(xid).is_some()
}

#[unsafe(no_mangle)]
extern "C" fn pgr_truncate_xact_log(oldest: u32) {
    boundary(|| xact_log::truncate(oldest));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_early_xids(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: the function is strict, and has one argument.
    let database = unsafe { (*call).args.as_slice(1)[0].value } as u32;
    boundary(|| snapshot_readers::has_readers(database)).into()
}

#[unsafe(no_mangle)]
extern "C" fn pg_replication_end_early_xids(_call: sys::FunctionCallInfo) -> sys::Datum {
    boundary(|| snapshot_readers::end().map(|()| 0))
}
