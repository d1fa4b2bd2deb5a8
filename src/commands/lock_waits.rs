//! Shows the sessions of all members with their locks and waits, and signals them.

use super::stat::{Rows, null, some};
use crate::pg::group_locks::{self, Lacks};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::guc::Reads;
use crate::pg::xact_log::LOG;
use crate::pg::{activity, elog, guc, shmem, sys};
use crate::process::wait::Wait;
use crate::process::{databases, membership, pids};
use crate::worker::locks::ask;
use crate::worker::{fresh, roles};
use pgr_core::codec::Codec;
use pgr_core::ids::MemberId;
use pgr_core::locks::key::{Lock, Mode, Owner};
use pgr_core::locks::request::Question;
use pgr_core::locks::survey::{Activity, Edge, Findings, Login, PREPARED_SLOT, Scope};
use pgr_core::shmem::SlotNo;
use pgr_core::xact_log::id;
use std::cell::Cell;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::ffi::c_int;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Without a timeout, a session waits so long for the end of one of another member. Its next
/// statement would otherwise often come sooner than that end.
const END_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    /// The PID for which a signal has just gone through the group.
    static SIGNALLED: Cell<Option<i32>> = const { Cell::new(None) };
}

/// The PID by which functions of this member know a session; 0 for a prepared transaction.
fn shown_pid(findings: &Findings, owner: Owner) -> Option<i32> {
    if owner.slot == PREPARED_SLOT {
        return Some(0);
    }
    let pid = findings.pid(owner)?;
    Some(if owner.member == shmem::group().me() {
        pids::shown(pid)
    } else {
        pids::of_group(owner.member, pid)
    })
}

/// `None` without a group. The coordinator can't ask itself.
pub(super) fn survey(scope: Scope) -> Result<Option<Findings>> {
    let may_ask = shmem::try_shared().is_some()
        && group_locks::is_session()
        && shmem::lock_state().has_group();
    // Jobs look for open writers in these two views.
    let needs_all =
        matches!(scope, Scope::Activity {} | Scope::Locks {}) && fresh::reads() != Reads::Eventual;
    match (may_ask, needs_all) {
        (false, _) => Ok(None),
        (true, false) => ask::survey(scope),
        (true, true) => ask::survey_all(scope),
    }
}

fn tag(lock: Lock) -> Option<sys::LOCKTAG> {
    group_locks::tag_of(lock.key, shmem::group().database.load(Ordering::SeqCst))
}

/// Returns a row for each session of the group that waits, and each one in its way.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn waits(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let mut rows = unsafe { Rows::begin(call) }?;
    let findings = survey(Scope::Waits {})?.unwrap_or_default();
    let mut shown = BTreeSet::new();
    for edge in findings
        .edges
        .iter()
        .filter(|e| shown.insert((e.waiter, e.blocker)))
    {
        let session = |owner: Owner| {
            if owner.slot == PREPARED_SLOT {
                return Some([some(owner.member), some(0), some(0)]);
            }
            let pid = findings.pid(owner)?;
            let of_group = pids::of_group(owner.member, pid);
            let pid = if pids::shows_group() { of_group } else { pid };
            Some([some(owner.member), some(pid), some(of_group)])
        };
        let (Some(waiter), Some(blocker)) = (session(edge.waiter), session(edge.blocker)) else {
            continue;
        };
        let tag = tag(edge.wanted);
        let relation = tag.map(|tag| tag.locktag_field2);
        let (kind, relation) = match tag.map(|tag| u32::from(tag.locktag_type)) {
            _ if edge.is_local() => ("local", None),
            Some(sys::LOCKTAG_TUPLE) => ("row", relation),
            Some(sys::LOCKTAG_RELATION) => ("relation", relation),
            Some(sys::LOCKTAG_ADVISORY) => ("advisory", None),
            Some(_) => ("object", None),
            None => ("commit", None),
        };
        let mode = (!edge.is_local() && tag.is_some()).then(|| edge.wanted.mode.name());
        let lock = [some(kind), relation.and_then(some), mode.and_then(some)];
        rows.add(&[waiter, lock, blocker].concat())?;
    }
    Ok(null())
}

/// Adds to `pg_locks` what this server's lock manager doesn't know: the advisory and table locks
/// of other members, waits for the group, and the locks in their way.
///
/// # Safety
/// `data` is the result of `GetLockStatusData`.
pub unsafe fn add_locks(data: *mut sys::LockData) -> Result<()> {
    let Some(findings) = survey(Scope::Locks {})? else {
        return Ok(());
    };
    let held = findings
        .held
        .iter()
        .filter(|(owner, _)| owner.member != shmem::group().me());
    let held = held.map(|(owner, lock)| (*owner, *lock, !findings.is_awaited(*owner, *lock)));
    let mut held: BTreeSet<_> = held.collect();
    let mut wait_for_rows = BTreeSet::new();
    for edge in findings.edges.iter().filter(|edge| !edge.is_local()) {
        wait_for_rows.insert(edge.waiter);
        held.insert((edge.waiter, edge.wanted, false));
        held.extend((!edge.is_queued).then_some((edge.blocker, edge.held, true)));
    }
    let is_new =
        |(owner, lock, _): &(Owner, Lock, bool)| !held.contains(&(*owner, lock.as_object(), false));
    let awaited = findings
        .waits
        .iter()
        .filter(|wait| !wait_for_rows.contains(&wait.owner))
        .map(|wait| (wait.owner, wait.lock, false))
        .filter(is_new);
    let add = |tag: sys::LOCKTAG, mode: Mode, is_granted, pid| {
        // SAFETY: by the caller.
        guard::call0(|e| unsafe {
            sys::pgr_shim_add_lock(data, &raw const tag, mode.lock_number(), is_granted, pid, e)
        })
    };
    let mut shown_waiting = BTreeSet::new();
    for (owner, lock, is_granted) in held.iter().copied().chain(awaited) {
        let (Some(mut tag), Some(pid)) = (tag(lock), shown_pid(&findings, owner)) else {
            continue;
        };
        // Joins must tell rows apart, whose places differ between members. No row has tuple 0.
        if lock.key.space.is_relation() {
            tag.locktag_field3 = lock.key.id as u32 >> 1;
        }
        shown_waiting.extend((!is_granted).then_some(owner));
        add(tag, lock.mode.of_tuple(), is_granted, pid)?;
    }
    // Two sessions of another member meet in its lock manager, mostly at a transaction id that
    // means nothing here.
    let is_unseen = |edge: &&Edge| {
        edge.is_local()
            && edge.waiter.member != shmem::group().me()
            && !shown_waiting.contains(&edge.waiter)
    };
    let mut blockers = BTreeSet::new();
    for edge in findings.edges.iter().filter(is_unseen) {
        let pids = [edge.waiter, edge.blocker].map(|owner| shown_pid(&findings, owner));
        let [Some(waiter), Some(blocker)] = pids else {
            continue;
        };
        let tag = group_locks::transaction_tag(blocker.cast_unsigned());
        add(tag, Mode::Share, false, waiter)?;
        if blockers.insert(blocker) {
            add(tag, Mode::Exclusive, true, blocker)?;
        }
    }
    Ok(())
}

/// Adds to the result of `pg_blocking_pids` the sessions that only the group knows to be in the
/// way.
///
/// # Safety
/// `found` is a palloc'd array of `count` entries.
pub unsafe fn add_blockers(pid: i32, found: *mut *mut sys::Datum, count: *mut c_int) -> Result<()> {
    let is_local = !pids::is_of_group(pid);
    // Monitoring asks about every session, and most of them don't wait.
    let may_wait = |shared: pgr_core::shmem::Shared| {
        let is_it = |slot: &u32| {
            shared
                .slot(SlotNo(*slot))
                .pid
                .load(Ordering::SeqCst)
                .cast_signed()
                == pid
        };
        let slot = (0..shared.slots().len() as u32).find(is_it);
        !is_local || slot.is_some_and(|slot| shared.slot(SlotNo(slot)).backend_state.is_waiting())
    };
    let findings = match shmem::try_shared() {
        Some(shared) if may_wait(shared) => survey(Scope::Waits {})?.unwrap_or_default(),
        _ => return Ok(()),
    };
    let is_it = |owner| {
        shown_pid(&findings, owner) == Some(pids::shown(pid))
            || findings
                .pid(owner)
                .map(|own| pids::of_group(owner.member, own))
                == Some(pid)
    };
    let edges = findings
        .edges
        .iter()
        .filter(|e| is_it(e.waiter) && !(is_local && e.is_local() && e.is_within_member()));
    let blockers: BTreeSet<i32> = edges
        .filter_map(|e| shown_pid(&findings, e.blocker))
        .collect();
    // SAFETY: by the caller.
    let add =
        |blocker| guard::call0(|e| unsafe { sys::pgr_shim_add_pid(found, count, blocker, e) });
    blockers.into_iter().try_for_each(add)
}

/// Adds the sessions of other members to `pg_stat_activity`: all, or the one with this group PID.
///
/// # Safety
/// `call` must be the call data of `pg_stat_get_activity`, which has begun its result.
pub unsafe fn add_activity(call: sys::FunctionCallInfo, wanted: Option<i32>) -> Result<()> {
    let is_shown = membership::is_member() && guc::shows_group_activity();
    if !is_shown || wanted.is_some_and(|pid| !pids::is_of_group(pid)) {
        return Ok(());
    }
    // A writer that has no id yet can get no lower one.
    let next_id = id::xid(LOG.head()?.last + 1);
    let findings = survey(Scope::Activity {})?.unwrap_or_default();
    let details = findings.details.iter();
    let mut known = HashMap::new();
    for (owner, detail) in details.filter(|(owner, _)| owner.member != shmem::group().me()) {
        let pid = shown_pid(&findings, *owner).filter(|pid| wanted.is_none_or(|one| one == *pid));
        let (Some(pid), Some(mut session)) = (pid, Activity::decoded(detail)) else {
            continue;
        };
        activity::name_writer(&mut session.columns, Some(next_id));
        let role = match known.entry((owner.member, session.role)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let role = roles::of_session(owner.member, Login::decode(&new.key().1))?;
                *new.insert(role)
            }
        };
        let database = databases::oid(session.database);
        // SAFETY: by the caller.
        unsafe { activity::add(call, &session.columns, database, pid, role) }?;
    }
    Ok(())
}

/// The member of the session with a group PID, and its role. A plain PID names a session if no
/// other one in the group has it.
fn find(wanted: i32) -> Result<Option<(MemberId, Vec<u8>)>> {
    let pid = pids::plain(wanted);
    let mut roles = survey(Scope::Session { pid })?.unwrap_or_default().details;
    roles.retain(|(owner, _)| wanted == pid || pids::of_group(owner.member, pid) == wanted);
    let only = roles.pop().filter(|_| roles.is_empty());
    Ok(only.map(|(owner, role)| (owner.member, role)))
}

/// Cancels the query of a session that this server doesn't know by this PID, or ends the session.
/// Returns false if there is none.
pub fn signal(wanted: i32, terminates: bool) -> Result<bool> {
    // A session that only gets group PIDs means its own member by a plain one.
    let may_be_elsewhere = pids::is_of_group(wanted) || wanted > 0 && !pids::shows_group();
    let found = may_be_elsewhere.then(|| find(wanted));
    let Some((member, role)) = found.transpose()?.flatten() else {
        return Ok(false);
    };
    if let Some(lacks) = group_locks::may_signal(roles::of_session(member, Login::decode(&role))?)?
    {
        return Err(denied(lacks, terminates));
    }
    let pid = pids::plain(wanted);
    ask::tell(Question::Signal {
        member,
        pid,
        terminates,
    })?;
    if terminates {
        SIGNALLED.set(Some(wanted));
    } else {
        // The survey follows the signal, so that has arrived afterwards.
        find(wanted)?;
    }
    Ok(true)
}

/// Whether [`signal`] has just ended the session with this PID.
pub fn has_terminated(pid: i32) -> bool {
    SIGNALLED.take() == Some(pid)
}

/// Waits for the end of that session. Returns the result of `pg_terminate_backend()`.
pub fn await_end(pid: i32, timeout_ms: u32) -> Result<bool> {
    let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()));
    let has_ended = Wait::on(sys::WAIT_EVENT_BACKEND_TERMINATION)
        .polling()
        .at_most(timeout.unwrap_or(END_TIMEOUT))
        .until(|| Ok(find(pid)?.is_none()))?;
    if has_ended || timeout.is_none() {
        return Ok(true);
    }
    let unit = if timeout_ms == 1 {
        "millisecond"
    } else {
        "milliseconds"
    };
    let message = format!("backend with PID {pid} did not terminate within {timeout_ms} {unit}");
    elog::log(sys::WARNING, &message);
    Ok(false)
}

/// The errors of signalfuncs.c.
fn denied(lacks: Lacks, terminates: bool) -> PgError {
    let (verb, one, many, done) = match terminates {
        true => ("terminate", "process", "processes", "terminated"),
        false => ("cancel", "query", "queries", "canceled"),
    };
    PgError::new("42501", format!("permission denied to {verb} {one}")).detail(match lacks {
        Lacks::Superuser => format!("Only roles with the SUPERUSER attribute may {verb} {many} of roles with the SUPERUSER attribute."),
        Lacks::Privileges => format!("Only roles with privileges of the role whose {one} is being {done} or with privileges of the \"pg_signal_backend\" role may {verb} this {one}."),
    })
}
