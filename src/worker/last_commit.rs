//! The GID of the session's last change.

use crate::pg::{backend, shmem};
use pgr_core::ids::Gid;
use std::cell::{Cell, RefCell};
use std::ffi::c_char;
use std::io::Write;

thread_local! {
    /// GID of the last transaction of this session that passed certification.
    static LAST: Cell<Gid> = const { Cell::new(Gid::ZERO) };
    /// Id of the group that assigned `LAST`. A session can outlast a group, and the next group
    /// begins with GID 1.
    static LAST_GROUP: Cell<u64> = const { Cell::new(0) };
    /// Text of `replication_last_gid`, as a C string.
    static LAST_GID: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// GID of the last transaction of this session that has changed replicated data.
pub fn gid() -> Gid {
    LAST.get()
}

/// The GID of the session's last commit, if that was in the server's present group; else 0.
pub fn gid_in_group() -> Gid {
    let is_present = LAST_GROUP.get() == shmem::group().id().0;
    if is_present { LAST.get() } else { Gid::ZERO }
}

/// Records the GID of the session's last change.
pub(super) fn passed(gid: Gid) {
    LAST.set(gid);
    LAST_GROUP.set(shmem::group().id().0);
    backend::report_last_gid();
}

/// `replication_last_gid` as PostgreSQL shows it. The pointer is valid until the next call.
pub fn text() -> *const c_char {
    LAST_GID.with_borrow_mut(|text| {
        text.clear();
        if let Gid(gid @ 1..) = gid() {
            write!(text, "{gid}").expect("a vector takes everything");
        }
        text.push(0);
        text.as_ptr().cast()
    })
}
