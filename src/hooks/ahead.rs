//! The start and the end of queries and of COPY.

use crate::pg::guard::boundary;
use crate::pg::plan_rows::Query;
use crate::pg::sys;
use crate::worker::{ahead, group_xid};

/// See postgres_r_ahead.h.
#[unsafe(no_mangle)]
pub static mut pgr_looks_ahead: bool = false;

/// This process's round trips to other members so far, and the time spent in them.
#[unsafe(no_mangle)]
pub static mut pgr_trips: sys::PgrTrips = sys::PgrTrips {
    count: 0,
    microseconds: 0,
};

#[unsafe(no_mangle)]
extern "C" fn pgr_do_query_runs(query: &sys::QueryDesc, count: u64) {
    // An INSERT gets its id with its first value of a sequence, or else with its first row.
    let changes_rows = matches!(query.operation, sys::CMD_UPDATE | sys::CMD_DELETE);
    boundary(|| {
        if changes_rows {
            group_xid::before_write()?;
        }
        ahead::query_runs(query, count)
    });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_copy_runs(query: Query) {
    boundary(|| ahead::copy_runs(query));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_query_done(query: Query) {
    boundary(|| ahead::query_done(query));
}
