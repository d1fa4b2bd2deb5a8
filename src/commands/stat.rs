//! Functions of the statistics views: `pg_stat_replication_group`, `pg_stat_replication_members`,
//! `pg_stat_replication_health`, `pg_stat_replication_conflicts` and
//! `pg_stat_replication_open_transactions`.

use crate::group_state::GroupState;
use crate::ids::Gid;
use crate::pg::guard::{self, Result};
use crate::pg::{backend, shmem, sys, text};
use crate::process::{databases, disks};
use crate::shmem::Control;
use crate::shmem::conflicts::Kind;
use std::ffi::{CString, c_char, c_void};
use std::ptr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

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

/// Begins a result, which stays empty without a group.
///
/// # Safety
/// `call` must be the call data of the SQL function.
unsafe fn begin(call: sys::FunctionCallInfo) -> Result<Option<(Rows, &'static Control)>> {
    // SAFETY: by the caller.
    let rows = unsafe { Rows::begin(call) }?;
    let control = shmem::try_shared().map(|shared| shared.control());
    Ok(control
        .filter(|c| c.database.load(Relaxed) != 0)
        .map(|c| (rows, c)))
}

/// Returns one row for the group of this server, or none without a group.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn group(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some((mut rows, c)) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let database = databases::any().unwrap_or_default();
    let state = disks::shown_state();
    let failure = match state {
        GroupState::Failed => c.failure.get(),
        GroupState::Stalled => disks::problem(),
        GroupState::Joining if !c.join_problem.get().is_empty() => c.join_problem.get(),
        _ => c.engine_problem.get(),
    };
    let failure = Some(failure).filter(|text| !text.is_empty());
    let members = c.members.get();
    let n = &c.counters;
    // Committed GIDs have been ordered, even if the coordinator has not published that yet.
    let committed = c.visible.passed();
    let ordered = Gid(c.ordered_gid.load(Relaxed)).max(committed);
    rows.add(&[
        some(c.group_name.get()),
        backend::database_name(database)?,
        some(state.name()),
        some(c.member.load(Relaxed)),
        some(c.incarnation.load(Relaxed)),
        some(committed),
        some(ordered),
        some(c.flushed_gid.load(Relaxed)),
        some(c.apply_queue.load(Relaxed)),
        some(c.in_flight.load(Relaxed)),
        some(members.len()),
        some(members.iter().filter(|m| m.voter).count()),
        some(n.commits.load(Relaxed)),
        some(n.applied.load(Relaxed)),
        some(c.conflicts.total(Kind::Certification) + c.conflicts.total(Kind::BelowFloor)),
        some(c.conflicts.total(Kind::Victim)),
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
    let Some((mut rows, c)) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let me = c.member.load(Relaxed);
    for m in c.members.get() {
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
    let Some((mut rows, c)) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let seconds = |time: Option<Duration>| time.and_then(|time| some(time.as_secs_f64()));
    for m in c.members.get() {
        let row = c.health.of(m.id);
        // The coordinator may be too stalled to say that it is.
        let is_self = u32::from(m.id.0) == c.member.load(Relaxed);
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

/// Returns one row for each open large transaction of any member.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn open_transactions(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some((mut rows, c)) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    for t in c.open_transactions.get() {
        rows.add(&[some(t.member), some(t.fragments), some(t.bytes)])?;
    }
    Ok(null())
}

/// Returns one row for each relation with conflicts. A row without a relation stands for all
/// others.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn conflicts(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let Some((mut rows, c)) = unsafe { begin(call) }? else {
        return Ok(null());
    };
    let began = c.conflicts.began.load(Relaxed).cast_signed();
    for (relation, counts) in c.conflicts.rows() {
        let mut columns = vec![(relation != 0).then(|| relation.to_string())];
        columns.extend(counts.iter().map(some));
        columns.push(some(text::timestamp(began)));
        rows.add(&columns)?;
    }
    Ok(null())
}
