//! Functions of the statistics views, whose names begin with `pg_stat_replication_`.

use crate::member::{row_check, site};
use crate::pg::guard::{self, Result};
use crate::pg::{backend, shmem, sys, text};
use crate::process::{databases, disks, founding, group_time, membership};
use crate::worker::trips;
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::shmem::conflicts::Kind;
use pgr_core::shmem::trips::Purpose;
use std::ffi::{CString, c_char, c_void};
use std::ptr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// In microseconds.
const DAY: i64 = 86_400_000_000;
const JULIAN_DAY_OF_2000: i64 = 2_451_545;

/// Result of a set-returning function, built row by row from the text of its columns.
pub(super) struct Rows {
    call: sys::FunctionCallInfo,
    state: *mut c_void,
}

impl Rows {
    /// # Safety
    /// `call` must be the call data of a set-returning function.
    pub(super) unsafe fn begin(call: sys::FunctionCallInfo) -> Result<Rows> {
        // SAFETY: by the caller.
        let state = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_begin(call, out, e)
        })?;
        Ok(Rows { call, state })
    }

    pub(super) fn add(&mut self, columns: &[Option<String>]) -> Result<()> {
        let texts: Vec<Option<CString>> = columns
            .iter()
            .map(|c| {
                c.as_ref()
                    .map(|t| CString::new(t.replace('\0', "?")).unwrap_or_default())
            })
            .collect();
        let values: Vec<*const c_char> = texts
            .iter()
            .map(|t| t.as_ref().map_or(ptr::null(), |t| t.as_ptr()))
            .collect();
        // SAFETY: one C string or null for each column of the function, alive during the call.
        guard::call0(|e| unsafe {
            sys::pgr_shim_rows_add(self.call, self.state, values.as_ptr(), e)
        })
    }
}

pub(super) fn null() -> sys::Datum {
    0
}

pub(super) fn some(value: impl ToString) -> Option<String> {
    Some(value.to_string())
}

/// A `TimestampTz` as input for a column.
fn timestamp(time: i64) -> String {
    // A Julian day is the one form of input that needs no calendar.
    let (days, micros) = (time.div_euclid(DAY), time.rem_euclid(DAY));
    let (day, seconds) = (days + JULIAN_DAY_OF_2000, micros / 1_000_000);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let fraction = micros % 1_000_000;
    format!("J{day} {hour:02}:{minute:02}:{second:02}.{fraction:06}+00")
}

/// Begins a result, which stays empty without a group.
///
/// # Safety
/// `call` must be the call data of the SQL function.
unsafe fn begin(call: sys::FunctionCallInfo) -> Result<Option<Rows>> {
    // SAFETY: by the caller.
    let rows = unsafe { Rows::begin(call) }?;
    Ok(databases::has_group().then_some(rows))
}

/// Returns one row for the group of this server, or none without a group.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn group(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let database = databases::any().unwrap_or_default();
    let state = match disks::shown_state() {
        GroupState::Online if founding::is_under_way() => GroupState::Joining,
        state => state,
    };
    let step = shmem::reports().upgrade_step.get();
    let failure = match state {
        GroupState::Failed => shmem::group().failure.get(),
        GroupState::Stalled => disks::problem(),
        GroupState::Lagging => disks::lack().unwrap_or_else(|| disks::LAGS.into()),
        GroupState::Recovering | GroupState::Joining if !step.is_empty() => step,
        GroupState::Joining if !shmem::reports().join_problem.get().is_empty() => {
            shmem::reports().join_problem.get()
        }
        _ => disks::lack().unwrap_or_else(|| shmem::reports().engine_problem.get()),
    };
    let failure = Some(failure).filter(|text| !text.is_empty());
    let members = shmem::reports().members.get();
    let n = &shmem::sessions().counters;
    // Committed GIDs have been ordered, even if the coordinator has not published that yet.
    let committed = shmem::order().shown();
    let ordered = Gid(shmem::reports().ordered_gid.load(Relaxed)).max(committed);
    rows.add(&[
        some(shmem::group().group_name.get()),
        backend::database_name(database)?,
        some(state.name()),
        some(shmem::group().member.load(Relaxed)),
        some(shmem::group().incarnation.load(Relaxed)),
        some(committed),
        some(ordered),
        some(shmem::reports().flushed_gid.load(Relaxed)),
        some(shmem::reports().apply_queue.load(Relaxed)),
        some(shmem::reports().in_flight.load(Relaxed)),
        some(members.len()),
        some(members.iter().filter(|m| m.voter).count()),
        some(n.commits.load(Relaxed)),
        some(n.applied.load(Relaxed)),
        some(
            shmem::sessions().conflicts.total(Kind::Certification)
                + shmem::sessions().conflicts.total(Kind::BelowFloor),
        ),
        some(shmem::sessions().conflicts.total(Kind::Victim)),
        some(n.replays.load(Relaxed)),
        some(n.helper_errors.load(Relaxed)),
        some(n.trigger_errors.load(Relaxed)),
        some(n.changeset_bytes.load(Relaxed)),
        failure,
    ])?;
    Ok(null())
}

/// Returns one row for each member of the group, sorted by number.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn members(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let me = shmem::group().member.load(Relaxed);
    for m in shmem::reports().members.get() {
        rows.add(&[
            some(m.id),
            some(&m.address),
            some(m.role_name()),
            some(u32::from(m.id.0) == me),
            some(m.connected),
            some(m.last_committed),
            some(m.flushed),
        ])?;
    }
    Ok(null())
}

/// Returns the health of each member of the group, sorted by number.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn health(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let seconds = |time: Option<Duration>| time.and_then(|time| some(time.as_secs_f64()));
    for m in shmem::reports().members.get() {
        let row = shmem::reports().health.of(m.id);
        // The coordinator may be too stalled to say that it is.
        let is_self = u32::from(m.id.0) == shmem::group().member.load(Relaxed);
        let state = is_self.then(disks::shown_state).or(row.state);
        rows.add(&[
            some(m.id),
            state.and_then(|state| some(state.name())),
            some(row.is_leader),
            row.priority.and_then(some),
            row.term.and_then(some),
            row.elections.and_then(some),
            seconds(row.lag),
            seconds(row.round_trip),
            seconds(row.flush),
        ])?;
    }
    Ok(null())
}

/// Returns a row for the read lease of each member.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn leases(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    for row in shmem::reports().leases.get() {
        let mean = |sum: f64| some(sum / row.timed as f64).filter(|_| row.timed > 0);
        rows.add(&[
            some(row.id),
            some(row.lacks.is_none()),
            row.lacks.and_then(|why| some(why.name())),
            mean(row.promise_us as f64 / 1e6),
            mean(row.delay_us as f64 / 1e6),
            mean(row.late as f64),
        ])?;
    }
    Ok(null())
}

/// Returns one row for the group log of this server.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn log(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let log = &shmem::reports().log;
    let (keep, rate) = (log.keep_bytes.load(Relaxed), log.rate.load(Relaxed));
    rows.add(&[
        some(log.bytes.load(Relaxed)),
        some(keep),
        some(rate),
        keep.checked_div(rate).and_then(some),
        log.copy.load(Relaxed).checked_sub(1).and_then(some),
    ])?;
    Ok(null())
}

/// Returns one row for each table of this database that the members have compared.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn comparisons(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }?.filter(|_| membership::is_member()) else {
        return Ok(null());
    };
    for (table, result) in row_check::results().read() {
        rows.add(&[
            some(table),
            Some(timestamp(result.time)),
            some(result.is_equal),
        ])?;
    }
    Ok(null())
}

/// Returns one row for each open large transaction of any member.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn open_transactions(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    for t in shmem::reports().open_transactions.get() {
        rows.add(&[some(t.member), some(t.fragments), some(t.bytes)])?;
    }
    Ok(null())
}

/// Returns one row for each relation with conflicts in this database. A row without a relation
/// stands for all others. A local database has none of its own, and shows those of the server.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn conflicts(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let began = shmem::sessions()
        .conflicts
        .began
        .load(Relaxed)
        .cast_signed();
    let database = Some(backend::database()).filter(|oid| databases::is_replicated(*oid));
    for (relation, counts) in shmem::sessions().conflicts.rows(database) {
        let mut columns = vec![(relation != 0).then(|| relation.to_string())];
        columns.extend(counts.iter().map(some));
        columns.push(some(text::timestamp(began)));
        rows.add(&columns)?;
    }
    Ok(null())
}

/// Returns one row for each kind of local work that can be in the way of a helper.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn blockers(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    for (name, [waits, aborts, gid]) in shmem::applied().blockers.rows() {
        rows.add(&[
            some(name),
            some(waits),
            some(aborts),
            some(gid).filter(|_| gid != 0),
        ])?;
    }
    Ok(null())
}

/// `pg_stat_get_replication_versions()`: one row for each member that has announced its version of
/// PostgreSQL.
///
/// # Safety
/// `call` must be the call data of this function.
pub unsafe fn versions(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    for member in shmem::reports()
        .members
        .get()
        .iter()
        .filter(|m| m.minor != 0)
    {
        let version = format!("{}.{}", sys::PG_VERSION_NUM / 10_000, member.minor);
        rows.add(&[some(member.id.0), some(version)])?;
    }
    Ok(null())
}

/// `pg_stat_get_replication_loan_uses()`.
pub fn loan_uses() -> u64 {
    shmem::try_shared().map_or(0, |_| shmem::sessions().counters.loan_uses.load(Relaxed))
}

/// `pg_stat_get_replication_round_trips()`: one row for each purpose.
///
/// # Safety
/// `call` must be the call data of this function.
pub unsafe fn round_trips(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let milliseconds = |time: Duration| some(time.as_micros() as f64 / 1000.0);
    for purpose in Purpose::ALL {
        let (all, all_time) = shmem::sessions().trips.of(purpose);
        let (own, own_time) = trips::of_session(purpose);
        rows.add(&[
            some(purpose.name()),
            some(all),
            milliseconds(all_time),
            some(own),
            milliseconds(own_time),
        ])?;
    }
    Ok(null())
}

/// Returns one row with the group's time, as this member knows it.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn clock(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    if let Some(mut rows) = unsafe { begin(call) }? {
        let now = Some(group_time::for_commit());
        let times = [now, group_time::of_majority(), group_time::last_commit()];
        rows.add(&times.map(|time| time.map(timestamp)))?;
    }
    Ok(null())
}

/// Returns a row for each member that has told the fingerprints of its secrets.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn secrets(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some(mut rows) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let health = shmem::reports().health.get();
    let told = || health.iter().filter_map(|row| Some((row.id, row.secrets?)));
    for (id, own) in told() {
        // A file that was edited counts at the next start, also without a reload.
        let configured = match id == shmem::group().me().0 {
            true => site::configured_fingerprint(),
            false => Some(own.configured),
        };
        rows.add(&[
            some(id),
            configured.map(|configured| format!("{configured:08x}")),
            some(format!("{:08x}", own.in_use())),
            some(told().all(|(_, other)| other.accepts(own.in_use()))),
        ])?;
    }
    Ok(null())
}
