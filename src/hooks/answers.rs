//! Held answers; see `postgres_r_answers.h`.

use crate::pg::guard::{boundary, boundary_nofail, pack_sqlstate};
use crate::process::answers;
use crate::worker::consistency;
use pgr_core::ids::Gid;
use std::ffi::c_int;

/// The errors by which a member says that it does not serve, or does not know an outcome.
const REFUSALS: [u32; 6] = [
    pack_sqlstate("25006"),
    pack_sqlstate("57P01"),
    pack_sqlstate("57P02"),
    pack_sqlstate("57P03"),
    pack_sqlstate("PR002"),
    pack_sqlstate("PR003"),
];

/// See postgres_r_answers.h.
#[unsafe(no_mangle)]
pub static mut pgr_oldest_recent: *const u32 = std::ptr::null();

/// See postgres_r_answers.h.
#[unsafe(no_mangle)]
pub static mut pgr_holds_answers: bool = false;

#[unsafe(no_mangle)]
extern "C" fn pgr_is_unmet(xid: u32, table: u32) -> bool {
    boundary_nofail(|| answers::is_unmet(xid, table))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_meets_writer(xid: u32, table: u32) {
    boundary_nofail(|| answers::meet_writer(xid, table));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_meets_decoded(group: u64, gid: u64) {
    boundary_nofail(|| answers::meet_decoded(group, Gid(gid)));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_meets_shown() {
    boundary_nofail(answers::meet_shown);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_may_answer() -> bool {
    boundary_nofail(answers::may_answer)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_before_sending() {
    boundary(|| {
        answers::may_send()
            .then_some(())
            .ok_or_else(consistency::unordered)
    });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_reports_error(code: c_int, follows_output: bool) {
    let refuses_service = REFUSALS.contains(&code.cast_unsigned());
    boundary_nofail(|| answers::before_error(refuses_service, follows_output));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_recent_horizon() -> u32 {
    boundary_nofail(answers::horizon).unwrap_or(0)
}
