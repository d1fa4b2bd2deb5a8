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
    // SAFETY: a query that runs has a plan.
    let writes =
        query.operation != sys::CMD_SELECT || unsafe { (*query.plannedstmt).hasModifyingCTE };
    boundary(|| {
        if writes {
            group_xid::before_write()?;
        }
        ahead::query_runs(query, count)
    });
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_copy_runs(query: Query) {
    boundary(|| group_xid::before_write().and_then(|()| ahead::copy_runs(query)));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_query_done(query: Query) {
    boundary(|| ahead::query_done(query));
}
