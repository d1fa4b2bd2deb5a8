//! The functions behind the statistics views, and those that give a copy of the database.

use crate::commands::invite;
use crate::commands::stat;
use crate::pg::guard::boundary;
use crate::pg::{configuration, sys};
use crate::process::group_time;

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_group(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::group(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_members(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::members(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_health(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::health(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_open_transactions(
    call: sys::FunctionCallInfo,
) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::open_transactions(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_leases(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::leases(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_log(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::log(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_comparisons(
    call: sys::FunctionCallInfo,
) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::comparisons(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_conflicts(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::conflicts(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_replication_copy_start(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { invite::invite(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_versions(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::versions(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_blockers(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::blockers(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_round_trips(
    call: sys::FunctionCallInfo,
) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::round_trips(call) })
}

#[unsafe(no_mangle)]
extern "C" fn pg_stat_get_replication_loan_uses(_call: sys::FunctionCallInfo) -> sys::Datum {
    boundary(|| Ok(stat::loan_uses() as sys::Datum))
}

#[unsafe(no_mangle)]
extern "C" fn pg_replication_check_ssl(_call: sys::FunctionCallInfo) -> sys::Datum {
    boundary(|| configuration::can_load_tls().map(sys::Datum::from))
}

#[unsafe(no_mangle)]
extern "C" fn pg_replication_now(_call: sys::FunctionCallInfo) -> sys::Datum {
    boundary(|| Ok(group_time::recovery_target() as sys::Datum))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_clock(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::clock(call) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_secrets(call: sys::FunctionCallInfo) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { stat::secrets(call) })
}
