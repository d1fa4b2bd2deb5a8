//! The variables of `postgres_r_answers.h`.

use super::{shmem, sys};

/// Has the server report the row versions and decoded commits that this process looks at.
pub fn watch_reads() {
    // SAFETY: a variable of this process, and memory that lasts as long.
    unsafe { sys::pgr_oldest_recent = shmem::order().recent.oldest_xid.as_ptr() };
}

/// Says whether the server asks before it sends anything.
pub fn set_held(is_held: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_holds_answers = is_held };
}
