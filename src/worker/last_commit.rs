//! The GID of the session's last change.

use super::state;
use crate::pg::{backend, shmem};
use pgr_core::ids::Gid;
use std::ffi::c_char;
use std::io::Write;

/// GID of the last transaction of this session that has changed replicated data.
pub fn gid() -> Gid {
    state::session(|s| s.last_gid)
}

/// The GID of the session's last commit, if that was in the server's present group; else 0.
pub fn gid_in_group() -> Gid {
    let (gid, group) = state::session(|s| (s.last_gid, s.last_group));
    if group == shmem::group().id().0 {
        gid
    } else {
        Gid::ZERO
    }
}

/// Records the GID of the session's last change.
pub(super) fn passed(gid: Gid) {
    state::session(|s| (s.last_gid, s.last_group) = (gid, shmem::group().id().0));
    backend::report_last_gid();
}

/// `replication_last_gid` as PostgreSQL shows it. The pointer is valid until the next call.
pub fn text() -> *const c_char {
    state::session(|s| {
        let text = &mut s.last_gid_text;
        text.clear();
        if let Gid(gid @ 1..) = s.last_gid {
            write!(text, "{gid}").expect("a vector takes everything");
        }
        text.push(0);
        text.as_ptr().cast()
    })
}
