//! PIDs as clients know them.
//!
//! Two members can have the same PID. So a process also has a *group PID*, which has its member's
//! number above the 22 bits of a PID on Linux (`PID_MAX_LIMIT`).

use super::databases;
use crate::pg::{guc, shmem};
use pgr_core::ids::MemberId;

const PID_BITS: u32 = 22;
/// Numbers of members that fit above these bits. Higher ones begin again at 1.
const MEMBER_NUMBERS: u16 = (1 << (31 - PID_BITS)) - 1;

/// The group PID of a member's process.
#[must_use]
pub fn of_group(member: MemberId, pid: i32) -> i32 {
    i32::from(member.0.wrapping_sub(1) % MEMBER_NUMBERS + 1) << PID_BITS | pid
}

/// Whether a number has a member in it.
#[must_use]
pub const fn is_of_group(pid: i32) -> bool {
    pid >> PID_BITS > 0
}

/// The PID of the operating system in a PID of either kind.
#[must_use]
pub const fn plain(pid: i32) -> i32 {
    pid & ((1 << PID_BITS) - 1)
}

/// Whether this session gets group PIDs also for the processes of its own member.
#[must_use]
pub fn shows_group() -> bool {
    databases::has_group() && shmem::group().me().0 != 0 && !guc::shows_member_pids()
}

/// What this session is told of a process of this server. Other numbers stay as they are.
#[must_use]
pub fn shown(pid: i32) -> i32 {
    if pid > 0 && !is_of_group(pid) && shows_group() {
        of_group(shmem::group().me(), pid)
    } else {
        pid
    }
}

/// Reverses [`shown`].
#[must_use]
pub fn local(pid: i32) -> i32 {
    Some(plain(pid))
        .filter(|own| shown(*own) == pid)
        .unwrap_or(pid)
}
