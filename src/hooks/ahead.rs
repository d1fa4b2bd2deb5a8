//! Queries and their nodes, as reported by the executor and by COPY.

use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::plan_rows::{Node, Query};
use crate::pg::sys;
use crate::worker::ahead;

/// See postgres_r_ahead.h.
#[unsafe(no_mangle)]
pub static mut pgr_looks_ahead: bool = false;

/// Likewise.
#[unsafe(no_mangle)]
pub static mut pgr_trips: sys::PgrTrips = sys::PgrTrips {
    count: 0,
    microseconds: 0,
};

#[unsafe(no_mangle)]
extern "C" fn pgr_do_query_runs(query: &sys::QueryDesc, count: u64) {
    boundary(|| ahead::query_runs(query, count));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_copy_runs(query: Query) {
    boundary(|| ahead::copy_runs(query));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_query_done(query: Query) {
    boundary_nofail(|| ahead::query_done(query));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_next_row(node: Node, slot: *mut *mut sys::TupleTableSlot) -> bool {
    let row = boundary(|| ahead::next_row(node));
    // SAFETY: PostgreSQL passes a variable of its own.
    row.inspect(|row| unsafe { slot.write(*row) }).is_some()
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_bound_rows(node: Node, count: i64) {
    boundary_nofail(|| ahead::bound(node, usize::try_from(count).ok()));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_rescan_rows(node: Node) {
    boundary_nofail(|| ahead::rescan(node));
}
